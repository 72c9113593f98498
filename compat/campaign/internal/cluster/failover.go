package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

const (
	// processorGroup writes a record to outputTopic for each committed record of mirroredTopic.
	processorGroup = "processor"
	outputTopic    = "output"
)

var failoverTopics = []string{mirroredTopic, outputTopic, failoverJobs}

// failoverScenario disturbs both ends of a mirror between two Felix clusters. The runner's cluster is the target.
type failoverScenario struct {
	*runner
	workload    *failoverWorkload
	byName      map[string]int
	localGroups int
}

// RunFailover injects o.Rounds faults into the source and the target in turn. It then kills the source and fails over.
// The case of long jobs ends with a planned promotion instead.
func RunFailover(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	source := newRunner(o, layout{hosts: 3, initial: 3, controllers: 3, hostOffset: 10}).deployment
	r := newRunner(o, layout{hosts: 3, initial: 3, controllers: 3})
	var s scenario
	workloads := map[string]workload{}
	switch o.Only {
	case "":
		w := &failoverWorkload{primary: source}
		s, workloads["failover"] = &failoverScenario{runner: r, workload: w, byName: map[string]int{}}, w
	case longJobsCase:
		w := &mirroredJobs{newLongJobWorkload(), source}
		s, workloads[longJobsCase] = &promotionScenario{runner: r, jobs: w, byName: map[string]int{}}, w
	default:
		return campaign.Result{}, errors.New("-only must be empty or " + longJobsCase)
	}
	result, err := r.execute(ctx, s, workloads)
	if ctx.Err() == nil && (err != nil || len(result.Violations) > 0) {
		return result, errors.Join(err, source.saveEvidence(ctx), source.close())
	}
	return result, errors.Join(err, source.close(), os.RemoveAll(source.dir))
}

func (s *failoverScenario) play(ctx context.Context) error {
	source := s.workload.primary
	week := &ordinaryWeek{source: source, target: s.deployment}
	if err := week.start(ctx); err != nil {
		return err
	}
	for i := range s.o.Rounds {
		// The processor's offsets must be copied whatever has happened to the other topics and groups.
		if err := week.step(ctx, i); err != nil {
			return err
		} else if err := s.workload.awaitCopiedOffsets(ctx); err != nil {
			return err
		}
		random := rand.New(rand.NewPCG(s.o.Seed, uint64(i)))
		d := []*deployment{source, s.deployment}[i%2]
		name := []string{"source kill", "target kill", "source power cut", "target power cut"}[i%4]
		logf("fault %d/%d: %s", i+1, s.o.Rounds, name)
		err := d.crashLeader(ctx, random, failoverTopics[random.IntN(len(failoverTopics))], i%4 >= 2)
		if err == nil {
			err = errors.Join(await(ctx, "the source to recover", source.checkHealthy), s.awaitRecovery(ctx))
		}
		if err != nil {
			return fmt.Errorf("fault %d (%s): %w", i+1, name, err)
		}
		s.byName[name]++
	}
	if err := s.failOver(ctx, week, rand.New(rand.NewPCG(s.o.Seed, uint64(s.o.Rounds)))); err != nil {
		return err
	}
	s.localGroups = week.localGroups
	return await(ctx, "the copied schemas", week.checkSchemas)
}

// failOver kills the source under load, and a node of the target during the failover. It then restarts both.
func (s *failoverScenario) failOver(ctx context.Context, week *ordinaryWeek, random *rand.Rand) error {
	source := s.workload.primary
	// The next step waits for a later copy of all queues.
	if err := s.workload.standby.changeSource(ctx); err != nil {
		return err
	}
	if err := s.workload.leaveJobsUnfinished(ctx); err != nil {
		return err
	}
	if err := errors.Join(s.workload.awaitCopiedOffsets(ctx), s.workload.leaveTransactionOpen(ctx)); err != nil {
		return err
	}
	logf("killing the source")
	if _, err := killAll(target{victim: source.nodes[0], others: source.nodes[1:]}); err != nil {
		return err
	}
	s.workload.queue.workers.stop() // on the restarted source, they would finish jobs that the target has skipped
	if err := week.startLocalGroup(ctx); err != nil {
		return err
	}
	// The victim is the node that must abort the open transaction.
	victim, err := s.awaitLeader(ctx, mirroredTopic, 0)
	if err != nil {
		return err
	}
	survivor := s.nodes[(slices.Index(s.nodes, victim)+1)%len(s.nodes)]
	done := make(chan error, 1)
	s.workload.standby.failingOver.Store(true)
	go func() {
		done <- await(ctx, "the failover", func(ctx context.Context) error {
			_, err := s.felixctlOn(ctx, survivor, "mirror failover source --yes")
			return err
		})
	}()
	err = harness.Sleep(ctx, time.Duration(random.IntN(150))*time.Millisecond)
	logf("killing %s during the failover", victim.name)
	if err := errors.Join(err, victim.kill(), <-done); err != nil {
		return err
	}
	logf("failed over")
	if err := errors.Join(s.startStopped(), source.startStopped()); err != nil {
		return err
	}
	return errors.Join(await(ctx, "the target to recover", s.checkHealthy),
		await(ctx, "the source to recover", source.checkHealthy))
}

