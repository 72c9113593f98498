package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/network"
)

// maxHandshakes limits the TLS connections that a client sets up concurrently for one session.
const maxHandshakes = 16

// clientSession is the client side of a TCP Conn.
type clientSession struct {
	session
	addr       string
	handshakes chan struct{} // semaphore
	opening    int           // guarded by mu: event streams that are being connected
}

// DialTCP connects to the server at addr. Streams connect to the same IP address and resume the TLS session.
func DialTCP(ctx context.Context, addr string, opts TCPOptions) (Conn, error) {
	opts = opts.withDefaults()
	opts.TLS.ClientSessionCache = tls.NewLRUClientSessionCache(1)
	c := &clientSession{addr: addr, handshakes: make(chan struct{}, maxHandshakes)}
	c.init(context.WithoutCancel(ctx), &opts, "")
	began := time.Now()
	control, accepted, err := c.connect(ctx, message{kind: msgSession})
	if err != nil {
		c.cancel(err)
		return nil, err
	}
	const roundTrips = 3 // TCP, TLS and the hello
	c.rtt.Store(int64(time.Since(began) / roundTrips))
	c.control, c.id, c.addr = control, accepted.data, control.sock.RemoteAddr().String()
	c.wg.Go(func() { c.run(c.handleControl) })
	return c, nil
}

// connect opens a TLS connection, sends hello and waits for the server to accept it.
func (c *clientSession) connect(ctx context.Context, hello message) (*tcpStream, message, error) {
	ctx, cancel := context.WithTimeout(ctx, c.opts.HandshakeTimeout)
	defer cancel()
	defer context.AfterFunc(c.ctx, cancel)()
	dialer := net.Dialer{KeepAlive: -1} // newSocket configures it
	if hello.kind == msgEventStream && c.opts.ReceiveBufferBytes > 0 {
		setReceiveBuffer(&dialer, max(c.opts.ReceiveBufferBytes, minReceiveBufferBytes))
	}
	// Hide the deadline. Package net could report it before ctx ends, and callers would blame the server.
	dialing, abort := context.WithCancel(context.WithoutCancel(ctx))
	defer abort()
	defer context.AfterFunc(ctx, abort)()
	nc, err := network.DialerOr(c.ctx, &dialer).DialContext(dialing, "tcp", c.addr)
	if err != nil {
		return nil, message{}, cmp.Or(context.Cause(ctx), err)
	}
	sock := newSocket(nc)
	conn := tls.Client(sock, c.opts.TLS)
	stop := context.AfterFunc(ctx, sock.reset)
	response, err := exchangeHello(conn, hello)
	if !stop() {
		err = context.Cause(ctx)
	}
	if err != nil {
		sock.reset()
		return nil, message{}, err
	}
	sock.startBuffering()
	return newStream(&c.session, hello.kind, sock, conn, nil), response, nil
}

// minReceiveBufferBytes holds the largest TCP segment.
const minReceiveBufferBytes = 64 << 10

func exchangeHello(conn *tls.Conn, hello message) (message, error) {
	if _, err := conn.Write(hello.encode()); err != nil {
		return message{}, err
	}
	m, err := (&messageReader{src: conn}).next()
	switch {
	case err != nil:
		return m, err
	case m.kind == msgReject:
		return m, &RejectError{Code: RejectCode(m.value), Reason: m.data}
	case m.kind != msgAccept:
		return m, fmt.Errorf("unexpected message type %d: the server does not serve the native protocol", m.kind)
	}
	return m, nil
}

// open connects a stream of the given kind. number is used only for event streams.
func (c *clientSession) open(ctx context.Context, kind messageType, number uint64) (Stream, error) {
	select {
	case c.handshakes <- struct{}{}:
		defer func() { <-c.handshakes }()
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	st, accepted, err := c.connect(ctx, message{kind: kind, value: number, data: c.id})
	if rejected, ok := errors.AsType[*RejectError](err); ok && rejected.Code == RejectUnknownSession {
		c.close(err)
	}
	if err == nil {
		c.mu.Lock()
		added := c.addLocked(st, accepted.value)
		if added && kind == msgEventStream {
			c.opening-- // under the same lock, so that the stream never counts twice toward the limit
		}
		c.mu.Unlock()
		if added {
			return st, nil
		}
		err = fmt.Errorf("the server reused stream number %d", accepted.value)
		st.reset(err, false)
	}
	if c.ctx.Err() != nil {
		err = context.Cause(c.ctx)
	}
	return nil, err
}

func (c *clientSession) OpenStreamSync(ctx context.Context) (Stream, error) {
	return c.open(ctx, msgRequestStream, 0)
}

func (c *clientSession) OpenUniStream() (SendStream, error)   { return c.open(c.ctx, msgSendStream, 0) }
func (c *clientSession) MarkAuthenticated(budget.Owner) error { return nil }

func (c *clientSession) CloseWithError(code CloseCode, reason string) error {
	defer c.wg.Wait()
	return c.session.CloseWithError(code, reason)
}

func (c *clientSession) handleControl(m message) {
	if m.kind == msgStop {
		c.stopStream(m.value)
		return
	}
	c.mu.Lock()
	allowed := c.counts[msgEventStream]+c.opening < c.opts.MaxStreams
	if allowed {
		c.opening++
	}
	c.mu.Unlock()
	if allowed {
		c.wg.Go(func() { c.openEventStream(m.value) })
	} else {
		c.send(message{kind: msgStop, value: m.value})
	}
}

func (c *clientSession) openEventStream(number uint64) {
	opened, err := c.open(c.ctx, msgEventStream, number)
	if err != nil {
		c.mu.Lock()
		c.opening--
		c.mu.Unlock()
		c.send(message{kind: msgStop, value: number, data: err.Error()})
		return
	}
	st, _ := opened.(*tcpStream)
	c.offer(st)
}
