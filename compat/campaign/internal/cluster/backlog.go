package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/ids"
)

const (
	// backlogTopic exists only during a backlog fault, so that the volumes do not fill up.
	backlogTopic = "backlog"
	// slowLinkBytesPerSecond is over twice what the workloads need, so that the slow node stays connected and can be elected.
	slowLinkBytesPerSecond = 2_000_000
	// The controller spreads a failed leader's partitions evenly, so it almost always gives some to the slow replica.
	backlogPartitions = 8
	// Each partition takes 16 s to copy, so a leader that copies even one of them exceeds resumeLimit. The total also
	// outlasts a slow shutdown, during which the copying continues.
	backlogRecords     = 640
	backlogRecordBytes = 50_000
	// minBacklog is the time of copying that must remain when the fault begins, and also when writes resume.
	minBacklog = 30 * time.Second
	// resumeLimit is the five seconds in which a Quorum shard must serve again, and a margin for a busy machine.
	resumeLimit = 12 * time.Second
	// slowStopTimeout exceeds the server's own limits for its handovers and its drain, which wait for the slow node.
	slowStopTimeout = 90 * time.Second
	maxRestarts     = 3
)

// backlog is a Quorum topic of which one replica is far behind. A replica in that state must not make the topic less
// available than if it were down.
type backlog struct {
	d        *deployment
	slow     *node
	complete []*node // the other replicas; the first is the preferred leader of every partition
	id       string  // names the topic's directory on each node

	slowWasElected bool // set by countLeaders
}

// slowDown limits the rate at which the victim receives.
func slowDown(t target) (heal func() error, err error) {
	return t.victim.liftLimit, t.victim.limitInbound(slowLinkBytesPerSecond)
}

// killLeaderOfBacklog kills the leader while the backlog is so new that the slow replica still counts as in sync.
func killLeaderOfBacklog(ctx context.Context, t target) error {
	b := &backlog{d: t.d, slow: t.victim, complete: t.others}
	if err := b.create(ctx); err != nil {
		return err
	}
	// A follower that has not yet responded to a new leader leaves the in-sync replicas after a second, and the
	// controller would then avoid it. Let it copy a first record before the link is congested.
	if _, err := t.d.writeToAll(ctx, backlogTopic, backlogPartitions, nil); err != nil {
		return err
	}
	checker := replicaChecker{dataDirs: t.d.replicas.dataDirs, topic: b.id}
	if err := checker.awaitConvergence(ctx); err != nil {
		return err
	}
	if err := b.fill(ctx); err != nil {
		return err
	}
	if err := b.checkFarBehind("before the fault"); err != nil {
		return err
	}
	began := time.Now()
	if err := b.killLeader(ctx); err != nil {
		return err
	}
	// On five nodes, three complete replicas remain, and must serve without the leader. On three, it has to return.
	if survivors := len(b.complete) - 1; survivors > len(t.d.nodes)/2 {
		return b.checkWritesResume(ctx, began, began)
	}
	if err := b.restartStopped(ctx); err != nil {
		return err
	}
	return b.checkWritesResume(ctx, began, time.Now())
}

// restartWithBacklog stops all nodes cleanly while the slow replica is out of sync and catching up, and starts them.
func restartWithBacklog(ctx context.Context, t target) error {
	// The two complete replicas stop first, which leaves only the slow one to elect. With five replicas, the
	// controllers would lose their majority before that.
	b := &backlog{d: t.d, slow: t.victim, complete: t.others[:2]}
	if err := b.create(ctx); err != nil {
		return err
	}
	if err := b.slow.terminate(); err != nil {
		return err
	}
	if err := errors.Join(b.fill(ctx), b.slow.start()); err != nil {
		return err
	}
	if err := b.awaitCopying(ctx); err != nil {
		return err
	}
	// A node can exit before the controller has replaced it. The round then repeats the restart, as the harder case is
	// the one in which the slow replica starts as the leader.
	for range maxRestarts {
		if err := b.restartAll(ctx, append(slices.Clone(t.others), b.slow)); err != nil || b.slowWasElected {
			return err
		}
	}
	return nil
}

// restartAll stops the nodes in order, starts them together and checks that writes resume.
func (b *backlog) restartAll(ctx context.Context, nodes []*node) error {
	if err := errors.Join(b.d.awaitReady(ctx, b.slow), b.checkFarBehind("before the fault")); err != nil {
		return err
	}
	began := time.Now()
	for _, n := range nodes {
		logf("  stopping %s", n.name)
		n.process.StopTimeout = slowStopTimeout
		if err := n.terminate(); err != nil {
			return err
		}
	}
	if err := b.restartStopped(ctx); err != nil {
		return err
	}
	return b.checkWritesResume(ctx, began, time.Now())
}

