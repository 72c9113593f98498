package felixproto

import (
	"testing"

	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/testutil"
)

func encodeRecord(r wire.Record) string { return string(wire.AppendRecord(nil, &r)[4:]) }

func wholePublish(shard uint32) *wire.BinaryPublish {
	return &wire.BinaryPublish{RequestID: 1, Ack: wire.AckPerBatch, Stream: []byte("demo"), Whole: true, Shard: shard}
}

func TestBadRecordFailsOnlyItsPublish(t *testing.T) {
	testutil.SlowWithRace(t)
	r := newTestServer(t, testOptions{})
	topic := r.createStream("demo", 2, true)
	s := r.connect().openAs("t1", "admin", defaultFlags, defaultFeatures|wire.FeatureRecords|wire.FeatureAckOnCommit)
	good := encodeRecord(wire.Record{Key: []byte("a"), Headers: make([]wire.RecordHeader, wire.MaxHeaders)})
	large := make([]byte, wire.MaxValueBytes+1)
	for reason, bad := range map[string]string{
		"malformed_record":  good[:len(good)-1],
		"key_too_large":     encodeRecord(wire.Record{Key: large[:wire.MaxKeyBytes+1]}),
		"value_too_large":   encodeRecord(wire.Record{Value: large}),
		"too_many_headers":  encodeRecord(wire.Record{Headers: make([]wire.RecordHeader, wire.MaxHeaders+1)}),
		"headers_too_large": encodeRecord(wire.Record{Headers: []wire.RecordHeader{{Key: "h", Value: large[:1<<20]}}}),
	} {
		s.publishAs(wholePublish(1), good, bad)
		if ack := s.ack(); ack.Code != wire.CodeInvalidRequest || ack.Reason != reason {
			t.Errorf("%s: got %+v", reason, ack)
		}
	}
	s.publishAs(wholePublish(2), good)
	if ack := s.ack(); ack.Code != wire.CodeInvalidRequest {
		t.Errorf("unknown shard: got %+v", ack)
	}
	s.publishAs(wholePublish(1), good, encodeRecord(wire.Record{Key: []byte("b")}))
	s.ack()
	if got := r.records(topic, 1); len(got) != 2 || string(got[0].key)+string(got[1].key) != "ab" {
		t.Errorf("stored %+v", got)
	}
}

func TestWholeRecordsMustBeNegotiated(t *testing.T) {
	r := newTestServer(t, testOptions{})
	r.createStream("demo", 1, true)
	s := r.connect().open("admin")
	s.publishAs(wholePublish(0), encodeRecord(wire.Record{}))
	expect[*wire.Error](s)
	s.expectEnd()
	if n := r.highWatermark("demo"); n != 0 {
		t.Errorf("stored %d records", n)
	}
}
