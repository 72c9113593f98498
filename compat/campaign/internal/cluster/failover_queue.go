package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
)

const (
	// failoverJobs is the topic of a queue that has no Kafka consumer, and so no group that Kafka's requests list.
	failoverJobs      = "jobs"
	failoverJobPause  = 200 * time.Millisecond
	failoverClaimSize = 8

	nativeWorker = "native worker"
)

// jobWorkers runs the jobs of failoverJobs on one cluster.
type jobWorkers struct {
	native *client.Queue
	http   harness.HTTPQueue
	counts *counters // of jobs, by worker

	mu sync.Mutex
	// finished includes the jobs whose acknowledgement has failed, because it may have been stored.
	finished [mirroredPartitions][]int64
	// confirmed holds only the jobs whose acknowledgement has succeeded.
	confirmed [mirroredPartitions][]int64
}

func newJobWorkers(d *deployment, counts *counters) *jobWorkers {
	counts.add(nativeWorker, 0)
	counts.add(httpWorker, 0)
	return &jobWorkers{
		native: d.clients[0].Queue(client.Stream{Name: failoverJobs}, queueGroup),
		http:   harness.HTTPQueue{API: d.httpAPI(), Topic: failoverJobs, Queue: queueGroup}, counts: counts,
	}
}

// record notes a job whose acknowledgement has returned ackErr.
func (w *jobWorkers) record(worker string, partition int, offset int64, ackErr error) {
	w.counts.add(worker, 1)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.finished[partition] = append(w.finished[partition], offset)
	if ackErr == nil {
		w.confirmed[partition] = append(w.confirmed[partition], offset)
	}
}

// confirmedJobs returns the jobs that have been confirmed so far. Later confirmations only append to the slices.
func (w *jobWorkers) confirmedJobs() [mirroredPartitions][]int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.confirmed
}

// workNatively claims jobs from each partition, and finishes the newest first.
func (w *jobWorkers) workNatively(ctx context.Context) (claimed int, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	for p := range mirroredPartitions {
		jobs, pollErr := w.native.Poll(ctx, uint32(p), client.PollOptions{MaxJobs: failoverClaimSize})
		claimed, err = claimed+len(jobs), errors.Join(err, pollErr)
		for _, j := range slices.Backward(jobs) {
			ackErr := w.native.Ack(ctx, j)
			w.record(nativeWorker, p, j.Offset, ackErr)
			err = errors.Join(err, ackErr)
		}
	}
	return claimed, err
}

// workOverHTTP is like workNatively, and claims up to count jobs.
func (w *jobWorkers) workOverHTTP(ctx context.Context, count int) (claimed int, _ error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	jobs, err := w.http.Claim(ctx, count)
	for _, j := range slices.Backward(jobs) {
		ackErr := w.http.Finish(ctx, "ack", j)
		w.record(httpWorker, int(j.Partition), j.Offset, ackErr)
		err = errors.Join(err, ackErr)
	}
	return len(jobs), err
}

// awaitPositions returns the queue's positions, once all are above 0.
func (w *jobWorkers) awaitPositions(ctx context.Context) (positions [mirroredPartitions]int64, _ error) {
	err := await(ctx, "the queue's positions", func(ctx context.Context) error {
		for p := range positions {
			info, err := w.native.Describe(ctx, uint32(p))
			if positions[p] = info.Position; err != nil || info.Position <= 0 {
				return errors.Join(err, fmt.Errorf("partition %d has the position %d", p, info.Position))
			}
		}
		return nil
	})
	return positions, err
}

// leaveJobUnfinished claims a job of a partition, and returns once a later one has been confirmed.
func (w *jobWorkers) leaveJobUnfinished(ctx context.Context, partition uint32) error {
	var jobs []client.Job
	return await(ctx, "an overtaken job", func(ctx context.Context) (err error) {
		if len(jobs) == 0 {
			jobs, err = w.native.Poll(ctx, partition, client.PollOptions{Wait: time.Second, Visibility: 5 * time.Minute})
		}
		overtakes := func(offset int64) bool { return offset > jobs[0].Offset }
		if len(jobs) == 0 || !slices.ContainsFunc(w.confirmedJobs()[partition], overtakes) {
			return errors.Join(err, fmt.Errorf("partition %d has none", partition))
		}
		return nil
	})
}

// failoverQueue is the state of the queue on the source.
type failoverQueue struct {
	source  *jobWorkers
	workers loops
	// minimum holds positions that are older than the group's last two copied offsets.
	minimum [mirroredPartitions]int64
	// copied holds the jobs that were confirmed at that time, which the target must not repeat.
	copied [mirroredPartitions][]int64
}

func (w *failoverWorkload) startQueue(ctx context.Context) {
	q := &w.queue
	q.source = newJobWorkers(w.primary, &w.counters)
	w.producers.repeat(ctx, failoverJobPause, w.produceJobs)
	// After an error, the claims expire.
	q.workers.repeat(ctx, failoverJobPause, func(ctx context.Context) { _, _ = q.source.workNatively(ctx) })
	q.workers.repeat(ctx, 2*failoverJobPause, func(ctx context.Context) {
		_, _ = q.source.workOverHTTP(ctx, failoverClaimSize)
	})
}

