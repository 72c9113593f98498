package integration

import (
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
	"github.com/felixlog/felix/server/servertest"
)

func (m *mirrorTarget) createLocal(topic string) {
	m.t.Helper()
	_, err := kadm.NewClient(m.kafka()).CreateTopic(m.t.Context(), 1, -1, nil, topic)
	testutil.Must(m.t, err)
	m.produce(topic, "local")
}

func (m *mirrorTarget) expectNext(group, topic string, limit time.Duration, want string) {
	m.t.Helper()
	if got := m.consumeOne(group, topic, limit); got != want {
		m.t.Errorf("within %v, group %s got %q from %s, want %q", limit, group, got, topic, want)
	}
}

func (m *mirrorTarget) expectOffset(group, topic string, want int64) {
	m.t.Helper()
	if got := m.offset(group, topic); got != want {
		m.t.Errorf("group %s is at offset %d of %s, want %d", group, got, topic, want)
	}
}

func isBlocking(f apitypes.MirrorFinding) bool { return f.Blocks }

func TestGroupNeverWaitsForATopicThatIsNotMirrored(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders")
		source.Write("orders", "a", "b")
		source.Commit("copied", "orders", 1)
		m := startTarget(t, 3).create(source.Addr, apitypes.MirrorSettings{})
		m.createLocal("local")
		m.awaitOffset("copied", "orders", 1)
		m.call(http.MethodPost, mirrorPath+"/pause", nil)
		m.expectNext("paused", "local", 4*time.Second, "0=local")
		m.call(http.MethodPost, mirrorPath+"/resume", nil)
		source.Stop()
		m.expectNext("down", "local", 4*time.Second, "0=local")
		m.expectNext("copied", "local", 4*time.Second, "0=local")
		m.expectOffset("copied", "orders", 1) // felixctl does not wait either
		m.expectNext("copied", "orders", 40*time.Second, "")
	})
}

func TestTopicThatFailsOrIsDeletedHoldsBackNoOther(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders", "deleted", "truncated")
		for _, topic := range []string{"orders", "deleted", "truncated"} {
			source.Write(topic, "a", "b", "c")
			source.Commit("g", topic, 1)
		}
		source.Edit("deleted", func(s *mirrortest.Topic) { s.Configs["retention.ms"] = "60000" })
		m := startTarget(t, 3, servertest.WithSetting("storage.retention_interval_seconds", "10"))
		m.create(source.Addr, apitypes.MirrorSettings{}).awaitOffset("g", "deleted", 1)
		source.DeleteTopic("deleted")
		source.Edit("truncated", func(s *mirrortest.Topic) { s.Truncate(1) })
		source.Commit("g", "truncated", 0)
		source.Commit("g", "orders", 2)
		source.Commit("later", "orders", 2)
		source.Edit("orders", func(s *mirrortest.Topic) { s.Start = 1 })
		m.expectNext("g", "orders", time.Minute, "2=c")
		m.awaitOffset("later", "orders", 2)
		m.awaitStart("orders", 1)
		m.expectOffset("g", "deleted", 1)
		m.expectNext("g", "truncated", 5*time.Second, "1=b")
		time.Sleep(time.Minute)
		m.awaitStart("deleted", 3)

		var all apitypes.MirrorPromoteRequest
		m.awaitFindings("promote", all, isBlocking, "topic truncated has failed")
		source.CreateTopic("deleted")
		m.awaitFindings("promote", all, isBlocking, "topic deleted has failed", "--skip-topics truncated")
		m.awaitFindings("failover", apitypes.MirrorFailoverRequest{}, func(f apitypes.MirrorFinding) bool {
			return f.Kind == "failed" || f.Blocks
		}, "passed input whose output it lacks", "passed input whose output it lacks")
		source.DeleteTopic("deleted")
		all.SkipTopics = []string{"truncated"}
		m.awaitFindings("promote", all, isBlocking)
		m.call(http.MethodPost, mirrorPath+"/promote", all)
		m.awaitState("orders", apitypes.MirrorStopped)
		m.awaitState("deleted", apitypes.MirrorStopped)

		// The remedy for the topic that was left out still works.
		m.awaitState("truncated", apitypes.MirrorFailed)
		_, err := kadm.NewClient(m.kafka()).DeleteTopic(t.Context(), "truncated")
		testutil.Must(t, err)
		m.awaitEnd("truncated", 1)
	})
}

