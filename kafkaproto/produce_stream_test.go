package kafkaproto

import (
	"bytes"
	"encoding/binary"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// largeProduce returns a 300 kB request with batches of mixed sizes for one known and one unknown topic.
func largeProduce(t *testing.T, version int16, known, unknown *metadata.Topic) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.SetVersion(version)
	req.Acks, req.TimeoutMillis = -1, 5000
	add := func(name string, id [16]byte, sizes ...int) {
		tp := kmsg.NewProduceRequestTopic()
		if version >= 13 {
			tp.TopicID = id
		} else {
			tp.Topic = name
		}
		for i, size := range sizes {
			p := kmsg.NewProduceRequestTopicPartition()
			p.Partition, p.Records = int32(i), makeBatch(t, 1, make([]byte, size))
			tp.Partitions = append(tp.Partitions, p)
		}
		req.Topics = append(req.Topics, tp)
	}
	add("ns.a.b", known.ID, 1, 200_000, 10, 0)
	add("ns.unknown", unknown.ID, 50_000, 3)
	add("ns.a.b", known.ID, 50_000)
	return req
}

func TestStreamedProduceMatchesBuffered(t *testing.T) {
	for version := int16(3); version <= 13; version++ {
		var responses []kmsg.Response
		for _, pieces := range []int{0, 1, 7} {
			h := newHarness(t, nil)
			topic := h.backend.addTopic("ns", "a.b", 3)
			c := h.dial()
			req := largeProduce(t, version, topic, &metadata.Topic{ID: [16]byte{9}})
			if pieces == 0 { // a long client ID forces the buffered path
				b := encodeWithClientID(req, 5, string(make([]byte, 2*maxStreamedHeaderBytes)))
				c.write(b)
			} else {
				b := encode(req, 5)
				if len(b) < minStreamedBytes {
					t.Fatalf("request of %d bytes would not be streamed", len(b))
				}
				random := rand.New(rand.NewPCG(1, uint64(pieces)))
				for i := 1; i < pieces; i++ {
					n := 1 + random.IntN(min(len(b)-pieces, 60_000))
					c.write(b[:n])
					b = b[n:]
				}
				c.write(b)
			}
			responses = append(responses, c.receive(req, 5))
			for p, want := range []int64{2, 1, 1} {
				if end := h.backend.shard(topic, int32(p)).Bounds().End; int64(end) != want {
					t.Errorf("v%d in %d pieces: partition %d ends at %d, want %d", version, pieces, p, end, want)
				}
			}
			// A follow-up request checks that the framing is intact.
			if got := c.roundTrip(kmsg.NewPtrMetadataRequest()).(*kmsg.MetadataResponse); len(got.Brokers) == 0 {
				t.Errorf("v%d: invalid Metadata response after the streamed request", version)
			}
		}
		for _, got := range responses[1:] {
			if diff := cmp.Diff(responses[0], got, cmp.AllowUnexported(kmsg.Tags{})); diff != "" {
				t.Errorf("v%d (-whole +streamed):\n%s", version, diff)
			}
		}
	}
}

// FuzzStreamedProduce checks that the streaming and the buffered decoder give the same result for any request body.
func FuzzStreamedProduce(f *testing.F) {
	const minVersion, versions = 3, 11
	for i := range uint8(versions) {
		partitions := []kmsg.ProduceRequestTopicPartition{
			{Partition: 0, Records: makeBatch(f, 1, []byte("v"))}, {Partition: 1},
		}
		req := kmsg.ProduceRequest{Version: minVersion + int16(i), Acks: -1, Topics: []kmsg.ProduceRequestTopic{
			{Topic: "a", Partitions: partitions}, {Topic: "unknown", Partitions: partitions},
		}}
		f.Add(i, req.AppendTo(nil))
	}
	f.Fuzz(func(t *testing.T, i uint8, body []byte) {
		version := minVersion + int16(i%versions)
		exchange := func(clientID string) (response []byte, closed bool) {
			empty := &kmsg.ProduceRequest{Version: version}
			b := encodeWithClientID(empty, 5, clientID)
			b = slices.Concat(b[:len(b)-len(empty.AppendTo(nil))], body, make([]byte, minStreamedBytes))
			binary.BigEndian.PutUint32(b, uint32(len(b)-4))
			synctest.Test(t, func(t *testing.T) {
				h := newPipeHarness(t, broker.PublishQuotas{}, nil)
				h.createTopics(2, "a")
				nc := h.pipe().nc
				defer nc.Close()
				_ = nc.SetDeadline(time.Now().Add(time.Minute))
				_, _ = nc.Write(b) // fails if the server rejects the request before it has read all of it
				var err error
				response, err = io.ReadAll(nc)
				closed = err == nil
			})
			return response, closed
		}
		got, gotClosed := exchange("c")
		want, wantClosed := exchange(string(make([]byte, 2*maxStreamedHeaderBytes))) // forces the buffered path
		if !bytes.Equal(got, want) && !storedBeforeTransactionalBatch(version, got, want) || gotClosed != wantClosed {
			t.Errorf("streamed: %q, closed %v; buffered: %q, closed %v", got, gotClosed, want, wantClosed)
		}
	})
}

// storedBeforeTransactionalBatch reports whether two response frames show the one intended difference: a transactional
// batch has failed the whole buffered request, but cannot undo the earlier appends of the streamed one.
func storedBeforeTransactionalBatch(version int16, streamed, buffered []byte) bool {
	codes := func(frame []byte) (codes []int16) {
		r, header := kmsg.ProduceResponse{Version: version}, 8
		if r.IsFlexible() {
			header++
		}
		_ = r.ReadFrom(frame[min(header, len(frame)):]) // a missing response has no codes
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				codes = append(codes, p.ErrorCode)
			}
		}
		return slices.Compact(slices.Sorted(slices.Values(codes)))
	}
	return slices.Equal(codes(streamed), []int16{0, 53}) && slices.Equal(codes(buffered), []int16{53})
}

