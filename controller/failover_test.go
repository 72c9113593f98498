package controller

import (
	"cmp"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

type brokerSet = []ids.BrokerID

// testFleet is the metadata of a cluster with one topic. Every command passes through the log encoding.
type testFleet struct {
	*state
	t *testing.T
}

// newTestFleet registers brokers 1 to nodes and creates a topic with the given replica sets, if there are any.
func newTestFleet(t *testing.T, nodes int, level string, sets ...brokerSet) testFleet {
	f := testFleet{newState(metadata.NewImage(nil)), t}
	f.run(errcode.OK, metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest})
	f.run(errcode.OK, metadata.Bootstrap{ClusterID: "c", Tenant: "default", Namespace: "default"})
	for b := range ids.BrokerID(nodes) {
		f.run(errcode.OK, f.registration(b+1))
	}
	if len(sets) > 0 {
		f.createAssigned(level, sets...)
	}
	return f
}

func (f testFleet) createAssigned(level string, sets ...brokerSet) {
	n := newTestTopic(1, "t")
	n.Durable, n.Assignment = true, sets
	if level != "" {
		n.Overrides = map[string]string{metadata.ConfigConsistency: level}
	}
	f.run(errcode.OK, metadata.CreateTopics{Topics: []metadata.NewTopic{n}})
}

func (f testFleet) run(want errcode.Kind, cmd metadata.Command) {
	f.t.Helper()
	next, res := Execute(f.image, cmd)
	for _, item := range res.Items {
		res.Err = cmp.Or(res.Err, item.Err)
	}
	if errcode.Of(res.Err) != want {
		f.t.Fatalf("%+v: got %v, want %v", cmd, res.Err, want)
	}
	err := f.applyEntry(next.Version(), mustEncodeEntry(f.image, next))
	if err != nil || !reflect.DeepEqual(f.image.SortedTopics(), next.SortedTopics()) ||
		!reflect.DeepEqual(f.image.Nodes(), next.Nodes()) || !f.image.Tiering().Equal(next.Tiering()) {
		f.t.Fatalf("%+v: the log entry does not reproduce the image: %v", cmd, err)
	}
}

// registration returns the command with which broker b starts after its process was killed.
func (f testFleet) registration(b ids.BrokerID) metadata.RegisterNode {
	n, _ := f.image.Node(b)
	name := fmt.Sprint("n", b)
	return metadata.RegisterNode{
		ID: ids.NodeID(name), PeerAddr: name, NativeAddr: name, Directory: name, Expiry: 1,
		PreviousIncarnation: n.Incarnation, Process: f.image.Version(),
	}
}

// update marks exactly the given brokers as down.
func (f testFleet) update(s suspicions, down ...ids.BrokerID) {
	var cmd metadata.UpdateFleet
	for _, n := range f.image.Nodes() {
		cmd.Nodes = append(cmd.Nodes, metadata.NodeState{
			Broker: n.Broker, Incarnation: n.Incarnation, LiveChanged: n.LiveChanged, Suspects: s[n.Broker],
			Live: len(without(down, n.Broker)) == len(down),
		})
	}
	f.run(errcode.OK, cmd)
}

func (f testFleet) topic() *metadata.Topic { return f.image.TopicByID(topicID(1)) }

// alter proposes a change to partition 0 on behalf of its leader.
func (f testFleet) alter(want errcode.Kind, c metadata.PartitionChange) {
	f.t.Helper()
	p := f.topic().Partitions[0]
	c.Topic, c.Leader, c.Version = topicID(1), cmp.Or(c.Leader, p.Leader), cmp.Or(c.Version, p.Version)
	if c.Replicas == nil {
		c.Replicas = p.Replicas
	}
	f.run(want, metadata.AlterPartitions{Broker: p.Leader, Changes: []metadata.PartitionChange{c}})
}

// expect compares a summary of partition 0 with want.
func (f testFleet) expect(want string) {
	f.t.Helper()
	p := &f.topic().Partitions[0]
	got := fmt.Sprintf("leader %d of %v, epoch %d since %d", p.Leader, p.Replicas, p.Epoch, p.TermStart)
	for i, set := range []brokerSet{p.Target(), p.Withdrawn(), p.Recovering()} {
		if len(set) > 0 {
			got += fmt.Sprintf(", %s %v", []string{"target", "withdrawn", "recovering"}[i], set)
		}
	}
	if reason := f.image.Offline(f.topic(), p); reason != metadata.Online {
		got += ", " + string(reason)
	}
	if got != want {
		f.t.Errorf("got  %s\nwant %s", got, want)
	}
}

