package groups

import (
	"errors"
	"testing"
	"time"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/groups/share"
	"github.com/felixlog/felix/groups/streams"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
)

// recordFixtures pins the records of one group, and collects their kinds.
type recordFixtures struct {
	t     *testing.T
	group Key
	kinds map[byte]bool
}

// pin checks a record's bytes and its decoded key, and returns the stored value.
func (f recordFixtures) pin(name string, want recordKey, key, value []byte) []byte {
	f.t.Helper()
	key, value = testutil.RecordFixture(f.t, name, key, value)
	got, err := parseKey(key)
	want.groupID = got.groupID
	testutil.ExpectDecoded(f.t, want, got, err)
	group, err := parseGroupID(got.groupID)
	testutil.ExpectDecoded(f.t, f.group, group, err)
	f.kinds[got.kind] = true
	return value
}

func TestRecordFormats(t *testing.T) {
	f := recordFixtures{t, Key{Tenant: "tenant", Group: "group"}, map[byte]bool{}}
	f.pinClassicGroup("group")
	f.group.Incarnation = 300
	f.pinClassicGroup("group-of-an-incarnation")
	f.pinOffsets()
	f.pinConsumerGroup()
	f.pinShareGroup()
	f.pinStreamsGroup()
	key, value := encodeUserKey(f.group), appendBytes([]byte{valueVersion}, "user")
	user, err := parseUserValue(f.pin("user", recordKey{kind: kindUser}, key, value))
	testutil.ExpectDecoded(t, "user", user, err)

	for kind := range byte(255) {
		if _, err := parseKey([]byte{keyVersion, kind}); !errors.Is(err, errUnknownRecord) && !f.kinds[kind] {
			t.Errorf("kind %d has no fixture", kind)
		}
	}
}

func (f recordFixtures) pinClassicGroup(name string) {
	key, want := appendGroupKey(nil, f.group), testGroupRecord()
	got, err := parseGroupValue(f.pin(name, recordKey{kind: kindGroup}, key, appendGroupValue(nil, want)))
	testutil.ExpectDecoded(f.t, want, got, err)
}

func (f recordFixtures) pinOffsets() {
	k := recordKey{kind: kindOffset, topic: ids.TopicID{11, 15: 12}, partition: 258}
	extra := &offsetExtra{metadata: "note", expiresAt: 16}
	offsets := map[string]offset{
		"offset":         {offset: 13, leaderEpoch: 14, committedAt: 15, extra: extra},
		"offset-copied":  {offset: 13, leaderEpoch: 14, committedAt: 15, extra: extra, copied: true},
		"offset-later":   {offset: 13, leaderEpoch: 14, committedAt: 15, extra: extra, firstAt: 12},
		"offset-minimal": {offset: 13, leaderEpoch: -1, committedAt: 64},
	}
	key := appendOffsetKey(nil, f.group, k.topic, k.partition)
	for name, want := range offsets {
		got, err := parseOffsetValue(f.pin(name, k, key, appendOffsetValue(nil, &want)))
		testutil.ExpectDecoded(f.t, want, got, err)
	}

	k.kind, k.producer = kindTxnOffset, 17
	key = appendTxnOffsetKey(nil, f.group, k.topic, k.partition, k.producer)
	want, p := offsets["offset"], &txnProducer{epoch: 18, coordinatorEpoch: 19}
	value := f.pin("offset-transactional", k, key, appendTxnOffsetValue(nil, p, &want))
	epoch, coordinatorEpoch, got, err := parseTxnOffsetValue(value)
	testutil.ExpectDecoded(f.t, []any{p.epoch, p.coordinatorEpoch, want}, []any{epoch, coordinatorEpoch, got}, err)
}

