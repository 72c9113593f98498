package controller

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// sampleCommands returns commands of every type that together set every field.
func sampleCommands() []metadata.Command {
	full := metadata.NewTopic{
		ID: topicID(1), Tenant: "t", Namespace: "n", Name: "s",
		CreateNamespace: true, Partitions: 3, ReplicationFactor: 2,
		Assignment: [][]ids.BrokerID{{1, 2}, {2, 1}}, Durable: true, KafkaSemantics: true, Internal: true,
		Overrides: map[string]string{"retention.ms": "1", "cleanup.policy": "compact", "": ""},
	}
	ref := metadata.TopicRef{ID: topicID(2), Tenant: "t", Namespace: "n", Name: "s"}
	return append([]metadata.Command{
		metadata.Bootstrap{ClusterID: "c", Tenant: "default", Namespace: "default"},
		metadata.RegisterNode{ID: "n1", KafkaHost: "::1", KafkaPort: 9092, Rack: "r", Clean: true},
		metadata.CreateTenant{Name: "t", DisplayName: "T é"},
		metadata.CreateNamespace{Tenant: "t", Name: "n"},
		metadata.CreateTopics{
			Topics: []metadata.NewTopic{full, {ID: topicID(3), Name: "x", Partitions: -1, ReplicationFactor: -1}},
		},
		metadata.DeleteTopics{Topics: []metadata.TopicRef{ref, {Name: "x"}}},
		metadata.CreatePartitions{
			Topics: []metadata.NewPartitions{{Topic: ref, Count: 7, Assignment: [][]ids.BrokerID{{1}}}},
		},
		metadata.SetTopicConfigs{Topics: []metadata.TopicConfigChange{{
			Topic: ref, Replace: true,
			Changes: []kafkaconfig.ConfigChange{
				{Name: "a", Op: kafkaconfig.ConfigAppend, Value: "v"}, {Name: "b", Op: kafkaconfig.ConfigDelete},
			},
		}}},
		metadata.AllocateProducerIDs{Count: 1000},
		metadata.SetClientQuotas{Changes: []metadata.QuotaChange{
			{
				Entity: metadata.QuotaEntity{
					Tenant: "default", User: metadata.QuotaName{Kind: metadata.QuotaNamed, Name: "u é"},
					Client: metadata.QuotaName{Kind: metadata.QuotaDefault},
				},
				Rates: []metadata.RateChange{
					{Rate: metadata.ProducerByteRate, Value: 1 << 40}, {Rate: metadata.ConsumerByteRate, Value: 1},
				},
			},
			{
				Entity: metadata.QuotaEntity{
					Tenant: "default", Client: metadata.QuotaName{Kind: metadata.QuotaNamed, Name: "c"},
				},
				Rates: []metadata.RateChange{{Rate: metadata.ProducerByteRate}},
			},
		}},
	}, append(sampleStreamCommands(), sampleResourceCommands()...)...)
}

// One state machine executes random commands. Another applies the resulting entries and is repeatedly restored from a
// snapshot. Their snapshots must be identical.
func TestSimApplyIsDeterministic(t *testing.T) {
	testutil.SlowWithRace(t)
	rng := rand.New(rand.NewPCG(7, 7))
	one, two := newState(metadata.NewImage(nil)), newState(metadata.NewImage(nil))
	base := one.image
	one.apply(0, metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest})
	streams, keys, caches, rules := 0, 0, 0, 0
	for i := range 1200 {
		cmd := randomCommand(rng, i)
		if i > 10 && rng.IntN(4) == 0 {
			cmd = metadata.Guarded{Tenant: "default", Incarnation: uint64(rng.IntN(4) / 3), Command: cmd}
		}
		one.apply(uint64(i+1), cmd)
		if !endsBatch(cmd) && i%4 == 1 {
			continue // share an entry with the next command
		}
		if err := two.applyEntry(uint64(i+1), mustEncodeEntry(base, one.image)); err != nil {
			t.Fatalf("step %d: %v", i, err)
		}
		base = one.image
		haveStreams, haveKeys := countJumpHashStreamsAndKeys(one.image)
		streams, keys = max(streams, haveStreams), max(keys, haveKeys)
		caches, rules = max(caches, one.image.CacheCount()),
			max(rules, min(one.image.PolicyCount(), one.image.GroupingCount()))
		a := EncodeSnapshot(one.image)
		if i%20 == 0 {
			m, err := DecodeSnapshot(a, nil)
			if err != nil {
				t.Fatalf("step %d: %v", i, err)
			}
			two = newState(m)
		}
		if !bytes.Equal(a, EncodeSnapshot(two.image)) {
			t.Fatalf("step %d: the machines differ", i)
		}
	}
	if streams < 2 || keys < 3 {
		t.Errorf("weak coverage: peak of %d streams with jump hash routing and %d keys", streams, keys)
	}
	if caches < 5 || rules < 5 {
		t.Errorf("weak coverage: peak of %d caches and %d rules", caches, rules)
	}
	if one.image.TopicCount() < 5 || len(one.image.Deleted()) < 5 || one.image.QuotaCount() < 3 {
		t.Errorf("weak coverage: %d topics, %d deletions, %d quotas",
			one.image.TopicCount(), len(one.image.Deleted()), one.image.QuotaCount())
	}
}