// expectDetails compares the fields of partition 0 that expect leaves out with want.
func (f testFleet) expectDetails(want string) {
	f.t.Helper()
	p := &f.topic().Partitions[0]
	names, got := []string{"lagging", "replaced", "remembered", "abandoned"}, []string{}
	for i, set := range []brokerSet{
		p.Lagging(), filter(p.Replicas, p.IsReplaced), filter(p.Replicas, p.RemembersDirectory), p.Abandoned(),
	} {
		if len(set) > 0 {
			got = append(got, fmt.Sprintf("%s %v", names[i], set))
		}
	}
	if p.LeaderComplete() {
		got = append(got, "complete")
	}
	if got := strings.Join(got, ", "); got != want {
		f.t.Errorf("got  %s\nwant %s", got, want)
	}
}

// reboot registers broker b after a power failure, which makes its replicas recovering.
func (f testFleet) reboot(b ids.BrokerID) {
	f.t.Helper()
	cmd := f.registration(b)
	cmd.Rebooted = true
	f.run(errcode.OK, cmd)
}

// stop announces the shutdown of broker b, which keeps its lease.
func (f testFleet) stop(b ids.BrokerID) {
	f.t.Helper()
	f.run(errcode.OK, metadata.StopNode{Broker: b, Incarnation: f.node(b).Incarnation})
}

func (f testFleet) node(b ids.BrokerID) metadata.Node {
	n, _ := f.image.Node(b)
	return n
}

// liveState returns the controller's view of broker b when it has sent a heartbeat.
func (f testFleet) liveState(b ids.BrokerID, suspects ...ids.BrokerID) metadata.NodeState {
	n := f.node(b)
	return metadata.NodeState{Broker: b, Incarnation: n.Incarnation, LiveChanged: n.LiveChanged, Live: true, Suspects: suspects}
}

func (f testFleet) report(states ...metadata.NodeState) {
	f.t.Helper()
	f.run(errcode.OK, metadata.UpdateFleet{Nodes: states})
}

func TestFastFailover(t *testing.T) {
	for name, c := range map[string]struct {
		level  string
		s      suspicions
		leader ids.BrokerID
	}{
		"both followers":            {"quorum", suspicions{2: {1}, 3: {1}}, 2},
		"one follower":              {"quorum", suspicions{2: {1}}, 1},
		"leader reports itself":     {"quorum", suspicions{1: {1}, 2: {1}}, 1},
		"one follower and a spare":  {"quorum", suspicions{2: {1}, 4: {1}}, 1},
		"both followers are dead":   {"quorum", suspicions{1: {2, 3}}, 1},
		"no replica has a majority": {"quorum", suspicions{2: {1, 3}, 3: {1}}, 1},
		"leader cannot fence":       {"quorum", suspicions{1: {2}, 3: {1}}, 3},
		"protected by the lease":    {"leader", suspicions{2: {1}, 3: {1}}, 1},
	} {
		f := newTestFleet(t, 4, c.level, brokerSet{1, 2, 3})
		f.update(c.s)
		if p := f.topic().Partitions[0]; p.Leader != c.leader || len(p.Replicas) != 3 || p.HasCopy(4) {
			t.Errorf("%s: got %+v, want leader %d of the same replicas", name, p, c.leader)
		}
	}
}

func TestFailoverSpreadsLeadersAndReplacesDeadSuccessor(t *testing.T) {
	all := brokerSet{1, 2, 3, 4, 5}
	f := newTestFleet(t, 5, "quorum", all, all, all, all)
	f.update(nil, 1)
	for _, b := range all[1:] {
		if got := f.image.Load(b).Leaders; got != 1 {
			t.Errorf("broker %d leads %d shards, want 1", b, got)
		}
	}
	f.update(suspicions{3: {1, 2}, 4: {1, 2}, 5: {1, 2}}, 1)
	f.expect("leader 3 of [1 2 3 4 5], epoch 2 since 2")
}

func TestLeaderShardWaitsForPromotableFollower(t *testing.T) {
	f := newTestFleet(t, 3, "leader", brokerSet{1, 2, 3})
	f.alter(errcode.OK, metadata.PartitionChange{Withdrawn: brokerSet{2}})
	f.update(nil, 1, 3)
	f.expect("leader 1 of [1 2 3], epoch 0 since 0, withdrawn [2], leader_down")
	f.run(errcode.OK, f.registration(3))
	f.expect("leader 3 of [1 2 3], epoch 1 since 1, withdrawn [2]")
}

