package integration

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
	"github.com/felixlog/felix/server/servertest"
	"github.com/felixlog/felix/server/testcluster"
)

// startLastingSource is like startFakeSource, but its topics keep their records when their own retention applies.
func startLastingSource(t *testing.T, topics ...string) *mirrortest.Source {
	s := mirrortest.StartSource(t, topics...)
	for _, name := range topics {
		s.Edit(name, func(t *mirrortest.Topic) { t.Configs["retention.ms"] = "-1" })
	}
	return s
}

func (m *mirrorTarget) promote(timeout time.Duration, topics ...string) {
	m.t.Helper()
	req := apitypes.MirrorPromoteRequest{TimeoutMillis: timeout.Milliseconds()}
	req.Topics = topics
	m.awaitFindings("promote", req, func(f apitypes.MirrorFinding) bool { return f.Blocks })
	m.call(http.MethodPost, mirrorPath+"/promote", req)
}

// awaitFindings waits until the findings of a dry run that match are exactly one for each text, and contain that.
func (m *mirrorTarget) awaitFindings(action string, req any, match func(apitypes.MirrorFinding) bool, texts ...string) {
	m.t.Helper()
	testutil.Within(m.t, time.Minute, func() error {
		var check apitypes.MirrorCheck
		testutil.Must(m.t, json.Unmarshal(m.call(http.MethodPost, mirrorPath+"/"+action+"?dry_run=true", req), &check))
		found := slices.DeleteFunc(check.Findings, func(f apitypes.MirrorFinding) bool { return !match(f) })
		if !slices.EqualFunc(found, texts, func(f apitypes.MirrorFinding, text string) bool { return strings.Contains(f.Text, text) }) {
			return fmt.Errorf("the findings are %+v, want %q", found, texts)
		}
		return nil
	})
}

func (m *mirrorTarget) failOver(topics ...string) {
	m.t.Helper()
	m.call(http.MethodPost, mirrorPath+"/failover", apitypes.MirrorFailoverRequest{Topics: topics})
}

func (m *mirrorTarget) awaitState(topic, state string) apitypes.MirroredTopic {
	m.t.Helper()
	return m.await(topic, func(t apitypes.MirroredTopic) bool { return t.State == state })
}

// expectPromotionWaits lets a promotion run for longer than it would need, and checks its reason.
func (m *mirrorTarget) expectPromotionWaits(reason string) {
	m.t.Helper()
	time.Sleep(25 * time.Second)
	if p := m.describe().Promotion; p == nil || !strings.Contains(p.WaitingFor, reason) {
		m.t.Fatalf("the promotion is %+v, want it to wait because of %q", p, reason)
	}
}

