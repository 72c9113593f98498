package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/redis/go-redis/v9"

	"github.com/felixlog/felix/compat/bench/internal/native"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

// connectRedis connects go-redis. With pipeline, it combines concurrent commands, as Felix's client does.
func (d *deployment) connectRedis(ctx context.Context, srv *server.Server, caFile string, pipeline bool) error {
	o := &redis.Options{Addr: srv.Addr, PoolSize: 50}
	if srv.Kind == server.RedisTLS {
		ca, err := os.ReadFile(caFile)
		if err != nil {
			return err
		}
		o.TLSConfig = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS13}
		o.TLSConfig.RootCAs.AppendCertsFromPEM(ca)
	}
	c := redis.NewClient(o)
	closeAfter(ctx, c)
	var commands redis.StringCmdable = c
	if pipeline {
		var err error
		if commands, err = c.AutoPipeline(); err != nil {
			return err
		}
	}
	d.get = func(ctx context.Context, key string) error { return commands.Get(ctx, key).Err() }
	d.put = func(ctx context.Context, key string) error { return commands.Set(ctx, key, payload, 0).Err() }
	d.putExpiring = func(ctx context.Context, key string) error { return commands.Set(ctx, key, payload, expiryTTL).Err() }
	d.watchExpiry = func(ctx context.Context, expired func(string)) error {
		events := c.Subscribe(ctx, "__keyevent@0__:expired")
		closeAfter(ctx, events)
		go func() {
			for m := range events.Channel() {
				expired(m.Payload)
			}
		}()
		return c.ConfigSet(ctx, "notify-keyspace-events", "Ex").Err()
	}
	return nil
}

// connectRelay models get and put as an acknowledged publish, and a watch as a subscription. It supports one caller.
func (d *deployment) connectRelay(ctx context.Context, t native.Target) error {
	c, err := t.Dial(ctx)
	if err != nil {
		return err
	}
	closeAfter(ctx, c)
	s, err := c.Open(ctx)
	if err != nil {
		return err
	}
	acks := make(chan error, 2) // one acknowledgement and the final error
	go func() { acks <- s.Acks(func(int, int64) { acks <- nil }) }()
	frame, err := native.AppendPublish(nil, streamName, 1, true, payload)
	d.put = func(context.Context, string) error {
		if err := s.Write(frame); err != nil {
			return err
		}
		return <-acks
	}
	d.get = d.put
	d.watch = func(ctx context.Context, n int, changed func()) error { return watchRelay(ctx, t, n, changed) }
	return err
}

func watchRelay(ctx context.Context, t native.Target, n int, changed func()) error {
	c, err := t.Dial(ctx)
	if err != nil {
		return err
	}
	closeAfter(ctx, c)
	for range n {
		sub, err := c.Subscribe(ctx, streamName)
		if err != nil {
			return err
		}
		go func() {
			for errorOf(sub.Next()) == nil {
				changed()
			}
		}()
	}
	return nil
}

// deployJetStream starts NATS servers with file storage, and TLS for both clients and routes.
func (b *bench) deployJetStream(ctx context.Context, d *deployment, nodes int) error {
	ports, err := harness.FreePorts(nodes)
	if err != nil {
		return err
	}
	urls := map[string]string{}
	for i := range nodes {
		name := strconv.Itoa(i)
		srv, err := b.start(ctx,
			server.Config{Kind: server.NATSTLS, JetStreamName: name, RoutePorts: slices.Concat(ports[i:], ports[:i])})
		if err != nil {
			return err
		}
		d.pids, urls[name] = append(d.pids, srv.PID()), "tls://"+srv.Addr
	}
	return d.connectJetStream(ctx, urls, b.in.TLS.CA())
}

// connectJetStream creates a bucket and a queue, and connects to the leader of each. urls is keyed by server name.
func (d *deployment) connectJetStream(ctx context.Context, urls map[string]string, caFile string) error {
	servers := jetStreamServers{}
	for name, url := range urls {
		c, err := nats.Connect(url, nats.RootCAs(caFile), nats.NoReconnect())
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, c.Close)
		if servers[name], err = jetstream.New(c); err != nil {
			return err
		}
	}
	q := &jetStreamQueue{servers: servers}
	d.enqueue, d.work = q.enqueue, q.work
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	return retry(ctx, func(ctx context.Context) error {
		js := servers.leader(nil)
		if _, err := js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: "kv", Replicas: len(urls)}); err != nil {
			return err
		}
		s, err := js.Stream(ctx, "KV_kv")
		if err != nil {
			return err
		}
		kv, err := servers.leader(s.CachedInfo().Cluster).KeyValue(ctx, "kv")
		d.get = func(ctx context.Context, key string) error { return errorOf(kv.Get(ctx, key)) }
		d.put = func(ctx context.Context, key string) error { return errorOf(kv.Put(ctx, key, payload)) }
		return err
	})
}

// jetStreamServers holds a connection to each server, by name.
type jetStreamServers map[string]jetstream.JetStream

// leader returns the connection to the leader in c, or to the first server if there is none.
func (s jetStreamServers) leader(c *jetstream.ClusterInfo) jetstream.JetStream {
	if c == nil || s[c.Leader] == nil {
		return s["0"]
	}
	return s[c.Leader]
}