func TestEphemeralShardIsPlacedAfresh(t *testing.T) {
	f := newInMemoryFleet(t, 2)
	f.update(nil, 1)
	f.expect("leader 2 of [2], epoch 1 since 1")
}

func TestAbandonShard(t *testing.T) {
	abandon := metadata.AbandonShard{Topic: topicID(1)}
	f := newTestFleet(t, 2, "", brokerSet{1})
	f.run(errcode.PolicyViolation, abandon)
	f.update(nil, 1)
	f.expect("leader 1 of [1], epoch 0 since 0, leader_down")
	f.run(errcode.OK, abandon)
	f.run(errcode.OK, f.registration(1))
	f.expect("leader 2 of [2], epoch 1 since 1")

	f = newTestFleet(t, 4, "", brokerSet{1, 2, 3})
	f.update(nil, 1)
	f.run(errcode.PolicyViolation, abandon)
	f.update(nil, 1, 2)
	f.expect("leader 3 of [1 2 3], epoch 2 since 2, no_majority")
	f.run(errcode.OK, abandon)
	f.expect("leader 3 of [3], epoch 3 since 3")
}

func TestLeaseReadsDelayCacheFailover(t *testing.T) {
	f := newTestFleet(t, 3, "")
	cmd := f.registration(1)
	cmd.LeaseReads = true
	f.run(errcode.OK, cmd)
	cache := metadata.Cache{ID: topicID(1), Shards: 1, ReplicationFactor: 3, Consistency: metadata.ConsistencyQuorum}
	f.run(errcode.OK, metadata.CreateTopics{Topics: []metadata.NewTopic{metadata.CacheTopic(&cache)}})
	f.update(suspicions{2: {1}, 3: {1}})
	f.expect("leader 1 of [1 2 3], epoch 0 since 0")
	f.update(nil, 1)
	f.expect("leader 2 of [1 2 3], epoch 1 since 1")
}

// A new epoch under the same leader can make a librdkafka consumer skip records.
// See "Events that raise the leader epoch" in docs/design/replication.md.
func TestLossOfFollowerKeepsEpoch(t *testing.T) {
	for _, zone := range []string{"", "b"} {
		for _, lose := range []func(testFleet){
			func(f testFleet) { f.update(nil, 2) },
			func(f testFleet) { f.run(errcode.OK, metadata.StopNode{Broker: 2, Incarnation: 2}) },
		} {
			f := newTestFleet(t, 3, "", brokerSet{1, 2, 3})
			cmd := f.registration(2)
			cmd.Rack, cmd.Clean = zone, true
			f.run(errcode.OK, cmd)
			lose(f)
			f.expect("leader 1 of [1 2 3], epoch 0 since 0")
		}
	}
}

func TestFailoverPrefersTheHealthiestReplica(t *testing.T) {
	for name, weaken := range map[string]func(testFleet){
		"lagging":    func(f testFleet) { f.alter(errcode.OK, metadata.PartitionChange{Lagging: brokerSet{2}}) },
		"recovering": func(f testFleet) { f.reboot(2) },
		"stopping":   func(f testFleet) { f.stop(2) },
		"draining":   func(f testFleet) { f.run(errcode.OK, metadata.DrainNode{ID: "n2", Draining: true}) },
		"replaced": func(f testFleet) {
			f.startOn(2, "new", 0)
			f.reboot(3)
			f.alter(errcode.OK, metadata.PartitionChange{Recovering: brokerSet{2, 3}})
		},
	} {
		f := newTestFleet(t, 3, "quorum", brokerSet{1, 2, 3})
		weaken(f)
		f.update(nil, 1)
		if got := f.topic().Partitions[0].Leader; got != 3 {
			t.Errorf("broker 2 is %s, but broker %d leads", name, got)
		}
	}
}

func TestRecoveringFollowerOfALeaderShardIsNotPromoted(t *testing.T) {
	f := newTestFleet(t, 2, "leader", brokerSet{1, 2})
	f.alter(errcode.OK, metadata.PartitionChange{Recovering: brokerSet{2}})
	f.update(nil, 1)
	f.expect("leader 1 of [1 2], epoch 0 since 0, recovering [2], leader_down")
}

func TestFailoverPutsTheNewLeaderInSyncAndTheOldOneOutOfSync(t *testing.T) {
	f := newTestFleet(t, 3, "quorum", brokerSet{1, 2, 3})
	f.alter(errcode.OK, metadata.PartitionChange{Lagging: brokerSet{2, 3}})
	f.update(nil, 1)
	f.expect("leader 2 of [1 2 3], epoch 1 since 1")
	f.expectDetails("lagging [3 1]")
}

