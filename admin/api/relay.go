package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
)

// A node without the controller role may not propose a user's changes. It relays the request to the controllers'
// leader, which authenticates, authorizes and audits it like one of its own clients.

var relayMethod = rpc.NewMethod[relayRequest, relayResponse]("API.Relay", rpc.Control)

type relayRequest struct {
	Method, URI, RemoteAddr string
	Header                  map[string]string // see relayedHeaders
	Body                    []byte
}

var relayedHeaders = []string{"Authorization", "Content-Type", "Content-Encoding"}

type relayResponse struct {
	Status int
	Body   []byte // JSON, or empty
}

// relayKey is the context key of the ID of the node that relayed a request.
type relayKey struct{}

var errNoSigningKeys = newError(http.StatusServiceUnavailable, codeUnavailable,
	"only controllers hold signing keys: send the request to a controller")

// isRelayed reports whether brokers relay the route. That excludes the routes that return tokens or backups.
func (rt *route) isRelayed() bool { return rt.method != http.MethodGet && rt.auth != authNone }

// relay runs an authenticated call on the controllers' leader.
func (c *call) relay() (response, error) {
	r, opts := c.request, &c.server.opts
	req := relayRequest{Method: r.Method, URI: r.URL.RequestURI(), RemoteAddr: r.RemoteAddr, Header: map[string]string{}}
	for _, name := range relayedHeaders {
		req.Header[name] = r.Header.Get(name)
	}
	var err error
	if req.Body, err = c.readRelayedBody(); err != nil {
		return response{}, err
	}
	var resp relayResponse
	unsent := opts.CallLeader(r.Context(), func(ctx context.Context, leader rpc.Target) error {
		if resp, err = relayMethod.Call(ctx, opts.RPC, leader, req); errors.Is(err, rpc.ErrNotSent) {
			return err
		}
		return nil // a request that may have run must not be repeated
	})
	if unsent != nil || err != nil {
		return response{}, unavailable()
	}
	if resp.Status == http.StatusUnauthorized {
		c.writer.Header().Set("WWW-Authenticate", "Bearer")
	}
	if resp.Status < http.StatusMultipleChoices {
		// Make the change visible on this node. It is durable even if this fails.
		_ = opts.Controller.Sync(r.Context())
	}
	if len(resp.Body) == 0 {
		return response{status: resp.Status}, nil
	}
	return response{resp.Status, json.RawMessage(resp.Body)}, nil
}

// readRelayedBody reads enough of the body for the controller to accept it or to reject it as too large.
func (c *call) readRelayedBody() ([]byte, error) {
	if err := c.acquireAccountSlot(); err != nil {
		return nil, err
	}
	if err := c.startReading(); err != nil {
		return nil, err
	}
	body, err := io.ReadAll(io.LimitReader(c.request.Body, maxBodyBytes+1))
	if err != nil {
		return nil, badRequest("failed to read request body")
	}
	return body, c.setReadDeadline(time.Time{})
}

// ServeRelayed serves the requests that brokers relay, until stop is called. Only a controller may call it.
func (s *Server) ServeRelayed() (stop func()) {
	return relayMethod.Handle(s.opts.RPC, s.serveRelayed)
}

func (s *Server) serveRelayed(ctx context.Context, from ids.NodeID, req relayRequest) (relayResponse, error) {
	errRoute := errcode.New(errcode.InvalidRequest, "the route cannot be relayed")
	ctx = context.WithValue(ctx, relayKey{}, from)
	r, err := http.NewRequestWithContext(ctx, req.Method, req.URI, bytes.NewReader(req.Body))
	if err != nil {
		return relayResponse{}, errRoute
	}
	if rt, _, _, err := s.api.find(r); err != nil || !rt.isRelayed() {
		return relayResponse{}, errRoute
	}
	r.RemoteAddr = req.RemoteAddr
	for _, name := range relayedHeaders {
		r.Header.Set(name, req.Header[name])
	}
	w := &relayWriter{header: http.Header{}}
	s.serve(s.api, w, r)
	return w.relayResponse, nil
}

// relayWriter is an http.ResponseWriter that collects a relayResponse.
type relayWriter struct {
	relayResponse
	header http.Header
}

func (w *relayWriter) Header() http.Header    { return w.header }
func (w *relayWriter) WriteHeader(status int) { w.Status = status }

func (w *relayWriter) Write(b []byte) (int, error) {
	w.Body = append(w.Body, b...)
	return len(b), nil
}
