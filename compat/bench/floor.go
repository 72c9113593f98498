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

// serveFloor runs the floor server on addr, and serves its CPU profile on profileAddr.
func serveFloor(ctx context.Context, dir, addr, profileAddr string) error {
	file, err := os.Create(filepath.Join(dir, "requests"))
	if err != nil {
		return err
	}
	l, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return errors.Join(err, file.Close())
	}
	closeAfter(ctx, l)
	profiles := http.Server{Addr: profileAddr, Handler: http.HandlerFunc(pprof.Profile), ReadHeaderTimeout: time.Second}
	go func() { _ = profiles.ListenAndServe() }() // a failure shows when a profile is requested
	return errors.Join(floor.Serve(l, file), file.Close())
}
