package native

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"net"
	"path/filepath"
	"sync"
	"testing"

	"github.com/quic-go/quic-go"
)

// stubServer is a fake server with scripted responses. It accepts any token, reports one shard for every stream, and
// records the client's frames.
type stubServer struct {
	frameLog
	addr, caFile string
	authOK       map[string]any // the auth_ok message

	mu            sync.Mutex
	code          uint16         // guarded by mu: error code for acks, or 0 for success
	last          map[string]any // guarded by mu: final message of event streams, or nil to keep them open
	rejectUnacked bool           // guarded by mu: see rejectUnackedPublishes
	wg            sync.WaitGroup
}

// newStubServer starts a stubServer that advertises all frame flags and the given low and high feature bits.
func newStubServer(t *testing.T, features, high uint32) *stubServer {
	t.Helper()
	p := &stubServer{caFile: filepath.Join(t.TempDir(), "ca.pem")}
	p.authOK = map[string]any{"type": "auth_ok", "server_flags": 0x7FFF, "server_features": features}
	if high != 0 {
		p.authOK["server_features_hi"] = high
	}
	pair, err := newCertificate(p.caFile)
	if err != nil {
		t.Fatal(err)
	}
	udp, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	p.addr = udp.LocalAddr().String()
	transport := &quic.Transport{Conn: udp}
	conf := &tls.Config{MinVersion: tls.VersionTLS13, GetConfigForClient: func(h *tls.ClientHelloInfo) (*tls.Config, error) {
		return serverTLSConfig(h, pair), nil
	}}
	ln, err := transport.Listen(conf, relayConfig())
	if err != nil {
		t.Fatal(err)
	}
	ctx := t.Context() // cancelled before cleanups run
	p.wg.Go(func() {
		for {
			c, err := ln.Accept(ctx)
			if err != nil {
				return // closed
			}
			p.wg.Go(func() { p.serve(ctx, c) })
		}
	})
	t.Cleanup(func() {
		if err := errors.Join(ln.Close(), transport.Close(), udp.Close()); err != nil && !errors.Is(err, net.ErrClosed) {
			t.Errorf("close the stub: %v", err)
		}
		p.wg.Wait()
	})
	return p
}

// connectRequest returns a request that connects a client to the stub.
func (p *stubServer) connectRequest(name string) request {
	return request{"client": name, "addrs": p.addr, "token": "any", "ca_file": p.caFile}
}

// failPublishes makes subsequent publishes fail with code.
func (p *stubServer) failPublishes(code uint16) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.code = code
}

// endSubscriptionsWith makes subsequent event streams send last and then close.
func (p *stubServer) endSubscriptionsWith(last map[string]any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.last = last
}

// rejectUnackedPublishes makes the stub respond to a fire-and-forget publish with an error and close the stream.
func (p *stubServer) rejectUnackedPublishes() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.rejectUnacked = true
}

func (p *stubServer) serve(ctx context.Context, c *quic.Conn) {
	defer func() { _ = c.CloseWithError(0, "") }()
	for n := 1; ; n++ {
		s, err := c.AcceptStream(ctx)
		if err != nil {
			return
		}
		p.wg.Go(func() {
			p.serveStream(c, s, frameTap{log: &p.frameLog, template: capturedFrame{conn: 1, stream: n, from: fromClient}})
		})
	}
}

// serveStream responds to the frames on one stream.
func (p *stubServer) serveStream(c *quic.Conn, s *quic.Stream, t frameTap) {
	defer func() { _ = s.Close() }()
	for {
		head := make([]byte, frameHeaderSize)
		if _, err := io.ReadFull(s, head); err != nil {
			return
		}
		payload := make([]byte, min(int(binary.BigEndian.Uint32(head[8:])), maxCapturedBytes))
		if _, err := io.ReadFull(s, payload); err != nil {
			return
		}
		t.feed(head)
		t.feed(payload)
		reply, more := p.respond(c, binary.BigEndian.Uint16(head[6:]), payload)
		if _, err := s.Write(reply); err != nil || !more {
			s.CancelRead(0)
			return
		}
	}
}

