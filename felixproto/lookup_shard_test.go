package felixproto

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/felixproto/internal/delivery"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// explicitShardFeatures is the feature set of a client that chooses shards itself.
const explicitShardFeatures = defaultFeatures | wire.FeatureExplicitShard

// storedRecord is the key and value of a record in the log.
type storedRecord struct {
	key   []byte // nil if there is no key
	value string
}

// records returns all committed records of a shard.
func (r *testServer) records(topic *metadata.Topic, shard uint32) []storedRecord {
	r.t.Helper()
	open, err := r.broker.Shard(topic, int32(shard))
	must(r.t, err)
	var out []storedRecord
	must(r.t, readAll(open, func(rec *recordbatch.Record) {
		s := storedRecord{value: string(rec.Value)}
		if rec.Key != nil {
			s.key = append([]byte{}, rec.Key...)
		}
		out = append(out, s)
	}))
	return out
}

// readAll yields every record of a shard.
func readAll(shard *broker.Shard, yield func(*recordbatch.Record)) error {
	for at := ids.Offset(0); at < shard.Bounds().HighWatermark; {
		chunks, _, err := shard.Read(context.Background(), at, delivery.PageBytes, true, nil)
		for _, c := range chunks {
			for data := c.Data; err == nil && len(data) > 0; {
				var (
					h     recordbatch.Header
					batch []byte
				)
				if h, batch, data, err = recordbatch.Next(data); err == nil {
					it := recordbatch.Records(h, batch[recordbatch.HeaderSize:])
					for it.Next() {
						yield(&it.Record)
					}
					at, err = ids.Offset(h.NextOffset()), it.Err()
				}
			}
			c.Ref.Release()
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// initProducer requests an idempotent producer ID.
func (s *testStream) initProducer(stream string) uint64 {
	s.t.Helper()
	s.send(&wire.ProducerInit{StreamScope: scope(stream), RequestID: 1})
	return expect[*wire.ProducerInitOK](s).ProducerID
}

// shardRequest describes a request type that supports an explicit shard.
type shardRequest struct {
	name string
	// build returns a request of this type. A nil key means no key.
	build func(id uint64, key []byte, shard wire.Opt[uint32]) wire.Message
	// writes is true if the request appends a record.
	writes bool
}

func shardRequests(stream string, producer uint64) []shardRequest {
	at, one := scope(stream), wire.MakePayloads([]byte("x"))
	at.TenantID, at.Namespace = "t1", "default"
	return []shardRequest{
		{"publish", func(id uint64, key []byte, shard wire.Opt[uint32]) wire.Message {
			return &wire.Publish{
				StreamScope: at, Payload: []byte("x"), Key: key, RequestID: wire.Some(id), Ack: wire.AckPerMessage,
				Shard: shard,
			}
		}, true},
		{"publish_batch", func(id uint64, key []byte, shard wire.Opt[uint32]) wire.Message {
			return &wire.PublishBatch{
				StreamScope: at, Payloads: one, Key: key, RequestID: wire.Some(id), Ack: wire.AckPerBatch, Shard: shard,
			}
		}, true},
		{"publish_idempotent", func(id uint64, key []byte, shard wire.Opt[uint32]) wire.Message {
			return &wire.PublishIdempotent{
				StreamScope: at, Payloads: one, Key: key, RequestID: id, ProducerID: producer, Shard: shard,
			}
		}, true},
		{"publish_if", func(id uint64, key []byte, shard wire.Opt[uint32]) wire.Message {
			return &wire.PublishIf{StreamScope: at, Payloads: one, Key: key, RequestID: id, Shard: shard}
		}, true},
		{"commit", func(id uint64, key []byte, shard wire.Opt[uint32]) wire.Message {
			return &wire.Commit{StreamScope: at, EntityKey: key, Event: []byte("x"), RequestID: id, Shard: shard}
		}, true},
		{"state_get", func(id uint64, key []byte, shard wire.Opt[uint32]) wire.Message {
			return &wire.StateGet{StreamScope: at, EntityKey: key, Key: "k", RequestID: id, Shard: shard}
		}, false},
	}
}

// TestExplicitShard checks that an explicit shard overrides key routing for every write request, and that the key is
// still stored.
func TestExplicitShard(t *testing.T) {
	const shards = 4
	for _, key := range []string{"none", "", "k7", "customer-1"} {
		var k []byte
		if key != "none" {
			k = []byte(key)
		}
		t.Run("key_"+key, func(t *testing.T) {
			r := newTestServer(t, testOptions{})
			c := r.connect()
			for i, req := range shardRequests("demo", 0) {
				if !req.writes {
					continue
				}
				topic := r.createStream("demo", shards, true)
				s := c.openAs("t1", "admin", defaultFlags, explicitShardFeatures)
				req = shardRequests("demo", s.initProducer("demo"))[i]
				for shard := range uint32(shards) {
					s.send(req.build(uint64(shard)+1, k, wire.Some(shard)))
					if code, id := responseCode(s.message()); code != "" || id != uint64(shard)+1 {
						t.Fatalf("%s to shard %d: %q for %d", req.name, shard, code, id)
					}
					got := r.records(topic, shard)
					if len(got) != 1 || got[0].value != "x" {
						t.Fatalf("%s: shard %d holds %+v", req.name, shard, got)
					}
					want := k
					if req.name == "commit" && k == nil {
						want = []byte{} // an entity always has a key
					}
					if (got[0].key == nil) != (want == nil) || string(got[0].key) != string(want) {
						t.Errorf("%s: key %q of the record, want %q", req.name, got[0].key, want)
					}
				}
				must(t, s.q.Close())
				s.expectEnd()
				r.deleteStream(topic)
			}
		})
	}
}

// An out-of-range or malformed shard writes nothing and leaves the stream open.
func TestInvalidExplicitShardIsRejected(t *testing.T) {
	const shards = 2
	r := newTestServer(t, testOptions{})
	topic := r.createStream("demo", shards, true)
	c := r.connect()
	for _, req := range shardRequests("demo", c.open("admin").initProducer("demo")) {
		s := c.openAs("t1", "admin", defaultFlags, explicitShardFeatures)
		for i, shard := range []string{"2", "2147483648", "4294967295", "4294967296", "-1", "1.0", `"1"`, "[1]", "true"} {
			id := uint64(i) + 10
			plain := wire.AppendMessage(nil, req.build(id, []byte("k"), wire.Opt[uint32]{}))[wire.HeaderSize:]
			s.write(jsonFrame(strings.TrimSuffix(string(plain), "}") + `,"shard":` + shard + "}"))
			m := s.message()
			got, named := responseCode(m)
			if _, plain := m.(*wire.Error); got != "invalid_request" || !plain && named != id {
				t.Errorf("%s to shard %s: %T %+v", req.name, shard, m, m)
			}
		}
		s.send(req.build(100, []byte("k"), wire.Some[uint32](shards-1)))
		if got, _ := responseCode(s.message()); got != "" && got != string(wire.RefusedOffsetMismatch) {
			t.Errorf("%s afterwards: %q", req.name, got)
		}
	}
	if got := r.records(topic, 0); len(got) != 0 {
		t.Errorf("shard 0 holds %+v", got)
	}
	// publish_if failed because it expected offset 0.
	if got := r.records(topic, shards-1); len(got) != 4 {
		t.Errorf("shard %d holds %+v", shards-1, got)
	}
}

// Without an ack, a publish to an out-of-range shard is dropped, and a malformed shard ends the stream.
func TestExplicitShardFireAndForget(t *testing.T) {
	r := newTestServer(t, testOptions{})
	topic := r.createStream("demo", 2, true)
	c := r.connect()
	s := c.openAs("t1", "admin", defaultFlags, explicitShardFeatures)
	at := scope("demo")
	s.send(&wire.Publish{StreamScope: at, Payload: []byte("lost"), Shard: wire.Some[uint32](2)})
	s.send(&wire.Publish{StreamScope: at, Payload: []byte("kept"), Shard: wire.Some[uint32](1)})
	testutil.Eventually(t, "the record is stored", func() bool { return len(r.records(topic, 1)) == 1 })
	s.write(jsonFrame(`{"type":"publish","tenant_id":"t1","namespace":"default","stream":"demo","payload":"","shard":"1"}`))
	if e := expect[*wire.Error](s); e.Code != "invalid_request" {
		t.Errorf("%+v", e)
	}
	s.expectEnd()
	if got := r.records(topic, 0); len(got) != 0 {
		t.Errorf("shard 0 holds %+v", got)
	}
}

// Unless the client offers the feature, the server does not advertise it and ignores the shard field.
func TestExplicitShardNotNegotiated(t *testing.T) {
	const shards = 8
	key := []byte("k7")
	keyShard := wire.ShardOf(key, shards, wire.MappingModulo)
	other := (keyShard + 1) % shards
	for _, tc := range []struct {
		name       string
		features   wire.Features
		advertised bool
	}{
		{"one_word", defaultFeatures, false},
		{"both_words", defaultFeatures | wire.FeatureInspect, false},
		{"marker_without_a_word", defaultFeatures | wire.FeatureExtended, false},
		{"offered", explicitShardFeatures, true},
		{"offered_with_others", defaultFeatures | 0xF_0000_0000, true},
	} {
		t.Run(tc.name, func(t *testing.T) {
			r := newTestServer(t, testOptions{})
			topic := r.createStream("demo", shards, true)
			c := r.connect()
			s := c.openUnauthenticated()
			// Set FeatureExtended manually, because SetFeatures clears it when the high word is zero.
			a := &wire.Auth{TenantID: "t1", Token: "admin", ClientFlags: wire.Some(defaultFlags)}
			a.SetFeatures(tc.features)
			a.ClientFeatures.Value |= uint32(tc.features)
			s.send(a)
			ok := expect[*wire.AuthOK](s)
			if ok.Features().Has(wire.FeatureExplicitShard) != tc.advertised {
				t.Errorf("advertised %x", uint64(ok.Features()))
			}
			if words := tc.features.Has(wire.FeatureExtended) || tc.features>>32 != 0; ok.Features().Has(wire.FeatureInspect) != words {
				t.Errorf("advertised %x to a client that reads both words: %v", uint64(ok.Features()), words)
			}
			want := []uint32{keyShard, other}
			if tc.advertised {
				want = []uint32{other, keyShard}
			}
			s.send(shardRequests("demo", 1)[0].build(1, key, wire.Some(other)))
			expect[*wire.PublishOK](s)
			if a, b := len(r.records(topic, want[0])), len(r.records(topic, want[1])); a != 1 || b != 0 {
				t.Errorf("shard %d holds %d, shard %d %d", want[0], a, want[1], b)
			}
			if tc.advertised {
				return
			}
			for i, shard := range []string{"8", "-1", `"1"`, "{}"} {
				plain := wire.AppendMessage(nil,
					shardRequests("demo", 1)[1].build(uint64(i)+2, key, wire.Opt[uint32]{}))[wire.HeaderSize:]
				s.write(jsonFrame(strings.TrimSuffix(string(plain), "}") + `,"shard":` + shard + "}"))
				expect[*wire.PublishOK](s)
				if got := len(r.records(topic, keyShard)); got != i+2 {
					t.Errorf("shard field %s: the key's shard has %d records", shard, got)
				}
			}
		})
	}
}

func TestExplicitShardIgnoredForLegacyClient(t *testing.T) {
	r := newTestServer(t, testOptions{})
	topic := r.createStream("demo", 2, true)
	s := r.connect().openUnauthenticated()
	s.send(&wire.Auth{
		TenantID: "t1", Token: "admin", ClientFeatures: wire.Some[uint32](0x8000_0000),
		ClientFeaturesHigh: wire.Some[uint32](8),
	})
	expect[*wire.OK](s)
	s.send(shardRequests("demo", 1)[0].build(1, nil, wire.Some[uint32](1)))
	expect[*wire.PublishOK](s)
	if a, b := len(r.records(topic, 0)), len(r.records(topic, 1)); a != 1 || b != 0 {
		t.Errorf("%d and %d records", a, b)
	}
}

// Sequence numbers are per producer and shard, whether the shard is explicit or chosen by key.
func TestExplicitShardSequences(t *testing.T) {
	const shards = 3
	r := newTestServer(t, testOptions{})
	topic := r.createStream("demo", shards, true)
	s := r.connect().openAs("t1", "admin", defaultFlags, explicitShardFeatures)
	at := scope("demo")
	producer := s.initProducer("demo")
	key := []byte("k7")
	keyShard := wire.ShardOf(key, shards, wire.MappingModulo)
	send := func(sequence uint64, value string, shard wire.Opt[uint32]) wire.Message {
		t.Helper()
		s.send(&wire.PublishIdempotent{
			StreamScope: at, Payloads: wire.MakePayloads([]byte(value)), Key: key, RequestID: 2, ProducerID: producer,
			Sequence: sequence, Shard: shard,
		})
		return s.message()
	}
	offset := func(m wire.Message) uint64 {
		t.Helper()
		ok, some := m.(*wire.PublishOK)
		if !some || !ok.Offset.Set {
			t.Fatalf("got %T %+v", m, m)
		}
		return ok.Offset.Value
	}
	for shard := range uint32(shards) {
		for sequence := range uint64(3) {
			value := fmt.Sprint(shard, sequence)
			if got := offset(send(sequence, value, wire.Some(shard))); got != sequence {
				t.Errorf("shard %d, batch %d at offset %d", shard, sequence, got)
			}
			if got := offset(send(sequence, value, wire.Some(shard))); got != sequence {
				t.Errorf("shard %d, batch %d again: at offset %d", shard, sequence, got)
			}
		}
		if no, ok := send(7, "gap", wire.Some(shard)).(*wire.PublishRefused); !ok ||
			no.Reason != wire.RefusedSequenceGap || no.Expected != 3 {
			t.Errorf("shard %d: response to a sequence gap: %+v", shard, no)
		}
	}
	// Routing by key continues the same sequence.
	if got := offset(send(3, "by key", wire.Opt[uint32]{})); got != 3 {
		t.Errorf("by key at offset %d", got)
	}
	if got := offset(send(3, "by key", wire.Some(keyShard))); got != 3 {
		t.Errorf("retry with an explicit shard got offset %d", got)
	}
	for shard := range uint32(shards) {
		want := 3
		if shard == keyShard {
			want++
		}
		if got := r.records(topic, shard); len(got) != want {
			t.Errorf("shard %d holds %+v", shard, got)
		}
	}
}

// Entity state is stored per shard, so state_get must name the same shard as the commit.
func TestExplicitShardState(t *testing.T) {
	const shards = 3
	r := newTestServer(t, testOptions{})
	r.createStream("demo", shards, true)
	s := r.connect().openAs("t1", "admin", defaultFlags, explicitShardFeatures)
	at := scope("demo")
	key := []byte("order-42")
	keyShard := wire.ShardOf(key, shards, wire.MappingModulo)
	for shard := range uint32(shards) {
		if shard == keyShard {
			continue
		}
		s.send(&wire.Commit{
			StreamScope: at, EntityKey: key, Event: []byte("e"), RequestID: 1, Shard: wire.Some(shard),
			ExpectedOffset: wire.Some[uint64](0),
			Changes:        []wire.Change{{Op: wire.ChangePut, Key: "k", Value: fmt.Append(nil, shard)}},
		})
		if ok := expect[*wire.CommitOK](s); ok.Offset != 0 {
			t.Errorf("shard %d: %+v", shard, ok)
		}
	}
	for shard := range uint32(shards) {
		want := fmt.Sprint(shard)
		if shard == keyShard {
			want = ""
		}
		s.send(&wire.StateGet{StreamScope: at, EntityKey: key, Key: "k", RequestID: 2, Shard: wire.Some(shard)})
		if v := expect[*wire.StateValue](s); string(v.Value) != want {
			t.Errorf("shard %d: state %q, want %q", shard, v.Value, want)
		}
	}
	s.send(&wire.StateGet{StreamScope: at, EntityKey: key, Key: "k", RequestID: 2})
	if v := expect[*wire.StateValue](s); v.Value != nil {
		t.Errorf("the key's own shard has state %q", v.Value)
	}
}

// Shard 0 is local, shard 1 is led by another broker and shard 2 has no leader.
func TestExplicitShardNotLeader(t *testing.T) {
	r := newTestServer(t, testOptions{})
	const other ids.BrokerID = 2
	r.meta.change(func(b *metadata.Builder) { b.PutNode(metadata.Node{ID: "n2", Broker: other, Live: true}) })
	r.createStream("demo", 3, true, func(topic *metadata.Topic) {
		topic.Partitions[1] = metadata.Partition{Leader: other, Replicas: []ids.BrokerID{other}}
		topic.Partitions[2].Leader = ids.NoBroker
	})
	s := r.connect().openAs("t1", "admin", defaultFlags, explicitShardFeatures)
	producer := s.initProducer("demo")
	for _, tc := range []struct {
		shard uint32
		want  map[string]string // per-request exceptions to the code in rest
		rest  string
	}{
		{0, map[string]string{"publish_if": string(wire.RefusedOffsetMismatch)}, ""},
		{1, nil, "not_leader"},
		{2, nil, "shard_unavailable"},
	} {
		for _, req := range shardRequests("demo", producer) {
			// The key would go to shard 0.
			s.send(req.build(1, nil, wire.Some(tc.shard)))
			m := s.message()
			want, some := tc.want[req.name]
			if !some {
				want = tc.rest
			}
			got, _ := responseCode(m)
			if got != want {
				t.Errorf("%s to shard %d: %T %+v", req.name, tc.shard, m, m)
			}
			if to, ok := m.(*wire.NotLeader); ok && to.NodeID != "n2" {
				t.Errorf("%s to shard %d: to %q", req.name, tc.shard, to.NodeID)
			}
		}
	}
}