func (m *mirrorTarget) produce(topic, value string) {
	m.t.Helper()
	c := m.kafka()
	defer c.Close()
	testutil.Must(m.t, c.ProduceSync(m.t.Context(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
}

// produceAs writes one record with the given producer fields, and returns its offset.
func (m *mirrorTarget) produceAs(topic string, producer recordbatch.Producer, value string) (offset int64) {
	m.t.Helper()
	c := m.kafka()
	defer c.Close()
	return testcluster.ProduceAs(m.t, c, topic, producer, value)
}

// offset returns a group's committed offset for partition 0, or -1.
func (m *mirrorTarget) offset(group, topic string) (at int64) {
	m.t.Helper()
	c := m.kafka(kgo.ClientID("felixctl")) // which does not wait for the mirror
	defer c.Close()
	testutil.Within(m.t, time.Minute, func() error {
		offsets, err := kadm.NewClient(c).FetchOffsets(m.t.Context(), group)
		o, ok := offsets.Lookup(topic, 0)
		if at = o.At; !ok {
			at = -1
		}
		return err
	})
	return at
}

func (m *mirrorTarget) awaitOffset(group, topic string, want int64) {
	m.t.Helper()
	testutil.Within(m.t, time.Minute, func() error {
		if got := m.offset(group, topic); got != want {
			return fmt.Errorf("group %s is at offset %d of %s, want %d: %+v", group, got, topic, want, m.describe().Offsets)
		}
		return nil
	})
}

// consumeOne joins a group and returns its first record as OFFSET=VALUE, or "" after the timeout. It commits it.
func (m *mirrorTarget) consumeOne(group, topic string, timeout time.Duration) string {
	c := m.kafka(kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit())
	defer c.Close()
	ctx, cancel := context.WithTimeout(m.t.Context(), timeout)
	defer cancel()
	for ctx.Err() == nil {
		for r := range c.PollRecords(ctx, 1).RecordsAll() {
			testutil.Must(m.t, c.CommitRecords(ctx, r))
			return fmt.Sprintf("%d=%s", r.Offset, r.Value)
		}
	}
	return ""
}

func (m *mirrorTarget) restartAll() {
	for _, n := range m.nodes {
		n.Kill()
		time.Sleep(15 * time.Second)
		n.Restart()
		time.Sleep(5 * time.Second)
	}
}

func TestFailoverAbortsOpenTransactionsAndForgetsTheSourcesProducers(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source, ctx := startLastingSource(t, "orders"), t.Context()
		const idempotent = 6
		source.Edit("orders", func(s *mirrortest.Topic) {
			s.Epoch = 50
			for id := range int64(idempotent) {
				s.Append(recordbatch.BuilderOptions{Producer: &recordbatch.Producer{ID: id, Epoch: int16(id % 2)}}, "old")
			}
			s.AppendInTransaction(10, "open")
			s.AppendInTransaction(11, "committed")
			s.AppendControl(11, mirrortest.CommitMarker)
			s.Append(recordbatch.BuilderOptions{Transactional: true, Producer: &recordbatch.Producer{ID: 12, Epoch: 9}}, "open")
		})
		m := startTarget(t, 3).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitEnd("orders", 10)
		source.Stop()
		m.failOver()
		p := m.awaitState("orders", apitypes.MirrorStopped).Partitions[0]
		aborted := []apitypes.AbortedTransaction{{ProducerID: 10, FirstOffset: 6}, {ProducerID: 12, FirstOffset: 9}}
		if *p.Stop != 12 || !slices.Equal(p.Aborted, aborted) {
			t.Fatalf("stopped at %d, and aborted %v", *p.Stop, p.Aborted)
		}
		want := []string{"0=old", "1=old", "2=old", "3=old", "4=old", "5=old", "7=committed"}
		m.expect("orders", want...)

		next := int64(12)
		write := func(id int64, sequence int32) {
			t.Helper()
			for range 2 { // the second is a retry
				if at := m.produceAs("orders", recordbatch.Producer{ID: id, BaseSequence: sequence}, "new"); at != next {
					t.Fatalf("the record of producer %d is at offset %d, want %d", id, at, next)
				}
			}
			want, next = append(want, fmt.Sprint(next, "=new")), next+1
		}
		for i, n := range m.nodes { // one of them is the leader
			write(int64(2*i), 0)
			n.Kill()
			write(int64(2*i+1), 0)
			write(int64(10+i), 0)
			write(int64(2*i), 1)
			n.Restart()
			time.Sleep(5 * time.Second)
		}
		m.failOver() // it can be repeated
		m.call(http.MethodDelete, mirrorPath, nil)
		m.restartAll()
		write(0, 2)
		m.expect("orders", want...)

		c := m.kafka()
		// The source counts its producer IDs from 0, as Kafka does.
		if id, _, err := c.ProducerID(ctx); err != nil || id < metadata.MinRandomProducerID {
			t.Errorf("a new producer has the ID %d, %v", id, err)
		}
		var ask kadm.OffsetForLeaderEpochRequest
		ask.Add("orders", 0, 50)
		epochs, err := kadm.NewClient(c).OffsetForLeaderEpoch(ctx, ask)
		if got := epochs["orders"][0]; err != nil || got.EndOffset != 12 {
			t.Errorf("the source's epoch ends at %+v, %v", got, err)
		}
		_, err = kadm.NewClient(c).CreatePartitions(ctx, 1, "orders")
		testutil.Must(t, err)
		testutil.Within(t, time.Minute, func() error { // the nodes learn of the partition one by one
			return m.kafka().ProduceSync(ctx, &kgo.Record{Topic: "orders", Partition: 1}).FirstErr()
		})
		m.nodes[0].Restart()
		m.expect("orders", want...)
	})
}

// A node without a catalog compares the producer IDs in its logs with those that its metadata has issued.
func TestMirroredProducerIDsDoNotMakeTheMetadataOutdated(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders")
		source.Edit("orders", func(s *mirrortest.Topic) {
			aboveAnyStart := &recordbatch.Producer{ID: metadata.MaxRandomProducerID + 1<<30}
			s.Append(recordbatch.BuilderOptions{Producer: aboveAnyStart}, "old")
		})
		node := servertest.Start(t)
		m := (&mirrorTarget{t, []*servertest.Server{node}}).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitEnd("orders", 1)
		restartWithoutCatalog := func() {
			node.Stop()
			testutil.Must(t, os.Remove(filepath.Join(node.DataDir(), "shards", "catalog")))
			node.Restart()
			if _, err := os.Stat(filepath.Join(node.DataDir(), "quarantine")); !errors.Is(err, os.ErrNotExist) {
				t.Fatalf("the node replaced its metadata log: %v", err)
			}
			m.expect("orders", "0=old")
		}
		restartWithoutCatalog()
		m.failOver()
		m.awaitState("orders", apitypes.MirrorStopped)
		m.call(http.MethodDelete, mirrorPath, nil)
		restartWithoutCatalog()
	})
}

