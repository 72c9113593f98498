package native

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/felixproto/transport"
)

const (
	// malformedRate is the number of malformed peers started per second.
	malformedRate = 3
	// maxMalformedPeers limits concurrent peers, since some stay connected until the server closes them.
	maxMalformedPeers = 48
	// closeTimeout is how long the server may take to close a bad stream or connection. It exceeds the server's 10 s
	// authentication timeout.
	closeTimeout = 25 * time.Second
)

// malformedPeer is a client that misuses the protocol in one way. act returns an error if the server reacts
// incorrectly.
type malformedPeer struct {
	name string
	act  func(ctx context.Context, t endpoint, random *rand.Rand) error
}

var misbehavingPeers = []malformedPeer{
	{"datagrams", sendGarbage},
	{"silent", neverAuthenticate},
	{"other protocol", offerWrongALPN},
	{"vanished", abandonConnection},
	{"token", onStream(false, wrongToken)},
	{"tenant", onStream(false, otherTenant)},
	{"unauthenticated", onStream(false, requestBeforeAuth)},
	{"header", onStream(false, sendAndExpectEnd(badHeader))},
	{"length", onStream(false, sendAndExpectEnd(hugeLength))},
	{"header after auth", onStream(true, sendAndExpectEnd(badHeader))},
	{"length after auth", onStream(true, sendAndExpectEnd(hugeLength))},
	{"garbage", onStream(false, sendAndExpectEnd(randomBytes))},
	{"garbage after auth", onStream(true, sendAndExpectEnd(randomBytes))},
	{"flags", onStream(true, sendAndExpectEnd(unknownFlags))},
	{"message", onStream(true, sendInvalidMessage)},
	{"count", onStream(true, sendBadCount)},
	{"cut", onStream(true, truncateFrame)},
	{"reset", onStream(true, resetInFrame)},
	{"drip", onStream(true, sendSlowly)},
	{"many streams", manyStreams},
	{"deaf", subscribeAndLeave},
}

// runMalformedPeers starts the malformed peers round-robin until stop is done.
func (c *runner) runMalformedPeers(ctx, stop context.Context, random *rand.Rand) {
	var wg sync.WaitGroup
	defer wg.Wait()
	slots := make(chan struct{}, maxMalformedPeers)
	tick := time.NewTicker(time.Second / malformedRate)
	defer tick.Stop()
	for n := 0; ; n++ {
		select {
		case <-tick.C:
		case <-stop.Done():
			return
		}
		peer := misbehavingPeers[n%len(misbehavingPeers)]
		select {
		case slots <- struct{}{}:
		case <-stop.Done():
			return
		}
		own := rand.New(rand.NewPCG(random.Uint64(), uint64(n)))
		wg.Go(func() {
			defer func() { <-slots }()
			began := time.Now()
			err := peer.act(ctx, c.target, own)
			c.hostile.Add(1)
			if err != nil && ctx.Err() == nil && !c.inOutage(began) {
				c.check.Failf("a malformed peer (%s), after %v: %v", peer.name,
					time.Since(began).Round(time.Millisecond), err)
			}
		})
	}
}

// sendGarbage sends random datagrams or TCP segments, some with a plausible QUIC header.
func sendGarbage(ctx context.Context, t endpoint, random *rand.Rand) error {
	network := "udp"
	if t.tcp {
		network = "tcp"
	}
	conn, err := new(net.Dialer).DialContext(ctx, network, t.addr)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close() }()
	for range 20 {
		b := make([]byte, 1+random.IntN(4096))
		for i := range b {
			b[i] = byte(random.Uint32())
		}
		switch random.IntN(4) {
		case 0: // long header, QUIC version 1
			if len(b) > 6 {
				b[0] |= 0xC0
				binary.BigEndian.PutUint32(b[1:], 1)
				b[5] %= 21
			}
		case 1: // long header, unknown version
			b[0] |= 0xC0
		case 2: // a short header
			b[0] = b[0]&0x3F | 0x40
		}
		if _, err := conn.Write(b); err != nil {
			return nil // the server is down, or has closed the TCP connection
		}
	}
	return nil
}

