package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// closeFlushTimeout limits how long a close waits for a peer that does not read.
const closeFlushTimeout = 100 * time.Millisecond

// TCPOptions configures either side of a TCP connection. TLS is required.
type TCPOptions struct {
	TLS *tls.Config
	// IdleTimeout is how long the peer may be silent before the connection closes. The default is 6 s.
	IdleTimeout time.Duration
	// KeepAlive is how long the peer may be silent before it is probed. The default is a third of IdleTimeout, and
	// the maximum is half.
	KeepAlive time.Duration
	// HandshakeTimeout limits the setup of each TLS connection. The default is 10 s.
	HandshakeTimeout time.Duration
	// MaxStreams limits the open streams of each type that the peer initiates. The default is 1,024.
	MaxStreams int
	// ReceiveBufferBytes is the kernel buffer size that a client requests for event streams on Linux. If it is zero, the
	// kernel chooses.
	ReceiveBufferBytes int
}

func (o TCPOptions) withDefaults() TCPOptions {
	o.IdleTimeout = cmp.Or(o.IdleTimeout, 6*time.Second)
	o.KeepAlive = min(cmp.Or(o.KeepAlive, o.IdleTimeout/3), o.IdleTimeout/2)
	o.HandshakeTimeout = cmp.Or(o.HandshakeTimeout, 10*time.Second)
	o.MaxStreams = cmp.Or(o.MaxStreams, 1024)
	o.TLS = o.TLS.Clone()
	o.TLS.MinVersion, o.TLS.DynamicRecordSizingDisabled = tls.VersionTLS13, true
	return o
}

// session is the part of a TCP Conn that clients and servers share.
type session struct {
	opts    *TCPOptions
	id      string
	control *tcpStream

	ctx    context.Context //nolint:containedctx // lifetime of the session
	cancel context.CancelCauseFunc

	received     atomic.Uint64
	rtt          atomic.Int64              // a time.Duration
	probedAt     atomic.Pointer[time.Time] // when the oldest unanswered ping was sent
	incoming     chan *tcpStream           // bidirectional streams for AcceptStream
	incomingUni  chan *tcpStream
	closeStreams sync.Once
	wg           sync.WaitGroup // its goroutines end promptly after close

	mu      sync.Mutex // guards the fields below
	streams map[uint64]*tcpStream
	counts  [msgEventStream + 1]int // open streams by kind
}

func (s *session) init(ctx context.Context, opts *TCPOptions, id string) {
	s.opts, s.id, s.streams = opts, id, map[uint64]*tcpStream{}
	s.incoming, s.incomingUni = make(chan *tcpStream), make(chan *tcpStream)
	s.ctx, s.cancel = context.WithCancelCause(ctx)
}

func (s *session) Context() context.Context { return s.ctx }
func (s *session) IsTCP() bool              { return true }
func (s *session) RemoteAddr() net.Addr     { return s.control.sock.RemoteAddr() }
func (s *session) TLS() tls.ConnectionState { return s.control.tls.ConnectionState() }
func (s *session) Received() uint64         { return s.received.Load() }
func (s *session) RTT() time.Duration       { return time.Duration(s.rtt.Load()) }

func (s *session) Probe() bool {
	s.probedAt.CompareAndSwap(nil, new(time.Now()))
	s.send(message{kind: msgPing})
	return s.ctx.Err() == nil
}

func (s *session) AcceptStream(ctx context.Context) (Stream, error) { return s.accept(ctx, s.incoming) }

func (s *session) AcceptUniStream(ctx context.Context) (ReceiveStream, error) {
	return s.accept(ctx, s.incomingUni)
}

func (s *session) accept(ctx context.Context, from <-chan *tcpStream) (Stream, error) {
	select {
	case st := <-from:
		return st, nil
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	case <-s.ctx.Done():
		return nil, context.Cause(s.ctx)
	}
}

// offer waits until the application accepts a stream that the peer has initiated.
func (s *session) offer(st *tcpStream) {
	to := s.incomingUni
	if st.kind == msgRequestStream {
		to = s.incoming
	}
	select {
	case to <- st:
	case <-s.ctx.Done():
	}
}

func (s *session) CloseWithError(code CloseCode, reason string) error {
	s.cancel(&CloseError{ErrorCode: code, ErrorMessage: reason}) // before the peer can react
	s.send(message{kind: msgClose, value: uint64(code), data: reason})
	// Only Linux sends without a goroutine. Elsewhere, closing the socket at once would discard the message.
	s.control.awaitFlush(closeFlushTimeout)
	s.close(nil)
	return nil
}

// close ends the session and all its streams. The first cause is kept.
func (s *session) close(cause error) {
	s.cancel(cause)
	s.closeStreams.Do(func() {
		for _, st := range append([]*tcpStream{s.control}, s.streamList()...) {
			st.abandon(context.Cause(s.ctx))
		}
	})
}

func (s *session) streamList() []*tcpStream {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Collect(maps.Values(s.streams))
}

// addLocked registers st. It returns false if the session has closed or the number is in use.
func (s *session) addLocked(st *tcpStream, number uint64) bool {
	if s.ctx.Err() != nil || s.streams[number] != nil {
		return false
	}
	st.number, s.streams[number] = number, st
	s.counts[st.kind]++
	return true
}

func (s *session) remove(st *tcpStream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.streams[st.number] == st {
		delete(s.streams, st.number)
		s.counts[st.kind]--
	}
}

func (s *session) stopStream(number uint64) {
	s.mu.Lock()
	st := s.streams[number]
	s.mu.Unlock()
	if st != nil {
		st.handleStop()
	}
}

// send writes a control message without blocking. After a failure, run ends the session.
func (s *session) send(m message) { _ = s.control.enqueue(m.encode()) }

// run reads the control connection until the session ends, and passes msgOpen and msgStop to handle. Silence is counted
// in keep-alive intervals, so that a pause of this process is not blamed on the peer.
func (s *session) run(handle func(message)) {
	in := messageReader{src: s.control}
	for silence := time.Duration(0); ; {
		wait := min(s.opts.KeepAlive, s.opts.IdleTimeout-silence)
		_ = s.control.SetReadDeadline(time.Now().Add(wait)) // the read reports a broken socket
		m, err := in.next()
		if errors.Is(err, os.ErrDeadlineExceeded) {
			if silence += wait; silence >= s.opts.IdleTimeout {
				s.close(&IdleTimeoutError{})
				return
			}
			s.Probe()
			continue
		}
		if err != nil {
			s.close(fmt.Errorf("connection lost: %s", err.Error())) // not an error of a stream
			return
		}
		silence = 0
		s.received.Add(1)
		switch m.kind {
		case msgPing:
			s.send(message{kind: msgPong})
		case msgOpen, msgStop:
			handle(m)
		case msgClose:
			s.close(&CloseError{Remote: true, ErrorCode: CloseCode(m.value), ErrorMessage: m.data})
			return
		case msgPong:
			if sent := s.probedAt.Swap(nil); sent != nil {
				s.rtt.Store(int64(s.RTT()+time.Since(*sent)) / 2)
			}
		default: // an extension
		}
	}
}