func TestGroupMovesWithEachWaveOfTopics(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "first", "second")
		source.Write("first", "a", "b", "c")
		source.Write("second", "a", "b", "c")
		source.Commit("g", "first", 1)
		m := startTarget(t, 3).create(source.Addr, apitypes.MirrorSettings{})
		m.promote(time.Minute, "first")
		m.awaitState("first", apitypes.MirrorStopped)
		m.expectNext("g", "first", time.Minute, "1=b")
		m.restartAll()

		m.kafka(kgo.ConsumerGroup("g"), kgo.ConsumeTopics("first"), kgo.DisableAutoCommit())
		for i := range int64(4) { // its other members keep committing
			source.Commit("g", "second", i%2)
			time.Sleep(5 * time.Second)
			if i == 3 {
				m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, func(f apitypes.MirrorFinding) bool {
					return f.Kind == "group"
				}, "members on both clusters", "keeps the offsets")
			}
		}
		m.promote(time.Minute)
		m.awaitState("second", apitypes.MirrorStopped)
		source.Commit("g", "second", 2)
		m.awaitOffset("g", "second", 2)
		m.expectOffset("g", "first", 2)
	})
}

func TestWaitForAStoppedTopicEndsWithTheNewestOffsets(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "stopped", "lagging")
		source.Write("stopped", "a", "b", "c")
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.promote(time.Minute, "stopped")
		m.awaitState("stopped", apitypes.MirrorStopped)
		source.Edit("lagging", func(s *mirrortest.Topic) { s.Stalled = true })
		source.Write("lagging", "x")
		time.Sleep(10 * time.Second)
		source.Commit("g", "stopped", 1)
		source.Commit("h", "stopped", 2)
		m.expectNext("g", "stopped", 35*time.Second, "1=b")
		m.call(http.MethodPost, mirrorPath+"/pause", nil)
		m.expectNext("h", "stopped", 35*time.Second, "2=c")
	})
}

func TestCopiedOffsetsAreDeletedOnlyIfTheSourceConfirmsIt(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders", "stopped", "other")
		for _, topic := range []string{"orders", "stopped", "other"} {
			source.Write(topic, "a", "b", "c")
		}
		for _, group := range []string{"deleted", "failing", "joined", "kept"} {
			source.Commit(group, "orders", 1)
		}
		source.Commit("kept", "stopped", 1)
		m := startTarget(t, 3, servertest.WithSetting("kafka.offsets_retention_minutes", "2"),
			servertest.WithSetting("kafka.offsets_retention_check_interval_ms", "5000"))
		m.create(source.Addr, apitypes.MirrorSettings{}).promote(time.Minute, "stopped")
		m.awaitState("stopped", apitypes.MirrorStopped)
		member := m.kafka(kgo.ConsumerGroup("joined"), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
		testutil.Must(t, member.PollRecords(t.Context(), 1).Err())
		member.Close()

		source.Change(func() {
			source.Groups, source.FailGroups = nil, map[string]*kerr.Error{"failing": kerr.UnknownServerError}
			source.Topics["orders"].Start, source.Topics["other"].Start = 2, 2
		})
		m.awaitOffset("deleted", "orders", -1)
		m.awaitOffset("kept", "orders", -1)
		m.awaitStart("other", 2)
		time.Sleep(3 * time.Minute)
		m.awaitStart("orders", 0) // the failing group may need the records
		m.expectOffset("failing", "orders", 1)
		m.expectOffset("joined", "orders", 1)
		m.expectOffset("kept", "stopped", 1)
		groups, err := kadm.NewClient(m.kafka()).ListGroups(t.Context())
		if _, listed := groups["deleted"]; listed || err != nil {
			t.Errorf("the groups are %v, %v", groups.Groups(), err)
		}

		m.call(http.MethodDelete, mirrorPath+"?delete_topics=true", nil)
		time.Sleep(100 * time.Second)
		m.expectOffset("kept", "stopped", 1)
		testutil.Within(t, time.Minute, func() error {
			if offset := m.offset("kept", "stopped"); offset != -1 {
				return fmt.Errorf("the offset %d has not expired", offset)
			}
			return nil
		})
	})
}

func TestShareGroupThatTheSourceDeletesIsDeletedHere(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source, ctx := startTarget(t, 1), t.Context()
		source.createLocal("jobs")
		req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: "workers", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
			Topic: "jobs", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: 1}},
		}}}
		resp, err := req.RequestWith(ctx, source.kafka())
		testutil.Must(t, errors.Join(err, kerr.ErrorForCode(resp.ErrorCode)))
		m := startTarget(t, 1, servertest.WithSetting("kafka.offsets_retention_check_interval_ms", "5000"))
		m.create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{})
		awaitGroups := func(n int) {
			t.Helper()
			testutil.Within(t, time.Minute, func() error {
				if groups, err := kadm.NewClient(m.kafka()).ListGroups(ctx); len(groups) != n || err != nil {
					return fmt.Errorf("the groups are %v, %w", groups.Groups(), err)
				}
				return nil
			})
		}
		awaitGroups(1)
		_, err = kadm.NewClient(source.kafka()).DeleteGroup(ctx, "workers")
		testutil.Must(t, err)
		awaitGroups(0)
	})
}

