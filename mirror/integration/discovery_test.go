package integration

import (
	"encoding/binary"
	"encoding/json"
	"maps"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
)

const streamsPath = "/v1/tenants/default/namespaces/default/streams"

func TestCopyFollowsLocalDefaultsUnlessTheSourceHasSetAConfig(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startTarget(t, 1)
		_, err := kadm.NewClient(source.kafka()).CreateTopic(t.Context(), 1, 1,
			map[string]*string{"segment.ms": new("604800000")}, "orders") // set, although it equals the default
		testutil.Must(t, err)
		source.setDefault("message.max.bytes", "2000000")
		m := startTarget(t, 1).create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{})
		m.awaitEnd("orders", 0)
		m.setDefault("log.flush.interval.messages", "1")
		m.setDefault("log.retention.ms", "5")

		var configs apitypes.TopicConfigs
		testutil.Must(t, json.Unmarshal(m.call(http.MethodGet, streamsPath+"/orders/configs", nil), &configs))
		want := map[string]string{
			"segment.ms": "604800000", "max.message.bytes": "2000000", "cleanup.policy": "delete",
			"retention.ms": "604800000", "retention.bytes": "-1", "delete.retention.ms": "86400000",
		}
		if !maps.Equal(configs.Overrides, want) || configs.Effective["flush.messages"] != "1" {
			t.Errorf("got %+v, want the overrides %v", configs, want)
		}
	})
}

// setDefault sets a cluster-wide default of a topic config.
func (m *mirrorTarget) setDefault(name, value string) {
	m.t.Helper()
	changes := []kadm.AlterConfig{{Name: name, Value: &value}}
	res, err := kadm.NewClient(m.kafka()).AlterBrokerConfigs(m.t.Context(), changes)
	testutil.Must(m.t, err)
	testutil.Must(m.t, res[0].Err)
}

func TestCopyKeepsThePartitionerOfAFelixSource(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source, partitioners := startTarget(t, 1), []string{"modulo", "jump_hash", "murmur2"}
		for _, name := range partitioners {
			source.call(http.MethodPost, streamsPath,
				apitypes.StreamRequest{Stream: name, Durable: true, Shards: new(int64(4)), Routing: &name})
		}
		m := startTarget(t, 1).create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{})
		for _, name := range partitioners {
			m.awaitEnd(name, 0)
		}
		m.failOver()
		m.nodes[0].Restart()
		for _, name := range partitioners {
			m.awaitState(name, apitypes.MirrorStopped)
			var stream apitypes.Stream
			testutil.Must(t, json.Unmarshal(m.call(http.MethodGet, streamsPath+"/"+name, nil), &stream))
			if stream.Partitioner != name {
				t.Errorf("the copy of a topic with the partitioner %s has %s", name, stream.Partitioner)
			}
		}
	})
}

// appendClaiming adds a batch of one record whose header claims count records in span offsets.
func (t *fakeTopic) appendClaiming(codec recordbatch.Codec, count, span int32) {
	const lastOffsetDeltaPosition, countPosition = 23, 57
	t.append(recordbatch.BuilderOptions{Codec: codec}, "x")
	b := t.batches[len(t.batches)-1]
	binary.BigEndian.PutUint32(b[lastOffsetDeltaPosition:], uint32(span-1))
	binary.BigEndian.PutUint32(b[countPosition:], uint32(count))
	recordbatch.UpdateCRC(b)
	t.end += int64(span) - 1
}

func TestBatchThatClaimsMissingRecordsFailsItsTopic(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		invalid := map[string]func(*fakeTopic){
			"huge":         func(s *fakeTopic) { s.appendClaiming(recordbatch.CodecGzip, 1<<31-1, 1<<31-1) },
			"large":        func(s *fakeTopic) { s.appendClaiming(recordbatch.CodecZstd, 100_000, 100_000) },
			"uncompressed": func(s *fakeTopic) { s.appendClaiming(recordbatch.CodecNone, 2, 2) },
			"overlapping":  func(s *fakeTopic) { s.appendClaiming(recordbatch.CodecGzip, 2, 1) },
		}
		source := startLastingSource(t, append(slices.Collect(maps.Keys(invalid)), "valid")...)
		for name, write := range invalid {
			source.write(name, "a")
			source.edit(name, write)
		}
		source.edit("valid", func(s *fakeTopic) {
			s.appendClaiming(recordbatch.CodecGzip, 1, 1000) // compacted
			s.appendClaiming(recordbatch.CodecNone, 1, 1000)
			s.batches, s.end = append(s.batches, recordbatch.Empty(s.end, 1000, 0)), s.end+1000
			s.append(recordbatch.BuilderOptions{Codec: recordbatch.CodecZstd}, make([]string, 10_000)...)
		})
		m := startTarget(t, 1).create(source.addr, apitypes.MirrorSettings{})
		for name := range invalid {
			m.awaitError(name, apitypes.MirrorFailed, "batch at offset 1 is invalid")
			m.expect(name, "0=a")
		}
		m.awaitEnd("valid", 13_000)
	})
}

