package felixproto

import (
	"encoding/binary"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/testutil"
)

func TestInvalidRequestsAreRejected(t *testing.T) {
	testutil.SlowWithRace(t)
	at := scope("demo")
	raw := func(flags wire.Flags, payload []byte) []byte {
		return append(wire.AppendHeader(nil, wire.Header{Flags: flags, Length: uint32(len(payload))}), payload...)
	}
	acked := func(tail string) []byte {
		b := binary.BigEndian.AppendUint64(nil, 99)
		b = append(b, 2)
		for _, s := range []string{"t1", "default", "demo"} {
			b = binary.BigEndian.AppendUint16(b, uint16(len(s)))
			b = append(b, s...)
		}
		return append(b, tail...)
	}
	one := "\x00\x00\x00\x01\x00\x00\x00\x01x"
	for _, c := range []struct {
		name  string
		token string
		send  []byte
		code  string // expected error code
		ack   bool   // the response is a failed binary ack for request 99
		alive bool
	}{
		{
			name: "second auth", send: wire.AppendMessage(nil, &wire.Auth{TenantID: "t1", Token: "admin"}),
			code: "invalid_request", alive: true,
		},
		{name: "unknown flag", send: raw(0x8000, []byte("{}")), code: "invalid_request"},
		{
			name: "event batch from a client", send: raw(wire.FlagSharedEventBatch, []byte("\x00\x00\x00\x00")),
			code: "invalid_request",
		},
		{name: "idempotent without acked", send: raw(0x0101, []byte("x")), code: "invalid_request"},
		{name: "keyed alone", send: raw(0x0040, []byte("x")), code: "invalid_request"},
		{
			name: "frame too large", send: wire.AppendHeader(nil, wire.Header{Flags: 1, Length: 17 << 20}),
			code: "invalid_request",
		},
		{
			name: "count", send: raw(wire.FlagPublishBatch|wire.FlagAcked, acked("\xff\xff\xff\xff\x00\x00\x00\x01x")),
			code: "invalid_request", ack: true, alive: true,
		},
		{
			name: "trailing bytes", send: raw(wire.FlagPublishBatch|wire.FlagAcked, acked(one+"y")),
			code: "invalid_request", ack: true, alive: true,
		},
		{
			name: "invalid UTF-8", send: raw(wire.FlagPublishBatch|wire.FlagAcked,
				[]byte(strings.Replace(string(acked(one)), "demo", "d\xffmo", 1))), code: "invalid_request", ack: true,
			alive: true,
		},
		{name: "base64", send: jsonFrame(`{"type":"publish","tenant_id":"t1","namespace":"default","stream":"demo","payload":"*","request_id":99,"ack":"per_message"}`), code: "invalid_request", alive: true},
		{
			name: "invalid base64 without ack mode",
			send: jsonFrame(`{"type":"publish","tenant_id":"t1","namespace":"default","stream":"demo","payload":"*","request_id":99}`), code: "invalid_request",
		},
		{
			name: "invalid base64 with ack none",
			send: jsonFrame(`{"type":"publish_batch","tenant_id":"t1","namespace":"default","stream":"demo","payloads":["*"],"request_id":99,"ack":"none"}`), code: "invalid_request",
		},
		{
			name: "acked publish without request id",
			send: jsonFrame(`{"type":"publish","tenant_id":"t1","namespace":"default","stream":"demo","payload":"eA==","ack":"per_batch"}`), code: "invalid_request", alive: true,
		},
		{name: "no request id", send: jsonFrame(`{"type":"stream_read","tenant_id":"t1","namespace":"default","stream":"demo","shard":0,"from":0}`), code: "invalid_request", alive: true},
		{
			name: "another tenant", send: wire.AppendMessage(nil,
				&wire.StreamRead{
					StreamScope: wire.StreamScope{TenantID: "t2", Namespace: "default", Stream: "demo"}, RequestID: 1,
				}), code: "forbidden", alive: true,
		},
		{
			name: "no permission", token: "writer",
			send: wire.AppendMessage(nil, &wire.StreamRead{StreamScope: at, RequestID: 1}), code: "forbidden",
			alive: true,
		},
		{
			name: "no permission for a missing stream", token: "writer",
			send: wire.AppendMessage(nil, &wire.StreamRead{StreamScope: scope("none"), RequestID: 1}),
			code: "forbidden", alive: true,
		},
		{
			name: "missing stream", send: wire.AppendMessage(nil,
				&wire.StreamRead{StreamScope: scope("none"), RequestID: 1}), code: "not_found", alive: true,
		},
		{
			name: "shard", send: wire.AppendMessage(nil, &wire.Subscribe{StreamScope: at, Shard: 1}),
			code: "invalid_request", alive: true,
		},
		{
			name: "inspect without the grant", token: "reader",
			send: wire.AppendMessage(nil, &wire.SubscriptionsList{RequestID: 1}), code: "forbidden", alive: true,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newTestServer(t, testOptions{})
			r.createStream("demo", 1, true)
			conn := r.connect()
			token := c.token
			if token == "" {
				token = "admin"
			}
			s := conn.open(token)
			s.write(c.send)
			if c.ack {
				if a := s.ack(); !a.Failed || a.RequestID != 99 || a.Code.String() != c.code {
					t.Errorf("ack %+v", a)
				}
			} else {
				var f wire.Failure
				m := s.message()
				switch m := m.(type) {
				case *wire.Error:
					f = m.Failure
				case *wire.PublishError:
					f = m.Failure
				}
				if f.Code != c.code || f.Retry == "" {
					t.Errorf("got %T %+v, want %s", m, m, c.code)
				}
			}
			if !c.alive {
				s.expectEnd()
				return
			}
			s.send(&wire.Topology{})
			expect[*wire.TopologyView](s)
		})
	}
}