// neverAuthenticate connects, stays silent and expects the server to close the connection with error code 1.
func neverAuthenticate(ctx context.Context, t endpoint, _ *rand.Rand) error {
	conn, err := t.dial(ctx, 0)
	if err != nil {
		return err
	}
	defer func() { _ = conn.CloseWithError(0, "") }()
	limit := time.NewTimer(closeTimeout)
	defer limit.Stop()
	select {
	case <-conn.Context().Done():
	case <-limit.C:
		return errors.New("still connected")
	case <-ctx.Done():
		return nil
	}
	var closed *transport.CloseError
	if err := context.Cause(conn.Context()); !errors.As(err, &closed) || !closed.Remote || closed.ErrorCode != 1 {
		return fmt.Errorf("closed with %w", err)
	}
	return nil
}

// offerWrongALPN expects a handshake with an unsupported ALPN protocol to fail.
func offerWrongALPN(ctx context.Context, t endpoint, random *rand.Rand) error {
	conf, err := t.tls()
	if err != nil {
		return err
	}
	conf.NextProtos = []string{[]string{"h3", "felix-internal/1", "felix/2"}[random.IntN(3)]}
	conn, err := t.dialTLS(ctx, conf, 0)
	if err == nil {
		_ = conn.CloseWithError(0, "")
		return fmt.Errorf("server accepted ALPN protocol %s", conf.NextProtos[0])
	}
	return nil
}

// abandonConnection authenticates and then closes its socket, leaving the server with a half-open connection.
func abandonConnection(ctx context.Context, t endpoint, _ *rand.Rand) error {
	udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		return err
	}
	socket := &quic.Transport{Conn: udp}
	conf, err := t.tls()
	if err != nil {
		return errors.Join(err, udp.Close())
	}
	to, err := net.ResolveUDPAddr("udp", t.addr)
	if err != nil {
		return errors.Join(err, udp.Close())
	}
	dialCtx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	conn, err := socket.Dial(dialCtx, to, conf, &quic.Config{})
	if err != nil {
		return errors.Join(err, udp.Close())
	}
	_, err = t.open(ctx, transport.QUIC(conn), offeredFeatures)
	_ = udp.Close() // close the socket first, so that no CONNECTION_CLOSE is sent
	_ = socket.Close()
	return err
}

// onStream wraps act so that it runs on a stream of a new connection, optionally after authentication.
func onStream(
	authenticated bool, act func(t endpoint, s *frameStream, random *rand.Rand) error,
) func(context.Context, endpoint, *rand.Rand) error {
	return func(ctx context.Context, t endpoint, random *rand.Rand) error {
		conn, err := t.dial(ctx, 0)
		if err != nil {
			return err
		}
		defer func() { _ = conn.CloseWithError(0, "") }()
		var s *frameStream
		if authenticated {
			s, err = t.open(ctx, conn, offeredFeatures)
		} else {
			s, err = openRaw(ctx, conn)
		}
		if err != nil {
			return err
		}
		return act(t, s, random)
	}
}

// expectStreamEnd discards frames and returns an error unless the server closes the stream.
func expectStreamEnd(s *frameStream) error {
	for {
		_, _, err := s.readFrame(closeTimeout)
		var (
			reset *transport.StreamError
			gone  *transport.CloseError
		)
		switch {
		case err == nil:
		case errors.Is(err, io.EOF), errors.As(err, &reset), errors.As(err, &gone):
			return nil
		default:
			return fmt.Errorf("server did not close the stream: %w", err)
		}
	}
}

// expectRejection checks that reply is an error with one of the codes and that the server then closes the stream.
func expectRejection(s *frameStream, reply serverMessage, err error, codes ...string) error {
	if err != nil {
		return err
	}
	for _, code := range codes {
		if reply.Type == "error" && (reply.Code == code || reply.Code == "") {
			return expectStreamEnd(s)
		}
	}
	return fmt.Errorf("unexpected response: %w", reply.asError())
}

