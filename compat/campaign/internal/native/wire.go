package native

import (
	"bufio"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/felixproto/transport"
)

// Protocol constants from docs/reference/native-protocol.md.
const (
	frameMagic       = 0x464C5831
	headerBytes      = 12
	maxFrameBytes    = 16 << 20
	alpn             = "felix/1"
	defaultTenant    = "default"
	defaultNamespace = "default"

	frameAcked      = 0x0009
	frameKeyed      = 0x0040
	frameIdempotent = 0x0100

	// The flags and features that a typical client offers. offerLagged enables lag notifications.
	offeredFlags    = 0x1FFF
	offeredFeatures = 0xFB77FFFF
	offerLagged     = 0x00200000
)

// responseTimeout is generous because a publish may be delayed by backpressure or a slow disk.
const responseTimeout = 30 * time.Second

// endpoint holds the address and credentials directory of a server in development mode.
type endpoint struct {
	addr, dir string // dir holds ca.pem, token and api-token
	tcp       bool
}

// read returns the contents of a credentials file. It does not cache, because tokens change on restart.
func (t endpoint) read(name string) (string, error) {
	b, err := os.ReadFile(filepath.Join(t.dir, name))
	return strings.TrimSpace(string(b)), err
}

// tls returns a client configuration that trusts only the development CA.
func (t endpoint) tls() (*tls.Config, error) {
	pem, err := t.read("ca.pem")
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM([]byte(pem)) {
		return nil, errors.New("no certificate in ca.pem")
	}
	return &tls.Config{RootCAs: roots, ServerName: "localhost", NextProtos: []string{alpn}}, nil
}

// dial opens a connection. window is the stream receive window in bytes, or 0 for the default.
func (t endpoint) dial(ctx context.Context, window uint64) (transport.Conn, error) {
	conf, err := t.tls()
	if err != nil {
		return nil, err
	}
	return t.dialTLS(ctx, conf, window)
}

func (t endpoint) dialTLS(ctx context.Context, conf *tls.Config, window uint64) (transport.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	if t.tcp {
		return transport.DialTCP(ctx, t.addr, transport.TCPOptions{
			TLS: conf, HandshakeTimeout: responseTimeout, MaxStreams: 64, ReceiveBufferBytes: int(window),
		})
	}
	q, err := quic.DialAddr(ctx, t.addr, conf, &quic.Config{
		KeepAlivePeriod: 2 * time.Second, MaxIdleTimeout: 6 * time.Second, MaxIncomingUniStreams: 64,
		InitialStreamReceiveWindow: window, MaxStreamReceiveWindow: window,
	})
	return transport.QUIC(q), err
}

// serverMessage is the union of the fields of the server's JSON messages.
type serverMessage struct {
	Type       string          `json:"type"`
	Message    string          `json:"message"`
	Code       string          `json:"code"`
	Retry      string          `json:"retry"`
	RequestID  uint64          `json:"request_id"`
	ProducerID uint64          `json:"producer_id"`
	Offset     *int64          `json:"offset"`
	ID         uint64          `json:"subscription_id"`
	Start      *int64          `json:"start_offset"`
	Live       *int64          `json:"live_offset"`
	Capacity   int             `json:"queue_capacity"`
	Reason     json.RawMessage `json:"reason"`
	Available  int64           `json:"available"`
	ResumeFrom *int64          `json:"resume_from"`
}

// asError converts the message to a *serverError.
func (r serverMessage) asError() error {
	return &serverError{code: r.Code, retry: r.Retry, text: fmt.Sprintf("%s %s %s", r.Type, r.Message, r.Reason)}
}

// serverError is an error response from the server.
type serverError struct{ code, retry, text string }

func (r *serverError) Error() string { return fmt.Sprintf("%s (%s): %s", r.code, r.retry, r.text) }

// frameStream reads and writes frames on a request stream or an event stream.
type frameStream struct {
	in          *bufio.Reader
	out         transport.Stream // nil for an event stream
	setDeadline func(time.Time) error
	buf         []byte
}