func randomCommand(rng *rand.Rand, i int) metadata.Command {
	name := fmt.Sprint("t", rng.IntN(30))
	ns := fmt.Sprint("n", rng.IntN(3))
	ref := metadata.TopicRef{Tenant: "default", Namespace: ns, Name: name}
	switch {
	case i == 0:
		return metadata.Bootstrap{ClusterID: "c", Tenant: "default", Namespace: "default"}
	case i < 4 || rng.IntN(30) == 0:
		return metadata.RegisterNode{
			ID: ids.NodeID(fmt.Sprint("node", rng.IntN(4))), KafkaHost: "h", KafkaPort: 1, Clean: rng.IntN(2) == 0,
		}
	}
	switch rng.IntN(11) {
	case 6, 7:
		return randomStreamCommand(rng, i)
	case 8, 9, 10:
		return randomResourceCommand(rng, i)
	case 4:
		name := func() metadata.QuotaName {
			n := metadata.QuotaName{Kind: metadata.QuotaNameKind(rng.IntN(3))}
			if n.Kind == metadata.QuotaNamed {
				n.Name = fmt.Sprint("q", rng.IntN(3))
			}
			return n
		}
		return metadata.SetClientQuotas{Changes: []metadata.QuotaChange{{
			Entity: metadata.QuotaEntity{Tenant: "default", User: name(), Client: name()},
			Rates:  []metadata.RateChange{{Rate: metadata.QuotaRate(1 + rng.IntN(2)), Value: int64(rng.IntN(3))}},
		}}}
	case 0:
		return metadata.DeleteTopics{Topics: []metadata.TopicRef{ref}}
	case 1:
		return metadata.CreatePartitions{Topics: []metadata.NewPartitions{{Topic: ref, Count: int32(rng.IntN(8))}}}
	case 2:
		return metadata.SetTopicConfigs{Topics: []metadata.TopicConfigChange{{
			Topic: ref, Replace: rng.IntN(2) == 0,
			Changes: []kafkaconfig.ConfigChange{
				{Name: "retention.ms", Op: kafkaconfig.ConfigOp(rng.IntN(2)), Value: fmt.Sprint(rng.IntN(100))},
				{
					Name: "cleanup.policy", Op: kafkaconfig.ConfigOp(rng.IntN(4)),
					Value: []string{"compact", "delete"}[rng.IntN(2)],
				},
			},
		}}}
	case 3:
		return metadata.AllocateProducerIDs{Count: int32(rng.IntN(100))}
	default:
		return metadata.CreateTopics{Topics: []metadata.NewTopic{{
			ID: topicID(i), Tenant: "default",
			Namespace: ns, Name: name, CreateNamespace: true, Partitions: int32(rng.IntN(4)),
			ReplicationFactor: int16(rng.IntN(3)), KafkaSemantics: true,
			Overrides: map[string]string{"segment.ms": fmt.Sprint(1 + rng.IntN(9))},
		}}}
	}
}