// wrongToken authenticates with an empty, oversized or corrupted token and expects a rejection.
func wrongToken(t endpoint, s *frameStream, random *rand.Rand) error {
	token, err := t.read("token")
	if err != nil {
		return err
	}
	parts := strings.Split(token, ".")
	switch i := random.IntN(len(parts) + 2); i {
	case len(parts):
		token = ""
	case len(parts) + 1:
		token = strings.Repeat("a", 30_000)
	default:
		// Avoid the last base64 character, whose low bits may be unused.
		b := []byte(parts[i])
		at := random.IntN(len(b) - 1)
		if b[at]++; b[at] == 'Z'+1 || b[at] == 'z'+1 || b[at] == '9'+1 {
			b[at] = 'B'
		}
		parts[i] = string(b)
		token = strings.Join(parts, ".")
	}
	reply, err := s.roundTrip(authMessage(defaultTenant, token, offeredFeatures))
	return expectRejection(s, reply, err, "unauthenticated")
}

// otherTenant authenticates with a valid token but a different tenant name, and expects a rejection.
func otherTenant(t endpoint, s *frameStream, _ *rand.Rand) error {
	token, err := t.read("token")
	if err != nil {
		return err
	}
	reply, err := s.roundTrip(authMessage("somebody-else", token, offeredFeatures))
	return expectRejection(s, reply, err, "unauthenticated", "forbidden")
}

// requestBeforeAuth sends a request without authenticating and expects a rejection.
func requestBeforeAuth(_ endpoint, s *frameStream, random *rand.Rand) error {
	if random.IntN(2) == 0 {
		reply, err := s.roundTrip(map[string]any{"type": "topology"})
		return expectRejection(s, reply, err, "unauthenticated")
	}
	p := publishRequest{request: 1, stream: oneShardStream, payloads: [][]byte{[]byte("unauthenticated")}}
	if _, err := s.out.Write(p.appendTo(nil)); err != nil {
		return err
	}
	return expectStreamEnd(s)
}

// sendAndExpectEnd returns an action that writes the generated bytes and expects the server to close the stream.
func sendAndExpectEnd(bytes func(random *rand.Rand) []byte) func(endpoint, *frameStream, *rand.Rand) error {
	return func(_ endpoint, s *frameStream, random *rand.Rand) error {
		// The server may close the stream during the write.
		_, _ = s.out.Write(bytes(random))
		return expectStreamEnd(s)
	}
}

func badHeader(random *rand.Rand) []byte {
	h := appendHeader(nil, 0, 2)
	h[random.IntN(6)] ^= 1 << random.IntN(8) // flip a bit of the magic or version
	return append(h, "{}"...)
}

// hugeLength returns the start of a frame whose declared length exceeds the server's limit.
func hugeLength(random *rand.Rand) []byte {
	sizes := []uint32{maxFrameBytes + 1, 1 << 31, 1<<32 - 1}
	h := appendHeader(nil, []uint16{0, 0x0001, frameAcked}[random.IntN(3)], 0)
	binary.BigEndian.PutUint32(h[8:], sizes[random.IntN(len(sizes))])
	return append(h, make([]byte, random.IntN(1000))...)
}

func randomBytes(random *rand.Rand) []byte {
	b := make([]byte, headerBytes+random.IntN(3000))
	for i := range b {
		b[i] = byte(random.Uint32())
	}
	b[0] &= 0x7F // ensure that the magic is invalid
	b[1] |= 0x80
	return b
}

func unknownFlags(random *rand.Rand) []byte {
	flags := []uint16{0x8000, 0x0100, 0x0004, 0x0010, 0x8009, 0x0041 | 0x0100}
	return append(appendHeader(nil, flags[random.IntN(len(flags))], 4), 0, 0, 0, 0)
}

func brokenMessage(random *rand.Rand) []byte {
	texts := []string{
		"", "{", "null", "[]", "[[[[[[[[", `"subscribe"`, "\xff\xfe", `{"type":`, `{"type":1}`, `{"type":"subscribe"}`, strings.Repeat("[", 60_000),
		`{"type":"subscribe","tenant_id":"default","namespace":"default","stream":"x","shard":4294967296}`,
		`{"type":"publish","tenant_id":"default","namespace":"default","stream":"x","payload":"not base64!","request_id":1,"ack":"per_batch"}`,
		`{"type":"publish","type":"publish"}`, `{"type":"commit","changes":[` + strings.Repeat(`{},`, 5000) + `{}]}`,
	}
	text := texts[random.IntN(len(texts))]
	return append(appendHeader(nil, 0, len(text)), text...)
}

