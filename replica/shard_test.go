package replica

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/log/ring"
	"github.com/felixlog/felix/metadata"
)

// editTopic changes the topic in the controller's state, in place of a longer series of commands.
func (m *logModel) editTopic(edit func(*metadata.Topic)) {
	s, topic, b := m.sim, *m.topic(), metadata.NewBuilder(m.sim.image)
	topic.Partitions = slices.Clone(topic.Partitions)
	topic.Partitions[0].Version++
	edit(&topic)
	b.ReplaceTopic(m.topic(), &topic)
	s.image = b.Build(s.image.Version() + 1)
}

// startTiering gives the topic tiered storage, to which nothing has been uploaded yet.
func (m *logModel) startTiering() {
	m.editTopic(func(t *metadata.Topic) {
		t.TierGeneration, t.Partitions[0].Tier = 7, &metadata.Tier{Generation: 7, Version: 1}
	})
}

// deleteTopic deletes the topic. Only p applies the change.
func (m *logModel) deleteTopic(p *simProcess) {
	s := m.sim
	s.models = nil
	s.must(s.execute(metadata.DeleteTopics{Topics: []metadata.TopicRef{{ID: m.id.Topic}}}).Items[0].Err)
	p.applyImage(s.image)
}

// newInMemoryScenario returns an in-memory shard with one record on broker 1, in a cluster of two nodes. The
// simulation's models do not cover it.
func newInMemoryScenario(t *testing.T) (*simulation, *logModel, *Replica) {
	s := newSimulation(t, 1, 2, false)
	s.runFor(time.Second) // until the nodes have their leases and connections
	m, p := newLogModel(s, ids.ShardID{Topic: ids.TopicID{1}}), s.node(1).process
	s.must(s.execute(metadata.CreateTopics{Topics: []metadata.NewTopic{
		{ID: m.id.Topic, Tenant: "t", Namespace: "n", Name: "s", Assignment: [][]ids.BrokerID{{1}}},
	}}).Items[0].Err)
	p.applyImage(s.image)
	r, err := p.attachRing(m.id)
	s.must(err)
	_, err = r.Term().Append(oneRecord(s))
	s.must(err)
	s.require(r.Term().ReadLimit() == 1, "the record was not committed")
	return s, m, r
}

func (p *simProcess) attachRing(id ids.ShardID) (*Replica, error) {
	return p.manager.Attach(id, ring.New(ring.Options{Budget: budget.New(1 << 20), Pool: p.shared.Pool}), false)
}

func oneRecord(s *simulation) log.AppendInput { return s.newInput(recordbatch.BuilderOptions{}, 5) }

func (s *simulation) wantNotLeader(err error, leader ids.BrokerID, epoch ids.LeaderEpoch) {
	s.t.Helper()
	got, ok := errors.AsType[*errcode.NotLeaderError](err)
	s.require(ok && got.Leader == int32(leader) && got.Epoch == int32(epoch),
		fmt.Sprintf("got %v, want an error that names leader %d in epoch %d", err, leader, epoch))
}

func TestServingReturnsTheTermOrNamesTheLeader(t *testing.T) {
	e := newElections(t, false)
	term, err := e.on(1).Serving()
	e.sim.require(err == nil && term == e.on(1).Term() && term.Ended() == nil, "the leader does not serve")
	e.elect(2, 3)
	for _, b := range []ids.BrokerID{1, 3} {
		_, err = e.on(b).Serving()
		e.sim.wantNotLeader(err, 2, e.partition().Epoch)
	}
}

func TestServingExplainsWhyALeaderIsNotReady(t *testing.T) {
	for _, c := range []struct {
		level  metadata.Consistency
		leased bool
		want   error
	}{
		{metadata.ConsistencyLeader, true, ErrNotReady},
		{metadata.ConsistencyLeader, false, ErrLeaseExpired},
		{metadata.ConsistencyQuorum, false, ErrNotReady}, // its fence needs no lease
	} {
		s, m, term := newScenario(t, c.level, true)
		p, change := m.leader(), m.proposal(1)
		if !c.leased {
			p.expireLease()
		}
		change.Changes[0].NewTerm = true
		s.must(s.execute(change).Items[0].Err)
		p.applyImage(s.image)
		_, err := p.replica(m.id).Serving()
		s.wantError(err, c.want)
		// The error must not send a client back to this node.
		notLeader, ok := errors.AsType[*errcode.NotLeaderError](term.Ended())
		s.require(ok && notLeader.Leader == int32(ids.NoBroker), fmt.Sprint("the term ended with ", term.Ended()))
	}
}

func TestServingFailsOnlyWhileAHandoverIsInProgress(t *testing.T) {
	e := newElections(t, false)
	s, r, manager := e.sim, e.on(1), e.leader().manager
	s.runFor(5 * time.Second)
	term := r.Term()
	e.writeOne() // the handover waits for its commit
	manager.SetHealth(Draining)
	_, err := r.Serving()
	s.wantError(err, ErrHandover)
	s.require(manager.Status()[0].ChangingLeader, "the pause does not count from the start of the handover")
	manager.SetPeer(2, false)
	manager.SetPeer(3, false) // no successor is left
	got, err := r.Serving()
	s.require(err == nil && got == term, "the term did not resume")
}

func TestTermShowsTheTierOfTheAppliedMetadata(t *testing.T) {
	e, term := newSingleReplica(t, false)
	_, tiered := term.Tiered()
	e.sim.require(!tiered && term.Tier() == nil, "the shard is tiered from the start")
	e.startTiering()
	e.leader().applyImage(e.sim.image)
	l, tiered := term.Tiered()
	e.sim.require(tiered && l.Generation == 7 && term.Tier() == e.partition().Tier, "the term does not show the tier")
}

