//go:build !race

// The race detector makes sync.Pool drop objects at random, so allocation counts are exact only without it.

package kafkaproto

import (
	"testing"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
)

func TestRequestAllocations(t *testing.T) {
	c := newBenchConn(t)
	acksOne := newProduceRequest("a", 0, makeBatch(t, 1, make([]byte, 1024)))
	acksOne.Acks = 1
	acksAll := newProduceRequest("a", 0, makeBatch(t, 1, make([]byte, 1024)))
	full := newFetchRequest("a", 0)
	for _, tc := range []struct {
		name  string
		frame []byte
	}{
		{"produce acks=1", encode(acksOne, 1)[sizeBytes:]},
		{"produce acks=all, already committed", encode(acksAll, 1)[sizeBytes:]},
		{"fetch", encode(full, 1)[sizeBytes:]},
		{"fetch of brod", encode(newBrodFetch(), 1)[sizeBytes:]},
		{"fetch of KafkaJS", encode(newKafkaJSFetch(0), 1)[sizeBytes:]},
		{"fetch of kafka-go", encode(newKafkaGoFetch(0, 1<<20), 1)[sizeBytes:]},
	} {
		t.Run(tc.name, func(t *testing.T) {
			handleFrame(c, tc.frame)
			if n := testing.AllocsPerRun(200, func() { handleFrame(c, tc.frame) }); n > 0 {
				t.Errorf("%v allocations per request, want 0", n)
			}
		})
	}
}

func TestProduceCodecAllocations(t *testing.T) {
	body := newProduceRequest("topic", 0, makeBatch(t, 1, make([]byte, 1024))).AppendTo(nil)
	p := &produceOp{api: &dataAPIs()[0], version: 9}
	p.decode(body, unlimited)
	p.topics, p.parts, p.names = p.topics[:0], p.parts[:0], p.names[:0]
	pool := buf.NewPool(1 << 20)
	if n := testing.AllocsPerRun(100, func() {
		ref := pool.Get(len(body))
		copy(ref.Bytes(), body)
		if _, ok := p.decode(ref.Bytes(), unlimited); !ok {
			t.Fatal("decode failed")
		}
		r := newResponse()
		r.begin(1, p.api, 9)
		r.head = p.encode(r.head)
		r.seal()
		r.release()
		p.topics, p.parts, p.names = p.topics[:0], p.parts[:0], p.names[:0]
		ref.Release()
	}); n > 0 {
		t.Errorf("%v allocations to decode a request and encode its response, want 0", n)
	}
}

// An incremental fetch must not allocate for unchanged partitions.
func TestFetchSessionAllocations(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("default", "a", 200)
	for i := range int32(200) {
		h.backend.shard(topic, i)
	}
	row := &dataAPIs()[1]
	caller := &Caller{Tenant: testTenant}
	f := &fetchOp{conn: new(conn)}
	setup := func(body []byte) fetchRequest {
		f.refs.Store(1)
		f.srv, f.api, f.version, f.image = h.srv, row, 12, h.backend.Image()
		f.maxBytes = 1 << 20
		req, ok := f.decode(body)
		if !ok {
			t.Fatal("decode failed")
		}
		return req
	}
	var indices []int32
	for i := range int32(200) {
		indices = append(indices, i)
	}
	first := newFetchRequest("a", indices...)
	first.SessionEpoch = 0
	req := setup(first.AppendTo(nil))
	f.openSession(caller, &req)
	id := f.sessionID
	f.resetParts()
	empty := newFetchRequest("x")
	empty.Topics = nil
	empty.SessionID, empty.SessionEpoch = id, 1
	body := empty.AppendTo(nil)
	session := f.session
	k := &call{srv: f.srv, conn: &conn{caller: *caller}}
	if n := testing.AllocsPerRun(100, func() {
		session.epoch = 1
		req := setup(body)
		f.openSession(caller, &req)
		f.prepare(k, -1)
		if f.read() != 0 || len(f.parts) != 200 || f.parts[7].err != nil {
			t.Fatal("the fetch did not load the session's partitions")
		}
		session.omitUnchanged(f.parts, false)
		r := newResponse()
		r.begin(1, row, 12)
		f.encode(r)
		r.seal()
		r.release()
		f.resetParts()
		f.names = f.names[:0]
	}); n > 0 {
		t.Errorf("%v allocations for 200 unchanged partitions, want 0", n)
	}
	h.srv.sessions.drop(sessionOwner{account: budget.Owner{Tenant: testTenant}}, id)
}

func TestTopicNameAllocations(t *testing.T) {
	if allocs := testing.AllocsPerRun(10, func() { _, _, _ = splitTopicName("shop.orders") }); allocs != 0 {
		t.Errorf("split allocates %v times, want 0", allocs)
	}
}

// A session is charged less for a partition than a long topic name needs, so its partitions must share the name.
func TestFetchSessionStoresATopicNameOnce(t *testing.T) {
	allocs := func(name string) float64 {
		parts := make([]fetchPart, 100)
		for i := range parts {
			parts[i].name, parts[i].index = name, int32(i)
		}
		s := newFetchSessionCache(maxFetchSessions, nil, time.Now)
		return testing.AllocsPerRun(10, func() { s.create(sessionOwner{}, name == "", parts) })
	}
	if byName, byID := allocs("orders"), allocs(""); byName > byID+1 {
		t.Errorf("%v allocations with a name and %v without, want one more", byName, byID)
	}
}
