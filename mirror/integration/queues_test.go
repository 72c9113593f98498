package integration

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/server/testcluster"
)

func TestNativeQueueContinuesWithItsUnfinishedJobsAfterAFailover(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source, ctx, jobs := startTarget(t, 1), t.Context(), client.Stream{Name: "jobs"}
		source.createLocal("jobs")
		for i := range 4 {
			source.produce("jobs", fmt.Sprint(i))
		}
		source.expectNext("namesake", "jobs", time.Minute, "0=local")
		// Each queue has finished all jobs but the one at offset 3, and has a dead letter at offset 1.
		want := map[string][]int64{"namesake": {3}, "redriven": {1, 3}, "deleted": {0, 1, 2, 3, 4}, "retired": nil}
		workers := source.native()
		for name := range want {
			q := workers.Queue(jobs, name)
			claimed, err := q.Poll(ctx, 0, client.PollOptions{MaxJobs: 5})
			testutil.Must(t, err)
			testutil.Must(t, q.DeadLetter(ctx, claimed[1]))
			for _, i := range []int{0, 2, 4} {
				testutil.Must(t, q.Ack(ctx, claimed[i]))
			}
		}
		m := startTarget(t, 1).create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{})
		standby := m.native()
		testutil.EventuallyWithin(t, time.Minute, "the position is copied", func() bool {
			info, err := standby.Queue(jobs, "deleted").Describe(ctx, 0)
			other, otherErr := standby.Queue(jobs, "retired").Describe(ctx, 0)
			return err == nil && otherErr == nil && info.Position == 3 && other.Position == 3
		})
		testutil.Must(t, workers.Queue(jobs, "redriven").Redrive(ctx, 0, 1))
		testcluster.DeleteGroup(t, source.nodes, "jobs", 0, "deleted")
		_, err := workers.Queue(jobs, "retired").Delete(ctx, 0)
		testutil.Must(t, err)
		time.Sleep(10 * time.Second)

		source.nodes[0].Kill()
		m.failOver()
		m.awaitState("jobs", apitypes.MirrorStopped)
		m.nodes[0].Restart()
		for name, offsets := range want {
			got, err := m.native().Queue(jobs, name).Poll(ctx, 0, client.PollOptions{MaxJobs: 10})
			isAt := func(j client.Job, offset int64) bool { return j.Offset == offset }
			if name == "retired" && errors.Is(err, client.ErrNotFound) {
				continue
			}
			if err != nil || len(got) == 0 || !slices.EqualFunc(got, offsets, isAt) {
				t.Errorf("queue %s got %+v, %v, want the jobs at %v", name, got, err, offsets)
			}
		}
		m.expectOffset("namesake", "jobs", 1)
	})
}

func TestOnlyTheWaitingReminderRunsAfterAPromotion(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, isShareGroup := range []bool{false, true} {
		memnet.Test(t, func(t *testing.T) {
			source, ctx, jobs := startTarget(t, 1), t.Context(), client.Stream{Name: "jobs"}
			source.createLocal("jobs")
			if isShareGroup {
				req := &kmsg.AlterShareGroupOffsetsRequest{GroupID: "workers", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{{
					Topic: "jobs", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{}},
				}}}
				_, err := req.RequestWith(ctx, source.kafka())
				testutil.Must(t, err)
			}
			due, q := time.Now().Add(3*time.Minute), source.native().Queue(jobs, "workers")
			source.produceDelayed(1, due) // offset 1
			source.produceDelayed(100, time.Now())
			m := startTarget(t, 3).create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{})
			// So many delayed jobs need several pages, each longer than one Kafka string.
			const cancelled, later = 20, 20_000
			source.produceDelayed(cancelled, time.Now())
			source.produceDelayed(later, due.Add(time.Hour))
			testutil.Must(t, q.Join(ctx, 0))
			for offset := range int64(cancelled) {
				_, err := q.Cancel(ctx, 0, 102+offset)
				testutil.Must(t, err)
			}
			claimed, err := q.Poll(ctx, 0, client.PollOptions{MaxJobs: 200})
			if err != nil || len(claimed) != 101 {
				t.Fatalf("got %d jobs, %v", len(claimed), err)
			}
			standby := m.native().Queue(jobs, "workers")
			testutil.EventuallyWithin(t, 20*time.Second, "the state is copied", func() bool {
				info, err := standby.Describe(ctx, 0)
				return err == nil && info.Lag == 102+later
			})
			testutil.Must(t, q.DeadLetter(ctx, claimed[0]))
			for _, job := range claimed[1:] {
				testutil.Must(t, q.Ack(ctx, job))
			}
			source.restartAll()
			m.restartAll()

			repeats := func(f apitypes.MirrorFinding) bool { return strings.Contains(f.Text, "later jobs run again") }
			m.awaitFindings("promote", apitypes.MirrorPromoteRequest{}, repeats)
			m.promote(time.Minute)
			m.awaitState("jobs", apitypes.MirrorStopped)
			standby = m.native().Queue(jobs, "workers")
			var got []client.Job
			testutil.EventuallyWithin(t, 5*time.Minute, "a job runs", func() bool {
				got, _ = standby.Poll(ctx, 0, client.PollOptions{MaxJobs: 200, Wait: 10 * time.Second})
				return len(got) > 0
			})
			if len(got) != 1 || got[0].Offset != 1 || time.Until(due) > time.Second {
				t.Errorf("got %d jobs from offset %d on, %v early; want the reminder", len(got), got[0].Offset, time.Until(due))
			}
			testutil.Must(t, standby.Redrive(ctx, 0, 0))
		})
	}
}