// create creates the topic with the replicas in a fixed order.
func (b *backlog) create(ctx context.Context) error {
	cl, err := b.d.dialKafka()
	if err != nil {
		return err
	}
	defer cl.Close()
	err = await(ctx, "topic "+backlogTopic, func(ctx context.Context) error {
		replicas, err := brokerIDs(ctx, cl, append(slices.Clone(b.complete), b.slow))
		if err != nil {
			return err
		}
		topic := kmsg.CreateTopicsRequestTopic{Topic: backlogTopic, NumPartitions: -1, ReplicationFactor: -1}
		for p := range int32(backlogPartitions) {
			topic.ReplicaAssignment = append(topic.ReplicaAssignment,
				kmsg.CreateTopicsRequestTopicReplicaAssignment{Partition: p, Replicas: replicas})
		}
		request := kmsg.NewPtrCreateTopicsRequest()
		request.Topics = append(request.Topics, topic)
		response, err := request.RequestWith(ctx, cl)
		if err != nil {
			return err
		}
		if code := response.Topics[0].ErrorCode; code != kerr.TopicAlreadyExists.Code {
			return kerr.ErrorForCode(code)
		}
		return nil // an earlier attempt has succeeded
	})
	if err != nil {
		return err
	}
	b.id, err = awaitTopicID(ctx, cl, backlogTopic)
	return err
}

// brokerIDs returns the IDs of nodes in the Kafka protocol.
func brokerIDs(ctx context.Context, cl *kgo.Client, nodes []*node) (all []int32, _ error) {
	brokers, err := kadm.NewClient(cl).ListBrokers(ctx)
	if err != nil {
		return nil, err
	}
	for _, n := range nodes {
		i := slices.IndexFunc(brokers, func(b kadm.BrokerDetail) bool { return b.Host == n.ip })
		if i < 0 {
			return nil, fmt.Errorf("%s is not listed as a broker", n.name)
		}
		all = append(all, brokers[i].NodeID)
	}
	return all, nil
}

func awaitTopicID(ctx context.Context, cl *kgo.Client, name string) (id string, _ error) {
	err := await(ctx, "the ID of topic "+name, func(ctx context.Context) error {
		topics, err := kadm.NewClient(cl).ListTopics(ctx, name)
		id = ids.TopicID(topics[name].ID).String()
		return errors.Join(err, topics.Error())
	})
	return id, err
}

// fill writes the backlog. The complete replicas are a majority, so the writes do not wait for the slow one.
func (b *backlog) fill(ctx context.Context) error {
	cl, err := b.d.dialKafka(kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		return err
	}
	defer cl.Close()
	value := make([]byte, backlogRecordBytes)
	records := make([]*kgo.Record, backlogPartitions*backlogRecords)
	for i := range records {
		records[i] = &kgo.Record{Topic: backlogTopic, Partition: int32(i % backlogPartitions), Value: value}
	}
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	context.AfterFunc(ctx, cl.Close) // an idempotent producer ignores the context of a record that it has sent
	if err := cl.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return fmt.Errorf("write the backlog: %w", err)
	}
	// On five nodes, a commit waits for only three of the four.
	return await(ctx, "complete replicas", func(context.Context) error {
		for _, n := range b.complete {
			if missing := b.missingBytes(n); missing > 0 {
				return fmt.Errorf("%s lacks %d bytes", n.name, missing)
			}
		}
		return nil
	})
}

// storedBytes returns the size of the topic's segments on n.
func (b *backlog) storedBytes(n *node) (total int64) {
	paths, _ := filepath.Glob(filepath.Join(n.dataDir(), "shards", b.id, "*", "*.log")) // the pattern is valid
	for _, path := range paths {
		if info, err := os.Stat(path); err == nil {
			total += info.Size()
		}
	}
	return total
}

// missingBytes returns a lower limit of what n has yet to copy.
func (b *backlog) missingBytes(n *node) int64 {
	return max(backlogPartitions*backlogRecords*backlogRecordBytes-b.storedBytes(n), 0)
}

// checkFarBehind returns an error unless the slow replica needs at least minBacklog to catch up.
func (b *backlog) checkFarBehind(when string) error {
	missing := b.missingBytes(b.slow)
	remaining := time.Duration(missing/slowLinkBytesPerSecond) * time.Second
	state := fmt.Sprintf("%s, %s lacks %d MB, or %.0f s of copying", when, b.slow.name, missing/1e6, remaining.Seconds())
	logf("  %s", state)
	if remaining < minBacklog {
		return fmt.Errorf("the backlog is too small: %s", state)
	}
	return nil
}

func (b *backlog) awaitCopying(ctx context.Context) error {
	return await(ctx, b.slow.name+" to start copying", func(context.Context) error {
		if stored := b.storedBytes(b.slow); stored < backlogRecordBytes {
			return fmt.Errorf("it has %d bytes", stored)
		}
		return nil
	})
}