// expectAutoCreation requests topics as a Java client does, and checks whether they exist afterwards.
func (m *mirrorTarget) expectAutoCreation(want bool, topics ...string) {
	m.t.Helper()
	for _, name := range topics {
		req := kmsg.MetadataRequest{AllowAutoTopicCreation: true, Topics: []kmsg.MetadataRequestTopic{{Topic: &name}}}
		resp, err := req.RequestWith(m.t.Context(), m.kafka().SeedBrokers()[0])
		testutil.Must(m.t, err)
		if code := resp.Topics[0].ErrorCode; (code == 0) != want {
			m.t.Fatalf("requesting %s: got error code %d", name, code)
		}
	}
}

func TestAutoCreationLeavesTheSourcesTopicsToTheMirror(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "copy", "shop.copy", "taken", "excluded", "gone")
		m := startTarget(t, 1)
		m.nodes[0].CreateStream("taken", 1)
		m.create(source.addr, apitypes.MirrorSettings{}).awaitEnd("gone", 0)
		m.expectAutoCreation(true, "late", "local")
		source.edit("copy", func(s *fakeTopic) { source.topics["late"] = &fakeTopic{configs: s.configs} })
		wanted := []string{"copy", "shop.copy", "taken", "late"}
		for _, name := range wanted {
			source.write(name, "a")
		}
		time.Sleep(10 * time.Second)

		m.call(http.MethodPost, mirrorPath+"/pause", nil)
		m.call(http.MethodPatch, mirrorPath, apitypes.MirrorSettings{Exclude: &[]string{"excluded"}})
		for _, name := range []string{"copy", "taken", "late", "local", "excluded", "gone"} {
			m.call(http.MethodDelete, streamsPath+"/"+name, nil)
		}
		m.call(http.MethodDelete, "/v1/tenants/default/namespaces/shop", nil)
		m.nodes[0].Restart()
		m.expectAutoCreation(false, wanted...)
		m.expectAutoCreation(true, "local", "excluded", "new")

		source.edit("gone", func(*fakeTopic) { delete(source.topics, "gone") })
		source.stop()
		m.call(http.MethodPost, mirrorPath+"/resume", nil)
		time.Sleep(10 * time.Second)
		m.expectAutoCreation(false, wanted...)
		m.expectAutoCreation(true, "another")

		source.start()
		for _, name := range wanted {
			m.awaitEnd(name, 1)
		}
		time.Sleep(10 * time.Second)
		m.expectAutoCreation(true, "gone")
	})
}

func TestPlanNamesUncopyableTopicsWithRemediesThatWork(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		want := map[string]string{
			"v1": "delete those records on the source", "short": "delete.retention.ms (1)",
			"large": "delete.retention.ms", "denied": "needs Read", "compacted": "", "deleting": "",
		}
		source := startLastingSource(t, slices.Collect(maps.Keys(want))...)
		compact := func(name, retentionMs string) {
			source.edit(name, func(s *fakeTopic) {
				s.configs = map[string]string{"cleanup.policy": "compact", "delete.retention.ms": retentionMs}
			})
		}
		compact("short", "1")
		compact("large", "100000")
		compact("compacted", "86400000")
		source.topics["deleting"].configs["delete.retention.ms"] = "1"
		source.topics["denied"].unreadable = true
		for name := range want {
			source.write(name, strings.Repeat("a", 100_000), "b")
		}
		source.edit("large", func(s *fakeTopic) { s.end += 100_000 })
		source.write("large", "c")
		source.edit("v1", func(s *fakeTopic) { s.batches[0][16], s.batches[0][17] = 1, ^s.batches[0][17] })

		m, req := startTarget(t, 1), apitypes.MirrorRequest{Name: "m"}
		req.Addresses, req.Include = &[]string{source.addr}, &[]string{".*", "ord"}
		for _, query := range []string{"?dry_run=true", ""} {
			var plan apitypes.MirrorPlan
			testutil.Must(t, json.Unmarshal(m.call(http.MethodPost, "/v1/mirrors"+query, req), &plan))
			if len(plan.Topics) != len(want) || len(plan.Warnings) != 1 ||
				!strings.Contains(plan.Warnings[0], `"ord"`) {
				t.Errorf("got %+v", plan)
			}
			for _, topic := range plan.Topics {
				text := want[topic.Topic]
				if !strings.Contains(topic.Problem, text) || text == "" && topic.Problem != "" {
					t.Errorf("%s: got the problem %q, want %q", topic.Topic, topic.Problem, text)
				}
			}
		}

		m.awaitError("v1", apitypes.MirrorFailed, want["v1"])
		source.edit("v1", func(s *fakeTopic) { s.start = 1 })
		m.awaitEnd("short", 2)
		m.call(http.MethodPost, mirrorPath+"/pause", nil)
		time.Sleep(10 * time.Second)
		source.edit("short", func(s *fakeTopic) { s.end++ })
		source.write("short", "c")
		m.call(http.MethodPost, mirrorPath+"/resume", nil)
		m.awaitError("short", apitypes.MirrorFailed, "raise that config on the source, and then delete the copy")
		compact("short", "86400000")
		for name, end := range map[string]int64{"v1": 2, "short": 4} {
			m.call(http.MethodDelete, streamsPath+"/"+name, nil)
			m.awaitEnd(name, end)
		}
	})
}