func (s *failoverScenario) summary() string {
	return fmt.Sprintf("%s; %d new groups read a local topic without waiting", formatCounts(s.byName), s.localGroups)
}

// failoverWorkload adds a read-process-write group and a queue to the clients of mirrorWorkload. Its source is Felix.
type failoverWorkload struct {
	mirrorWorkload
	primary *deployment // the source
	queue   failoverQueue
	standby standbyChecks
}

func (w *failoverWorkload) start(ctx context.Context, d *deployment) error {
	if err := w.primary.open(ctx); err != nil {
		return err
	}
	for _, topic := range failoverTopics {
		if err := w.primary.createTopic(ctx, topic, mirroredPartitions, len(w.primary.nodes)); err != nil {
			return err
		}
	}
	w.standby.source, w.standby.target, w.standby.violations = w.primary, d, &w.violations
	if err := w.standby.prepare(ctx); err != nil {
		return err
	}
	w.standby.worker.repeat(ctx, failoverJobPause, w.standby.pollTarget)
	w.producers.repeat(ctx, transferPause, w.process)
	w.startQueue(ctx)
	from := w.primary.nodes[0].ip + kafkaPort + "," + w.primary.nodes[1].ip + kafkaPort
	from += " --source-registry http://" + w.primary.nodes[0].ip + schemaPort
	return w.startMirror(ctx, d, from, w.primary.kafkaOptions())
}

// process runs the group's only member until it fails. An output's value is the offset of its input.
func (w *failoverWorkload) process(ctx context.Context) {
	session, err := kgo.NewGroupTransactSession(w.primary.kafkaOptions(kip890Flow.options(processorGroup,
		kgo.ConsumerGroup(processorGroup), kgo.InstanceID(processorGroup), kgo.Balancers(kgo.RangeBalancer()),
		kgo.HeartbeatInterval(250*time.Millisecond), kgo.SessionTimeout(6*time.Second), kgo.RebalanceTimeout(callTimeout),
		kgo.ConsumeTopics(mirroredTopic), kgo.FetchIsolationLevel(kgo.ReadCommitted()),
		kgo.FetchMaxWait(250*time.Millisecond))...)...)
	if err != nil {
		w.violations.Failf("%s: %v", processorGroup, err)
		return
	}
	defer session.Close()
	// Fence the predecessor first, because its pending offsets block the consumer.
	_, _, err = session.Client().ProducerID(ctx)
	for err == nil && harness.Sleep(ctx, transferPause) == nil {
		fetches := session.PollFetches(ctx)
		if fetches.Err() != nil || session.Begin() != nil {
			return
		}
		var outputs []*kgo.Record
		fetches.EachRecord(func(r *kgo.Record) {
			outputs = append(outputs, &kgo.Record{Topic: outputTopic, Partition: r.Partition, Value: fmt.Append(nil, r.Offset)})
		})
		if session.ProduceSync(ctx, outputs...).FirstErr() != nil {
			return
		}
		var committed bool
		if committed, err = session.End(ctx, rand.IntN(10) > 0); committed {
			w.add(processorGroup, 1)
		}
	}
}