// countLeaders returns the number of partitions that each node leads, as a complete follower sees it.
func (b *backlog) countLeaders(ctx context.Context) (map[string]int, error) {
	all, err := b.d.assignments(ctx, b.complete[1])
	counts := map[string]int{}
	for _, a := range all {
		if a.Stream == backlogTopic {
			counts[a.Leader]++
		}
	}
	b.slowWasElected = b.slowWasElected || counts[b.slow.name] > 0
	return counts, err
}

// killLeader kills the preferred leader and waits until it has lost all partitions. It could keep them if it returned
// earlier.
func (b *backlog) killLeader(ctx context.Context) (err error) {
	leader := b.complete[0]
	logf("  killing the leader, %s", leader.name)
	// The controller acts once a majority has reported the loss, and elects only those nodes. Hide the closing
	// connections from the followers that could complete this majority before the slow node.
	majority := len(b.d.nodes)/2 + 1
	uninformed := b.complete[majority:]
	for _, n := range uninformed {
		err = errors.Join(err, n.dropFrom(leader.ip))
	}
	if err := errors.Join(err, leader.kill()); err != nil {
		return err
	}
	err = await(ctx, "the failover", func(ctx context.Context) error {
		leaders, err := b.countLeaders(ctx)
		if leaders[leader.name] > 0 {
			return fmt.Errorf("partitions by leader: %s", formatCounts(leaders))
		}
		if err == nil {
			logf("  partitions by leader after the failover: %s", formatCounts(leaders))
		}
		return err
	})
	for _, n := range uninformed {
		err = errors.Join(err, n.acceptAll())
	}
	return err
}

// restartStopped starts the stopped nodes, and waits for the complete replicas only.
func (b *backlog) restartStopped(ctx context.Context) error {
	logf("  starting the stopped nodes")
	if err := b.d.startStopped(); err != nil {
		return err
	}
	for _, n := range b.complete {
		if err := b.d.awaitReady(ctx, n); err != nil {
			return err
		}
	}
	leaders, err := b.countLeaders(ctx)
	logf("  partitions by leader after the start: %s", formatCounts(leaders))
	return err
}

// checkWritesResume requires a write to every partition within resumeLimit of majorityUp. That is the time from which
// a majority of complete replicas has been up. It waits longer, to show whether the writes depended on the backlog.
func (b *backlog) checkWritesResume(ctx context.Context, faultBegan, majorityUp time.Time) error {
	written, err := b.d.writeToAll(ctx, backlogTopic, backlogPartitions, nil)
	pause, delay := time.Since(faultBegan), time.Since(majorityUp)
	if err != nil {
		leaders, _ := b.countLeaders(ctx) // only for the message
		return fmt.Errorf("no writes for %d ms while %s lacks %d MB; partitions by leader: %s: %w",
			delay.Milliseconds(), b.slow.name, b.missingBytes(b.slow)/1e6, formatCounts(leaders), err)
	}
	logf("  writable %d ms after the fault began, and %d ms after a complete majority was up",
		pause.Milliseconds(), delay.Milliseconds())
	if delay > resumeLimit {
		return fmt.Errorf("writes resumed %d ms after a complete majority was up, when %s lacked %d MB; the limit is %v",
			delay.Milliseconds(), b.slow.name, b.missingBytes(b.slow)/1e6, resumeLimit)
	}
	for _, r := range written {
		if r.Offset < backlogRecords {
			return fmt.Errorf("partition %d continues at offset %d, but %d records were acknowledged",
				r.Partition, r.Offset, backlogRecords)
		}
	}
	return b.checkFarBehind("when writes resume")
}

// deleteBacklog compares the copies of the topic, deletes it and waits until its files are gone.
func deleteBacklog(ctx context.Context, t target) error {
	cl, err := t.d.dialKafka()
	if err != nil {
		return err
	}
	defer cl.Close()
	id, err := awaitTopicID(ctx, cl, backlogTopic)
	if err != nil {
		return err
	}
	// The deployment's own checker must never see these logs, because it requires every log to stay.
	checker := replicaChecker{dataDirs: t.d.replicas.dataDirs, topic: id}
	if err := checker.awaitConvergence(ctx); err != nil {
		return err
	}
	if err := deleteTopics(ctx, kadm.NewClient(cl), backlogTopic); err != nil {
		return err
	}
	return await(ctx, "the deletion of the backlog's files", func(context.Context) error {
		for _, n := range t.d.nodes {
			dirs, _ := filepath.Glob(filepath.Join(n.dataDir(), "shards", id, "*")) // the pattern is valid
			if len(dirs) > 0 {
				return fmt.Errorf("%q remain", dirs)
			}
		}
		return nil
	})
}
