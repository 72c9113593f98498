package server

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/httpproto"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/httpserver"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/schemas/serde"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/ports"
	"github.com/felixlog/felix/sqsproto"
)

// httpConnectionBytes estimates the memory of a connection to the HTTP API, with a small request.
const httpConnectionBytes = 64 << 10

// bindOptional binds the listener of the schema registry or the HTTP API, if addr is set, and returns its address.
// A development node starts without it if its port is in use. key and flag name the setting for addr.
func (ls *listeners) bindOptional(ctx context.Context, name, key, flag, addr string) (net.Listener, string, error) {
	if addr == "" {
		return nil, "", nil
	}
	var ln net.Listener
	var err error = unix.EADDRINUSE
	if !ls.defaults[key] || !ports.InUse(ctx, addr, false) {
		ln, err = ls.listen(ctx, key, addr)
	}
	switch {
	case err == nil:
		return ln, ln.Addr().String(), nil
	case ls.config.Development && errors.Is(err, unix.EADDRINUSE):
		ls.logger.Warn(name+" is off because its port is in use: choose another with --"+flag, zap.String("address", addr))
		return nil, "", nil
	default:
		return nil, "", listenError(name, flag, err)
	}
}

func (ls *listeners) bindHTTP(ctx context.Context) (err error) {
	ls.http, ls.addrs.HTTP, err = ls.bindOptional(ctx, "the HTTP API", "http.listen", "http-listen", ls.config.HTTPListen)
	return err
}

// serveApplications runs server, which is that of the schema registry or the HTTP API, until the result closes it.
func (n *Node) serveApplications(
	name string, server *http.Server, ln net.Listener, limits connlimit.Options,
) *httpserver.Closer {
	// An anonymous listener relies on the network to keep others out, and a browser is inside that network. One that an
	// operator has opened to other machines may have any name.
	local := n.config.Development || config.IsLoopback(ln.Addr().String())
	if local && n.config.HTTPSecurity().Anonymous {
		server.Handler = n.listeners.allowedHosts().Protect(server.Handler)
	}
	ln = connlimit.Listen(ln, limits)
	usesTLS, closer := server.TLSConfig != nil, httpserver.NewCloser(server)
	n.tasks.serve(name, http.ErrServerClosed, func() error {
		if usesTLS {
			return server.ServeTLS(ln, "", "")
		}
		return server.Serve(ln)
	})
	return closer
}

// shutDownWithin closes server, which may be nil. It waits up to timeout for the requests in flight.
func shutDownWithin(ctx context.Context, server *httpserver.Closer, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_ = server.Close(ctx) // a client whose request is aborted gets an error
}

// openHTTP starts the HTTP API. A broker needs it even without the listener, because other nodes forward to it.
func (n *Node) openHTTP(forwarded *access.Forwarded) error {
	s := &n.services
	s.httpAPI = httpproto.New(httpproto.Options{
		Broker: n.broker, Router: s.router, Queues: s.queues, Caches: s.caches, RPC: n.rpc,
		Schemas: serde.NewCache(s.schemaSlots), Registry: n.clientRegistry,
		AutoCreateTopics: n.config.Kafka.AutoCreateTopics,
		Memory:           n.memory.Share(budget.HTTPRequests), ClusterNow: n.clock.Latest, TokenNow: n.clock.Corrected,
		Audit: n.auth.audit, Logger: n.rootLogger.Named("http"), Registerer: n.registry,
	})
	n.tasks.onStop(s.httpAPI.Serve(), s.queues.Serve(n.rpc))
	if n.listeners.http == nil {
		return nil
	}
	clients, conf, err := n.httpSecurity(forwarded.Authenticator)
	if err != nil {
		return err
	}
	server := s.httpAPI.NewHTTPServer(clients.Authenticate, conf)
	memory, waits := s.httpAPI.Shared()
	server.Handler = sqsproto.New(sqsproto.Options{
		Broker: n.broker, Queues: s.queues, Clients: clients, Memory: memory, Waits: waits,
		ClusterNow: n.clock.Latest, TokenNow: n.clock.Corrected,
		Audit: n.auth.audit, Logger: n.rootLogger.Named("sqs"), Registerer: n.registry,
	}).Before(server.Handler)
	s.http = n.serveApplications("the HTTP API", server, n.listeners.http, connlimit.Options{
		Max: n.descriptors.httpAPIConnections, Memory: n.memory.Share(budget.HTTPConnections), ConnBytes: httpConnectionBytes,
	})
	return nil
}

// clientRegistry implements httpproto.Options.Registry.
func (n *Node) clientRegistry(client *auth.Identity, credential metadata.ClientCredential) http.Handler {
	return n.services.schemaService.Handler(
		func(*http.Request, netip.Addr) (*auth.Identity, metadata.ClientCredential, error) {
			return client, credential, nil
		},
	)
}

// setHTTPReady sets the result of the health checks of the HTTP API and the schema registry.
func (s *services) setHTTPReady(ready bool) {
	if s.httpAPI != nil {
		s.httpAPI.SetReady(ready)
	}
	if s.schemaService != nil {
		s.schemaService.SetReady(ready)
	}
}

// closeHTTP closes the listener of the HTTP API. A write that it aborts has an unknown outcome, so it waits for them.
func (s *services) closeHTTP(ctx context.Context) {
	if s.httpAPI != nil {
		s.httpAPI.EndWaits()
	}
	shutDownWithin(ctx, s.http, s.config.ShutdownDrain/closeTimeDivisor)
}