func TestPromotionWaitsForEverythingOnTheSource(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source, ctx := startLastingSource(t, "orders", "idle"), t.Context()
		source.Write("orders", "a")
		m := startTarget(t, 3).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitEnd("orders", 1)

		source.Edit("orders", func(s *mirrortest.Topic) { s.Stalled = true })
		source.Write("orders", "b")
		m.promote(40 * time.Second)
		m.expectPromotionWaits("behind")
		m.awaitState("orders", apitypes.Mirroring)
		err := m.kafka().ProduceSync(ctx, &kgo.Record{Topic: "orders"}).FirstErr()
		if !errors.Is(err, kerr.PolicyViolation) {
			t.Fatalf("a write after the timeout: %v", err)
		}

		source.Edit("orders", func(s *mirrortest.Topic) {
			s.Stalled = false
			s.AppendInTransaction(1, "c")
		})
		m.promote(time.Hour)
		time.Sleep(time.Second)
		var early sync.WaitGroup
		producer := m.kafka()
		for i := range 3 {
			early.Add(1)
			producer.Produce(ctx, &kgo.Record{Topic: "orders", Value: fmt.Append(nil, "early", i)}, func(_ *kgo.Record, err error) {
				defer early.Done()
				if err != nil {
					t.Error(err)
				}
			})
		}
		m.expectPromotionWaits("open transaction")
		source.Edit("orders", func(s *mirrortest.Topic) { s.AppendControl(1, mirrortest.CommitMarker) })
		want := []string{"0=a", "1=b", "2=c"}
		for i := range 8 {
			source.Write("orders", "d")
			want = append(want, fmt.Sprint(4+i, "=d"))
			time.Sleep(4 * time.Second)
		}
		source.Edit("idle", func(*mirrortest.Topic) { source.Topics["late"] = &mirrortest.Topic{ID: ids.NewTopicID()} })
		source.Write("late", "x")
		m.awaitState("idle", apitypes.MirrorPromoting) // the topics of one promotion stop together
		source.Stop()
		m.expectPromotionWaits("connect")
		source.Commit("g", "orders", 2)
		source.Start()

		for _, topic := range []string{"orders", "idle", "late"} {
			m.awaitState(topic, apitypes.MirrorStopped)
		}
		if got := m.offset("g", "orders"); got != 2 {
			t.Errorf("the group is at offset %d", got)
		}
		early.Wait()
		m.expect("orders", append(want, "12=early0", "13=early1", "14=early2")...)
		m.expect("late", "0=x")

		source.Write("orders", "too late")
		source.Commit("g", "orders", 13)
		m.awaitError("orders", apitypes.MirrorStopped, "written on the source after the promotion")
		m.awaitOffset("g", "orders", 12)

		// The source may be shut down before the mirror is deleted.
		source.Stop()
		if got := m.consumeOne("new", "late", time.Minute); got != "0=x" {
			t.Errorf("a new group got %q", got)
		}
	})
}

