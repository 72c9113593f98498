package schemas

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"net/netip"
	"strconv"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/schemas/format"
)

const (
	// maxBodyBytes allows for the escaping of the largest schema.
	maxBodyBytes = 3 * format.MaxBytes
	// smallBodyBytes is the size up to which the connection limit is enough to limit the memory of bodies.
	smallBodyBytes = 16 << 10
	maxURIBytes    = 4 << 10
)

// Authenticator returns the client of a request, and a credential for Options.Identify. An Overloaded error means that
// the client should try again. The identity may be set despite an error, to name the client in the audit log.
type Authenticator func(r *http.Request, from netip.Addr) (*auth.Identity, metadata.ClientCredential, error)

// NewServer returns an HTTP/1.1 server for Handler, with limits for slow clients. conf may be nil.
func (s *Service) NewServer(authenticate Authenticator, conf *tls.Config) *http.Server {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	return &http.Server{
		Handler: s.Handler(authenticate), TLSConfig: conf, Protocols: protocols, ConnContext: connlimit.ConnContext,
		ReadHeaderTimeout: 10 * time.Second, ReadTimeout: 30 * time.Second, WriteTimeout: time.Minute,
		IdleTimeout: 2 * time.Minute, MaxHeaderBytes: auth.MaxTokenBytes + 16<<10,
		ErrorLog: zap.NewStdLog(s.peerLog),
	}
}

// Handler returns a handler for the REST API. It works on any node.
func (s *Service) Handler(authenticate Authenticator) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var memory budget.Reservation
		defer s.bodies.Release(&memory)
		resp, err := s.serve(r, authenticate, &memory)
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
		_, _ = w.Write(resp.Body) // fails only if the client has left
	})
}

func (s *Service) serve(r *http.Request, authenticate Authenticator, memory *budget.Reservation) (response, error) {
	req := request{Method: r.Method, URI: r.URL.RequestURI()}
	if req.Method == http.MethodHead {
		req.Method = http.MethodGet
	}
	if len(req.URI) > maxURIBytes {
		return response{}, newError(codeBadRequest, "the URL is too long")
	}
	if req.Method != http.MethodGet && r.Header.Get("Origin") != "" {
		// Any web page could otherwise change the anonymous registry on its visitor's machine.
		return response{}, newError(codeForbidden, "web pages cannot change the registry: remove the Origin header")
	}
	client, err := s.authenticate(r, authenticate, &req)
	if err != nil {
		return response{}, err
	}
	memory.Owner = client.Owner()
	if req.Body, err = s.readBody(r, memory); err != nil {
		return response{}, err
	}
	ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
	defer cancel()
	resp, err := s.relay(ctx, client, &req)
	// A slow reader keeps its response in memory. Only a GET can have one that is much larger than its request.
	if n := int64(len(resp.Body)); n > smallBodyBytes && req.Method == http.MethodGet && !s.bodies.TryAcquire(memory, n) {
		return response{}, errBusy
	}
	return resp, err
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

func (s *Service) readBody(r *http.Request, memory *budget.Reservation) ([]byte, error) {
	if r.Body == nil || r.Body == http.NoBody {
		return nil, nil
	}
	body, err := io.ReadAll(io.LimitReader(r.Body, smallBodyBytes))
	if err == nil && len(body) == smallBodyBytes {
		ctx, cancel := context.WithTimeout(r.Context(), requestTimeout)
		defer cancel()
		if s.bodies.Acquire(ctx, memory, maxBodyBytes) != nil {
			return nil, errBusy
		}
		var rest []byte
		rest, err = io.ReadAll(io.LimitReader(r.Body, maxBodyBytes))
		body = append(body, rest...)
		s.bodies.Resize(memory, int64(len(body)))
	}
	switch {
	case err != nil:
		return nil, newError(codeBadRequest, "cannot read the request body")
	case len(body) > maxBodyBytes:
		// Most clients read no response until they have sent the whole request. The read timeout limits this.
		_, _ = io.Copy(io.Discard, r.Body)
		return nil, newError(codeTooLarge, "the request is too large: a schema is limited to 1 MiB")
	}
	return body, nil
}