// open opens a stream and authenticates it.
func (t endpoint) open(ctx context.Context, conn transport.Conn, features uint32) (*frameStream, error) {
	token, err := t.read("token")
	if err != nil {
		return nil, err
	}
	s, err := openRaw(ctx, conn)
	if err != nil {
		return nil, err
	}
	reply, err := s.roundTrip(authMessage(defaultTenant, token, features))
	if err != nil {
		return nil, err
	}
	if reply.Type != "auth_ok" {
		return nil, reply.asError()
	}
	return s, nil
}

// openRaw opens a stream without authenticating.
func openRaw(ctx context.Context, conn transport.Conn) (*frameStream, error) {
	ctx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	q, err := conn.OpenStreamSync(ctx)
	if err != nil {
		return nil, err
	}
	return &frameStream{in: bufio.NewReader(q), out: q, setDeadline: q.SetReadDeadline}, nil
}

func authMessage(tenant, token string, features uint32) map[string]any {
	return map[string]any{
		"type": "auth", "tenant_id": tenant, "token": token, "client_flags": offeredFlags, "client_features": features,
		"client_features_hi": 1,
	}
}

// roundTrip sends a JSON message and reads the response.
func (s *frameStream) roundTrip(m map[string]any) (serverMessage, error) {
	if err := s.writeMessage(m); err != nil {
		return serverMessage{}, err
	}
	return s.readMessage(responseTimeout)
}

func (s *frameStream) writeMessage(m map[string]any) error {
	payload, err := json.Marshal(m)
	if err != nil {
		return err
	}
	_, err = s.out.Write(append(appendHeader(nil, 0, len(payload)), payload...))
	return err
}

// readMessage reads a JSON message.
func (s *frameStream) readMessage(limit time.Duration) (serverMessage, error) {
	var r serverMessage
	flags, payload, err := s.readFrame(limit)
	if err != nil {
		return r, err
	}
	if flags != 0 {
		return r, fmt.Errorf("got a frame with flags 0x%04x, want a JSON message", flags)
	}
	return r, json.Unmarshal(payload, &r)
}

// readFrame returns the next frame's flags and payload. The payload is valid until the next call.
func (s *frameStream) readFrame(limit time.Duration) (uint16, []byte, error) {
	if err := s.setDeadline(time.Now().Add(limit)); err != nil {
		return 0, nil, err
	}
	var h [headerBytes]byte
	if _, err := io.ReadFull(s.in, h[:]); err != nil {
		return 0, nil, err
	}
	size := binary.BigEndian.Uint32(h[8:])
	if binary.BigEndian.Uint32(h[:]) != frameMagic || binary.BigEndian.Uint16(h[4:]) != 1 || size > maxFrameBytes {
		return 0, nil, fmt.Errorf("invalid frame header %x", h)
	}
	if uint32(cap(s.buf)) < size {
		s.buf = make([]byte, size)
	}
	s.buf = s.buf[:size]
	_, err := io.ReadFull(s.in, s.buf)
	return binary.BigEndian.Uint16(h[6:]), s.buf, err
}

func appendHeader(b []byte, flags uint16, size int) []byte {
	b = binary.BigEndian.AppendUint32(b, frameMagic)
	b = binary.BigEndian.AppendUint16(b, 1)
	b = binary.BigEndian.AppendUint16(b, flags)
	return binary.BigEndian.AppendUint32(b, uint32(size))
}

// publishRequest is a binary publish that requests an acknowledgement.
type publishRequest struct {
	request            uint64
	stream             string
	key                []byte // nil for none
	idempotent         bool
	producer, sequence uint64
	payloads           [][]byte
}

func (p publishRequest) appendTo(b []byte) []byte {
	flags := uint16(frameAcked)
	body := binary.BigEndian.AppendUint64(nil, p.request)
	body = append(body, 2) // ack mode: per batch
	if p.idempotent {
		flags |= frameIdempotent
		body = binary.BigEndian.AppendUint64(body, p.producer)
		body = binary.BigEndian.AppendUint64(body, p.sequence)
	}
	if p.key != nil {
		flags |= frameKeyed
		body = appendText(body, string(p.key))
	}
	for _, name := range []string{defaultTenant, defaultNamespace, p.stream} {
		body = appendText(body, name)
	}
	body = binary.BigEndian.AppendUint32(body, uint32(len(p.payloads)))
	for _, v := range p.payloads {
		body = binary.BigEndian.AppendUint32(body, uint32(len(v)))
		body = append(body, v...)
	}
	return append(appendHeader(b, flags, len(body)), body...)
}

