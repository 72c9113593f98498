package groups

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

// finalCommitTimeout limits a member's commit on revocation, in case the server is down.
const finalCommitTimeout = 5 * time.Second

// memberOptions configures a groupMember.
type memberOptions struct {
	addr, topic string
	group       int
	name        string // client id
	instance    string // group.instance.id; empty for a dynamic member
	balancer    kgo.GroupBalancer
}

// groupMember is a franz-go consumer that reports each polled record to the checker and commits it. Rebalances are
// blocked until the commit, so it reports only records of partitions that it owns.
type groupMember struct {
	o        memberOptions
	check    *groupChecker
	state    *memberState
	counters *counters
	link     *link
	cl       *kgo.Client

	cancel context.CancelFunc // stops the poll loop
	wg     sync.WaitGroup
	done   chan struct{} // closed once the client is closed

	mu          sync.Mutex
	uncommitted map[int32]kgo.EpochOffset // offsets to commit, by partition
	crashed     bool                      // callbacks are ignored once set
}

// startMember starts a member without waiting for it to join.
func startMember(o memberOptions, check *groupChecker, counters *counters) (*groupMember, error) {
	m := &groupMember{
		o: o, check: check, counters: counters, link: newLink(), done: make(chan struct{}),
		uncommitted: map[int32]kgo.EpochOffset{},
	}
	m.state = check.started(o.group, o.name, time.Now())
	opts := []kgo.Opt{
		kgo.ClientID(o.name), kgo.ConsumerGroup(m.state.group.name), kgo.ConsumeTopics(o.topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(), kgo.Balancers(o.balancer), kgo.Dialer(m.link.dial),
		kgo.SessionTimeout(sessionTimeout), kgo.HeartbeatInterval(heartbeatInterval),
		kgo.RebalanceTimeout(rebalanceTimeout),
		// Fetch infrequently: the campaign checks liveness, not throughput.
		kgo.FetchMinBytes(64 << 10), kgo.FetchMaxWait(250 * time.Millisecond),
		kgo.RetryBackoffFn(func(int) time.Duration { return 150 * time.Millisecond }),
		kgo.OnPartitionsAssigned(func(_ context.Context, cl *kgo.Client,
			got map[string][]int32,
		) {
			m.assigned(cl, got[o.topic])
		}),
		kgo.OnPartitionsRevoked(func(_ context.Context, _ *kgo.Client,
			gone map[string][]int32,
		) {
			m.revoked(gone[o.topic], true)
		}),
		kgo.OnPartitionsLost(func(_ context.Context, _ *kgo.Client,
			gone map[string][]int32,
		) {
			m.revoked(gone[o.topic], false)
		}),
	}
	if o.instance != "" {
		opts = append(opts, kgo.InstanceID(o.instance))
	}
	ctx, cancel := context.WithCancel(context.Background())
	m.cancel = cancel
	var err error
	if m.cl, err = campaign.Dial(o.addr, opts...); err != nil {
		cancel()
		check.remove(m.state, time.Now())
		return nil, err
	}
	m.wg.Go(func() { m.run(ctx) }) // stopped by leave or crash
	return m, nil
}

func (m *groupMember) run(ctx context.Context) {
	defer close(m.done)
	for ctx.Err() == nil {
		m.poll(ctx)
	}
	if m.isCrashed() {
		// The link is down, so the server never sees this request. The cancelled context keeps the client from
		// waiting.
		ended, cancel := context.WithCancel(context.Background())
		cancel()
		_ = m.cl.LeaveGroupContext(ended)
	}
	m.cl.CloseAllowingRebalance()
	if !m.isCrashed() {
		m.check.remove(m.state, time.Now())
	}
}

// poll consumes and commits the available records. Its short timeout lets a rejected commit be retried even if no
// records arrive.
func (m *groupMember) poll(ctx context.Context) {
	waitCtx, cancel := context.WithTimeout(ctx, time.Second)
	fetches := m.cl.PollFetches(waitCtx)
	cancel()
	for _, e := range fetches.Errors() {
		m.pollError(e.Err)
	}
	now := time.Now()
	fetches.EachRecord(func(r *kgo.Record) { m.onRecord(r, now) })
	m.commit(ctx)
	m.cl.AllowRebalance()
}

// pollError counts a poll error. Only data loss is a violation.
func (m *groupMember) pollError(err error) {
	if errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) ||
		errors.Is(err, kgo.ErrClientClosed) || m.isCrashed() {
		return
	}
	var lost *kgo.ErrDataLoss
	if errors.As(err, &lost) {
		m.check.failf("%s: %s detected data loss: %v", m.state.group.name, m.o.name, err)
	}
	m.counters.pollErrors.Add(1)
}

