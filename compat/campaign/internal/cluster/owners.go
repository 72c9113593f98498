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
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

const (
	ownersTopic      = "owners" // also the name of the group
	ownersPartitions = 6

	// Member epochs with a special meaning in KIP-848.
	joinEpoch  = 0
	leaveEpoch = -1
)

// ownerWorkload checks that no partition has two owners while members join and leave a KIP-848 group. The members send
// their own heartbeats, so that they can delay a revocation. No fault lasts as long as their session timeout.
type ownerWorkload struct {
	campaign.Violations
	counters
	loops

	mu          sync.Mutex
	owners      [ownersPartitions]string
	assignments int
}

// groupMember is the client's state of one membership.
type groupMember struct {
	id    string
	epoch int32
	owned []kmsg.ConsumerGroupHeartbeatRequestTopic
}

func (w *ownerWorkload) start(ctx context.Context, d *deployment) error {
	if err := d.createTopic(ctx, ownersTopic, ownersPartitions, d.voters()); err != nil {
		return err
	}
	for i := range 4 {
		name, m := fmt.Sprint("member-", i), &groupMember{}
		w.add(name, 0)
		cl, err := d.dialKafka(kgo.RequestRetries(0))
		if err != nil {
			return err
		}
		context.AfterFunc(ctx, cl.Close)
		w.repeat(ctx, 150*time.Millisecond, func(ctx context.Context) {
			if w.step(ctx, cl, m) == nil {
				w.add(name, 1)
				return
			}
			// franz-go keeps its cached coordinator after a failed heartbeat, but drops it after other requests.
			_, _ = kadm.NewClient(cl).FetchOffsets(ctx, ownersTopic)
		})
	}
	return nil
}

// step sends one heartbeat and acts on the response.
func (w *ownerWorkload) step(ctx context.Context, cl *kgo.Client, m *groupMember) error {
	if m.epoch == joinEpoch {
		m.id = fmt.Sprint("member-", rand.Uint64())
	}
	resp, err := m.heartbeat(ctx, cl)
	unknown := errors.Is(err, kerr.UnknownMemberID) || errors.Is(err, kerr.GroupIDNotFound)
	switch {
	case m.epoch == leaveEpoch:
		if err == nil || unknown {
			m.epoch = joinEpoch
		}
	// A failed join is not repeated with the same ID, because the delayed original would give up its partitions.
	case unknown, errors.Is(err, kerr.FencedMemberEpoch), err != nil && m.epoch == joinEpoch, rand.IntN(40) == 0:
		w.setOwned(m.id, nil)
		m.epoch, m.owned = leaveEpoch, nil
	case err == nil:
		// Each response repeats the assignment, so ignoring one delays the revocation.
		if resp.Assignment != nil && (resp.MemberEpoch != m.epoch || rand.IntN(2) == 0) {
			w.setOwned(m.id, m.accept(resp.Assignment))
		}
		m.epoch = resp.MemberEpoch
	}
	return err
}

// heartbeat sends the member's complete state.
func (m *groupMember) heartbeat(ctx context.Context, cl *kgo.Client) (*kmsg.ConsumerGroupHeartbeatResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Group, req.MemberID, req.MemberEpoch = ownersTopic, m.id, m.epoch
	req.RebalanceTimeoutMillis, req.SubscribedTopicNames = int32(recoveryTimeout.Milliseconds()), []string{ownersTopic}
	req.Topics = append([]kmsg.ConsumerGroupHeartbeatRequestTopic{}, m.owned...) // nil would mean unchanged
	resp, err := req.RequestWith(ctx, cl)
	if err != nil {
		return nil, err
	}
	return resp, kerr.ErrorForCode(resp.ErrorCode)
}

// accept adopts an assignment and returns its partitions.
func (m *groupMember) accept(a *kmsg.ConsumerGroupHeartbeatResponseAssignment) (partitions []int32) {
	m.owned = nil
	for _, t := range a.Topics {
		m.owned = append(m.owned, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: t.TopicID, Partitions: t.Partitions})
		partitions = append(partitions, t.Partitions...)
	}
	return partitions
}

// setOwned records that member now owns exactly the given partitions.
func (w *ownerWorkload) setOwned(member string, partitions []int32) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for p, owner := range w.owners {
		switch assigned := slices.Contains(partitions, int32(p)); {
		case assigned && owner == "":
			w.owners[p] = member
			w.assignments++
		case assigned && owner != member:
			w.Failf("partition %d was assigned to %s while %s owned it", p, member, owner)
		case !assigned && owner == member:
			w.owners[p] = ""
		}
	}
}

func (w *ownerWorkload) check() []string { return w.Failures() }

func (w *ownerWorkload) finish(ctx context.Context) (string, error) {
	err := await(ctx, "a complete assignment", func(context.Context) error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if p := slices.Index(w.owners[:], ""); p >= 0 {
			return fmt.Errorf("partition %d has no owner", p)
		}
		return nil
	})
	w.stop()
	return fmt.Sprintf("%d changes of owner", w.assignments), err
}