func TestStopSurvivesACrashAtAnyStep(t *testing.T) {
	testutil.SlowWithRace(t)
	// The leader notices the failover within a tenth of a second.
	for delay := time.Duration(0); delay <= 200*time.Millisecond; delay += 50 * time.Millisecond {
		memnet.Run(t, delay.String(), func(t *testing.T) {
			if delay != 100*time.Millisecond {
				testutil.Slow(t)
			}
			source := startLastingSource(t, "orders")
			source.Edit("orders", func(s *mirrortest.Topic) {
				s.AppendInTransaction(1, "open")
				s.AppendInTransaction(2, "open")
				s.Append(recordbatch.BuilderOptions{}, "a")
			})
			m := startTarget(t, 3).create(source.Addr, apitypes.MirrorSettings{})
			m.awaitEnd("orders", 3)
			m.failOver()
			time.Sleep(delay)
			m.nodes[1].Kill()
			m.nodes[2].Kill()
			time.Sleep(200 * time.Millisecond) // the remaining node may append, but cannot commit
			m.nodes[0].Kill()
			(&servertest.Cluster{Nodes: m.nodes}).Start()
			p := m.awaitState("orders", apitypes.MirrorStopped).Partitions[0]
			if *p.Stop != 5 || len(p.Aborted) != 2 {
				t.Errorf("stopped at %d, and aborted %v", *p.Stop, p.Aborted)
			}
			m.produce("orders", "b")
			m.expect("orders", "2=a", "5=b")
		})
	}
}

func TestRetentionAppliesOnceATopicHasStopped(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := mirrortest.StartSource(t, "stopped", "mirrored")
		source.Write("stopped", "a")
		source.Write("mirrored", "a")
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitEnd("stopped", 1)
		time.Sleep(5 * time.Second)
		m.failOver("stopped")
		m.awaitStart("stopped", 1)
		source.Write("mirrored", "b")
		m.awaitEnd("mirrored", 2)
		m.expect("mirrored", "0=a", "1=b")
	})
}

func TestFailoverLeavesExpiredRecordsToThePeriodicRetentionCheck(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := mirrortest.StartSource(t, "kept", "expired")
		source.Write("kept", "a")
		source.Write("expired", "a")
		m := startTarget(t, 1, servertest.WithSetting("storage.retention_interval_seconds", "120"))
		m.create(source.Addr, apitypes.MirrorSettings{})
		m.awaitEnd("kept", 1)
		m.awaitEnd("expired", 1)
		time.Sleep(5 * time.Second) // the records outlive their retention
		m.failOver()
		m.awaitState("kept", apitypes.MirrorStopped)
		m.awaitState("expired", apitypes.MirrorStopped)
		time.Sleep(10 * time.Second)
		m.expect("expired", "0=a")

		unlimited := []kadm.AlterConfig{{Name: "retention.ms", Value: new("-1")}}
		altered, err := kadm.NewClient(m.kafka()).AlterTopicConfigs(t.Context(), unlimited, "kept")
		testutil.Must(t, err)
		testutil.Must(t, altered[0].Err)
		time.Sleep(2 * time.Minute)
		m.awaitStart("expired", 1)
		m.expect("kept", "0=a")
	})
}