func TestCopiedRetentionAppliesWhileNoSnapshotDoes(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		source := mirrortest.StartSource(t, "orders")
		source.Write("orders", "a")
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitEnd("orders", 1)
		m.call(http.MethodPost, mirrorPath+"/pause", nil)
		time.Sleep(58 * time.Minute)
		m.expect("orders", "0=a")
		time.Sleep(3 * time.Minute)
		m.awaitStart("orders", 1)
		m.call(http.MethodPost, mirrorPath+"/resume", nil)
		time.Sleep(15 * time.Second)
		source.Write("orders", "b")
		time.Sleep(6 * time.Minute)
		m.expect("orders", "1=b")
	})
}

func TestPromotionLeavesNoSelectedTopicBehind(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders", "taken")
		source.Edit("orders", func(s *mirrortest.Topic) { s.AppendInTransaction(1, "open") })
		m := startTarget(t, 1)
		m.createLocal("taken")
		m.createLocal("late")
		m.create(source.Addr, apitypes.MirrorSettings{})
		var req apitypes.MirrorPromoteRequest
		m.awaitFindings("promote", req, isBlocking, "topic taken is not being copied")
		m.awaitFindings("promote", req, func(f apitypes.MirrorFinding) bool { return f.Topic == "orders" }, "open transaction")
		source.Edit("orders", func(s *mirrortest.Topic) { s.AppendControl(1, mirrortest.CommitMarker) })
		m.awaitFindings("promote", req, func(f apitypes.MirrorFinding) bool { return f.Topic == "orders" }, "still being written")

		req.SkipTopics = []string{"taken"}
		m.call(http.MethodPost, mirrorPath+"/promote", req)
		m.awaitState("orders", apitypes.MirrorPromoting)
		m.call(http.MethodPost, mirrorPath+"/cancel-promotion", nil)
		m.awaitState("orders", apitypes.Mirroring)

		// The checks are repeated before the topics stop.
		m.call(http.MethodPost, mirrorPath+"/promote", req)
		source.CreateTopic("late")
		m.expectPromotionWaits("topic late is not being copied")
		source.DeleteTopic("late")
		source.Edit("orders", func(s *mirrortest.Topic) { s.Configs["retention.ms"] = "123456789" })
		m.awaitState("orders", apitypes.MirrorStopped)
		configs, err := kadm.NewClient(m.kafka()).DescribeTopicConfigs(t.Context(), "orders")
		testutil.Must(t, err)
		for _, c := range configs[0].Configs {
			if c.Key == "retention.ms" && c.MaybeValue() != "123456789" {
				t.Errorf("retention.ms is %s", c.MaybeValue())
			}
		}
	})
}

// aiokafka reads only the errors of partitions, and librdkafka 1.9 retries only UNSTABLE_OFFSET_COMMIT.
func TestWaitForOffsetsIsHiddenOrReportedOnEachPartition(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders")
		source.Write("orders", "a", "b", "c")
		source.Commit("g", "orders", 1)
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.createLocal("local")
		m.awaitOffset("g", "orders", 1)
		fetch := func(version int16, clientID string) (*kmsg.OffsetFetchResponse, kmsg.OffsetFetchResponseTopicPartition) {
			versions := kversion.Stable()
			versions.SetMaxKeyVersion(kmsg.OffsetFetch.Int16(), version)
			req := &kmsg.OffsetFetchRequest{Group: "g", RequireStable: true, Topics: []kmsg.OffsetFetchRequestTopic{
				{Topic: "orders", Partitions: []int32{0}}, {Topic: "local", Partitions: []int32{0}},
			}}
			resp, err := req.RequestWith(t.Context(), m.kafka(kgo.MaxVersions(versions), kgo.ClientID(clientID)).SeedBrokers()[0])
			if err != nil || len(resp.Topics) != 2 {
				t.Fatalf("version %d: got %+v, %v", version, resp, err)
			}
			return resp, resp.Topics[0].Partitions[0]
		}
		source.Commit("g", "orders", 2)
		if resp, p := fetch(3, "first"); resp.ErrorCode != 0 || p.ErrorCode != 0 || p.Offset != 2 {
			t.Errorf("a single request has got %+v", resp)
		}
		m.call(http.MethodPost, mirrorPath+"/pause", nil)
		if resp, p := fetch(3, "old"); resp.ErrorCode != kerr.CoordinatorLoadInProgress.Code || p.ErrorCode != resp.ErrorCode {
			t.Errorf("version 3 has got %+v", resp)
		}
		resp, p := fetch(7, "new")
		if resp.ErrorCode != 0 || p.ErrorCode != kerr.UnstableOffsetCommit.Code || resp.Topics[1].Partitions[0].ErrorCode != 0 {
			t.Errorf("version 7 has got %+v", resp)
		}
	})
}