func TestMirrorMayAppendUntilItsTopicHasStopped(t *testing.T) {
	for state, want := range map[metadata.MirrorState]error{
		metadata.Mirroring:       nil,
		metadata.MirrorPromoting: nil,
		metadata.MirrorStopping:  nil, // it must abort the open transactions
		metadata.MirrorFailed:    ErrNotMirroring,
		metadata.MirrorStopped:   ErrNotMirroring,
	} {
		e, term := newSingleReplica(t, false)
		e.editTopic(func(t *metadata.Topic) {
			t.Mirror = &metadata.MirroredTopic{State: state, Shards: make([]metadata.MirroredShard, 1)}
		})
		e.leader().applyImage(e.sim.image)
		e.sim.wantError(term.AdvanceMirroredStart(0), want)
	}
}

// A marker has no offset, so no report could cover it.
func TestShardThatStillReportsItsCommitsStartsATermWithABatch(t *testing.T) {
	s, m := newModeScenario(t, modeG, false)
	m.writeCommitted()
	s.runFor(time.Second)
	inherited := m.end()
	for range metadata.AllFeatures.Names() {
		s.finalizeNextFeature()
	}
	s.require(s.image.Features() == metadata.AllFeatures, "a feature is not finalized")
	m.leader().kill()
	m.failOver(2)
	r := m.leader().replica(m.id)
	s.require(r.shard.rule == commitReported, "the shard has adopted another rule")
	s.require(r.position == Position{r.Epoch(), inherited + 1}, "the term does not begin with a generation start")
}

func TestLeaderWaitsForItsFollowersAgainIfTheEpochChangesDuringItsFence(t *testing.T) {
	e := newElections(t, false)
	s := e.sim
	s.must(s.execute(e.proposal(2)).Items[0].Err)
	p := e.leader()
	p.applyImage(s.image)
	waitForSilentFollowers := func() {
		for range graceTicks {
			p.manager.Tick()
		}
	}
	waitForSilentFollowers()
	e.markRecovering(1)
	p.applyImage(s.image)
	e.exchange(3)
	s.require(e.on(2).shard.phase == fencing, "the leader did not wait for a connected follower")
	waitForSilentFollowers()
	s.require(e.on(2).shard.phase > fencing, "a majority did not complete the fence")
}

func TestAcknowledgementFromAnEarlierEpochCommitsNothing(t *testing.T) {
	for newEpoch, want := range map[bool]ids.Offset{false: 2, true: 1} {
		e := newElections(t, false)
		leader := e.leader()
		e.writeOne()
		deliver(leader, e.sim.node(2).process)
		late := e.announced(2)
		if newEpoch {
			e.markRecovering(3)
			leader.applyImage(e.sim.image)
		}
		leader.receive(2, &late)
		if got := e.on(1).Term().ReadLimit(); got != want {
			t.Errorf("new epoch %t: high watermark %d, want %d", newEpoch, got, want)
		}
	}
}

func TestFormerReplicaDoesNotRespond(t *testing.T) {
	e := newElections(t, false)
	p := e.sim.node(3).process
	e.removeReplica(3)
	p.receive(1, &Message{Type: MsgProbe, Shard: e.id, Epoch: e.partition().Epoch, Leader: 1})
	e.sim.require(len(p.pull(1)) == 0, "the former replica has responded")
}

func TestShardOfADeletedTopicSendsAndProposesNothing(t *testing.T) {
	for deleted, want := range map[bool]int{false: 1, true: 0} {
		e := newElections(t, false)
		p := e.leader()
		p.manager.SetHealth(Draining) // the leader wants to propose its successor
		p.manager.SetPeer(2, true)    // and to probe this follower
		if deleted {
			e.deleteTopic(p)
		}
		changes, messages, links := p.manager.Proposals().Changes, p.pull(2), p.manager.peer(2).links.Len()
		if len(changes) != want || len(messages) != want || links != want {
			t.Errorf("deleted %t: %d proposals, %d messages, %d links", deleted, len(changes), len(messages), links)
		}
	}
}

func TestInMemoryShardStaysOnItsLeaderWhileAMoveIsPending(t *testing.T) {
	s, m, r := newInMemoryScenario(t)
	r.Term().DeferHandover()
	s.must(s.execute(metadata.MoveShards{Moves: []metadata.ShardMove{
		{Topic: m.id.Topic, From: []ids.BrokerID{1}, To: []ids.BrokerID{2}, Reason: metadata.MoveOperator},
	}}).Items[0].Err)
	s.runFor(time.Second)
	term, err := r.Serving()
	s.must(err)
	s.require(term.ReadLimit() == 1, "the record is gone")
	s.require(len(m.leader().manager.Status()[0].Followers) == 0, "the destination counts as a learner")
	_, err = s.node(2).process.attachRing(m.id)
	s.wantError(err, ErrClosed)
}

func TestLogMessagesNameTheStream(t *testing.T) {
	e := newElections(t, false)
	core, logs := observer.New(zap.WarnLevel)
	manager := e.sim.node(2).process.manager
	manager.opts.Logger = zap.New(core)
	manager.MarkDamaged(e.id)
	e.markRecovering(2)
	manager.Discard(e.id)
	named := logs.FilterField(zap.String("tenant", "t")).FilterField(zap.String("stream", e.topic().FullName()))
	e.sim.require(named.Len() == 1, fmt.Sprint("the messages are ", logs.All()))
}
