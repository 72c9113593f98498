package load

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/bench/internal/hist"
	"github.com/felixlog/felix/compat/bench/internal/rawkafka"
)

const (
	// commitTimeout limits each request and the final drain. A cold server can be slow to catch up.
	commitTimeout = 3 * time.Minute
	// commitsPerHeartbeat gives the default 3 s heartbeat interval when each member commits once per second.
	commitsPerHeartbeat = 3
	// maxInFlight limits each member's pending requests.
	maxInFlight = 64
)

// commitLoad holds the state of a Commit load.
type commitLoad struct {
	members       []*committer
	nextHeartbeat int // index of the member that sends the next heartbeat
	sent          int64

	responses   atomic.Int64
	failed      atomic.Pointer[error]
	measureFrom atomic.Int64 // start of the measurement, in nanoseconds since epoch
	mu          sync.Mutex   // guards ack
	ack         hist.Hist
	wg          sync.WaitGroup
}

// committer is the only member of a consumer group and has its own connection.
type committer struct {
	conn      *rawkafka.Conn
	commit    *kmsg.OffsetCommitRequest
	heartbeat *kmsg.HeartbeatRequest
	inFlight  chan pendingRequest
}

// pendingRequest is a request that awaits its response.
type pendingRequest struct {
	intended time.Time
	req      kmsg.Request
}

// runCommit runs the Commit load. Each group commits all partitions Rate/Groups times per second and sends
// heartbeats.
func runCommit(ctx context.Context, spec *Spec, out io.Writer) (*Result, error) {
	if spec.Groups <= 0 || spec.Rate <= 0 {
		return nil, errors.New("commits need groups and a rate")
	}
	c := &commitLoad{}
	c.measureFrom.Store(1 << 62)
	defer c.close()
	for i := range spec.Groups {
		m, err := newCommitter(ctx, spec, fmt.Sprintf("%s-committer-%04d", spec.Topic, i))
		if err != nil {
			return nil, fmt.Errorf("group %d: %w", i, err)
		}
		c.members = append(c.members, m)
		c.wg.Go(func() { c.read(m) })
	}
	if spec.WarmSeconds > 0 {
		pace(ctx, false, spec.Rate, seconds(spec.WarmSeconds), c.send)
		if err := c.drain(ctx); err != nil {
			return nil, fmt.Errorf("warm-up: %w", err)
		}
	}
	res := &Result{}
	m, err := startMeter(out, spec)
	if err != nil {
		return nil, err
	}
	c.measureFrom.Store(int64(time.Since(epoch)))
	res.Records = pace(ctx, true, spec.Rate, seconds(spec.Seconds), c.send)
	err = c.drain(ctx)
	if err := errors.Join(err, m.end(res)); err != nil {
		return nil, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := c.ack.Count(); n != res.Records {
		return nil, fmt.Errorf("%d commits sent, %d responses", res.Records, n)
	}
	ack := QuantilesOf(&c.ack)
	res.Ack = &ack
	return res, nil
}

func seconds(s float64) time.Duration { return time.Duration(s * float64(time.Second)) }

// newCommitter connects and joins an empty group.
func newCommitter(ctx context.Context, spec *Spec, group string) (*committer, error) {
	conn, err := rawkafka.Dial(spec.Broker, 10*time.Second)
	if err != nil {
		return nil, err
	}
	member, generation, err := joinAlone(ctx, conn, group)
	if err != nil {
		_ = conn.Close()
		return nil, err
	}
	m := &committer{
		conn: conn, commit: rawkafka.CommitRequest(group, spec.Topic, make([]int64, spec.Partitions)),
		inFlight: make(chan pendingRequest, maxInFlight),
	}
	m.commit.MemberID, m.commit.Generation = member, generation
	m.heartbeat = kmsg.NewPtrHeartbeatRequest()
	m.heartbeat.Version = 4
	m.heartbeat.Group, m.heartbeat.MemberID, m.heartbeat.Generation = group, member, generation
	return m, nil
}

// joinAlone waits for the coordinator, then joins an empty group and completes the rebalance.
func joinAlone(ctx context.Context, conn *rawkafka.Conn, group string) (member string, generation int32, err error) {
	if err := conn.AwaitCoordinator(ctx, group); err != nil {
		return "", 0, err
	}
	join := kmsg.NewPtrJoinGroupRequest()
	join.Version = 7
	join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = group, "consumer", 45_000, 60_000
	join.Protocols = []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: []byte{0, 0, 0, 0, 0, 0, 0, 0, 0, 0}}}
	for range 2 { // the first attempt returns MEMBER_ID_REQUIRED (KIP-394)
		resp, err := conn.Do(join, commitTimeout)
		if err != nil {
			return "", 0, err
		}
		j := resp.(*kmsg.JoinGroupResponse)
		join.MemberID, generation = j.MemberID, j.Generation
		switch {
		case j.ErrorCode == 0:
			return join.MemberID, generation, syncAlone(conn, group, join.MemberID, generation)
		case j.ErrorCode != memberIDRequired:
			return "", 0, fmt.Errorf("join: error code %d", j.ErrorCode)
		}
	}
	return "", 0, errors.New("join: server rejected the member ID that it assigned")
}