func TestGroupThatCannotBeCopiedDelaysOnlyItsOwnTopics(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders", "other")
		source.Commit("g", "orders", 0)
		m := startTarget(t, 1)
		m.createLocal("jobs")
		req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: "g", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
			Topic: "jobs", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{}},
		}}}
		resp, err := req.RequestWith(t.Context(), m.kafka())
		testutil.Must(t, errors.Join(err, kerr.ErrorForCode(resp.ErrorCode)))
		m.create(source.Addr, apitypes.MirrorSettings{}).promote(time.Minute, "other")
		m.awaitState("other", apitypes.MirrorStopped)
		if problems := fmt.Sprint(m.describe().Offsets); !strings.Contains(problems, "felixctl group delete") {
			t.Errorf("got %s", problems)
		}
	})
}

func TestGroupWhoseOffsetsTheSourceWithholdsKeepsWaitingAfterThePromotion(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders")
		source.Write("orders", "a", "b", "c")
		source.Commit("copied", "orders", 1)
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.promote(time.Minute)
		m.awaitState("orders", apitypes.MirrorStopped)
		source.Change(func() {
			denied := kerr.GroupAuthorizationFailed
			source.FailGroups, source.GarbledGroup = map[string]*kerr.Error{"denied": denied, "copied": denied}, "garbled"
		})
		for group, offset := range map[string]int64{"denied": 1, "garbled": 1, "negative": -7, "other": 2} {
			source.Commit(group, "orders", offset)
		}
		for _, group := range []string{"denied", "garbled", "negative"} {
			m.expectNext(group, "orders", 45*time.Second, "")
		}
		m.expectNext("other", "orders", 15*time.Second, "2=c")
		m.expectNext("copied", "orders", 45*time.Second, "1=b")

		m.call(http.MethodPatch, mirrorPath, apitypes.MirrorSettings{ExcludeGroups: &[]string{"garbled"}})
		m.expectNext("garbled", "orders", 5*time.Second, "0=a")
		var waiting sync.WaitGroup
		waiting.Go(func() { m.expectNext("denied", "orders", time.Minute, "") })
		time.Sleep(15 * time.Second)
		m.call(http.MethodPost, mirrorPath+"/pause", nil)
		waiting.Wait()
		m.call(http.MethodPost, mirrorPath+"/resume", nil)
		source.Change(func() { source.FailGroups = nil })
		m.expectNext("denied", "orders", 15*time.Second, "1=b")
	})
}

func TestWaitCountsFromTheLastResponseOfARetiredSource(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders")
		source.Write("orders", "a", "b")
		source.Commit("g", "orders", 1)
		m := startTarget(t, 3).create(source.Addr, apitypes.MirrorSettings{})
		m.promote(time.Minute)
		m.awaitState("orders", apitypes.MirrorStopped)
		source.Stop()
		m.expectNext("early", "orders", 15*time.Second, "")
		time.Sleep(20 * time.Second)
		m.expectNext("g", "orders", 8*time.Second, "1=b")
		m.expectNext("new", "orders", 8*time.Second, "0=a")
	})
}

func TestTopicThatTheSourceHidesStopsOnlyItself(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders", "retired")
		source.Write("orders", "a", "b")
		source.Write("retired", "a", "b")
		source.Commit("g", "retired", 1)
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitOffset("g", "retired", 1)
		source.Edit("retired", func(s *mirrortest.Topic) { s.Unreadable, s.Hidden = true, true })
		source.Change(func() { source.Groups["g"] = map[string]int64{"orders": 1} })
		time.Sleep(15 * time.Second)
		m.expectOffset("g", "orders", -1)
		m.awaitOffset("g", "orders", 1)
		m.expectOffset("g", "retired", 1)
		m.awaitError("retired", apitypes.Mirroring, "denies access")

		// The group may have written to the hidden topic, so a promotion needs the operator's decision.
		m.promote(time.Minute, "orders")
		m.expectPromotionWaits("no longer lists topic retired")
		source.Edit("retired", func(s *mirrortest.Topic) { s.Unreadable, s.Hidden = false, false })
		m.awaitState("orders", apitypes.MirrorStopped)
		m.awaitEnd("retired", 2)
	})
}