// sendInvalidMessage sends an invalid JSON message and expects the stream to end. It closes its own side, because the
// server may keep the stream open after an error response.
func sendInvalidMessage(_ endpoint, s *frameStream, random *rand.Rand) error {
	_, _ = s.out.Write(brokenMessage(random)) // the server may close the stream during the write
	_ = s.out.Close()
	return expectStreamEnd(s)
}

// sendBadCount sends a publish whose record count or length exceeds the frame. The server must reject it or close the
// stream.
func sendBadCount(_ endpoint, s *frameStream, random *rand.Rand) error {
	p := publishRequest{request: 7, stream: oneShardStream, payloads: [][]byte{[]byte("x"), []byte("y")}}
	frame := p.appendTo(nil)
	// Overwrite the count or the first length. The two payloads occupy the last ten bytes.
	at := len(frame) - 10 - 4*random.IntN(2)
	binary.BigEndian.PutUint32(frame[at:], []uint32{3, 1 << 20, 1<<32 - 1}[random.IntN(3)])
	if _, err := s.out.Write(frame); err != nil {
		return err
	}
	a, err := s.readAck(closeTimeout)
	if err == nil && (a.err == nil || a.request != 7) {
		return fmt.Errorf("publish with an invalid count returned %+v", a)
	}
	return nil
}

// truncateFrame closes the stream mid-frame.
func truncateFrame(_ endpoint, s *frameStream, random *rand.Rand) error {
	p := publishRequest{request: 7, stream: oneShardStream, payloads: [][]byte{make([]byte, 500)}}
	frame := p.appendTo(nil)
	if _, err := s.out.Write(frame[:1+random.IntN(len(frame)-1)]); err != nil {
		return err
	}
	if err := s.out.Close(); err != nil {
		return err
	}
	return expectStreamEnd(s)
}

// resetInFrame resets the stream mid-frame.
func resetInFrame(_ endpoint, s *frameStream, random *rand.Rand) error {
	p := publishRequest{request: 7, stream: oneShardStream, payloads: [][]byte{make([]byte, 100_000)}}
	frame := p.appendTo(nil)
	if _, err := s.out.Write(frame[:1+random.IntN(len(frame)-1)]); err != nil {
		return err
	}
	s.out.CancelWrite(transport.StreamErrorCode(random.Uint32()))
	return expectStreamEnd(s)
}

// sendSlowly sends part of a frame one byte at a time and then disconnects.
func sendSlowly(_ endpoint, s *frameStream, random *rand.Rand) error {
	p := publishRequest{request: 7, stream: oneShardStream, payloads: [][]byte{make([]byte, 50)}}
	frame := p.appendTo(nil)
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for _, b := range frame[:1+random.IntN(len(frame)-1)] {
		<-tick.C
		if _, err := s.out.Write([]byte{b}); err != nil {
			return err
		}
	}
	return nil
}

// manyStreams opens 200 streams, writes a partial header on each and disconnects.
func manyStreams(ctx context.Context, t endpoint, _ *rand.Rand) error {
	conn, err := t.dial(ctx, 0)
	if err != nil {
		return err
	}
	defer func() { _ = conn.CloseWithError(0, "") }()
	for range 200 {
		s, err := conn.OpenStreamSync(ctx)
		if err != nil {
			return nil // stream limit reached
		}
		if _, err := s.Write([]byte("FLX1\x00")); err != nil {
			if t.tcp {
				return nil // 200 handshakes can outlast the authentication timeout
			}
			return err
		}
	}
	return nil
}

// subscribeAndLeave opens 20 subscriptions and disconnects without reading any events.
func subscribeAndLeave(ctx context.Context, t endpoint, random *rand.Rand) error {
	conn, err := t.dial(ctx, smallWindow)
	if err != nil {
		return err
	}
	defer func() { _ = conn.CloseWithError(transport.CloseCode(random.Uint32()), "left") }()
	for range 20 {
		s, err := t.open(ctx, conn, offeredFeatures)
		if err != nil {
			return err
		}
		reply, err := s.roundTrip(map[string]any{
			"type": "subscribe", "tenant_id": defaultTenant, "namespace": defaultNamespace, "stream": idleStream,
			"start": "earliest",
		})
		if err != nil {
			return err
		}
		if reply.Type != "subscribed" {
			return reply.asError()
		}
		if err := s.out.Close(); err != nil {
			return err
		}
	}
	return nil
}
