package queues

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
)

func newQueueWithGroupLimits(t *testing.T) *queue {
	q := newQueue(t, startNode(t), 1)
	q.configureGroup("share.delivery.count.limit=1", "share.partition.max.record.locks=2",
		"share.record.lock.duration.ms=60000")
	q.add(10)
	return q
}

func TestQueueSettingsOverrideGroupConfig(t *testing.T) {
	t.Parallel()
	q := newQueueWithGroupLimits(t)
	s := q.openSession()
	releaseAll := func(locks int, lockMillis int32) {
		t.Helper()
		jobs := s.mustAcquire(locks)
		if got := s.fetch(1, 0).lockMillis; got != lockMillis {
			t.Errorf("the lock duration is %d ms, want %d", got, lockMillis)
		}
		if code := s.acknowledge(q.topicID, jobs[0].offset, jobs[locks-1].offset, kgo.AckRelease); code != 0 {
			t.Fatalf("the release failed with error %d", code)
		}
	}
	releaseAll(2, 60_000)
	q.checkDeadLetters("0:0\n0:1")
	q.ctl("set", "--max-attempts", "2", "--max-in-flight", "4", "--visibility", "90s")
	releaseAll(4, 90_000)
	q.checkDeadLetters("0:0\n0:1")
	releaseAll(1, 90_000) // a last attempt is delivered alone
	q.checkDeadLetters("0:0\n0:1\n0:2")
}

func TestGroupConfigDoesNotAffectNativeWorkers(t *testing.T) {
	t.Parallel()
	q := newQueueWithGroupLimits(t)
	q.configureGroup("share.auto.offset.reset=latest", "share.record.lock.duration.ms=100")
	jobs, err := q.native.Poll(t.Context(), 0, client.PollOptions{MaxJobs: 100})
	if err != nil || len(jobs) != 10 {
		t.Fatalf("got %d jobs, want 10: %v", len(jobs), err)
	}
	expired, err := q.native.Poll(t.Context(), 0, client.PollOptions{Wait: time.Second / 2})
	if err != nil || len(expired) > 0 {
		t.Fatalf("got %v, want no expired claims: %v", expired, err)
	}
	must(t, q.native.Nack(t.Context(), jobs[0], 0))
	q.checkDeadLetters("")
}

func TestShareGroupStartPosition(t *testing.T) {
	t.Parallel()
	for reset, start := range map[string]int64{
		"default": 3, "latest": 3, "earliest": 0, "by_duration:PT150M": 1, "by_duration:PT1M": 3, "by_duration:P1D": 0,
	} {
		t.Run(reset, func(t *testing.T) {
			q := newQueue(t, startNode(t), 1)
			q.group = "unconfigured"
			if reset != "default" {
				q.configureGroup("share.auto.offset.reset=" + reset)
			}
			jobs := newJobs(0, 3)
			for i, r := range jobs {
				r.Timestamp = time.Now().Add(time.Duration(i-3) * time.Hour)
			}
			q.produce(q.kafka, jobs...)
			s := q.openSession()
			got := s.fetch(10, 0).jobs
			q.add(1)
			if got = append(got, s.mustAcquire(1)...); got[0].offset != start || len(got) != int(4-start) {
				t.Errorf("got %v, want offsets %d to 3", got, start)
			}
		})
	}
}