func TestPromotionSucceedsWhileTheOnlyBootstrapBrokerIsDown(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startTarget(t, 3)
		_, err := kadm.NewClient(source.kafka()).CreateTopic(t.Context(), 1, 3, nil, "orders")
		testutil.Must(t, err)
		source.produce("orders", "a")
		bootstrap := source.nodes[2]
		m := startTarget(t, 1).create(bootstrap.Addrs().Kafka, apitypes.MirrorSettings{})
		m.awaitEnd("orders", 1)

		bootstrap.Kill()
		time.Sleep(15 * time.Second)
		source.produce("orders", "b")
		m.awaitEnd("orders", 2)
		m.promote(time.Minute)
		m.awaitState("orders", apitypes.MirrorStopped)
		m.expect("orders", "0=a", "1=b")
	})
}

func TestCopiedOffsetsNeverOvertakeAnyTopic(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "input", "output")
		source.Write("input", "a", "b", "c")
		source.Write("output", "A")
		source.Commit("app", "input", 1)
		source.Commit("ahead", "input", 1000)
		m := startTarget(t, 3).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitOffset("app", "input", 1)
		m.awaitOffset("ahead", "input", 3)

		source.Edit("output", func(s *mirrortest.Topic) { s.Stalled = true })
		source.Write("output", "B")
		source.Commit("app", "input", 2)
		source.Edit("input", func(s *mirrortest.Topic) { s.Start = 2 })
		if got := m.consumeOne("app", "input", 20*time.Second); got != "" {
			t.Fatalf("the group started with %s while its offsets were outdated", got)
		}
		if o := m.describe().Offsets; !strings.Contains(o.DelayedBy, "output") || !slices.Equal(o.Waiting, []string{"app"}) {
			t.Errorf("the status is %+v", o)
		}
		if got := m.consumeOne("unrelated", "input", 20*time.Second); got != "0=a" {
			t.Errorf("a group that the source does not have got %q", got)
		}
		m.restartAll()
		source.Stop()
		m.failOver()
		m.awaitState("input", apitypes.MirrorStopped)
		m.expect("output", "0=A")
		if got := m.consumeOne("app", "input", 10*time.Second); got != "1=b" {
			t.Errorf("the application continues with %q, but the output of 1=b is missing", got)
		}
	})
}

func TestOffsetThatWasCommittedHereIsNeverOverwritten(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		source, ctx := startLastingSource(t, "orders"), t.Context()
		source.Write("orders", "a", "b", "c", "d", "e")
		m := startTarget(t, 3, servertest.WithSetting("kafka.offsets_retention_minutes", "5"),
			servertest.WithSetting("kafka.offsets_retention_check_interval_ms", "10000"))
		_, err := kadm.NewClient(m.kafka()).CreateTopic(ctx, 1, 3, nil, "local")
		testutil.Must(t, err)
		m.produce("local", "x")
		m.consumeOne("older", "local", time.Minute)
		for _, group := range []string{"older", "moved", "idle", "excluded"} {
			source.Commit(group, "orders", 1)
		}
		m.create(source.Addr, apitypes.MirrorSettings{ExcludeGroups: &[]string{"ex.*"}})
		m.awaitOffset("moved", "orders", 1)

		source.Commit("moved", "orders", 2) // its last commit before the move
		if got := m.consumeOne("moved", "orders", time.Minute); got != "2=c" {
			t.Errorf("the group continues with %q", got)
		}
		m.restartAll()
		source.Commit("moved", "orders", 5)
		source.Commit("idle", "orders", 4)
		m.awaitOffset("idle", "orders", 4)
		for group, want := range map[string]int64{"moved": 3, "older": 1, "excluded": -1} {
			if got := m.offset(group, "orders"); got != want {
				t.Errorf("group %s is at offset %d, want %d", group, got, want)
			}
		}
		if o := m.describe().Offsets; o.Groups != 2 || !slices.Equal(o.Local, []string{"moved"}) {
			t.Errorf("the status is %+v", o)
		}
		m.call(http.MethodPost, mirrorPath+"/pause", nil)
		time.Sleep(6 * time.Minute)
		if got := m.offset("idle", "orders"); got != 4 {
			t.Errorf("the copied offset has become %d", got)
		}
	})
}