// runJobs claims and acknowledges the jobs of a queue on "jobs", and returns their number.
func (m *mirrorTarget) runJobs(name string) int {
	m.t.Helper()
	q := m.native().Queue(client.Stream{Name: "jobs"}, name)
	jobs, err := q.Poll(m.t.Context(), 0, client.PollOptions{MaxJobs: 100})
	testutil.Must(m.t, err)
	for _, job := range jobs {
		testutil.Must(m.t, q.Ack(m.t.Context(), job))
	}
	return len(jobs)
}

func (m *mirrorTarget) awaitLag(name string, want int64) {
	m.t.Helper()
	q := m.native().Queue(client.Stream{Name: "jobs"}, name)
	testutil.Within(m.t, time.Minute, func() error {
		if info, err := q.Describe(m.t.Context(), 0); err != nil || info.Lag != want {
			return fmt.Errorf("queue %s has %+v, %w, want the lag %d", name, info, err, want)
		}
		return nil
	})
}

func TestCopiedQueueTakesNoClaimOrChangeUntilItsTopicIsWritable(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source, m := startScheduling(t, 1)
		ctx, jobs := t.Context(), client.Stream{Name: "jobs"}
		source.produceDelayed(3, time.Now())
		original := source.native().Queue(jobs, "w")
		claimed, err := original.Poll(ctx, 0, client.PollOptions{MaxJobs: 2})
		testutil.Must(t, err)
		testutil.Must(t, original.DeadLetter(ctx, claimed[0]))
		m.awaitLag("w", 3)

		q := m.native().Queue(jobs, "w")
		errorOf := func(_ any, err error) error { return err }
		running := client.Job{Offset: 1}
		for action, err := range map[string]error{
			"poll": errorOf(q.Poll(ctx, 0, client.PollOptions{})), "join": q.Join(ctx, 0),
			"ack": q.Ack(ctx, running), "nack": q.Nack(ctx, running, 0), "reject": q.DeadLetter(ctx, running),
			"seek": errorOf(q.Seek(ctx, 0, client.Earliest())), "delete": errorOf(q.Delete(ctx, 0)),
			"redrive": q.Redrive(ctx, 0, 0), "discard": q.Discard(ctx, 0, 0),
			"redrive all": errorOf(q.RedriveAll(ctx, 0)), "discard all": errorOf(q.DiscardAll(ctx, 0)),
		} {
			if err == nil || !strings.Contains(err.Error(), "mirror m copies this queue") {
				t.Errorf("%s: got %v", action, err)
			}
		}
		for _, action := range []string{"claim", "redrive", "discard"} {
			body := map[string]string{"claim": "{}"}[action]
			m.http().Expect(400, "mirror m copies this queue", "POST /topics/jobs/queues/w/"+action, cmp.Or(body, `{"all":true}`))
		}
		share := m.kafka(kgo.ShareGroup("w"), kgo.ConsumeTopics("jobs"))
		waiting, cancel := context.WithTimeout(ctx, 20*time.Second)
		defer cancel()
		if fetches := share.PollFetches(waiting); fetches.NumRecords() > 0 || waiting.Err() == nil {
			t.Errorf("a share consumer must wait, but got %d jobs and %v", fetches.NumRecords(), fetches.Err())
		}
		list := m.call(http.MethodGet, "/v1/tenants/default/namespaces/default/streams/jobs/queue-groups", nil)
		if !strings.Contains(string(list), "its workers get no jobs") {
			t.Errorf("the queue has no warning: %s", list)
		}

		testutil.Must(t, original.Ack(ctx, claimed[1]))
		source.runJobs("w")
		source.produce("jobs", "unfinished")
		m.awaitLag("w", 1)
		source.nodes[0].Kill()
		m.failOver()
		waiting, cancel = context.WithTimeout(ctx, time.Minute)
		defer cancel()
		if got := share.PollFetches(waiting).Records(); len(got) != 1 || string(got[0].Value) != "unfinished" {
			t.Errorf("after the failover, the share consumer got %d jobs, want the unfinished one", len(got))
		}
	})
}

func TestQueueOfTheStandbyYieldsToANewOneOfTheSource(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		source, m := startScheduling(t, 1)
		m.call(http.MethodPatch, mirrorPath, apitypes.MirrorSettings{ExcludeGroups: &[]string{"reports"}})
		_, err := m.native().Queue(client.Stream{Name: "jobs"}, "w").Create(t.Context(), 0, client.Earliest())
		testutil.Must(t, err)
		if own, excluded := m.runJobs("w"), m.runJobs("reports"); own != 1 || excluded != 1 {
			t.Fatalf("the queues that the mirror does not copy ran %d and %d jobs, want one each", own, excluded)
		}
		m.nodes[0].Restart()
		source.produceDelayed(5, time.Now())
		m.awaitLag("w", 5)
		source.runJobs("w")
		source.runJobs("reports")
		m.awaitLag("w", 0)
		m.failOver()
		m.awaitState("jobs", apitypes.MirrorStopped)
		if copied, excluded := m.runJobs("w"), m.runJobs("reports"); copied != 0 || excluded != 5 {
			t.Errorf("the copied queue ran %d jobs, want 0; the excluded one ran %d, want 5", copied, excluded)
		}
	})
}

// produceDelayed writes n records to the topic "jobs" that are due at the given time.
func (m *mirrorTarget) produceDelayed(n int, due time.Time) {
	m.t.Helper()
	c := m.kafka()
	defer c.Close()
	header := kgo.RecordHeader{Key: recordbatch.DeliverAtHeader, Value: fmt.Append(nil, due.UnixMilli())}
	records := make([]*kgo.Record, n)
	for i := range records {
		records[i] = &kgo.Record{Topic: "jobs", Value: []byte("job"), Headers: []kgo.RecordHeader{header}}
	}
	testutil.Must(m.t, c.ProduceSync(m.t.Context(), records...).FirstErr())
}
