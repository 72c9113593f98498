package schemas

import (
	"context"
	"crypto/tls"
	"errors"
	"net/http"
	"net/netip"
	"strconv"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/httpserver"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/schemas/format"
)

const (
	// maxBodyBytes allows for the escaping of the largest schema.
	maxBodyBytes = 3 * format.MaxBytes
	maxURIBytes  = 4 << 10
)

// Authenticator returns the client of a request, and a credential for Options.Identify. An Overloaded error means that
// the client should try again. The identity may be set despite an error, to name the client in the audit log.
type Authenticator func(r *http.Request, from netip.Addr) (*auth.Identity, metadata.ClientCredential, error)

// NewServer returns an HTTP/1.1 server for Handler, with limits for slow clients. conf may be nil.
func (s *Service) NewServer(authenticate Authenticator, conf *tls.Config) *http.Server {
	return httpserver.New(s.Handler(authenticate), conf, auth.MaxTokenBytes, s.peerLog)
}

// Handler returns a handler for the REST API. It works on any node.
func (s *Service) Handler(authenticate Authenticator) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var memory budget.Reservation
		defer s.bodies.Release(&memory)
		transfer := httpserver.NewTransfer(w, r, &memory)
		resp, err := s.serve(r, authenticate, &memory, transfer)
		if e, ok := errors.AsType[*apiError](err); ok {
			resp = e.response()
		} else if err != nil {
			s.peerLog.Warn("schema registry unavailable; check felixctl cluster status", zap.Error(err))
			resp = newError(codeUnavailable, "the registry is unavailable, and a change may or may not have been "+
				"applied: %s", errcode.ClientMessage(err)).response()
		}
		s.requests.WithLabelValues(strconv.Itoa(resp.Status)).Inc()
		if resp.Status == http.StatusUnauthorized {
			w.Header().Set("WWW-Authenticate", `Basic realm="felix"`)
		}
		w.Header().Set("Content-Type", "application/vnd.schemaregistry.v1+json")
		w.Header().Set("X-Content-Type-Options", "nosniff")
		w.WriteHeader(resp.Status)
		_, _ = transfer.Write(resp.Body) // fails only if the client has left
	})
}

func (s *Service) serve(
	r *http.Request, authenticate Authenticator, memory *budget.Reservation, transfer *httpserver.Transfer,
) (response, error) {
	req := request{Method: r.Method, URI: r.URL.RequestURI()}
	if req.Method == http.MethodHead {
		req.Method = http.MethodGet
	}
	if len(req.URI) > maxURIBytes {
		return response{}, newError(codeBadRequest, "the URL is too long")
	}
	if httpserver.IsChangeByWebPage(r) {
		return response{}, newError(codeForbidden, "web pages cannot change the registry: remove the Origin header")
	}
	if req.Method == http.MethodGet && r.URL.Path == "/health" {
		return s.checkHealth()
	}
	client, err := s.authenticate(r, authenticate, &req)
	if err != nil {
		return response{}, err
	}
	memory.Owner = client.Owner()
	if req.Body, err = s.readBody(r, transfer); err != nil {
		return response{}, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	resp, err := s.relay(ctx, client, &req)
	// A slow reader keeps its response in memory. Only a GET can have one that is much larger than its request.
	if n := int64(len(resp.Body)); n > httpserver.SmallBytes && req.Method == http.MethodGet &&
		!s.bodies.TryAcquire(memory, n) {
		return response{}, errBusy
	}
	return resp, err
}

// SetReady sets the result of the health check, which fails at first.
func (s *Service) SetReady(ready bool) { s.ready.Store(ready) }

// checkHealth responds to a load balancer. It requires no credentials, so it must reveal only the state of the node.
func (s *Service) checkHealth() (response, error) {
	switch {
	case !s.ready.Load():
		return response{}, newError(codeUnavailable, "the node is starting or stopping")
	case s.opts.Alone != nil && s.opts.Alone():
		return response{}, newError(codeUnavailable, "the node cannot reach its cluster")
	}
	return response{Status: http.StatusOK, Body: []byte(`{"status":"ready"}`)}, nil
}

// authenticate identifies the client of r, and adds it to req.
func (s *Service) authenticate(r *http.Request, authenticate Authenticator, req *request) (*auth.Identity, error) {
	from, _ := netip.ParseAddrPort(r.RemoteAddr) // unknown for a request from this process
	client, credential, err := authenticate(r, from.Addr().Unmap())
	if err == nil {
		err = connlimit.MarkAuthenticated(r.Context(), client.Owner())
	}
	switch {
	case err == nil:
		s.setClient(req, client, credential)
		return client, nil
	case errcode.Of(err) == errcode.Overloaded:
		return nil, newError(codeBusy, "%s", errcode.ClientMessage(err))
	case client != nil:
		s.opts.Audit.AuthenticationFailed(actorOf(client), auth.DetailOf(err))
	}
	return nil, newError(codeUnauthenticated, "%s", errcode.ClientMessage(err))
}

func (s *Service) readBody(r *http.Request, transfer *httpserver.Transfer) ([]byte, error) {
	body, err := transfer.ReadBody(r, maxBodyBytes, s.bodies, 1)
	switch {
	case errors.Is(err, httpserver.ErrNoMemory), errors.Is(err, httpserver.ErrStalled):
		return nil, errBusy
	case errors.Is(err, httpserver.ErrTooLarge):
		return nil, newError(codeTooLarge, "the request is too large: a schema is limited to 1 MiB")
	case err != nil:
		return nil, newError(codeBadRequest, "cannot read the request body")
	}
	return body, nil
}
