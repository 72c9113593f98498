package queues

import (
	"slices"
	"testing"
	"time"
)

func TestOnlyTheJobThatCrashesWorkersBecomesDeadLetter(t *testing.T) {
	forEachClient(t, func(t *testing.T, name string) {
		q := newQueue(t, startNode(t), 1)
		// The claims of a share consumer must end with its connection. Those of other workers expire.
		q.configureGroup("share.record.lock.duration.ms=3600000")
		if name == native || name == overHTTP {
			q.ctl("set", "--visibility", "1s")
		}
		jobs := newJobs(0, 16)
		jobs[5].Value = []byte(poison)
		q.produce(q.kafka, jobs...)
		worker := q.startWorker(name, "accept")
		q.await("an empty queue", func() bool {
			if worker.CheckAlive() != nil {
				t.Logf("%s: the worker has crashed", time.Now().Format(time.TimeOnly))
				worker = q.startWorker(name, "accept")
			}
			return q.isDrained()
		})
		q.awaitDrained()
		q.checkDeadLetters("0:5")
		if got := q.history.jobs[idOf(jobs[5])].attempts; !slices.Equal(got, []int{1, 2, 3, 4, 5}) {
			t.Errorf("the poison job was delivered as attempts %v", got)
		}
	})
}

func TestJavaConsumerFinishesRedrivenJob(t *testing.T) {
	forEachClient(t, func(t *testing.T, rejecter string) {
		q := newQueue(t, startNode(t), 1)
		q.add(3)
		worker := q.startWorker(rejecter, "reject")
		q.awaitDrained()
		must(t, worker.Kill())
		q.checkDeadLetters("0:0\n0:1\n0:2")

		// The redriven job is below the position of the group, and older than a job that the consumer has finished.
		id := jobID{0, 1}
		q.history, q.want = newHistory(t), map[jobID]uint32{id: q.want[id]}
		q.ctl("set", "--visibility", "3s") // a poll of the killed worker may still be waiting
		q.startWorker(java, "accept")
		q.add(1)
		q.await("the new job", q.isDrained)
		q.ctl("redrive", "0:1")
		q.await("a confirmed ack", func() bool { return q.history.jobs[id].confirmed == 1 })
		q.awaitDrained()
		q.checkDeadLetters("0:0\n0:2")
	})
}