func TestGroupNeverStartsWithoutOffsetsThatTheSourceMayHave(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source := startLastingSource(t, "orders", "other")
		source.Write("orders", "a", "b")
		m := startTarget(t, 1).create(source.Addr, apitypes.MirrorSettings{})
		m.awaitEnd("orders", 2)
		expectWait := func(when string) {
			t.Helper()
			if got := m.consumeOne("g", "orders", 50*time.Second); got != "" {
				t.Fatalf("%s, the group started with %s", when, got)
			}
		}
		m.failOver("other")
		m.call(http.MethodPost, mirrorPath+"/pause", nil)
		source.Edit("orders", func(*mirrortest.Topic) { source.DenyGroups = true })
		source.Commit("g", "orders", 1)
		expectWait("while the mirror is paused")

		// A consumer with assigned partitions need not join, or ask for stable offsets.
		req := &kmsg.OffsetFetchRequest{Group: "g", Topics: []kmsg.OffsetFetchRequestTopic{{Topic: "orders", Partitions: []int32{0}}}}
		if resp, err := req.RequestWith(t.Context(), m.kafka(kgo.RequestRetries(0))); err == nil && resp.ErrorCode == 0 {
			t.Errorf("got %+v", resp)
		}
		m.call(http.MethodPost, mirrorPath+"/resume", nil)
		expectWait("while the source denies access")
		source.Edit("orders", func(*mirrortest.Topic) { source.DenyGroups = false })
		if got := m.consumeOne("g", "orders", time.Minute); got != "1=b" {
			t.Errorf("the group continues with %q", got)
		}
	})
}

func TestQueueFollowsItsShareGroupUntilAWorkerPollsIt(t *testing.T) {
	testutil.Slow(t)
	memnet.Test(t, func(t *testing.T) {
		source, ctx := startTarget(t, 1), t.Context()
		admin := kadm.NewClient(source.kafka())
		_, err := admin.CreateTopic(ctx, 1, 1, nil, "jobs")
		testutil.Must(t, err)
		for i := range 5 {
			source.produce("jobs", fmt.Sprint(i))
		}
		finish := func(upTo int64) {
			t.Helper()
			req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: "workers", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
				Topic: "jobs", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{StartOffset: upTo}},
			}}}
			resp, err := req.RequestWith(ctx, source.kafka())
			testutil.Must(t, err)
			testutil.Must(t, kerr.ErrorForCode(resp.ErrorCode))
		}
		finish(1)
		m := startTarget(t, 3).create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{})
		m.awaitEnd("jobs", 5)
		m.promote(time.Minute)
		m.awaitState("jobs", apitypes.MirrorStopped)
		expectJob := func(want int64) {
			t.Helper()
			queue := m.native().Queue(client.Stream{Name: "jobs"}, "workers")
			jobs, err := queue.Poll(ctx, 0, client.PollOptions{MaxJobs: 1, Wait: 5 * time.Second})
			if err != nil || len(jobs) != 1 || jobs[0].Offset != want {
				t.Fatalf("got %+v, %v, want the job at offset %d", jobs, err, want)
			}
			testutil.Must(t, queue.Ack(ctx, jobs[0]))
		}
		finish(2)
		expectJob(2)
		m.restartAll()
		finish(5)
		time.Sleep(15 * time.Second)
		expectJob(3)
	})
}

func (m *mirrorTarget) registry() *sr.Client {
	c, err := sr.NewClient(sr.URLs("http://"+m.nodes[0].Addrs().SchemaRegistry), sr.HTTPClient(&http.Client{
		Transport: &http.Transport{DialContext: memnet.Of(m.t).DialContext, DisableKeepAlives: true},
	}))
	testutil.Must(m.t, err)
	return c
}