// produceJobs writes transactions until one fails. It aborts a quarter of them.
func (w *failoverWorkload) produceJobs(ctx context.Context) {
	cl, err := w.primary.dialKafka(kip890Flow.options(failoverJobs)...)
	if err != nil {
		return
	}
	defer cl.Close()
	for err == nil && harness.Sleep(ctx, failoverJobPause) == nil {
		var jobs []*kgo.Record
		for i := range int32(3 * mirroredPartitions) {
			jobs = append(jobs, &kgo.Record{Topic: failoverJobs, Partition: i % mirroredPartitions, Value: []byte("job")})
		}
		if err = errors.Join(cl.BeginTransaction(), cl.ProduceSync(ctx, jobs...).FirstErr()); err == nil {
			err = cl.EndTransaction(ctx, rand.IntN(4) > 0)
		}
	}
}

// leaveJobsUnfinished claims jobs, waits until the workers have overtaken them, and sets the queue's minimum and
// copied jobs. It returns once the target has group offsets that were read later.
func (w *failoverWorkload) leaveJobsUnfinished(ctx context.Context) (err error) {
	q := &w.queue
	// The position in partition 0 keeps moving, so that it can be ahead of the copied records.
	for p := uint32(1); p < mirroredPartitions; p++ {
		if err := q.source.leaveJobUnfinished(ctx, p); err != nil {
			return err
		}
	}
	q.copied = q.source.confirmedJobs()
	if q.minimum, err = q.source.awaitPositions(ctx); err != nil {
		return err
	}
	cl, err := w.primary.dialKafka()
	if err != nil {
		return err
	}
	defer cl.Close()
	current, err := kadm.NewClient(cl).FetchOffsets(ctx, processorGroup)
	if err := errors.Join(err, current.Error()); err != nil {
		return err
	}
	return await(ctx, "offsets that are newer than the queue's positions", func(ctx context.Context) error {
		offsets, err := w.copiedOffsets(ctx)
		if err == nil && offsets[0] <= current[mirroredTopic][0].At {
			return fmt.Errorf("they are %v", offsets)
		}
		return err
	})
}

// finishQueue drains the queue on the target with both protocols. jobs holds the target's committed records.
func (w *failoverWorkload) finishQueue(ctx context.Context, jobs mirroredLog) (string, error) {
	target := newJobWorkers(w.d, &counters{})
	positions, err := target.awaitPositions(ctx)
	if err != nil {
		return "", fmt.Errorf("on the target: %w", err)
	}
	// The two unfinished jobs may be the only ones, and each worker must get one.
	err = await(ctx, "a job from the target over HTTP", func(ctx context.Context) error {
		if claimed, err := target.workOverHTTP(ctx, 1); claimed == 0 {
			return errors.Join(err, errors.New("it has none"))
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	err = await(ctx, "the target's queue to drain", func(ctx context.Context) error {
		natively, err := target.workNatively(ctx)
		overHTTP, httpErr := target.workOverHTTP(ctx, failoverClaimSize)
		if err = errors.Join(httpErr, err); err != nil || overHTTP+natively > 0 {
			return errors.Join(err, errors.New("it still has jobs"))
		}
		for p := range uint32(mirroredPartitions) {
			if info, err := target.native.Describe(ctx, p); err != nil || info.InFlight+info.Ready > 0 {
				return errors.Join(err, fmt.Errorf("partition %d: %+v", p, info))
			}
		}
		return nil
	})
	if err != nil {
		return "", err
	}
	for p, position := range positions {
		if minimum := w.queue.minimum[p]; position < minimum {
			w.violations.Failf("%s/%d: the copied position %d is stale: the source had reached %d before the copied offsets",
				failoverJobs, p, position, minimum)
		}
		moved := movedJobs{onSource: w.queue.source.finished[p], copied: w.queue.copied[p], onTarget: target.finished[p]}
		if err := checkMovedJobs(position, jobs[p], moved); err != nil {
			w.violations.Failf("%s/%d: %v", failoverJobs, p, err)
		}
	}
	counts := target.counts.progress()
	if counts[nativeWorker] == 0 || counts[httpWorker] == 0 {
		w.violations.Failf("a worker got no job from the target: %v", counts)
	}
	return fmt.Sprintf("the queue continued at %v with %d native and %d HTTP jobs",
		positions, counts[nativeWorker], counts[httpWorker]), nil
}

// movedJobs holds the offsets of a partition's finished jobs.
type movedJobs struct {
	onSource, onTarget []int64
	copied             []int64 // finished on the source before the queue's state was last copied
}

// checkMovedJobs requires that each job was finished on one of the clusters. The target may repeat only the jobs that
// the source finished after the last copy.
func checkMovedJobs(position int64, jobs []mirroredRecord, moved movedJobs) error {
	if end := jobs[len(jobs)-1].offset + 1; position > end {
		return fmt.Errorf("the copied position %d is beyond the end %d", position, end)
	}
	remaining := map[int64]bool{}
	for _, j := range jobs {
		if j.isMarker() {
			continue
		}
		if !slices.Contains(moved.onSource, j.offset) && !slices.Contains(moved.onTarget, j.offset) {
			return fmt.Errorf("job %d was skipped; the copied position is %d", j.offset, position)
		}
		remaining[j.offset] = j.offset >= position
	}
	for _, offset := range moved.onTarget {
		if !remaining[offset] {
			return fmt.Errorf("the target ran job %d, which is aborted or below the copied position %d", offset, position)
		}
		if slices.Contains(moved.copied, offset) {
			return fmt.Errorf("the target repeated job %d, which the source had finished before the last copy", offset)
		}
	}
	return nil
}