func TestSuccessorOfACompleteLeaderIsNotKnownToBeComplete(t *testing.T) {
	f := newTestFleet(t, 5, "quorum", brokerSet{1, 2, 3, 4, 5})
	f.alter(errcode.OK, metadata.PartitionChange{Recovering: brokerSet{5}, LeaderComplete: true})
	f.alter(errcode.OK, metadata.PartitionChange{Recovering: brokerSet{5}, NewTerm: true})
	f.expectDetails("replaced [5], complete")
	f.update(nil, 1)
	f.expectDetails("lagging [1], replaced [5]")
}

func TestIsolatedLeaderIsReplacedOnlyByAnAvailableBroker(t *testing.T) {
	f := newTestFleet(t, 3, "quorum", brokerSet{1, 2, 3})
	f.stop(3)
	f.update(suspicions{1: {2}, 3: {1}})
	f.expect("leader 1 of [1 2 3], epoch 0 since 0")
	if !f.node(1).Available() {
		t.Error("the leader became unavailable without a failover")
	}
	f.update(suspicions{2: {1}, 3: {1}})
	f.expect("leader 2 of [1 2 3], epoch 1 since 1")
	if n := f.node(1); !n.Live || !n.Unreachable {
		t.Errorf("the isolated leader is %+v, want it live and unreachable", n)
	}
}

func TestOutdatedNodeStateIsIgnored(t *testing.T) {
	for name, tc := range map[string]struct {
		meanwhile func(testFleet)
		applies   bool
	}{
		"nothing":  {func(testFleet) {}, true},
		"restart":  {func(f testFleet) { f.run(errcode.OK, f.registration(3)) }, false},
		"returned": {func(f testFleet) { f.update(nil, 3); f.update(nil) }, false},
	} {
		t.Run(name+"/expiry", func(t *testing.T) {
			f := newTestFleet(t, 3, "")
			expired := f.liveState(3)
			expired.Live = false
			tc.meanwhile(f)
			if f.report(expired); f.node(3).Live == tc.applies {
				t.Errorf("got %+v", f.node(3))
			}
		})
		t.Run(name+"/suspicion", func(t *testing.T) {
			f := newTestFleet(t, 3, "quorum", brokerSet{1, 2, 3})
			suspicion := f.liveState(3, 1)
			tc.meanwhile(f)
			f.report(f.liveState(1), f.liveState(2, 1), suspicion)
			if leader := f.topic().Partitions[0].Leader; (leader != 1) != tc.applies {
				t.Errorf("broker %d leads", leader)
			}
		})
	}
}

func TestHeartbeatDoesNotBringBackANodeThatHasLeft(t *testing.T) {
	for name, tc := range map[string]struct {
		before          func(testFleet)
		live, available bool
	}{
		"down":             {func(f testFleet) { f.update(nil, 2) }, true, true},
		"stopping":         {func(f testFleet) { f.stop(2) }, true, false},
		"expired_stopping": {func(f testFleet) { f.stop(2); f.update(nil, 2) }, false, false},
		"removed":          {func(f testFleet) { f.update(nil, 2); f.run(errcode.OK, metadata.RemoveNode{ID: "n2"}) }, false, false},
	} {
		f := newTestFleet(t, 2, "")
		tc.before(f)
		f.report(f.liveState(2))
		if n := f.node(2); n.Live != tc.live || n.Available() != tc.available {
			t.Errorf("%s: got %+v, want live %v and available %v", name, n, tc.live, tc.available)
		}
	}
}

func TestReturnOfAnEmptyBrokerSchedulesARebalance(t *testing.T) {
	for b, want := range map[ids.BrokerID]metadata.RebalanceState{1: metadata.RebalanceIdle, 2: metadata.RebalancePending} {
		f := newTestFleet(t, 2, "", brokerSet{1})
		f.update(nil, b)
		f.update(nil)
		if got := f.image.MoveControl().Rebalance; got != want {
			t.Errorf("after broker %d has returned, the rebalance is %v, want %v", b, got, want)
		}
	}
}

