package integration

import (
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
	"github.com/felixlog/felix/mirror/internal/mirrortest"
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

func TestBatchThatClaimsMissingRecordsFailsItsTopic(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		invalid := map[string]func(*mirrortest.Topic){
			"huge":         func(s *mirrortest.Topic) { s.AppendClaiming(recordbatch.CodecGzip, 1<<31-1, 1<<31-1) },
			"large":        func(s *mirrortest.Topic) { s.AppendClaiming(recordbatch.CodecZstd, 100_000, 100_000) },
			"uncompressed": func(s *mirrortest.Topic) { s.AppendClaiming(recordbatch.CodecNone, 2, 2) },
			"overlapping":  func(s *mirrortest.Topic) { s.AppendClaiming(recordbatch.CodecGzip, 2, 1) },
		}
		source := startLastingSource(t, append(slices.Collect(maps.Keys(invalid)), "valid")...)
		for name, write := range invalid {
			source.Write(name, "a")
			source.Edit(name, write)
		}
		source.Edit("valid", func(s *mirrortest.Topic) {
			s.AppendClaiming(recordbatch.CodecGzip, 1, 1000) // compacted
			s.AppendClaiming(recordbatch.CodecNone, 1, 1000)
			s.Batches, s.End = append(s.Batches, recordbatch.Empty(s.End, 1000, 0)), s.End+1000
			s.Append(recordbatch.BuilderOptions{Codec: recordbatch.CodecZstd}, make([]string, 10_000)...)
		})
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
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
		m.create(source.Addr, apitypes.MirrorSettings{}).awaitEnd("gone", 0)
		m.expectAutoCreation(true, "late", "local")
		source.Edit("copy", func(s *mirrortest.Topic) { source.Topics["late"] = &mirrortest.Topic{Configs: s.Configs} })
		wanted := []string{"copy", "shop.copy", "taken", "late"}
		for _, name := range wanted {
			source.Write(name, "a")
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

		source.Edit("gone", func(*mirrortest.Topic) { delete(source.Topics, "gone") })
		source.Stop()
		m.call(http.MethodPost, mirrorPath+"/resume", nil)
		time.Sleep(10 * time.Second)
		m.expectAutoCreation(false, wanted...)
		m.expectAutoCreation(true, "another")

		source.Start()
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
			source.Edit(name, func(s *mirrortest.Topic) {
				s.Configs = map[string]string{"cleanup.policy": "compact", "delete.retention.ms": retentionMs}
			})
		}
		compact("short", "1")
		compact("large", "100000")
		compact("compacted", "86400000")
		source.Topics["deleting"].Configs["delete.retention.ms"] = "1"
		source.Topics["denied"].Unreadable = true
		for name := range want {
			source.Write(name, strings.Repeat("a", 100_000), "b")
		}
		source.Edit("large", func(s *mirrortest.Topic) { s.End += 100_000 })
		source.Write("large", "c")
		source.Edit("v1", func(s *mirrortest.Topic) { s.Batches[0][16], s.Batches[0][17] = 1, ^s.Batches[0][17] })

		m, req := startTarget(t, 1), apitypes.MirrorRequest{Name: "m"}
		req.Addresses, req.Include = &[]string{source.Addr}, &[]string{".*", "ord"}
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
		source.Edit("v1", func(s *mirrortest.Topic) { s.Start = 1 })
		m.awaitEnd("short", 2)
		m.call(http.MethodPost, mirrorPath+"/pause", nil)
		time.Sleep(10 * time.Second)
		source.Edit("short", func(s *mirrortest.Topic) { s.End++ })
		source.Write("short", "c")
		m.call(http.MethodPost, mirrorPath+"/resume", nil)
		m.awaitError("short", apitypes.MirrorFailed, "raise that config on the source, and then delete the copy")
		compact("short", "86400000")
		for name, end := range map[string]int64{"v1": 2, "short": 4} {
			m.call(http.MethodDelete, streamsPath+"/"+name, nil)
			m.awaitEnd(name, end)
		}
	})
}
