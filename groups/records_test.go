package groups

import (
	"bytes"
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/replica/projection"
)

func testGroupRecord() *groupRecord {
	return &groupRecord{
		Generation: 7, ProtocolType: "consumer", Protocol: "range", Leader: "m1", ChangedAt: 1_700_000_000_000,
		Members: []memberRecord{
			{
				ID: "m1", InstanceID: "i", ClientID: "c", ClientHost: "/10.0.0.1", SessionTimeoutMs: 10000,
				RebalanceTimeoutMs: 300000, Subscription: []byte("s"), Assignment: []byte{0, 1},
			},
			{ID: "m2", Subscription: []byte{}, Assignment: []byte{}},
		},
	}
}

func TestGroupValueRoundTrip(t *testing.T) {
	for _, want := range []*groupRecord{
		testGroupRecord(), {Generation: -1}, {Generation: 3, ProtocolType: "connect", ChangedAt: 5},
	} {
		b := appendGroupValue(nil, want)
		got, err := parseGroupValue(b)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Error(diff)
		}
		for n := range len(b) {
			if _, err := parseGroupValue(b[:n]); !errors.Is(err, errBadRecord) {
				t.Errorf("%d of %d bytes: %v", n, len(b), err)
			}
		}
		if _, err := parseGroupValue(append(bytes.Clone(b), 0)); !errors.Is(err, errBadRecord) {
			t.Errorf("trailing byte: %v", err)
		}
	}
}

func TestOffsetValueRoundTrip(t *testing.T) {
	for _, want := range []offset{
		{offset: 0, leaderEpoch: -1},
		{offset: 1 << 60, committedAt: 1_700_000_000_000, leaderEpoch: 9},
		{offset: -1, leaderEpoch: 0, extra: &offsetExtra{metadata: "x", expiresAt: -1}},
		{offset: 5, extra: &offsetExtra{expiresAt: 77}},
		{offset: 5, committedAt: 900, firstAt: 800},
	} {
		b := appendOffsetValue(nil, &want)
		got, err := parseOffsetValue(b)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got, cmp.AllowUnexported(offset{}, offsetExtra{})); diff != "" {
			t.Error(diff)
		}
		for n := range len(b) {
			if _, err := parseOffsetValue(b[:n]); !errors.Is(err, errBadRecord) {
				t.Errorf("%d of %d bytes: %v", n, len(b), err)
			}
		}
	}
}

func TestParseKey(t *testing.T) {
	topic := ids.TopicID{9, 8, 7}
	k, err := parseKey(appendOffsetKey(nil, testKey, topic, 5))
	if err != nil || k.kind != kindOffset || k.topic != topic || k.partition != 5 {
		t.Fatalf("key: %+v, %v", k, err)
	}
	if got, err := parseGroupID(k.groupID); err != nil || got != testKey {
		t.Errorf("group: %+v, %v", got, err)
	}
	k, err = parseKey(appendOffsetKey(nil, recreatedKey, topic, 5))
	if got, bad := parseGroupID(k.groupID); err != nil || bad != nil || got != recreatedKey || k.topic != topic ||
		k.partition != 5 {
		t.Errorf("key with incarnation: %+v, group %+v, %v, %v", k, got, err, bad)
	}
	tests := []struct {
		name string
		in   []byte
		want error
	}{
		{"empty", nil, errBadRecord},
		{"version_alone", []byte{1}, errBadRecord},
		{"later_version", []byte{3, 1, 0, 0}, errUnknownRecord},
		{"no_incarnation", []byte{2, 1, 0, 0}, errBadRecord},
		{"zero_incarnation", []byte{2, 1, 0, 0, 0}, errBadRecord},
		{"long_incarnation", []byte{2, 1, 0, 0, 0x81, 0}, errBadRecord},
		{"trailing_byte_after_incarnation", []byte{2, 1, 0, 0, 1, 0}, errBadRecord},
		{"unknown_kind", []byte{1, 9, 0, 0}, errUnknownRecord},
		{"no_group", []byte{1, 1, 0}, errBadRecord},
		{"length_beyond_the_end", []byte{1, 1, 200, 1, 'x'}, errBadRecord},
		{"trailing_byte_after_group", []byte{1, 1, 0, 0, 0}, errBadRecord},
		{"offset_without_a_topic", []byte{1, 2, 0, 0}, errBadRecord},
		{"negative_partition", appendOffsetKey(nil, testKey, topic, -1), errBadRecord},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if _, err := parseKey(tt.in); !errors.Is(err, tt.want) {
				t.Errorf("got %v, want %v", err, tt.want)
			}
		})
	}
}