func (f recordFixtures) pinConsumerGroup() {
	pin := func(name, member string, value []byte) []byte {
		key := appendMemberKey(nil, kindConsumer, f.group, member)
		return f.pin(name, recordKey{kind: kindConsumer, member: []byte(member)}, key, value)
	}
	header := consumer.Header{Epoch: 11, AssignmentEpoch: 12, TopicsHash: 13, ChangedAt: 14}
	got, err := parseConsumerHeader(pin("consumer-header", "", encodeConsumerHeader(header)))
	testutil.ExpectDecoded(f.t, header, got, err)

	partition := func(n byte) consumer.Partitions {
		return consumer.Partitions{{Topic: ids.TopicID{n}, Partition: int32(n) + 1}}
	}
	m := &consumer.Member{
		Epoch: 15, PreviousEpoch: 16, Target: partition(17), Assigned: partition(19), Revoking: partition(21),
	}
	m.Acquired, m.RebalanceTimeout = map[ids.ShardID]int32{m.Assigned[0]: 23, m.Revoking[0]: 24}, 25*time.Second
	m.ID, m.InstanceID, m.RackID, m.ClientID, m.ClientHost = "member", "instance", "rack", "client", "host"
	m.Topics, m.Regex, m.Matched, m.Assignor = []string{"topic"}, "regex", []string{"matched"}, "assignor"
	for name, classic := range map[string]*consumer.Classic{
		"consumer-member": nil,
		"consumer-member-classic": {
			Protocols: []Protocol{{Name: "range", Metadata: []byte("metadata")}}, SessionTimeout: 26 * time.Second,
		},
	} {
		m.Classic = classic
		got, err := parseConsumerMember(m.ID, pin(name, m.ID, encodeConsumerMember(m)))
		testutil.ExpectDecoded(f.t, m, got, err)
	}
}

func (f recordFixtures) pinShareGroup() {
	pin := func(name, member string, value []byte) []byte {
		key := appendMemberKey(nil, kindShare, f.group, member)
		return f.pin(name, recordKey{kind: kindShare, member: []byte(member)}, key, value)
	}
	header := share.Header{Epoch: 11, TopicsHash: 12, Used: []ids.TopicID{{13}, {14}}, Deleting: []ids.TopicID{{14}}}
	got, err := parseShareHeader(pin("share-header", "", encodeShareHeader(header)))
	testutil.ExpectDecoded(f.t, header, got, err)

	m := share.Profile{
		ID: "member", RackID: "rack", ClientID: "client", ClientHost: "host", Topics: []string{"topic"},
		Epoch: 15, PreviousEpoch: 16,
	}
	member, err := parseShareMember(m.ID, pin("share-member", m.ID, encodeShareMember(&m)))
	testutil.ExpectDecoded(f.t, m, member, err)
}

func (f recordFixtures) pinStreamsGroup() {
	pin := func(name, member string, value []byte) []byte {
		key := appendMemberKey(nil, kindStreams, f.group, member)
		return f.pin(name, recordKey{kind: kindStreams, member: []byte(member)}, key, value)
	}
	header := streams.Header{
		Epoch: 11, AssignmentEpoch: 12, TopicsHash: 13, ChangedAt: 14, Standbys: 2, Ready: true, ShutdownBy: "member",
	}
	got, err := parseStreamsHeader(pin("streams-header", "", encodeStreamsHeader(header)))
	testutil.ExpectDecoded(f.t, header, got, err)

	m := fullStreamsMember()
	for name, endpoint := range map[string]*streams.Endpoint{"streams-member": nil, "streams-member-endpoint": m.Endpoint} {
		m.Endpoint = endpoint
		got, err := parseStreamsMember(m.ID, pin(name, m.ID, encodeStreamsMember(m)))
		testutil.ExpectDecoded(f.t, m, got, err)
	}

	want := fullTopology(f.t)
	value := f.pin("streams-topology", recordKey{kind: kindTopology}, encodeTopologyKey(f.group), encodeTopology(want))
	topology, err := parseTopology(value)
	testutil.ExpectDecoded(f.t, want, topology, err)
}

func TestLaterFormatIsNotDamage(t *testing.T) {
	_, err := parseKey([]byte{keyVersion, 99})
	testutil.ExpectNewerFormat(t, err)
	_, err = parseOffsetValue([]byte{99})
	testutil.ExpectNewerFormat(t, err)
}