func TestOtherFormatsAreRejectedWithARemedy(t *testing.T) {
	for step, remedy := range map[int]string{-1: "docs/guides/upgrade.md", 1: "needs a newer release"} {
		entryErr := newTestState(t).applyEntry(99, appendChecksum([]byte{byte(entryFormat + step)}))
		_, snapshotErr := DecodeSnapshot(appendChecksum(append([]byte(snapshotMagic), byte(snapshotFormat+step))), nil)
		for _, err := range []error{entryErr, snapshotErr} {
			if !errors.Is(err, ErrUnsupported) || !strings.Contains(err.Error(), remedy) {
				t.Errorf("got %v, want ErrUnsupported and %q", err, remedy)
			}
		}
	}
}

// FuzzEntry checks that any entry that applies leaves an image that survives a snapshot.
func FuzzEntry(f *testing.F) {
	empty := metadata.NewImage(nil)
	s := newState(empty)
	s.apply(0, metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest})
	for _, cmd := range sampleCommands() {
		s.applyNext(cmd)
		b := mustEncodeEntry(empty, s.image)
		f.Add(b[:len(b)-4])
	}
	for _, cmd := range sampleCommands() {
		if p, err := newForwardedProposal(request{}, cmd); err == nil {
			f.Add(proposalCodec.Encode(p))
		}
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		if p, err := proposalCodec.Decode(body); err == nil {
			p.command()
		}
		_, _ = decodeResult(body, empty)
		s := newState(empty)
		if s.applyEntry(1, appendChecksum(bytes.Clone(body))) != nil {
			return
		}
		if _, err := DecodeSnapshot(EncodeSnapshot(s.image), nil); err != nil {
			t.Fatal(err)
		}
	})
}

// Comparing decoded values instead of snapshots catches a field that is missing from the schema.
func TestEntriesPreserveEveryField(t *testing.T) {
	leader, follower := newTestState(t), newTestState(t)
	commands := append(sampleStreamCommands(), sampleCommands()...)
	commands = append(commands,
		metadata.RegisterNode{ID: "a", Rack: "not UTF-8: \xff", MaxMetadataVersion: 7},
		metadata.SetTopicDefaults{Changes: []kafkaconfig.ConfigChange{{Name: "log.roll.hours", Value: "2"}}},
		metadata.DeleteTenant{Name: "t"})
	for _, cmd := range commands {
		base := leader.image
		res := leader.applyNext(cmd)
		if err := follower.applyEntry(res.Version, mustEncodeEntry(base, leader.image)); err != nil {
			t.Fatal(err)
		}
		want, _ := metadata.DiffResources(metadata.NewImage(nil), leader.image)
		got, _ := metadata.DiffResources(metadata.NewImage(nil), follower.image)
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("after %T: %s", cmd, cmp.Diff(want, got))
		}
	}
}

func TestInvalidEntryChangesNothing(t *testing.T) {
	s := newTestState(t)
	before := s.image
	for want, change := range map[string]func(*metadatapb.Delta){
		"supports up to": func(d *metadatapb.Delta) { d.MetadataVersion++ },
		"unknown fields": func(d *metadatapb.Delta) { d.Nodes[0].ProtoReflect().SetUnknown([]byte{0xf8, 0x7f, 1}) },
		"stale":          func(d *metadatapb.Delta) { d.ImageVersion-- },
		"is missing":     func(d *metadatapb.Delta) { d.ImageVersion++ },
		"topic ID":       func(d *metadatapb.Delta) { d.Topics = []*metadatapb.Topic{{}} },
		"signing key":    func(d *metadatapb.Delta) { d.Tenants[0].Keys = []*metadatapb.SigningKey{{}} },
		"enumeration":    func(d *metadatapb.Delta) { d.Quotas = []*metadatapb.Quota{{UserKind: 256}} },
		"topic default":  func(d *metadatapb.Delta) { d.TopicDefaults = map[string]string{"x": ""} },
	} {
		d := newDelta(nil, before)
		d.ImageVersion = before.Version()
		change(d)
		err := s.applyEntry(99, appendDelta([]byte{entryFormat}, d))
		if err == nil || !strings.Contains(err.Error(), want) || s.image != before {
			t.Errorf("got %v, want an error containing %q and no change", err, want)
		}
	}
}

func mustEncodeEntry(from, to *metadata.Image) []byte {
	entry, err := encodeEntry(from, to)
	if err != nil {
		panic(err)
	}
	return entry
}