func TestOnlyAStrandedShardCanBeAbandoned(t *testing.T) {
	down := func(brokers ...ids.BrokerID) func(testFleet) {
		return func(f testFleet) { f.update(nil, brokers...) }
	}
	for name, tc := range map[string]struct {
		level    string
		pending  metadata.Features
		fail     func(testFleet)
		stranded bool
	}{
		"quorum/minority_down":   {"quorum", 0, down(1), false},
		"quorum/majority_down":   {"quorum", 0, down(2, 3), true},
		"quorum/majority_stops":  {"quorum", 0, func(f testFleet) { f.stop(2); f.stop(3) }, false},
		"quorum/one_disk_lost":   {"quorum", 0, func(f testFleet) { f.startOn(2, "new", 0) }, false},
		"quorum/two_disks_lost":  {"quorum", 0, func(f testFleet) { f.startOn(2, "new", 0); f.startOn(3, "new", 0) }, true},
		"reported/minority_down": {"quorum", metadata.AllFeatures, down(3), false},
		"reported/majority_down": {"quorum", metadata.AllFeatures, down(2, 3), true},
		"leader/followers_down":  {"leader", 0, down(2, 3), false},
		"leader/followers_withdrawn": {"leader", 0, func(f testFleet) {
			f.alter(errcode.OK, metadata.PartitionChange{Withdrawn: brokerSet{2, 3}})
			f.update(nil, 1)
		}, true},
		"leader/successor_unreachable": {"leader", 0, func(f testFleet) {
			f.alter(errcode.OK, metadata.PartitionChange{Withdrawn: brokerSet{2}})
			expired, unreachable := f.liveState(1), f.liveState(3)
			expired.Live, unreachable.Unreachable = false, true
			f.report(expired, unreachable)
			f.expect("leader 1 of [1 2 3], epoch 0 since 0, withdrawn [2], leader_down")
		}, false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newTestFleet(t, 3, "")
			b := metadata.NewBuilder(f.image)
			b.SetFeatures(metadata.AllFeatures &^ tc.pending)
			f.image = b.Build(f.image.Version())
			f.createAssigned(tc.level, brokerSet{1, 2, 3})
			tc.fail(f)
			if got := Stranded(f.image, f.topic(), &f.topic().Partitions[0]); got != tc.stranded {
				t.Errorf("Stranded is %v", got)
			}
			abandon := metadata.AbandonShard{Topic: topicID(1)}
			if !tc.stranded {
				f.reject(errcode.PolicyViolation, "without losing records", abandon)
				return
			}
			f.run(errcode.OK, abandon)
			if got := f.image.Offline(f.topic(), &f.topic().Partitions[0]); got != metadata.Online {
				t.Errorf("the shard is still offline: %s", got)
			}
		})
	}
}

func TestAbandonedQuorumShardFencesAllSurvivors(t *testing.T) {
	f := newTestFleet(t, 5, "quorum", brokerSet{1, 2, 3, 4, 5})
	f.update(nil, 3, 4, 5)
	f.run(errcode.OK, metadata.AbandonShard{Topic: topicID(1)})
	f.expect("leader 2 of [1 2], epoch 1 since 1, recovering [1 2]") // it leads fewer shards
	f.expectDetails("abandoned [3 4 5]")
}

func TestAbandonedShardForgetsTheLostDirectories(t *testing.T) {
	f := newTestFleet(t, 3, "quorum", brokerSet{1, 2, 3})
	f.startOn(2, "new", 0)
	f.startOn(3, "new", 0)
	f.expectDetails("lagging [2 3], replaced [2 3], remembered [2 3]")
	f.run(errcode.OK, metadata.AbandonShard{Topic: topicID(1)})
	f.expectDetails("lagging [2 3], replaced [2 3], complete")
}

func TestAbandonMakesLearnersReplicas(t *testing.T) {
	f := newTestFleet(t, 3, "leader", brokerSet{1, 2})
	f.reassign(errcode.OK, 3, 1)
	f.alter(errcode.OK, metadata.PartitionChange{Withdrawn: brokerSet{2}})
	f.update(nil, 1)
	f.run(errcode.OK, metadata.AbandonShard{Topic: topicID(1)})
	f.expect("leader 2 of [2 3], epoch 1 since 1, withdrawn [3], recovering [2 3]")
	f.expectDetails("lagging [3], replaced [3], abandoned [1], complete")
}

func TestShardStaysAbandonedOnABrokerUntilThatIsAReplicaAgain(t *testing.T) {
	f := newTestFleet(t, 3, "leader", brokerSet{1})
	for _, down := range []brokerSet{{1}, {1, 2}} {
		f.update(nil, down...)
		f.run(errcode.OK, metadata.AbandonShard{Topic: topicID(1)})
	}
	f.update(nil)
	f.reassign(errcode.OK, 3, 1)
	f.expectDetails("abandoned [1 2]")
	f.alter(errcode.OK, metadata.PartitionChange{Replicas: brokerSet{3, 1}})
	f.expectDetails("abandoned [2]")
}