func (m *groupMember) onRecord(r *kgo.Record, now time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.crashed {
		return
	}
	m.check.onRecord(m.state, r.Partition, r.Offset, now)
	m.uncommitted[r.Partition] = kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset + 1}
}

// commit commits the consumed offsets. Failed offsets stay pending until the partition is revoked.
func (m *groupMember) commit(ctx context.Context) {
	m.mu.Lock()
	at := maps.Clone(m.uncommitted)
	m.mu.Unlock()
	if len(at) == 0 {
		return
	}
	commitFloors := m.check.commitFloors(m.state.group)
	m.cl.CommitOffsetsSync(ctx, map[string]map[int32]kgo.EpochOffset{m.o.topic: at},
		func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
			if err != nil {
				m.counters.lostCommits.Add(1)
				return
			}
			for _, t := range resp.Topics {
				for _, p := range t.Partitions {
					m.committed(p.Partition, at[p.Partition].Offset, commitFloors[p.Partition], p.ErrorCode)
				}
			}
		})
}

// committed handles the commit response for one partition.
func (m *groupMember) committed(partition int32, offset, floor int64, code int16) {
	switch err := kerr.ErrorForCode(code); {
	case err == nil:
		m.check.committed(m.state, partition, offset, floor, time.Now())
		m.mu.Lock()
		defer m.mu.Unlock()
		if m.uncommitted[partition].Offset == offset {
			delete(m.uncommitted, partition)
		}
	case errors.Is(err, kerr.RebalanceInProgress), errors.Is(err, kerr.IllegalGeneration), errors.Is(err,
		kerr.UnknownMemberID), kerr.IsRetriable(err):
		m.counters.rejectedCommits.Add(1)
	default:
		m.check.failf("%s: commit of %s was rejected with %v", m.state.group.name, m.o.name, err)
	}
}

func (m *groupMember) assigned(cl *kgo.Client, partitions []int32) {
	_, generation := cl.GroupMetadata()
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.crashed {
		m.check.assigned(m.state, generation, partitions, time.Now())
	}
}

// revoked releases partitions. If the member still owns them, it commits first.
func (m *groupMember) revoked(partitions []int32, own bool) {
	if own && !m.isCrashed() {
		ctx, cancel := context.WithTimeout(context.Background(), finalCommitTimeout)
		m.commit(ctx)
		cancel()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range partitions {
		delete(m.uncommitted, p)
	}
	if !m.crashed {
		m.check.revoked(m.state, partitions, time.Now())
	}
}

func (m *groupMember) isCrashed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.crashed
}

// leave shuts the member down gracefully. It commits and, unless it is static, sends LeaveGroup.
func (m *groupMember) leave() {
	m.check.markLeaving(m.state, time.Now())
	m.cancel()
}

// crash simulates a process crash: the connections close without a commit or LeaveGroup.
func (m *groupMember) crash() {
	m.mu.Lock()
	m.crashed = true
	m.mu.Unlock()
	m.link.disconnect()
	m.check.remove(m.state, time.Now())
	m.cancel()
}

// setDisconnected cuts or restores the network of a running member.
func (m *groupMember) setDisconnected(cut bool) {
	if cut {
		m.link.disconnect()
	} else {
		m.link.reconnect()
	}
	m.check.setDisconnected(m.state, cut, time.Now())
}

// ended reports whether the member's client has been closed.
func (m *groupMember) ended() bool {
	select {
	case <-m.done:
		return true
	default:
		return false
	}
}

// await waits for the member's client to close after leave or crash.
func (m *groupMember) await(ctx context.Context, limit time.Duration) error {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-m.done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-timer.C:
		return fmt.Errorf("client of %s did not close within %v", m.o.name, limit)
	}
}