// copiedOffsets returns the group's offsets on the target. It returns an error unless each partition has one.
func (w *failoverWorkload) copiedOffsets(ctx context.Context) (offsets [mirroredPartitions]int64, _ error) {
	fetched, err := kadm.NewClient(w.reader).FetchOffsets(ctx, processorGroup)
	if err := errors.Join(err, fetched.Error()); err != nil {
		return offsets, err
	}
	for p := range int32(mirroredPartitions) {
		if offsets[p] = fetched[mirroredTopic][p].At; offsets[p] <= 0 {
			return offsets, fmt.Errorf("the group has no copied offset for partition %d", p)
		}
	}
	return offsets, nil
}

// awaitCopiedOffsets waits for the next copy of the offsets. Fresh offsets are the most likely to be ahead of the records.
func (w *failoverWorkload) awaitCopiedOffsets(ctx context.Context) error {
	before, _ := w.copiedOffsets(ctx) // a short run may have none yet
	return await(ctx, "copied offsets", func(ctx context.Context) error {
		offsets, err := w.copiedOffsets(ctx)
		if err == nil && offsets == before {
			return fmt.Errorf("they remain at %v", offsets)
		}
		return err
	})
}

// leaveTransactionOpen returns once the target has a record whose transaction only the failover can end there.
func (w *failoverWorkload) leaveTransactionOpen(ctx context.Context) error {
	cl, err := w.primary.dialKafka(kip890Flow.options("abandoned")...)
	if err != nil {
		return err
	}
	defer cl.Close()
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	r := &kgo.Record{Topic: mirroredTopic, Partition: 0, Value: []byte("abandoned")}
	if err := errors.Join(cl.BeginTransaction(), cl.ProduceSync(ctx, r).FirstErr()); err != nil {
		return err
	}
	return await(ctx, "the open transaction to be copied", func(ctx context.Context) error {
		ends, err := kadm.NewClient(w.reader).ListEndOffsets(ctx, mirroredTopic)
		if end := ends[mirroredTopic][r.Partition].Offset; end <= r.Offset {
			return errors.Join(err, fmt.Errorf("the copy ends at %d", end))
		}
		return nil
	})
}

// finish compares the target with the restarted source, and then writes to the target.
func (w *failoverWorkload) finish(ctx context.Context) (string, error) {
	w.producers.stop()
	var m apitypes.Mirror
	if err := w.d.getJSON(ctx, w.d.nodes[0], "/v1/mirrors/source", &m); err != nil {
		return "", err
	}
	m.Topics = slices.DeleteFunc(m.Topics, func(t apitypes.MirroredTopic) bool {
		return !slices.Contains(failoverTopics, t.Topic)
	})
	if len(m.Topics) != len(failoverTopics) {
		return "", fmt.Errorf("the mirror has the topics %+v", m.Topics)
	}
	var copied, aborted int
	committed := map[string]mirroredLog{}
	for _, t := range m.Topics {
		source, _, sourceErr := readMirroredTopic(ctx, w.primary.kafkaOptions(), t.Topic, nil, kgo.ReadUncommitted())
		got, ends, err := readMirroredTopic(ctx, w.d.kafkaOptions(), t.Topic, nil, kgo.ReadUncommitted())
		stable, stableErr := kadm.NewClient(w.reader).ListCommittedOffsets(ctx, t.Topic)
		if err := errors.Join(sourceErr, err, stableErr, stable.Error()); err != nil {
			return "", fmt.Errorf("read %s: %w", t.Topic, err)
		}
		for _, p := range t.Partitions {
			if err := checkStoppedPartition(p, got[p.Partition], source[p.Partition]); err != nil {
				w.violations.Failf("%s/%d: %v", t.Topic, p.Partition, err)
			}
			if offset := stable[t.Topic][int32(p.Partition)].Offset; offset != ends[int32(p.Partition)].Offset {
				return "", fmt.Errorf("%s/%d: a transaction is open at offset %d", t.Topic, p.Partition, offset)
			}
			copied, aborted = copied+len(got[p.Partition])-len(p.Aborted), aborted+len(p.Aborted)
		}
		committed[t.Topic], _, err = readMirroredTopic(ctx, w.d.kafkaOptions(), t.Topic, ends, kgo.ReadCommitted())
		if err != nil {
			return "", err
		}
	}
	if aborted == 0 {
		w.violations.Failf("the failover reports no aborted transaction")
	}
	offsets, err := w.copiedOffsets(ctx)
	if err != nil {
		return "", err
	}
	var processed int
	for p, offset := range offsets {
		n, err := checkProcessed(offset, committed[mirroredTopic][p], committed[outputTopic][p])
		if processed += n; err != nil {
			w.violations.Failf("partition %d: %v", p, err)
		}
	}
	queue, err := w.finishQueue(ctx, committed[failoverJobs])
	if err != nil {
		return "", err
	}
	standby, err := w.standby.finish(ctx)
	if err != nil {
		return "", err
	}
	summary := fmt.Sprintf("%d offsets are a prefix of the source's, %d transactions aborted, "+
		"%d inputs below the copied offsets have their output, %s, %s", copied, aborted, processed, queue, standby)
	return summary, errors.Join(w.finishConsumer(ctx, committed[mirroredTopic]), w.checkWritable(ctx, mirroredTopic),
		w.checkWritable(ctx, outputTopic), w.primary.checkAlive())
}