// appendText appends s with a 16-bit length prefix.
func appendText(b []byte, s string) []byte {
	return append(binary.BigEndian.AppendUint16(b, uint16(len(s))), s...)
}

// publishAck is the response to a publish.
type publishAck struct {
	request uint64
	offset  int64 // of the first record; -1 if there is none
	err     error // a *serverError, or nil
}

// readAck reads a binary or JSON publish response.
func (s *frameStream) readAck(limit time.Duration) (publishAck, error) {
	flags, payload, err := s.readFrame(limit)
	if err != nil {
		return publishAck{}, err
	}
	if flags != 0 {
		return parseAck(flags, payload)
	}
	var r serverMessage
	if err := json.Unmarshal(payload, &r); err != nil {
		return publishAck{}, err
	}
	a := publishAck{request: r.RequestID, offset: -1}
	switch r.Type {
	case "publish_ok":
		if r.Offset != nil {
			a.offset = *r.Offset
		}
	case "publish_error", "publish_refused":
		a.err = r.asError()
	default:
		return a, fmt.Errorf("got %s, want a publish response: %w", r.Type, r.asError())
	}
	return a, nil
}

// Flags that mark the optional fields of a publish ack.
const (
	ackBinary = 0x0010
	ackOwner  = 0x0080
	ackCode   = 0x0200
	ackDetail = 0x0400
	ackOffset = 0x1000
)

var (
	ackCodes = []string{
		"", "unauthenticated", "forbidden", "not_found", "invalid_request", "shard_unavailable", "not_leader",
		"quorum_timeout", "leadership_lost",
		"unacknowledged", "overloaded", "limit_exceeded", "draining", "internal", "storage",
	}
	ackClasses = []string{"", "retry", "retry_after", "redirect", "outcome_unknown", "fatal"}
)

// parseAck reads a binary publish ack.
func parseAck(flags uint16, payload []byte) (publishAck, error) {
	r := decoder{b: payload}
	status, request, text := r.u8(), r.u64(), r.text()
	a := publishAck{request: request, offset: -1}
	rejected := &serverError{text: text}
	if flags&ackCode != 0 {
		rejected.code, rejected.retry = nameForCode(ackCodes, int(r.u16())), nameForCode(ackClasses, int(r.u8()))
	}
	if flags&ackDetail != 0 {
		rejected.text += " " + r.text()
		_ = r.u64() // retry delay
	}
	if flags&ackOwner != 0 {
		_, _, _ = r.text(), r.text(), r.u64()
	}
	if flags&ackOffset != 0 {
		a.offset = int64(r.u64())
	}
	if status != 0 {
		a.err = rejected
	}
	if r.bad || len(r.b) > 0 || flags&ackBinary == 0 || status > 1 {
		return a, fmt.Errorf("invalid ack with flags 0x%04x: %x", flags, payload)
	}
	return a, nil
}

func nameForCode(names []string, i int) string {
	if i < len(names) {
		return names[i]
	}
	return fmt.Sprintf("number %d", i)
}

// decoder reads big-endian fields from a payload. Reading past the end sets bad.
type decoder struct {
	b   []byte
	bad bool
}

func (r *decoder) take(n int) []byte {
	if n > len(r.b) {
		r.bad, r.b = true, nil
		return make([]byte, min(n, 8))
	}
	out := r.b[:n]
	r.b = r.b[n:]
	return out
}

func (r *decoder) u8() byte     { return r.take(1)[0] }
func (r *decoder) u16() uint16  { return binary.BigEndian.Uint16(r.take(2)) }
func (r *decoder) u32() uint32  { return binary.BigEndian.Uint32(r.take(4)) }
func (r *decoder) u64() uint64  { return binary.BigEndian.Uint64(r.take(8)) }
func (r *decoder) text() string { return string(r.take(int(r.u16()))) }

// Flags that mark the optional fields of an event batch.
const (
	eventShared  = 0x0004
	eventOffsets = 0x0020
	eventSkipped = 0x0800
)

// eventBatch is a decoded batch of events. Its values are valid until the next frame is read.
type eventBatch struct {
	base    int64 // -1 without offsets
	skipped int64
	values  [][]byte
}