func TestUnsupportedRequests(t *testing.T) {
	r := newTestServer(t, testOptions{})
	c := r.connect()
	s := c.open("admin")
	b := wire.BeginFrame(nil, 0)
	b = append(b, `{"type":"sing","request_id":3}`...)
	wire.EndFrame(b)
	s.write(b)
	if u := expect[*wire.Unsupported](s); u.RequestType != "sing" || u.RequestID != wire.Some(uint64(3)) {
		t.Errorf("got %+v", u)
	}
	s.send(&wire.Extension{Name: "x", RequestID: wire.Some(uint64(5))})
	if u := expect[*wire.Unsupported](s); u.RequestType != "extension" || u.Extension != "x" {
		t.Errorf("got %+v", u)
	}
	old := c.openAs("t1", "admin", defaultFlags, defaultFeatures&^wire.FeatureUnsupported)
	old.write(b)
	old.expectEnd()
}

func TestUnidirectionalStreamAcceptsOnlyPublishes(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	c := r.connect()
	_, events := c.subscribe("admin", &wire.Subscribe{StreamScope: scope("demo")})
	out, err := c.q.OpenUniStream()
	must(t, err)
	_, err = out.Write(wire.AppendMessage(nil, &wire.Auth{TenantID: "t1", Token: "admin"}))
	must(t, err)
	for i := range 3 {
		b, err := wire.AppendBinaryPublish(nil,
			&wire.BinaryPublish{
				TenantID: []byte("t1"), Namespace: []byte("default"), Stream: []byte("demo"),
				Payloads: wire.MakePayloads([]byte(numberedPayload(i))),
			})
		must(t, err)
		_, err = out.Write(b)
		must(t, err)
	}
	if got := events.payloads(3); got[0] != numberedPayload(0) || got[2] != numberedPayload(2) {
		t.Errorf("events %q", got)
	}
	_, err = out.Write(wire.AppendMessage(nil, &wire.Subscribe{StreamScope: scope("demo")}))
	must(t, err)
	select {
	case <-out.Context().Done():
	case <-time.After(time.Minute):
		t.Fatal("the server did not stop the stream")
	}
}

func TestEphemeralStreamRejectsLogRequests(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("eph", 1, false)
	r.createStream("demo", 1, true)
	s := r.connect().open("admin")
	at := scope("eph")
	durable := at
	durable.Stream = "demo"
	for _, m := range []wire.Message{
		&wire.PublishIf{StreamScope: at, Payloads: wire.MakePayloads([]byte("x")), RequestID: 1},
		&wire.PublishIf{StreamScope: durable, RequestID: 1},
		&wire.Commit{StreamScope: at, EntityKey: []byte("e"), Event: []byte("x"), RequestID: 1},
		&wire.StateGet{StreamScope: at, EntityKey: []byte("e"), Key: "k", RequestID: 1},
		&wire.StreamRead{StreamScope: at, RequestID: 1},
		&wire.OffsetForTime{StreamScope: at, RequestID: 1},
	} {
		s.send(m)
		if e := expect[*wire.Error](s); e.Code != "invalid_request" || e.Retry != "fatal" {
			t.Errorf("%s: %+v", wire.TypeOf(m), e)
		}
	}
	s.send(&wire.PublishIf{StreamScope: durable, Payloads: wire.MakePayloads([]byte("a"), []byte("b")), RequestID: 2})
	if ok := expect[*wire.PublishOK](s); ok.Offset != wire.Some(uint64(0)) {
		t.Errorf("%+v", ok)
	}
	s.send(&wire.PublishIf{
		StreamScope: durable, Payloads: wire.MakePayloads([]byte("a")), RequestID: 3, ExpectedOffset: 1,
	})
	if no := expect[*wire.PublishRefused](s); no.Reason != wire.RefusedOffsetMismatch || no.Tail != 2 {
		t.Errorf("stale expected offset: %+v", no)
	}
}