// memberIDRequired is the error code of MEMBER_ID_REQUIRED.
const memberIDRequired = 79

// syncAlone sends SyncGroup as the group's only member, with an empty assignment.
func syncAlone(conn *rawkafka.Conn, group, member string, generation int32) error {
	req := kmsg.NewPtrSyncGroupRequest()
	req.Version = 5
	consumer, balancer := "consumer", "range"
	req.Group, req.MemberID, req.Generation, req.ProtocolType, req.Protocol = group, member, generation, &consumer, &balancer
	req.GroupAssignment = []kmsg.SyncGroupRequestGroupAssignment{{
		MemberID:         member,
		MemberAssignment: []byte{0, 0, 0, 0, 0, 0, 0, 0, 0, 0},
	}}
	resp, err := conn.Do(req, commitTimeout)
	if err != nil {
		return err
	}
	if code := resp.(*kmsg.SyncGroupResponse).ErrorCode; code != 0 {
		return fmt.Errorf("sync: error code %d", code)
	}
	return nil
}

// send is the pace callback. It commits for the groups round-robin.
func (c *commitLoad) send(i int64, intended time.Time) {
	m := c.members[i%int64(len(c.members))]
	for j := range m.commit.Topics[0].Partitions {
		m.commit.Topics[0].Partitions[j].Offset++
	}
	c.write(m, m.commit, intended)
	if i%commitsPerHeartbeat == 0 {
		m := c.members[c.nextHeartbeat%len(c.members)]
		c.nextHeartbeat++
		c.write(m, m.heartbeat, intended)
	}
}

// write sends req without waiting for the response. intended is the scheduled send time, from which latency is
// measured.
func (c *commitLoad) write(m *committer, req kmsg.Request, intended time.Time) {
	if c.failed.Load() != nil {
		return
	}
	select {
	case m.inFlight <- pendingRequest{intended, req}:
	default:
		c.fail(fmt.Errorf("member has %d requests in flight", maxInFlight))
		return
	}
	c.sent++
	if err := m.conn.Send(req, commitTimeout); err != nil {
		c.fail(err)
	}
}

func (c *commitLoad) fail(err error) { c.failed.CompareAndSwap(nil, &err) }

// read receives a member's responses and records commit latencies until its queue is closed.
func (c *commitLoad) read(m *committer) {
	for o := range m.inFlight {
		resp, err := m.conn.Receive(o.req, commitTimeout)
		now := time.Now()
		if err == nil {
			err = responseError(resp)
		}
		if err != nil {
			c.fail(err)
		}
		if _, is := resp.(*kmsg.OffsetCommitResponse); is && int64(o.intended.Sub(epoch)) >= c.measureFrom.Load() {
			c.mu.Lock()
			c.ack.Add(now.Sub(o.intended))
			c.mu.Unlock()
		}
		c.responses.Add(1)
	}
}

// responseError returns the error in a Heartbeat or OffsetCommit response.
func responseError(resp kmsg.Response) error {
	switch resp := resp.(type) {
	case *kmsg.HeartbeatResponse:
		if resp.ErrorCode != 0 {
			return fmt.Errorf("heartbeat: error code %d", resp.ErrorCode)
		}
	case *kmsg.OffsetCommitResponse:
		return rawkafka.CommitError(resp)
	}
	return nil
}

// drain waits for all pending responses.
func (c *commitLoad) drain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, commitTimeout)
	defer cancel()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for c.failed.Load() == nil && c.responses.Load() < c.sent {
		select {
		case <-ctx.Done():
			return fmt.Errorf("%d requests sent, %d responses: %w", c.sent, c.responses.Load(), ctx.Err())
		case <-tick.C:
		}
	}
	if err := c.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// close closes the connections and waits for the readers.
func (c *commitLoad) close() {
	for _, m := range c.members {
		close(m.inFlight)
		_ = m.conn.Close()
	}
	c.wg.Wait()
}