// parseEvents reads an event batch.
func parseEvents(flags uint16, payload []byte) (eventBatch, error) {
	e := eventBatch{base: -1}
	r := decoder{b: payload}
	if flags&eventOffsets != 0 {
		e.base = int64(r.u64())
	}
	if flags&eventSkipped != 0 {
		e.skipped = int64(r.u64())
	}
	count := r.u32()
	for i := uint32(0); i < count && !r.bad; i++ {
		e.values = append(e.values, r.take(int(r.u32())))
	}
	if r.bad || len(r.b) > 0 || flags&^(eventShared|eventOffsets|eventSkipped) != 0 || flags&eventShared == 0 {
		return e, fmt.Errorf("invalid event batch with flags 0x%04x, %d events: %.100x", flags, count, payload)
	}
	return e, nil
}

// subscription is an event stream on a dedicated connection.
type subscription struct {
	conn        transport.Conn
	events      *frameStream
	start, live int64 // -1 without offsets
	capacity    int
}

// subscribeRequest holds the parameters of a subscription.
type subscribeRequest struct {
	stream   string
	shard    int32
	start    any    // "earliest", "latest" or {"offset": n}
	capacity int    // server-side queue capacity; 0 for the default
	window   uint64 // flow control window in bytes
	features uint32
}

// cursorError reports that the requested start offset is out of range.
type cursorError struct {
	reason    string
	available int64
}

func (e *cursorError) Error() string { return fmt.Sprintf("%s, available %d", e.reason, e.available) }

// subscribe connects and subscribes. Like the upstream client, it closes its side of the request stream immediately.
func (t endpoint) subscribe(ctx context.Context, o subscribeRequest) (sub *subscription, err error) {
	conn, err := t.dial(ctx, o.window)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = conn.CloseWithError(0, "")
		}
		if sub == nil && errors.Is(err, io.EOF) { // a stopping server does this; callers reject EOF on an event stream
			err = errors.New("the server closed the request stream without a response")
		}
	}()
	s, err := t.open(ctx, conn, o.features)
	if err != nil {
		return nil, err
	}
	m := map[string]any{
		"type": "subscribe", "tenant_id": defaultTenant, "namespace": defaultNamespace, "stream": o.stream,
		"start": o.start, "shard": o.shard,
	}
	if o.capacity > 0 {
		m["queue_capacity"] = o.capacity
	}
	if err := s.writeMessage(m); err != nil {
		return nil, err
	}
	if err := s.out.Close(); err != nil {
		return nil, err
	}
	reply, err := s.readMessage(responseTimeout)
	if err != nil {
		return nil, err
	}
	switch reply.Type {
	case "subscribed":
	case "subscribe_cursor_error":
		return nil, &cursorError{strings.Trim(string(reply.Reason), `"`), reply.Available}
	default:
		return nil, reply.asError()
	}
	acceptCtx, cancel := context.WithTimeout(ctx, responseTimeout)
	defer cancel()
	q, err := conn.AcceptUniStream(acceptCtx)
	if err != nil {
		return nil, err
	}
	sub = &subscription{conn: conn, start: -1, live: -1, capacity: reply.Capacity}
	sub.events = &frameStream{in: bufio.NewReader(q), setDeadline: q.SetReadDeadline}
	hello, err := sub.events.readMessage(responseTimeout)
	if err == nil && (hello.Type != "event_stream_hello" || hello.ID != reply.ID) {
		err = fmt.Errorf("the event stream of subscription %d begins with %s of %d", reply.ID, hello.Type, hello.ID)
	}
	if reply.Start != nil && reply.Live != nil {
		sub.start, sub.live = *reply.Start, *reply.Live
	}
	return sub, err
}

// next reads the next batch of events, or the message that ends the stream.
func (s *subscription) next(limit time.Duration) (eventBatch, *serverMessage, error) {
	flags, payload, err := s.events.readFrame(limit)
	if err != nil {
		return eventBatch{}, nil, err
	}
	if flags != 0 {
		e, err := parseEvents(flags, payload)
		return e, nil, err
	}
	var r serverMessage
	err = json.Unmarshal(payload, &r)
	return eventBatch{}, &r, err
}

func (s *subscription) close() { _ = s.conn.CloseWithError(0, "") }
