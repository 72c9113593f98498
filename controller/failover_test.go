package controller

import (
	"cmp"
	"fmt"
	"reflect"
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
		n := newTestTopic(1, "t")
		n.Durable, n.Assignment = true, sets
		if level != "" {
			n.Overrides = map[string]string{metadata.ConfigConsistency: level}
		}
		f.run(errcode.OK, metadata.CreateTopics{Topics: []metadata.NewTopic{n}})
	}
	return f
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

func TestFastFailover(t *testing.T) {
	for name, c := range map[string]struct {
		level  string
		s      suspicions
		leader ids.BrokerID
	}{
		"both followers":            {"quorum", suspicions{2: {1}, 3: {1}}, 2},
		"one follower":              {"quorum", suspicions{2: {1}}, 1},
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
	f := newTestFleet(t, 2, "")
	ref := metadata.TopicRef{ID: topicID(1), Tenant: "default", Namespace: "default", Name: "s"}
	f.run(errcode.OK, metadata.CreateStreams{Streams: []metadata.NewStream{{TopicRef: ref, Shards: 1, ReplicationFactor: 1}}})
	f.expect("leader 1 of [1], epoch 0 since 0")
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

// A new epoch under the same leader can make a librdkafka consumer skip records; see docs/known-issues.md.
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
