package main

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	"path/filepath"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/floor"
	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
)

var floorVariant = variant{name: "floor", Config: server.Config{Kind: server.Floor}}

// setUpFloor starts a floor server for trials of spec, which must have no consumers.
func (b *bench) setUpFloor(ctx context.Context, spec load.Spec) (trial, error) {
	srv, err := b.start(ctx, floorVariant.Config)
	spec.Topic = b.newTopicName()
	return func(ctx context.Context, window time.Duration) (report.Figures, error) {
		res, err := b.load(ctx, srv, timed(spec, window))
		if err != nil {
			return nil, err
		}
		return applicationFigures(res), nil
	}, err
}

// serveFloor runs the floor server on addr, and serves its CPU profile and a constant cache value on httpAddr.
func serveFloor(ctx context.Context, dir, addr, httpAddr string) error {
	file, err := os.Create(filepath.Join(dir, "requests"))
	if err != nil {
		return err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return errors.Join(err, file.Close())
	}
	closeAfter(ctx, l)
	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/caches/", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/octet-stream")
		_, _ = w.Write(payload) // the client reports a failure
	})
	web := http.Server{Addr: httpAddr, Handler: mux, ReadHeaderTimeout: time.Second}
	go func() { _ = web.ListenAndServe() }() // a failure shows at the first request
	return errors.Join(floor.Serve(l, file), file.Close())
}