func FuzzParseKey(f *testing.F) {
	for _, k := range []Key{testKey, recreatedKey} {
		f.Add(appendGroupKey(nil, k))
		f.Add(appendOffsetKey(nil, k, topicA, 3))
		f.Add(appendMemberKey(nil, kindConsumer, k, "m1"))
		f.Add(appendMemberKey(nil, kindShare, k, "m1"))
		f.Add(appendTxnOffsetKey(nil, k, topicA, 3, 24))
	}
	f.Add([]byte{1, 2, 0x80})
	f.Fuzz(func(t *testing.T, b []byte) {
		k, err := parseKey(b)
		if err != nil {
			return
		}
		group, err := parseGroupID(k.groupID)
		if err != nil {
			t.Fatalf("parse group of a valid key: %v", err)
		}
		var encoded []byte
		switch k.kind {
		case kindGroup:
			encoded = appendGroupKey(nil, group)
		case kindOffset:
			encoded = appendOffsetKey(nil, group, k.topic, k.partition)
		case kindConsumer, kindShare, kindStreams:
			encoded = appendMemberKey(nil, k.kind, group, string(k.member))
		case kindTopology:
			encoded = encodeTopologyKey(group)
		case kindUser:
			encoded = encodeUserKey(group)
		case kindTxnOffset:
			encoded = appendTxnOffsetKey(nil, group, k.topic, k.partition, k.producer)
		default:
			t.Fatalf("this target cannot encode a key of kind %d", k.kind)
		}
		again, err := parseKey(encoded)
		if err != nil {
			t.Fatal(err)
		}
		// Lengths need not be minimally encoded, so compare the decoded values instead of the bytes.
		k.groupID = appendGroupID(nil, group)
		if diff := cmp.Diff(k, again, cmp.AllowUnexported(recordKey{})); diff != "" {
			t.Fatal(diff)
		}
	})
}

func FuzzParseGroupValue(f *testing.F) {
	f.Add(appendGroupValue(nil, testGroupRecord()))
	f.Add([]byte{1, 0, 0, 0, 0, 0, 0xff, 0xff, 0xff, 0xff, 0x0f})
	f.Fuzz(func(t *testing.T, b []byte) {
		g, err := parseGroupValue(b)
		if err != nil {
			return
		}
		again, err := parseGroupValue(appendGroupValue(nil, g))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(g, again); diff != "" {
			t.Fatal(diff)
		}
	})
}

func FuzzParseOffsetValue(f *testing.F) {
	f.Add(appendOffsetValue(nil, &offset{offset: 1, leaderEpoch: 2, committedAt: 3, extra: &offsetExtra{"m", 4}}))
	f.Fuzz(func(t *testing.T, b []byte) {
		o, err := parseOffsetValue(b)
		if err != nil {
			return
		}
		again, err := parseOffsetValue(appendOffsetValue(nil, &o))
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(o, again, cmp.AllowUnexported(offset{}, offsetExtra{})); diff != "" {
			t.Fatal(diff)
		}
	})
}

// FuzzReplayRecord checks that replaying any record neither panics nor corrupts the per-topic offset counts.
func FuzzReplayRecord(f *testing.F) {
	key, value := appendOffsetKey(nil, testKey, topicA, 3), appendOffsetValue(nil, &offset{offset: 1})
	f.Add(key, value)
	f.Add(key, []byte(nil))
	f.Add(appendGroupKey(nil, testKey), appendGroupValue(nil, testGroupRecord()))
	f.Add(appendOffsetKey(nil, recreatedKey, topicA, 3), value)
	f.Add(appendTxnOffsetKey(nil, testKey, topicA, 3, 24), appendTxnOffsetValue(nil, new(txnProducer), new(offset)))
	headerKey, header := appendMemberKey(nil, kindConsumer, testKey, ""), encodeConsumerHeader(consumer.Header{Epoch: 2})
	f.Add(headerKey, header)
	member := &consumer.Member{
		Assigned: consumer.Partitions{{Topic: topicA, Partition: 1}},
		Revoking: consumer.Partitions{{Topic: topicA, Partition: 2}},
	}
	member.Classic = &consumer.Classic{Protocols: []Protocol{{Name: "range"}}}
	f.Add(appendMemberKey(nil, kindConsumer, testKey, "m1"), encodeConsumerMember(member))
	f.Fuzz(func(t *testing.T, k, v []byte) {
		r := newReplayShard()
		_ = r.Apply(nil, &projection.Record{Key: key, Value: value})
		_ = r.Apply(nil, &projection.Record{Key: headerKey, Value: header}) // a member is loaded only with a header
		_ = r.Apply(nil, &projection.Record{Key: k, Value: v})
		_ = r.restoreGroups(scriptStart)
		total, counted := 0, 0
		for _, l := range r.groups {
			total += len(l.offsets)
		}
		for _, n := range r.topics.counts {
			counted += n
		}
		if total != counted {
			t.Fatalf("%d offsets, %d counted", total, counted)
		}
	})
}