func TestSchemasFollowTheSourceWithTheirIDsUntilTheLastTopicStops(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source, m, ctx := startTarget(t, 1), startTarget(t, 3), t.Context()
		register := func(on *mirrorTarget, name string) (sr.SubjectSchema, error) {
			text := `{"type":"record","name":"` + name + `","fields":[{"name":"n","type":"long"}]}`
			return on.registry().CreateSchema(ctx, name+"-value", sr.Schema{Schema: text})
		}
		expectCopy := func(want sr.SubjectSchema, limit time.Duration) {
			t.Helper()
			testutil.Within(t, limit, func() error {
				got, err := m.registry().SchemaByID(ctx, want.ID)
				if err == nil && got.Schema != want.Schema.Schema {
					err = fmt.Errorf("ID %d is %s", want.ID, got.Schema)
				}
				return err
			})
		}
		_, err := kadm.NewClient(source.kafka()).CreateTopics(ctx, 1, 1, nil, "first", "second")
		testutil.Must(t, err)
		first, err := register(source, "first")
		testutil.Must(t, err)
		m.create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{
			RegistryURL: new("http://" + source.nodes[0].Addrs().SchemaRegistry),
		})
		expectCopy(first, time.Minute)
		later, err := register(source, "later")
		testutil.Must(t, err)
		expectCopy(later, time.Minute)

		m.promote(time.Minute, "first")
		m.awaitState("first", apitypes.MirrorStopped)
		if _, err := register(m, "local"); err == nil {
			t.Error("a local schema could take the source's next ID")
		}
		m.promote(time.Minute)
		time.Sleep(8 * time.Second)
		last, err := register(source, "last")
		testutil.Must(t, err)
		m.awaitState("second", apitypes.MirrorStopped)
		expectCopy(last, 0)
		testutil.Within(t, time.Minute, func() error {
			local, err := register(m, "local")
			if err == nil && local.ID <= last.ID {
				t.Errorf("a local schema has the ID %d", local.ID)
			}
			return err
		})

		// The source's next schema has an ID that is still free here. The deletion of a mirror leaves the registry writable.
		next, err := register(source, "next")
		testutil.Must(t, err)
		m.call(http.MethodDelete, mirrorPath, nil)
		m.create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{
			RegistryURL: new("http://" + source.nodes[0].Addrs().SchemaRegistry),
		})
		expectCopy(next, time.Minute)
		m.call(http.MethodDelete, mirrorPath, nil)
		_, err = register(m, "another")
		testutil.Must(t, err)
	})
}

func TestFailoverDoesNotReuseTheIDsOfUncopiedSchemas(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		source, m, ctx := startTarget(t, 1), startTarget(t, 1), t.Context()
		_, err := kadm.NewClient(source.kafka()).CreateTopic(ctx, 1, 1, nil, "orders")
		testutil.Must(t, err)
		m.create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{
			RegistryURL: new("http://" + source.nodes[0].Addrs().SchemaRegistry),
		})
		m.awaitEnd("orders", 0)
		time.Sleep(5 * time.Second)
		lost, err := source.registry().CreateSchema(ctx, "lost", sr.Schema{Schema: `"int"`})
		testutil.Must(t, err)
		m.failOver()
		testutil.Within(t, time.Minute, func() error {
			local, err := m.registry().CreateSchema(ctx, "local", sr.Schema{Schema: `"string"`})
			if err == nil && local.ID <= lost.ID {
				t.Errorf("a local schema has the ID %d", local.ID)
			}
			return err
		})
		if subjects, err := m.registry().Subjects(sr.WithParams(ctx, sr.ShowDeleted)); !slices.Equal(subjects, []string{"local"}) {
			t.Errorf("the subjects are %q, %v", subjects, err)
		}
	})
}
