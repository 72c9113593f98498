package server

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"math"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/cache"
	"github.com/felixlog/felix/cache/service"
	"github.com/felixlog/felix/felixproto"
	"github.com/felixlog/felix/internal/budget"
)

// bindNative binds the native listener's sockets. It returns nil if the listener is disabled.
func (n *Node) bindNative(ctx context.Context) (*felixproto.Listener, error) {
	if n.config.NativeListen == "" {
		return nil, nil
	}
	c := &n.config.Native
	ln, err := felixproto.Listen(ctx, n.config.NativeListen, c.TCP, int(c.UDPReceiveBuffer), int(c.UDPSendBuffer))
	if op, ok := errors.AsType[*net.OpError](err); ok && strings.HasPrefix(op.Net, "tcp") {
		return nil, fmt.Errorf("%w. If another service needs this TCP port, set native_tcp to false to use only UDP",
			listenError("native clients", "native-listen", err))
	} else if err != nil {
		return nil, listenError("native clients", "native-listen", err)
	}
	n.addrs.Native = ln.Addr().String()
	return ln, nil
}

// nativeAddress returns the IP:port advertised to native clients, or "" if only a wildcard address is known.
func (n *Node) nativeAddress() string {
	if a := n.config.Native.Advertise; a != "" {
		return a
	}
	at, err := netip.ParseAddrPort(n.addrs.Native)
	if err != nil || at.Addr().IsUnspecified() {
		return ""
	}
	return n.addrs.Native
}

// serveNative starts the native protocol server, which takes ownership of ln.
func (n *Node) serveNative(ctx context.Context, ln *felixproto.Listener, now func() time.Time) error {
	c := &n.config.Native
	conf, err := n.clientTLS(now)
	if err != nil {
		return err
	}
	resetKey, err := loadOrCreateSecret(n.path("native-reset.key"))
	if err != nil {
		return fmt.Errorf("QUIC stateless reset key: %w", err)
	}
	n.queues = n.newQueueService(now)
	commitTimeout := max(c.AckWait, n.config.QuorumTimeout+500*time.Millisecond)
	routing := route.Options{
		Broker: n.broker, Sync: n.controller.Sync, Verify: n.verifiers.broker.Verify, Caller: callerOf,
		CommitTimeout: commitTimeout, Pool: n.pool, Memory: n.memory.Share(budget.PublishQueue).Child(budget.Unlimited),
		Registerer: n.registry, Now: now,
	}
	if n.peers != nil {
		routing.Peers = n.rpc
	}
	n.router = route.New(routing)
	n.caches = service.New(n.broker, n.router, cache.StoreOptions{
		Memory: n.memory.Share(budget.DurableCaches), EvictableMemory: n.memory.Share(budget.MemoryCaches),
		MaxValueBytes: felixproto.DefaultMaxRecord, CommitTimeout: commitTimeout,
		Logger: n.rootLogger.Named("cache"), Registerer: n.registry, Now: n.clock.Now,
	})
	server, err := felixproto.New(felixproto.Options{
		Memory:   n.memory,
		ResetKey: resetKey,
		Broker:   n.broker, Router: n.router, Caches: n.caches, Caller: callerOf, Pool: n.pool, TLS: conf,
		RequireALPN: n.config.TLS.RequireALPN, BindCertificates: n.config.TLS.BindSubject,
		Queues: n.queues, NodeID: n.config.NodeID, Advertise: n.nativeAddress(),
		MaxConnections:           cmp.Or(c.MaxConnections, math.MaxInt32),
		MaxSockets:               n.descriptors.nativeSockets,
		MaxConnectionsPerAddress: cmp.Or(c.MaxConnectionsPerIP, -1),
		AuthTimeout:              cmp.Or(c.AuthTimeout, -1), PreAuthFrame: int(c.PreAuthFrame), PreAuthStreams: c.PreAuthStreams,
		MaxFrame:    int(c.MaxFrame),
		IdleTimeout: c.IdleTimeout, KeepAlive: c.KeepAlive, MTUDiscovery: c.MTUDiscovery,
		PublishWindow: cmp.Or(c.Window, -1), AckOnCommit: c.AckOnCommit, IngressWait: c.IngressWait,
		ConnBytes:  int(c.ConnInflightBytes),
		AckTimeout: commitTimeout, EnqueueTimeout: c.QueueWait,
		QueueCapacity: c.SubQueueCapacity, MaxQueueCapacity: c.SubQueueMaxCapacity, QueueBytes: int(c.SubQueueBytes),
		WriteBytes: int(c.WriteBytes), EventsPerFrame: c.EventsPerFrame, BytesPerFrame: int(c.BytesPerFrame),
		MaxDecodedBytes: int(n.config.MaxBatchDecodedBytes), RecordsPerRead: c.RecordsPerRead,
		MaxIdentitySubscriptions: c.SubscriptionsPerIdentity, MaxConnSubscriptions: c.SubscriptionsPerConn,
		Audit: n.audit, Logger: n.rootLogger, Registerer: n.registry, Now: now,
	})
	if err != nil {
		return fmt.Errorf("create native listener: %w", err)
	}
	n.native = server
	serving := context.WithoutCancel(ctx)
	n.wg.Go(func() {
		if err := server.Serve(serving, ln); !errors.Is(err, felixproto.ErrServerClosed) {
			n.failed <- fmt.Errorf("listen for native clients: %w", err)
		}
	})
	return nil
}

// drainNative closes the native listener, waiting up to timeout for requests in flight.
func (n *Node) drainNative(ctx context.Context, timeout time.Duration) error {
	if n.native == nil {
		return nil
	}
	n.logger.Info("draining native requests", zap.Duration("timeout", timeout))
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, errDrainDeadline)
	defer cancel()
	return n.closeNative(ctx)
}

// closeNative completes the requests of native clients and those that other nodes have forwarded, until ctx is done.
func (n *Node) closeNative(ctx context.Context) error {
	// After the deadline, do not wait for the commits of cache calls. Otherwise the caches close with the broker.
	aborted := make(chan struct{})
	stop := context.AfterFunc(ctx, func() {
		defer close(aborted)
		n.caches.Close(ctx)
	})
	var forwards sync.WaitGroup
	forwards.Go(func() { n.router.Close(ctx) })
	err := n.native.Close(ctx)
	forwards.Wait()
	if !stop() {
		<-aborted
	}
	return err
}

// loadOrCreateSecret reads a 32-byte secret from a file. It generates a new one if the file is missing or has the
// wrong size, as after a crash.
func loadOrCreateSecret(name string) (secret [32]byte, err error) {
	b, err := os.ReadFile(name)
	if err == nil && len(b) == len(secret) {
		return [32]byte(b), nil
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return secret, err
	}
	if _, err := rand.Read(secret[:]); err != nil {
		return secret, err
	}
	return secret, os.WriteFile(name, secret[:], 0o600)
}