// checkStoppedPartition requires got to be a prefix of source, followed by a marker for each aborted transaction.
func checkStoppedPartition(p apitypes.MirroredPartition, got, source []mirroredRecord) error {
	const abortMarker = "\x00\x00\x00\x00" // the key: version 0 and type 0
	// The campaign's topics have no gaps, so an offset is also an index.
	copied := len(got) - len(p.Aborted)
	switch {
	case p.Stop == nil:
		return errors.New("it has no stop offset")
	case *p.Stop != int64(len(got)):
		return fmt.Errorf("it has %d records, but stopped at %d with %d aborted transactions", len(got), *p.Stop, len(p.Aborted))
	case copied <= 0 || copied > len(source) || !slices.Equal(got[:copied], source[:copied]):
		return fmt.Errorf("its %d copied records are not a prefix of the source's %d", copied, len(source))
	case slices.ContainsFunc(got[copied:], func(r mirroredRecord) bool { return r.value != abortMarker }):
		return fmt.Errorf("the records from offset %d are not all abort markers", copied)
	}
	return nil
}

// checkProcessed requires an output for each input below the group's offset, and returns the number of those inputs.
func checkProcessed(offset int64, inputs, outputs []mirroredRecord) (count int, _ error) {
	if end := inputs[len(inputs)-1].offset + 1; offset > end {
		return 0, fmt.Errorf("the copied offset %d is beyond the end %d", offset, end)
	}
	written := map[string]bool{}
	for _, r := range outputs {
		written[r.value] = true
	}
	for _, r := range inputs {
		if r.offset >= offset || r.isMarker() {
			continue
		}
		if !written[fmt.Sprint(r.offset)] {
			return count, fmt.Errorf("input %d is below the copied offset %d, but has no output", r.offset, offset)
		}
		count++
	}
	return count, nil
}

// checkWritable writes to each partition of the target with and without a transaction, and reads the records back.
func (w *failoverWorkload) checkWritable(ctx context.Context, topic string) error {
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	var written []*kgo.Record
	for _, transactional := range []bool{false, true} {
		var records []*kgo.Record
		for p := range int32(mirroredPartitions) {
			records = append(records, &kgo.Record{Topic: topic, Partition: p, Value: fmt.Append(nil, "new ", transactional)})
		}
		if err := w.writeToTarget(ctx, records, transactional); err != nil {
			return fmt.Errorf("write to %s: %w", topic, err)
		}
		written = append(written, records...)
	}
	stored, _, err := readMirroredTopic(ctx, w.d.kafkaOptions(), topic, nil, kgo.ReadUncommitted())
	if err != nil {
		return err
	}
	for _, r := range written {
		if !slices.Contains(stored[r.Partition], recordOf(r)) {
			w.violations.Failf("%s/%d: the write at offset %d was acknowledged but not stored", topic, r.Partition, r.Offset)
		}
	}
	return nil
}

func (w *failoverWorkload) writeToTarget(ctx context.Context, records []*kgo.Record, transactional bool) error {
	opts := []kgo.Opt{kgo.RecordPartitioner(kgo.ManualPartitioner())}
	if transactional {
		opts = kip890Flow.options("producer") // the source had the same ID
	}
	cl, err := w.d.dialKafka(opts...)
	if err != nil {
		return err
	}
	defer cl.Close()
	if !transactional {
		return cl.ProduceSync(ctx, records...).FirstErr()
	}
	return errors.Join(cl.BeginTransaction(), cl.ProduceSync(ctx, records...).FirstErr(), cl.EndTransaction(ctx, kgo.TryCommit))
}
