package peer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network"
)

// sendQueueLength is how many requests may wait for a connection's writer before Call blocks.
const sendQueueLength = 16

type destination struct {
	node          ids.NodeID
	addr, service string
}

// client is one connection for requests. After it fails, the next request creates a new client.
type client struct {
	ctx       context.Context // canceled with the cause of the failure
	fail      context.CancelCauseFunc
	connected chan struct{}
	queue     chan message

	mu      sync.Mutex
	lastID  uint64
	pending map[uint64]chan<- message
}

// Call sends a request to a service of node at addr and waits for the response. It connects if necessary, and never
// retries. The handler inherits the deadline and cancellation of ctx. The error wraps ErrNotSent or ErrNoResponse.
// After ErrNoResponse, request may still be in use and must not be modified.
func (t *Transport) Call(ctx context.Context, node ids.NodeID, addr, service string, request []byte) ([]byte, error) {
	c, response := t.client(destination{node, addr, service}), make(chan message, 1)
	id, err := c.send(ctx, request, response)
	if err != nil {
		if ctx.Err() != nil && !network.IsLookupError(err) {
			err = cmp.Or(t.hosts.unanswered(ctx, addr), err)
		}
		return nil, fmt.Errorf("%w: %w", ErrNotSent, err)
	}
	select {
	case m := <-response:
		return m.body, nil
	case <-ctx.Done():
	case <-c.ctx.Done():
	}
	if c.remove(id) != nil {
		if errors.Is(ctx.Err(), context.Canceled) {
			c.cancel(id)
		}
		return nil, fmt.Errorf("%w: %w", ErrNoResponse, c.err(ctx))
	}
	return (<-response).body, nil // it arrived in the meantime
}

// client returns the current client for d. It connects in the background, so that callers with short deadlines do not
// abort each handshake.
func (t *Transport) client(d destination) *client {
	t.mu.Lock()
	defer t.mu.Unlock()
	if c := t.clients[d]; c != nil && c.ctx.Err() == nil {
		return c
	}
	c := &client{
		connected: make(chan struct{}), queue: make(chan message, sendQueueLength), pending: map[uint64]chan<- message{},
	}
	c.ctx, c.fail = context.WithCancelCause(context.Background())
	if t.ctx.Err() != nil {
		c.fail(net.ErrClosed)
		return c
	}
	t.clients[d] = c
	t.wg.Go(func() {
		c.fail(t.runClient(c, d))
		t.mu.Lock()
		defer t.mu.Unlock()
		if t.clients[d] == c {
			delete(t.clients, d)
		}
	})
	return c
}

// runClient connects and delivers responses until the connection fails.
func (t *Transport) runClient(c *client, d destination) error {
	conn, err := t.Dial(t.ctx, d.node, d.addr, d.service)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	close(c.connected)
	t.wg.Go(func() { c.fail(writeLoop(conn, c.queue, c.ctx.Done())) })
	for {
		var charged int64 // until the caller owns the response
		m, err := readMessage(conn, MaxMessageBytes, func(size int64) error {
			charged = size
			t.opts.Memory.Charge(size)
			return nil
		})
		t.opts.Memory.Release(charged)
		if err != nil {
			return fmt.Errorf("connection to node %s: %w", conn.Node(), err)
		}
		if waiter := c.remove(m.id); waiter != nil {
			waiter <- m
		}
	}
}

// send queues a request, whose response will arrive on response.
func (c *client) send(ctx context.Context, body []byte, response chan<- message) (id uint64, _ error) {
	if err := checkSize(body); err != nil {
		return 0, err
	}
	select {
	case <-c.connected:
	case <-c.ctx.Done():
	case <-ctx.Done():
	}
	if err := c.err(ctx); err != nil {
		return 0, err
	}
	c.mu.Lock()
	c.lastID++
	id = c.lastID
	c.pending[id] = response
	c.mu.Unlock()
	m := message{id: id, body: body}
	if deadline, ok := ctx.Deadline(); ok {
		m.timeoutMs = uint32(min(max(time.Until(deadline).Milliseconds()+1, 1), cancelTimeout-1))
	}
	select {
	case c.queue <- m:
		return id, nil
	case <-c.ctx.Done():
	case <-ctx.Done():
	}
	c.remove(id)
	return 0, c.err(ctx)
}

// err returns the connection's failure, or else the error of ctx.
func (c *client) err(ctx context.Context) error {
	if err := context.Cause(c.ctx); err != nil {
		return err
	}
	return ctx.Err()
}

// remove returns the channel of a pending request, or nil if it is no longer pending.
func (c *client) remove(id uint64) chan<- message {
	c.mu.Lock()
	defer c.mu.Unlock()
	waiter := c.pending[id]
	delete(c.pending, id)
	return waiter
}