func TestStreamedProducePreservesResponseOrder(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("ns", "a.b", 3)
	c := h.dial()
	req := largeProduce(t, 9, topic, topic)
	acksZero := largeProduce(t, 9, topic, topic)
	acksZero.Acks = 0
	acksZero.Topics = acksZero.Topics[2:]
	acksZero.Topics[0].Partitions[0].Records = makeBatch(t, 1, make([]byte, 2*minStreamedBytes))
	meta := kmsg.NewPtrMetadataRequest()
	c.write(bytes.Join([][]byte{
		encode(meta, 1), encode(req, 2), encode(acksZero, 3), encode(meta, 4), encode(req, 5),
	}, nil))
	c.receive(meta, 1)
	c.receive(req, 2)
	c.receive(meta, 4)
	c.receive(req, 5)
	if end := h.backend.shard(topic, 0).Bounds().End; end != 5 {
		t.Errorf("partition 0 ends at %d, want 5", end)
	}
}

func TestStreamedProduceRequestLevelErrors(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("ns", "a.b", 3)
	c := h.dial()
	req := largeProduce(t, 9, topic, topic)
	req.Acks = 2
	resp := c.roundTrip(req).(*kmsg.ProduceResponse)
	for _, tp := range resp.Topics {
		for _, p := range tp.Partitions {
			if p.ErrorCode != errcode.InvalidRequiredAcks.Kafka() {
				t.Errorf("partition %d of %s: error %d, want 21", p.Partition, tp.Topic, p.ErrorCode)
			}
		}
	}
	if end := h.backend.shard(topic, 0).Bounds().End; end != 0 {
		t.Errorf("partition 0 ends at %d, want 0", end)
	}
	req.Acks = -1
	id := "tx"
	req.TransactionID = &id
	resp = c.roundTrip(req).(*kmsg.ProduceResponse)
	if got := resp.Topics[0].Partitions[0].ErrorCode; got != errcode.UnauthorizedTransactionalID.Kafka() {
		t.Errorf("transactional: error %d, want 53", got)
	}
}

func TestStreamedProduceAcksZeroClosesOnFailure(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("ns", "a.b", 3)
	c := h.dial()
	req := largeProduce(t, 9, topic, topic)
	req.Acks = 0
	c.send(req) // ns.unknown fails
	c.wantClosed()
}

func TestStreamedProduceMalformed(t *testing.T) {
	body := func(f func(b []byte) []byte) []byte {
		h := []byte{0, 0, 0, 3, 0, 0, 0, 7, 0, 1, 'x'} // Produce v3, correlation 7, client x
		return f(h)
	}
	frame := func(b []byte, size int) []byte {
		return append(binary.BigEndian.AppendUint32(nil, uint32(size)), b...)
	}
	const size = 2 * minStreamedBytes
	head := []byte{0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0} // no transactional id, acks -1, timeout 0
	pad := make([]byte, size)
	cases := map[string][]byte{
		"topic count exceeds the input": body(func(b []byte) []byte {
			return append(append(b, head...), 0x7f, 0xff, 0xff, 0xff)
		}),
		"negative count": body(func(b []byte) []byte {
			return append(append(b, head...), 0x80, 0, 0, 0)
		}),
		"records length exceeds the input": body(func(b []byte) []byte {
			return append(append(b, head...), 0, 0, 0, 1, 0, 1, 'a', 0, 0, 0, 1, 0, 0, 0, 0, 0x7f, 0xff, 0xff, 0xff)
		}),
		"partition count exceeds the input": body(func(b []byte) []byte {
			return append(append(b, head...), 0, 0, 0, 1, 0, 1, 'a', 0x10, 0, 0, 0)
		}),
		"invalid name length": body(func(b []byte) []byte {
			return append(append(b, head...), 0, 0, 0, 1, 0x80, 1)
		}),
	}
	for name, b := range cases {
		t.Run(name, func(t *testing.T) {
			h := newHarness(t, nil)
			h.backend.addTopic("default", "a", 1)
			c := h.dial()
			c.write(frame(append(b, pad[:size-len(b)]...), size))
			c.wantClosedOrReset()
			h.dial().roundTrip(kmsg.NewPtrMetadataRequest())
		})
	}
}

func TestTruncatedProduceAppendsCompleteBatches(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("ns", "a.b", 3)
	c := h.dial()
	b := encode(largeProduce(t, 9, topic, topic), 1)
	c.write(b[:len(b)-20_000])
	// Complete batches are appended before the rest of the request arrives.
	testutil.Eventually(t, "the received batches are appended", func() bool {
		return h.backend.shard(topic, 2).Bounds().End == 1
	})
	if err := c.nc.Close(); err != nil {
		t.Fatal(err)
	}
	testutil.Eventually(t, "the connection is removed", func() bool { return h.srv.numConns() == 0 })
}

func TestTruncatedProduceCommitsAppendedBatches(t *testing.T) {
	h := newHarness(t, nil)
	topic := h.backend.addTopic("ns", "a.b", 3)
	sh := h.backend.shard(topic, 0)
	sh.set(func() { sh.needsSync = true })
	b := encode(largeProduce(t, 9, topic, &metadata.Topic{ID: [16]byte{9}}), 1)
	c := h.dial()
	c.write(b[:280_000])
	testutil.Eventually(t, "the first batch is appended", func() bool { return sh.Bounds().End > 0 })
	c.nc.Close()
	testutil.Eventually(t, "the batch is committed", func() bool { return sh.commits.Load() > 0 })
}
