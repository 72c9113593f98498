package transport

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"math"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/connlimit"
)

const (
	sessionIDBytes = 16
	// acceptRetryDelay is the pause after a failed accept, which usually means that no descriptor is free.
	acceptRetryDelay = 50 * time.Millisecond
	// socketMemoryBytes estimates the TLS state and record buffer of a socket.
	socketMemoryBytes = 32 << 10
)

// ServerOptions configures a TCPServer. TLS and Handle are required.
type ServerOptions struct {
	TCPOptions
	// Handle receives each new connection. It must not block.
	Handle func(Conn)
	// Admit may reject a new connection. The context that it is given ends when the connection closes, and the one that
	// it returns becomes the parent of Conn.Context.
	Admit func(ctx context.Context, remote net.Addr) (context.Context, error)
	// OnReject is called with a metric label when a socket is rejected for any other reason.
	OnReject func(reason string)

	// MaxSockets limits the TLS connections of all sessions. Zero means no limit.
	MaxSockets int
	// Memory, if set, is charged for each socket.
	Memory *budget.Budget
}

// TCPServer accepts connections over TCP.
type TCPServer struct {
	opts    ServerOptions
	limiter *connlimit.Limiter

	mu       sync.Mutex
	sessions map[string]*serverSession // guarded by mu
}

// NewTCPServer returns a server. Call Serve to accept connections.
func NewTCPServer(opts ServerOptions) *TCPServer {
	opts.TCPOptions = opts.withDefaults()
	opts.MaxSockets = cmp.Or(opts.MaxSockets, math.MaxInt32)
	if opts.Admit == nil {
		opts.Admit = func(ctx context.Context, _ net.Addr) (context.Context, error) { return ctx, nil }
	}
	if opts.OnReject == nil {
		opts.OnReject = func(string) {}
	}
	limiter := connlimit.New(connlimit.Options{Max: opts.MaxSockets, Memory: opts.Memory})
	return &TCPServer{opts: opts, limiter: limiter, sessions: map[string]*serverSession{}}
}

// Sockets returns the number of open sockets.
func (s *TCPServer) Sockets() int { return s.limiter.Open() }

// Serve accepts sockets until ctx ends. It then closes ln and the connections, and waits for its goroutines.
func (s *TCPServer) Serve(ctx context.Context, ln net.Listener) {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() {
		<-ctx.Done()
		_ = ln.Close()
	})
	for ctx.Err() == nil {
		c, err := ln.Accept()
		if err != nil {
			_ = await.Sleep(ctx, acceptRetryDelay)
			continue
		}
		sock := newSocket(c)
		slot, err := s.limiter.Acquire(connlimit.IP(c.RemoteAddr()), socketMemoryBytes, func() {
			s.opts.OnReject("evicted_at_limit")
			sock.reset()
		})
		if err != nil {
			s.opts.OnReject("socket_limit")
			_ = c.Close()
			continue
		}
		wg.Go(func() { s.serveSocket(ctx, sock, slot) })
	}
}

// serveSocket completes the handshake, and then runs a new session or adds a stream to one.
func (s *TCPServer) serveSocket(ctx context.Context, sock *socket, slot *connlimit.Slot) {
	conn := tls.Server(sock, s.opts.TLS)
	setup, cancel := context.WithTimeout(ctx, s.opts.HandshakeTimeout)
	stop := context.AfterFunc(setup, sock.reset)
	hello, err := (&messageReader{src: conn}).next()
	stop()
	cancel()
	sock.startBuffering()
	var rejected *RejectError
	switch {
	case err != nil:
		s.opts.OnReject("handshake")
	case hello.kind == msgSession:
		rejected = s.runSession(ctx, sock, conn, slot)
	case hello.kind > msgSession && hello.kind <= msgEventStream:
		rejected = s.addStream(hello, sock, conn, slot)
	default:
		s.opts.OnReject("handshake")
		rejected = &RejectError{RejectMalformed, "the first message must start a session or a stream"}
	}
	if rejected != nil {
		// Best effort. The socket's send buffer is empty unless the client has ignored the handshake.
		_, _ = conn.Write(message{msgReject, uint64(rejected.Code), rejected.Reason}.encode())
		if b := sock.takeOutput(); b != nil {
			_ = sock.Conn.SetWriteDeadline(time.Now().Add(time.Second))
			_, _ = sock.Conn.Write(*b)
		}
	}
	if err != nil || rejected != nil {
		_ = sock.Close()
		slot.Release()
	}
}

// runSession serves a control connection until its session ends.
func (s *TCPServer) runSession(
	server context.Context, sock *socket, conn *tls.Conn, slot *connlimit.Slot,
) *RejectError {
	lifetime, cancel := context.WithCancel(context.WithoutCancel(server))
	defer cancel()
	ctx, err := s.opts.Admit(lifetime, sock.RemoteAddr())
	if err != nil {
		return &RejectError{RejectRefused, err.Error()}
	}
	id := make([]byte, sessionIDBytes)
	_, _ = rand.Read(id) // never fails
	c := &serverSession{requested: map[uint64]chan<- openResult{}}
	c.init(ctx, &s.opts.TCPOptions, string(id))
	c.control = newStream(&c.session, msgSession, sock, conn, slot)
	s.mu.Lock()
	s.sessions[c.id] = c
	s.mu.Unlock()
	defer context.AfterFunc(server, func() { c.close(net.ErrClosed) })()
	c.send(message{kind: msgAccept, data: c.id})
	s.opts.Handle(c)
	c.run(c.handleControl)
	c.wg.Wait()
	s.mu.Lock()
	delete(s.sessions, c.id)
	s.mu.Unlock()
	return nil
}

