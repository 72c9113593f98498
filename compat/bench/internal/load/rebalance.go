package load

import (
	"context"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// roundTimeout limits one round of the Rebalance load.
const roundTimeout = 60 * time.Second

// runRebalance runs the Rebalance load, with a new group for each round.
func runRebalance(ctx context.Context, spec *Spec, out io.Writer) (*Result, error) {
	if spec.Members <= 0 || spec.Partitions%spec.Members != 0 {
		return nil, fmt.Errorf("%d partitions cannot be shared evenly by %d members", spec.Partitions, spec.Members)
	}
	res := &Result{}
	m, err := startMeter(out, spec)
	if err != nil {
		return nil, err
	}
	for i, until := 0, deadline(spec.Seconds); i == 0 || time.Now().Before(until); i++ {
		took, generation, err := rebalanceRound(ctx, spec, fmt.Sprintf("%s-round-%d", spec.Topic, i))
		if err != nil {
			return nil, fmt.Errorf("round %d: %w", i, err)
		}
		res.RoundMS = append(res.RoundMS, float64(took)/float64(time.Millisecond))
		res.Generations = append(res.Generations, generation)
	}
	return res, m.end(res)
}

// rebalanceRound joins all members to a group at once. It returns the time until the assignment is balanced,
// excluding connection setup, and the final generation.
func rebalanceRound(ctx context.Context, spec *Spec, group string) (took time.Duration, generation int32, err error) {
	ctx, cancel := context.WithTimeout(ctx, roundTimeout)
	defer cancel()
	s := newAssignmentTracker(spec.Members, spec.Partitions)
	members := make([]*kgo.Client, 0, spec.Members)
	defer func() { leaveAll(members) }()
	for i := range spec.Members {
		cl, err := kgo.NewClient(memberOpts(spec, group, s, i)...)
		if err != nil {
			return 0, 0, err
		}
		members = append(members, cl)
	}
	if err := forEachClient(members, func(cl *kgo.Client) error { return ping(ctx, cl) }); err != nil {
		return 0, 0, fmt.Errorf("connect: %w", err)
	}
	start := time.Now()
	for _, cl := range members {
		cl.AddConsumeTopics(spec.Topic)
	}
	select {
	case <-s.balanced:
	case <-ctx.Done():
		return 0, 0, fmt.Errorf("not stable: %s: %w", s, ctx.Err())
	}
	took = s.balancedAt.Sub(start)
	_, generation = members[0].GroupMetadata()
	return took, generation, s.failure()
}

// memberOpts returns the franz-go options for member i, without a topic subscription.
func memberOpts(spec *Spec, group string, s *assignmentTracker, i int) []kgo.Opt {
	balancer := kgo.RangeBalancer()
	if spec.Balancer == "cooperative-sticky" {
		balancer = kgo.CooperativeStickyBalancer()
	}
	lost := func(_ context.Context, _ *kgo.Client, m map[string][]int32) { s.lost(i, m[spec.Topic]) }
	return []kgo.Opt{
		kgo.SeedBrokers(spec.Broker), kgo.ConsumerGroup(group), kgo.Balancers(balancer), kgo.DisableAutoCommit(),
		kgo.HeartbeatInterval(time.Duration(spec.HeartbeatMS) * time.Millisecond),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client,
			m map[string][]int32,
		) {
			s.assigned(i, m[spec.Topic])
		}),
		kgo.OnPartitionsRevoked(lost), kgo.OnPartitionsLost(lost),
	}
}

// leaveAll closes all members concurrently, to avoid a rebalance after each one.
func leaveAll(members []*kgo.Client) {
	_ = forEachClient(members, func(cl *kgo.Client) error {
		cl.Close()
		return nil
	})
}

// forEachClient calls f concurrently for each client and returns the first error.
func forEachClient(clients []*kgo.Client, f func(*kgo.Client) error) error {
	errs := make(chan error, len(clients))
	for _, cl := range clients {
		go func() { errs <- f(cl) }()
	}
	var first error
	for range clients {
		if err := <-errs; err != nil && first == nil {
			first = err
		}
	}
	return first
}

// assignmentTracker tracks partition ownership from the members' rebalance callbacks.
type assignmentTracker struct {
	perMember  int           // partitions per member in a balanced assignment
	balanced   chan struct{} // closed when the assignment is first balanced
	balancedAt time.Time     // valid once balanced is closed

	mu         sync.Mutex
	owner      []int // member by partition, or -1
	held       []int // partition count by member
	unbalanced int   // members whose count differs from perMember
	err        error // set if a partition had two owners
}

func newAssignmentTracker(members, partitions int) *assignmentTracker {
	s := &assignmentTracker{
		perMember: partitions / members, balanced: make(chan struct{}),
		owner: make([]int, partitions), held: make([]int, members), unbalanced: members,
	}
	for p := range s.owner {
		s.owner[p] = -1
	}
	return s
}

// String describes the imbalance, for timeout errors.
func (s *assignmentTracker) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	free := 0
	for _, o := range s.owner {
		if o < 0 {
			free++
		}
	}
	return fmt.Sprintf("%d of %d members are unbalanced, %d partitions are unassigned", s.unbalanced, len(s.held), free)
}

func (s *assignmentTracker) failure() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

func (s *assignmentTracker) assigned(member int, partitions []int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range partitions {
		if other := s.owner[p]; other >= 0 && s.err == nil {
			s.err = fmt.Errorf("partition %d was given to member %d while member %d had it", p, member, other)
		}
		s.owner[p] = member
	}
	s.adjustLocked(member, len(partitions))
	if s.unbalanced > 0 {
		return
	}
	select {
	case <-s.balanced:
	default:
		s.balancedAt = time.Now()
		close(s.balanced)
	}
}

func (s *assignmentTracker) lost(member int, partitions []int32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, p := range partitions {
		if s.owner[p] == member {
			s.owner[p] = -1
		}
	}
	s.adjustLocked(member, -len(partitions))
}

// adjustLocked changes a member's partition count by more, which may be negative.
func (s *assignmentTracker) adjustLocked(member, more int) {
	if s.held[member] == s.perMember {
		s.unbalanced++
	}
	s.held[member] += more
	if s.held[member] == s.perMember {
		s.unbalanced--
	}
}