// respond returns the response to a frame, if any, and whether the stream stays open.
func (p *stubServer) respond(c *quic.Conn, flags uint16, payload []byte) (reply []byte, more bool) {
	p.mu.Lock()
	code, last, rejectUnacked := p.code, p.last, p.rejectUnacked
	p.mu.Unlock()
	switch {
	case flags&0x0008 != 0:
		return ackFrame(payload[:8], code), true
	case flags != 0 && rejectUnacked:
		return jsonFrame(map[string]any{"type": "error", "message": "injected error", "code": "invalid_request", "retry": "fatal"}), false
	case flags != 0:
		return nil, true
	}
	return jsonFrame(replyTo(c, p.authOK, last, payload)), true
}

// replyTo returns the response to a JSON message, or nil if there is none.
func replyTo(c *quic.Conn, authOK, last map[string]any, payload []byte) map[string]any {
	kind, fields, _ := parseMessage(payload)
	if kind == "publish_width" {
		return nil
	}
	reply := map[string]any{"request_id": fields["request_id"]}
	switch kind {
	case "auth":
		return authOK
	case "topology":
		reply["type"], reply["brokers"] = "topology_view", []any{}
		delete(reply, "request_id")
	case "stream_shards":
		reply["type"], reply["shards"] = "stream_shards_view", 1
	case "shard_owners":
		reply["type"], reply["owners"] = "shard_owners_view", []any{map[string]any{"shard": 0, "generation": 0}}
	case "subscribe":
		if err := openEventStream(c, last); err != nil {
			return map[string]any{"type": "error", "message": err.Error()}
		}
		return map[string]any{"type": "subscribed", "subscription_id": 1, "start_offset": 0, "live_offset": 0}
	case "group_poll":
		reply["type"] = "group_records"
		reply["records"] = []any{map[string]any{"offset": 5, "payload": "eA==", "attempts": 2}}
	case "group_nack":
		reply["type"] = "cache_ok"
	default:
		return map[string]any{"type": "error", "message": "stub does not implement " + kind, "code": "internal", "retry": "fatal"}
	}
	return reply
}

// openEventStream opens an event stream. If last is not nil, it sends that message and closes the stream.
func openEventStream(c *quic.Conn, last map[string]any) error {
	out, err := c.OpenUniStream()
	if err != nil {
		return err
	}
	b := jsonFrame(map[string]any{"type": "event_stream_hello", "subscription_id": 1})
	if last == nil {
		_, err := out.Write(b)
		return err
	}
	_, err = out.Write(append(b, jsonFrame(last)...))
	return errors.Join(err, out.Close())
}

// ackFrame encodes the ack for a publish request. A code of 0 means success.
func ackFrame(id []byte, code uint16) []byte {
	const reason = "injected error"
	if code == 0 {
		return encodeFrame(0x0010, append(append([]byte{0}, id...), 0, 0))
	}
	b := append([]byte{1}, id...)
	b = binary.BigEndian.AppendUint16(b, uint16(len(reason)))
	b = append(b, reason...)
	b = binary.BigEndian.AppendUint16(b, code)
	return encodeFrame(0x0210, append(b, 5)) // retry class "fatal"
}

func jsonFrame(fields map[string]any) []byte {
	if fields == nil {
		return nil
	}
	b, err := json.Marshal(fields)
	if err != nil {
		return nil
	}
	return encodeFrame(0, b)
}

func encodeFrame(flags uint16, payload []byte) []byte {
	b := append([]byte(frameMagic), 0, 1)
	b = binary.BigEndian.AppendUint16(b, flags)
	b = binary.BigEndian.AppendUint32(b, uint32(len(payload)))
	return append(b, payload...)
}