var errUnknownSession = &RejectError{
	RejectUnknownSession, "unknown session: a load balancer must send all connections of a client to the same node",
}

// addStream adds a socket to the session that hello names, and waits until the application has it.
func (s *TCPServer) addStream(hello message, sock *socket, conn *tls.Conn, slot *connlimit.Slot) *RejectError {
	s.mu.Lock()
	c := s.sessions[hello.data]
	s.mu.Unlock()
	if c == nil || !sameCertificate(c.TLS().PeerCertificates, conn.ConnectionState().PeerCertificates) {
		s.opts.OnReject("unknown_session")
		return errUnknownSession
	}
	st := newStream(&c.session, hello.kind, sock, conn, slot)
	opener, rejected := c.register(st, hello.value)
	if rejected != nil {
		st.cancel(rejected)
		s.opts.OnReject("stream_limit")
		return rejected
	}
	st.accept()
	if opener != nil {
		opener <- openResult{stream: st}
	} else {
		c.offer(st)
	}
	return nil
}

func sameCertificate(a, b []*x509.Certificate) bool {
	return slices.EqualFunc(a[:min(len(a), 1)], b[:min(len(b), 1)], func(x, y *x509.Certificate) bool {
		return bytes.Equal(x.Raw, y.Raw)
	})
}

// accept sends msgAccept, even on a stream that has no write side.
func (st *tcpStream) accept() {
	st.mu.Lock()
	defer st.mu.Unlock()
	if _, err := st.tls.Write(message{kind: msgAccept, value: st.number}.encode()); err != nil {
		st.resetLocked(st.brokenError(err))
	}
	st.flushLocked()
}

// serverSession is the server side of a TCP Conn. Its fields are guarded by mu.
type serverSession struct {
	session
	authenticated bool
	owner         budget.Owner // set with authenticated
	lastNumber    uint64
	// requested holds the event streams that the client has yet to connect. The goroutine that removes an entry sends
	// it the result.
	requested map[uint64]chan<- openResult
}

type openResult struct {
	stream SendStream
	err    error
}

// register numbers a new stream. For an event stream, it returns the channel on which OpenUniStream waits.
func (c *serverSession) register(st *tcpStream, number uint64) (opener chan<- openResult, err *RejectError) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if st.kind == msgEventStream {
		if opener = c.requested[number]; opener == nil {
			return nil, &RejectError{RejectStreamLimit, "the server is not waiting for this event stream"}
		}
	} else {
		if c.counts[st.kind] >= c.opts.MaxStreams {
			return nil, &RejectError{RejectStreamLimit, "too many streams on this connection"}
		}
		c.lastNumber++
		number = c.lastNumber
	}
	if c.authenticated {
		if err := st.slot.MarkAuthenticated(c.owner); err != nil {
			if opener != nil {
				delete(c.requested, number)
				opener <- openResult{err: err}
			}
			return nil, &RejectError{RejectStreamLimit, err.Error()}
		}
	}
	if !c.addLocked(st, number) {
		return nil, errUnknownSession
	}
	delete(c.requested, number)
	return opener, nil
}

func (c *serverSession) MarkAuthenticated(owner budget.Owner) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if err := c.control.slot.MarkAuthenticated(owner); err != nil {
		return err
	}
	for _, st := range c.streams {
		if err := st.slot.MarkAuthenticated(owner); err != nil {
			return err
		}
	}
	c.authenticated, c.owner = true, owner
	return nil
}

func (c *serverSession) OpenStreamSync(context.Context) (Stream, error) {
	return nil, errors.ErrUnsupported
}

// OpenUniStream asks the client to connect an event stream. It returns a *StreamLimitError if the client declines.
func (c *serverSession) OpenUniStream() (SendStream, error) {
	opened := make(chan openResult, 1)
	c.mu.Lock()
	c.lastNumber++
	number := c.lastNumber
	c.requested[number] = opened
	c.mu.Unlock()
	ctx, cancel := context.WithTimeout(c.ctx, c.opts.HandshakeTimeout)
	defer cancel()
	defer context.AfterFunc(ctx, func() { c.cancelRequest(number, ErrNotConnected) })()
	c.send(message{kind: msgOpen, value: number})
	result := <-opened
	return result.stream, result.err
}

// cancelRequest fails the OpenUniStream call that waits for a stream, if there is one.
func (c *serverSession) cancelRequest(number uint64, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if opener := c.requested[number]; opener != nil {
		delete(c.requested, number)
		opener <- openResult{err: cmp.Or(context.Cause(c.ctx), err)}
	}
}

func (c *serverSession) handleControl(m message) {
	switch {
	case m.kind != msgStop:
	case m.data != "":
		c.cancelRequest(m.value, ErrNotConnected)
		c.stopStream(m.value)
	default:
		c.cancelRequest(m.value, &StreamLimitError{})
		c.stopStream(m.value)
	}
}
