package rpc

import (
	"context"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/felixlog/felix/internal/ids"
)

// Empty is the request or response of a method that needs none.
type Empty = struct{}

// Handler serves a call from the authenticated node from. ctx is done when the caller's deadline passes, its connection
// closes or the handler is stopped. A local call shares its request and response, so neither side may modify them.
type Handler[Req, Resp any] func(ctx context.Context, from ids.NodeID, req Req) (Resp, error)

// Method is a call between nodes. It is immutable.
type Method[Req, Resp any] struct {
	name     string
	lane     Lane
	request  Codec[Req]
	response Codec[Resp]
}

// NewMethod binds the method "Service.Name" of rpc.proto to Go types. It panics if the method does not exist or its
// messages do not match the types (see NewCodec), so assign the result to a package variable. The table in access.go
// determines which nodes may call it.
func NewMethod[Req, Resp any](name string, lane Lane) *Method[Req, Resp] {
	var method protoreflect.MethodDescriptor
	serviceName, methodName, _ := strings.Cut(name, ".")
	if service := schema().Services().ByName(protoreflect.Name(serviceName)); service != nil {
		method = service.Methods().ByName(protoreflect.Name(methodName))
	}
	if method == nil || !slices.Contains(lanes, lane) {
		panic(fmt.Sprintf("rpc: unknown method %s or lane %s", name, lane))
	}
	return &Method[Req, Resp]{name, lane, newCodec[Req](method.Input()), newCodec[Resp](method.Output())}
}

// Handle registers h on e, in place of any earlier handler. Calls run concurrently. stop removes h, cancels the calls
// in flight and waits for them.
func (m *Method[Req, Resp]) Handle(e *Endpoint, h Handler[Req, Resp]) (stop func()) {
	serve := func(ctx context.Context, from ids.NodeID, request []byte) ([]byte, error) {
		req, err := m.request.Decode(request)
		if err != nil {
			return nil, err
		}
		resp, err := h(ctx, from, req)
		if err != nil {
			return nil, err
		}
		return m.response.append([]byte{statusOK}, resp), nil
	}
	return e.register(m.name, &handler{typed: h, serve: serve})
}

// Call runs the method on a node, which may be this one. It never retries. The error is the handler's, or wraps
// ErrNotSent or ErrNoResponse. A remote error keeps its kind, its text and the errors that were registered with
// RegisterSentinel or RegisterError.
func (m *Method[Req, Resp]) Call(ctx context.Context, e *Endpoint, to Target, req Req) (resp Resp, _ error) {
	if to.ID == e.node && !to.Remote {
		return m.callLocal(ctx, e, req)
	}
	header := append([]byte{byte(len(m.name))}, m.name...)
	response, err := e.call(ctx, to, m.lane, m.request.append(header, req))
	if err != nil {
		return resp, err
	}
	if resp, err = m.response.decode(response, ignoreUnknown); err != nil {
		return resp, errMalformedResponse
	}
	return resp, nil
}

func (m *Method[Req, Resp]) callLocal(ctx context.Context, e *Endpoint, req Req) (resp Resp, _ error) {
	status, err := e.run(withCaller(ctx, false), m.name, func(ctx context.Context, h *handler) (err error) {
		resp, err = h.typed.(Handler[Req, Resp])(ctx, e.node, req)
		return err
	})
	if status != statusFailed {
		err = statusError(status)
	}
	return resp, err
}

// Reply is one node's result of a Broadcast.
type Reply[Resp any] struct {
	From  Target
	Value Resp // zero if the node did not respond
	Err   error
}

// Broadcast calls all targets concurrently, and yields one reply for each as it arrives. Leaving the loop early cancels
// the remaining calls. ctx should have a deadline, because a paused node never responds.
func (m *Method[Req, Resp]) Broadcast(
	ctx context.Context, e *Endpoint, targets []Target, req Req,
) iter.Seq[Reply[Resp]] {
	return func(yield func(Reply[Resp]) bool) {
		var wg sync.WaitGroup
		defer wg.Wait()
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		replies := make(chan Reply[Resp], len(targets))
		for _, to := range targets {
			wg.Go(func() {
				resp, err := m.Call(ctx, e, to, req)
				replies <- Reply[Resp]{to, resp, err}
			})
		}
		for range targets {
			if !yield(<-replies) {
				return
			}
		}
	}
}
