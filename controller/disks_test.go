package controller

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/felixlog/felix/controller/placement"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

type diskLevels = map[ids.BrokerID]metadata.DiskLevel

func (f testFleet) createTopic(partitions int32, factor int16) {
	f.t.Helper()
	n := newTestTopic(1, "t")
	n.Durable, n.Partitions, n.ReplicationFactor = true, partitions, factor
	f.run(errcode.OK, metadata.CreateTopics{Topics: []metadata.NewTopic{n}})
}

func (f testFleet) joinZones(zones ...string) {
	for i, zone := range zones {
		r := f.registration(ids.BrokerID(i + 1))
		r.Rack = zone
		f.run(errcode.OK, r)
	}
}

func TestNewReplicasAvoidDisksThatAreLowOnSpace(t *testing.T) {
	for name, tt := range map[string]struct {
		zones             []string
		low               brokerSet
		replicas, leaders []int
	}{
		"others can take them": {[]string{"", "", "", "", ""}, brokerSet{4, 5}, []int{12, 12, 12, 0, 0}, []int{4, 4, 4, 0, 0}},
		"too few others":       {[]string{"", "", "", ""}, brokerSet{3, 4}, []int{12, 12, 6, 6}, []int{3, 3, 3, 3}},
		"all are low":          {[]string{"", "", ""}, brokerSet{1, 2, 3}, []int{12, 12, 12}, []int{4, 4, 4}},
		"zones come first":     {[]string{"a", "a", "b", "c"}, brokerSet{4}, []int{6, 6, 12, 12}, []int{4, 4, 4, 0}},
	} {
		t.Run(name, func(t *testing.T) {
			f, levels := newTestFleet(t, 0, ""), diskLevels{}
			f.joinZones(tt.zones...)
			for _, b := range tt.low {
				levels[b] = metadata.DiskLow
			}
			f.run(errcode.OK, metadata.SetDiskLevels{Levels: levels})
			f.joinZones(tt.zones...) // the levels outlast a restart
			f.createTopic(12, 3)
			for i := range tt.zones {
				if got := f.image.Load(ids.BrokerID(i + 1)); got.Replicas != tt.replicas[i] || got.Leaders != tt.leaders[i] {
					t.Errorf("broker %d has %+v, want %d replicas and %d leaders", i+1, got, tt.replicas[i], tt.leaders[i])
				}
			}
		})
	}
}

// diskModel gives sizes to the partitions of a fleet's topic, and to its brokers' disks.
type diskModel struct {
	testFleet
	sizes, capacity, other []int64 // the last two by broker ID - 1
}

func (m diskModel) reports() map[ids.BrokerID]placement.Disk {
	disks := map[ids.BrokerID]placement.Disk{}
	for i, capacity := range m.capacity {
		b, d := ids.BrokerID(i+1), placement.Disk{TotalBytes: capacity, DataBytes: 1}
		if i < len(m.other) {
			d.UsedBytes = m.other[i]
		}
		for j, p := range m.topic().Partitions {
			if slices.Contains(p.Replicas, b) && m.sizes[j] > 0 {
				d.UsedBytes, d.DataBytes = d.UsedBytes+m.sizes[j], d.DataBytes+m.sizes[j]
				d.Largest = append(d.Largest, placement.ReplicaSize{Shard: m.topic().Shard(int32(j)), Bytes: m.sizes[j]})
			}
		}
		slices.SortStableFunc(d.Largest, func(a, b placement.ReplicaSize) int { return int(b.Bytes - a.Bytes) })
		disks[b] = d
	}
	return disks
}

// planWith records the levels of disks and returns the plan.
func (m diskModel) planWith(disks map[ids.BrokerID]placement.Disk) *placement.Plan {
	levels := diskLevels{}
	for b, d := range disks {
		n, _ := m.image.Node(b)
		levels[b] = d.Level(n.DiskLevel)
	}
	m.run(errcode.OK, metadata.SetDiskLevels{Levels: levels})
	return placement.New(m.image, placement.Conditions{Disks: disks})
}

// settle runs moves until none is left. Every other plan uses the reports from before the latest moves ended. It fails if
// a move takes a disk above the limit, or brings a replica back.
func (m diskModel) settle(rnd *rand.Rand) (last *placement.Plan) {
	left, disks := map[[2]int32]bool{}, m.reports()
	for round := range 1000 {
		if round%2 == 0 {
			disks = m.reports()
		}
		if last = m.planWith(disks); len(last.Moves)+last.InFlight == 0 && round%2 == 0 {
			return last
		}
		m.run(errcode.OK, metadata.MoveShards{Moves: last.Admit(m.image, testLimits), Limits: testLimits})
		var received brokerSet
		m.finishSomeMoves(rnd, func(i int32, p *metadata.Partition) {
			for _, to := range without(p.Target(), p.Replicas...) {
				if received = append(received, to); left[[2]int32{i, int32(to)}] {
					m.t.Errorf("partition %d returns to broker %d", i, to)
				}
			}
			for _, from := range without(p.Replicas, p.Target()...) {
				left[[2]int32{i, int32(from)}] = p.MoveReason() == metadata.MoveDisk
			}
		})
		for _, to := range received {
			if d := m.reports()[to]; d.UsedBytes*100 > d.TotalBytes*placement.LowPercent {
				m.t.Fatalf("a move has filled %d of %d bytes of broker %d", d.UsedBytes, d.TotalBytes, to)
			}
		}
	}
	m.t.Fatal("the moves do not end")
	return nil
}

// finishSomeMoves completes half of the moves whose new replicas are live, and calls before for each.
func (m diskModel) finishSomeMoves(rnd *rand.Rand, before func(int32, *metadata.Partition)) {
	b := metadata.NewBuilder(m.image)
	for i := range int32(len(m.topic().Partitions)) {
		e := newPartitionEditor(b)
		_ = e.edit(topicID(1), i, func(_ *metadata.Topic, p *metadata.Partition) error {
			learners := without(p.Target(), p.Replicas...)
			if !p.Moving() || rnd.IntN(2) == 0 || len(filter(learners, e.live)) < len(learners) {
				return nil
			}
			before(i, p)
			p.Replicas, p.Leader = p.Target(), filter(p.Target(), e.live)[0]
			finishTarget(p)
			return nil
		})
		e.flush()
	}
	m.image = b.Build(m.image.Version() + 1)
}

// rebuild runs the moves for the given lost brokers until none is left, and returns the last plan. A report lists only five
// replicas, and is used for three plans. It fails if a rebuild or a drain takes a disk above its limit.
func (m diskModel) rebuild(rnd *rand.Rand, lost ...ids.BrokerID) (last *placement.Plan) {
	c := placement.Conditions{Lost: lost}
	for round := range 3000 {
		fresh := round%3 == 0
		if fresh {
			c.Reported, c.Disks = m.image, m.reports()
			for b, d := range c.Disks {
				if len(d.Largest) > 5 {
					d.Largest, d.OtherMaxBytes = d.Largest[:5], d.Largest[5].Bytes
				}
				if c.Disks[b] = d; slices.Contains(lost, b) {
					delete(c.Disks, b)
				}
			}
		}
		if last = placement.New(m.image, c); len(last.Moves)+last.InFlight == 0 && fresh {
			return last
		}
		m.run(errcode.OK, metadata.MoveShards{Moves: last.Admit(m.image, testLimits), Limits: testLimits})
		var received brokerSet
		m.finishSomeMoves(rnd, func(_ int32, p *metadata.Partition) {
			received = append(received, without(p.Target(), p.Replicas...)...)
		})
		for _, to := range received {
			if d := m.reports()[to]; d.UsedBytes*100 > d.TotalBytes*placement.CriticalPercent {
				m.t.Fatalf("a copy has filled %d of %d bytes of broker %d", d.UsedBytes, d.TotalBytes, to)
			}
		}
	}
	m.t.Fatal("the moves do not end")
	return nil
}

func TestSimRebuildsAndDrainsFillNoDiskAndContinueWhenThereIsSpace(t *testing.T) {
	testutil.SlowWithRace(t)
	waited := 0
	for _, seed := range testutil.SimSeeds(t, 60, 8) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			const brokers, partitions = 5, 40
			rnd := rand.New(rand.NewPCG(seed, 0))
			m := diskModel{testFleet: newTestFleet(t, brokers, ""), capacity: make([]int64, brokers)}
			m.createTopic(partitions, 3)
			for range partitions {
				m.sizes = append(m.sizes, 100+rnd.Int64N(40)*rnd.Int64N(30))
			}
			disks := m.reports()
			for i := range m.capacity {
				m.capacity[i] = disks[ids.BrokerID(i+1)].UsedBytes * 100 / (60 + rnd.Int64N(30))
			}
			for step := range 6 {
				b, fails := ids.BrokerID(1+rnd.IntN(brokers)), rnd.IntN(2) == 0
				drain := metadata.DrainNode{ID: m.registration(b).ID, Draining: true}
				var lost brokerSet
				if fails {
					lost = brokerSet{b}
					m.update(nil, b)
				} else {
					m.run(errcode.OK, drain)
				}
				plan := m.rebuild(rnd, lost...)
				waited += len(plan.Waiting)
				prefers := func(p metadata.Partition) bool { return p.Replicas[0] == b && !fails }
				if len(plan.Waiting) != m.image.Copies(b) || slices.ContainsFunc(m.topic().Partitions, prefers) {
					t.Fatalf("broker %d has %+v, and %d partitions wait", b, m.image.Load(b), len(plan.Waiting))
				}
				if step == 5 {
					for i := range m.capacity {
						m.capacity[i] *= 10
					}
					if plan := m.rebuild(rnd, lost...); len(plan.Unplaceable) > 0 || m.image.Copies(b) > 0 {
						t.Errorf("with larger disks, %v still lack a replica", plan.Unplaceable)
					}
				}
				drain.Draining = false
				m.run(errcode.OK, drain)
				m.update(nil)
				m.run(errcode.OK, metadata.FinishRebalance{Nodes: m.image.Nodes()})
			}
		})
	}
	if waited == 0 {
		t.Error("no partition ever waited for space")
	}
}

func TestUnlistedReplicaKeepsItsSizeAfterAMoveToABrokerWithSmallReplicas(t *testing.T) {
	before := newTestFleet(t, 5, "leader", brokerSet{1, 2, 3})
	after := newTestFleet(t, 5, "leader", brokerSet{1, 2, 4})
	for name, small := range map[string]ids.BrokerID{"reports before the move": 4, "reports after the move": 3} {
		disks := map[ids.BrokerID]placement.Disk{5: {TotalBytes: 1000, UsedBytes: 850}}
		for b := ids.BrokerID(1); b <= 4; b++ {
			disks[b] = placement.Disk{TotalBytes: 1000, OtherMaxBytes: 100}
		}
		disks[small] = placement.Disk{TotalBytes: 1000, OtherMaxBytes: 10}
		c := placement.Conditions{Disks: disks, Reported: before.image}
		if bytes, ok := placement.HasSpace(after.image, c, after.topic().Shard(0), 5); bytes != 100 || ok {
			t.Errorf("%s: got %d bytes and %v, want 100 bytes that do not fit", name, bytes, ok)
		}
	}
}

func TestRebuildSpendsTheLastSpaceOnTheShardsThatNeedItMost(t *testing.T) {
	for name, tt := range map[string]struct {
		minInSync        string
		other, dataBytes int64 // on the only possible destination, of 1000 bytes
		want             []int32
	}{
		"fewest copies first":         {"1", 750, 500, []int32{2, 1}},
		"nothing fits":                {"1", 895, 500, nil},
		"unwritable ones use 95 %":    {"2", 845, 500, []int32{2}},
		"crowded laptop":              {"1", 950, 1, []int32{1}},
		"the data was not reported":   {"1", 950, 0, nil},
		"the data would be too large": {"1", 950, 35, nil},
	} {
		t.Run(name, func(t *testing.T) {
			m := diskModel{
				testFleet: newTestFleet(t, 5, "leader", brokerSet{1, 2, 3}, brokerSet{1, 2, 3}, brokerSet{1, 3, 5}),
				sizes:     []int64{100, 10, 100}, capacity: []int64{1000, 1, 1000, 1000, 1000}, other: []int64{0, 0, 0, tt.other},
			}
			m.run(errcode.OK, metadata.SetTopicConfigs{Topics: []metadata.TopicConfigChange{{
				Topic: metadata.TopicRef{ID: topicID(1)}, Changes: []kafkaconfig.ConfigChange{{Name: "min.insync.replicas", Value: tt.minInSync}},
			}}})
			m.update(nil, 3, 5)
			disks := m.reports()
			d := disks[4]
			d.DataBytes, disks[2] = tt.dataBytes, placement.Disk{TotalBytes: 100, UsedBytes: 100}
			disks[4] = d
			plan := placement.New(m.image, placement.Conditions{Lost: brokerSet{3, 5}, Disks: disks})
			var moved []int32
			for _, move := range plan.Moves {
				moved = append(moved, move.Partition)
			}
			if !slices.Equal(moved, tt.want) || len(plan.Waiting) == 0 {
				t.Errorf("got %+v", plan)
			}
		})
	}
}

func TestRaisedReplicationFactorCopiesOnlyWhatFits(t *testing.T) {
	m := diskModel{
		testFleet: newTestFleet(t, 3, "quorum", brokerSet{1}, brokerSet{1}),
		sizes:     []int64{300, 300}, capacity: []int64{1000, 1000, 500},
	}
	m.run(errcode.OK, metadata.UpdateStream{Stream: metadata.TopicRef{ID: topicID(1)}, ReplicationFactor: 3})
	plan := m.planWith(m.reports())
	if plan.InFlight > 0 || len(plan.Moves) != 1 || len(plan.Moves[0].To) != 3 || len(plan.Waiting) != 1 {
		t.Errorf("got %+v, want one partition to get three replicas and the other to keep one", plan)
	}
}

func TestEveryMissingCopyCountsTowardTheSpaceThatAShardWaitsFor(t *testing.T) {
	for name, tt := range map[string]struct {
		consistency string
		capacity    []int64
		want        int64
	}{
		"no copy fits":              {"leader", []int64{1000, 100, 100}, 600},
		"one copy fits":             {"leader", []int64{1000, 1000, 100}, 300},
		"that would make it a pair": {"quorum", []int64{1000, 1000, 100}, 600},
		"a further broker is full":  {"leader", []int64{1000, 100, 100, 100}, 600},
	} {
		t.Run(name, func(t *testing.T) {
			fleet := newTestFleet(t, len(tt.capacity), tt.consistency, brokerSet{1})
			m := diskModel{testFleet: fleet, sizes: []int64{300}, capacity: tt.capacity}
			m.run(errcode.OK, metadata.UpdateStream{Stream: metadata.TopicRef{ID: topicID(1)}, ReplicationFactor: 3})
			plan := m.planWith(m.reports())
			if len(plan.Waiting) != 1 || plan.Waiting[0].Bytes != tt.want || plan.WaitingBytes != 300 {
				t.Errorf("got %+v, want it to wait for %d bytes", plan, tt.want)
			}
		})
	}
}

func TestDiskIsCrowdedOnlyIfARebalanceWouldRelieveIt(t *testing.T) {
	for name, tt := range map[string]struct {
		other []int64
		want  brokerSet
	}{
		"another disk has space": {[]int64{450, 480}, brokerSet{1}},
		"no replica fits there":  {[]int64{450, 650}, nil},
		"no disk is low":         {[]int64{0, 0}, nil},
		"the low disk has fewer": {[]int64{0, 750}, nil},
	} {
		t.Run(name, func(t *testing.T) {
			one, two := brokerSet{1}, brokerSet{2}
			m := diskModel{
				testFleet: newTestFleet(t, 2, "", one, one, one, one, two), sizes: []int64{100, 100, 100, 100, 100},
				capacity: []int64{1000, 1000}, other: tt.other,
			}
			c := placement.Conditions{Disks: m.reports()}
			m.run(errcode.OK, metadata.StartRebalance{Unpin: true})
			m.planWith(c.Disks)
			if got := placement.Crowded(m.image, c); got != nil {
				t.Errorf("during a rebalance: got %v", got)
			}
			m.run(errcode.OK, metadata.FinishRebalance{Nodes: m.image.Nodes()})
			if got := placement.Crowded(m.image, c); !slices.Equal(got, tt.want) {
				t.Errorf("got %v, want %v", got, tt.want)
			}
		})
	}
}

func TestDiskThatOnlyAnotherZoneCouldFreeSaysSo(t *testing.T) {
	m := diskModel{testFleet: newTestFleet(t, 0, ""), sizes: []int64{10}, capacity: []int64{1000, 1000, 1000, 1000}}
	m.joinZones("a", "b", "c", "a")
	m.createTopic(1, 3)
	m.other = []int64{0, 930}
	if plan := m.planWith(m.reports()); len(plan.Moves) > 0 || len(plan.Overfull) != 1 || !plan.Overfull[0].WrongZone {
		t.Errorf("got %+v", plan)
	}
}

func TestRebalanceNamesTheBrokerThatItSparesForItsDisk(t *testing.T) {
	m := diskModel{
		testFleet: newTestFleet(t, 2, "", brokerSet{1}, brokerSet{1}), sizes: []int64{1, 1},
		capacity: []int64{1000, 1000}, other: []int64{850, 850},
	}
	m.run(errcode.OK, metadata.StartRebalance{Unpin: true})
	if plan := m.planWith(m.reports()); len(plan.Moves) > 0 || !slices.Equal(plan.Spared, brokerSet{2}) {
		t.Errorf("got %+v", plan)
	}
}

func TestMovesFreeCriticalDisksWithoutFillingOthers(t *testing.T) {
	testutil.SlowWithRace(t)
	for seed := range uint64(40) {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			rnd := rand.New(rand.NewPCG(seed, 0))
			m := diskModel{testFleet: newTestFleet(t, 0, ""), capacity: []int64{8000, 12_000, 20_000, 45_000, 45_000, 60_000}}
			zones := []string{"", "", "", "", "", ""}
			if seed%2 == 0 {
				zones = []string{"a", "b", "c", "a", "b", "c"}
			}
			m.joinZones(zones...)
			m.createTopic(40, 3)
			for range 40 {
				m.sizes = append(m.sizes, 100+rnd.Int64N(40)*rnd.Int64N(60))
			}
			before := m.reports()
			if seed%4 < 2 {
				m.run(errcode.OK, metadata.StartRebalance{})
			}
			if plan := m.settle(rnd); len(plan.Overfull) > 0 {
				t.Errorf("%+v stay", plan.Overfull)
			}
			for b, d := range m.reports() {
				wasCritical := before[b].UsedBytes*100 > d.TotalBytes*placement.CriticalPercent
				if wasCritical && d.UsedBytes*100 > d.TotalBytes*placement.LowPercent {
					t.Errorf("broker %d still uses %d of %d bytes", b, d.UsedBytes, d.TotalBytes)
				}
			}
			for i, p := range m.topic().Partitions {
				spanned := map[string]bool{}
				for _, b := range p.Replicas {
					spanned[zones[b-1]] = true
				}
				if zones[0] != "" && len(spanned) != 3 {
					t.Errorf("partition %d is on %v", i, p.Replicas)
				}
			}
		})
	}
}

func TestCriticalDiskLosesOnlyItsLargestReplicasThatFit(t *testing.T) {
	for name, tt := range map[string]struct {
		change   func(*diskModel, map[ids.BrokerID]placement.Disk)
		moved    []int32
		overfull bool
	}{
		"the largest suffices":        {moved: []int32{1}},
		"the largest fits nowhere":    {change: usedOf(2, 400), moved: []int32{2}},
		"nothing fits":                {change: usedOf(2, 790), overfull: true},
		"the other disk is unknown":   {change: func(_ *diskModel, d map[ids.BrokerID]placement.Disk) { delete(d, 2) }, overfull: true},
		"the disk is not yet at 90 %": {change: usedOf(1, 900)},
		"a report has deleted topics": {moved: []int32{1}, change: func(_ *diskModel, d map[ids.BrokerID]placement.Disk) {
			d[2] = placement.Disk{TotalBytes: 1000, Largest: []placement.ReplicaSize{{Shard: ids.ShardID{Topic: topicID(9)}, Bytes: 1}}}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			m := diskModel{testFleet: newTestFleet(t, 1, ""), sizes: []int64{150, 500, 300}, capacity: []int64{1000, 1000}}
			m.createTopic(3, 1)
			m.run(errcode.OK, m.registration(2))
			disks := m.reports()
			if tt.change != nil {
				tt.change(&m, disks)
			}
			plan := m.planWith(disks)
			var moved []int32
			for _, move := range plan.Moves {
				moved = append(moved, move.Partition)
			}
			if !slices.Equal(moved, tt.moved) || len(plan.Overfull) > 0 != tt.overfull {
				t.Errorf("got %+v", plan)
			}
			if m.run(errcode.OK, metadata.PausePlacement{Paused: true}); len(plan.Admit(m.image, testLimits)) > 0 {
				t.Error("a move starts while placement is paused")
			}
		})
	}
}

func usedOf(b ids.BrokerID, bytes int64) func(*diskModel, map[ids.BrokerID]placement.Disk) {
	return func(_ *diskModel, disks map[ids.BrokerID]placement.Disk) {
		d := disks[b]
		d.UsedBytes = bytes
		disks[b] = d
	}
}

func TestPinnedReplicaStaysOnACriticalDisk(t *testing.T) {
	m := diskModel{testFleet: newTestFleet(t, 2, "", brokerSet{1}), sizes: []int64{950}, capacity: []int64{1000, 9000}}
	if plan := m.planWith(m.reports()); len(plan.Moves) > 0 || len(plan.Overfull) != 1 || !plan.Overfull[0].Pinned {
		t.Errorf("got %+v", plan)
	}
}

func TestEmptyReplicasLeaveDisksThatAnotherProgramHasFilled(t *testing.T) {
	m := diskModel{
		testFleet: newTestFleet(t, 5, ""), sizes: make([]int64, 10),
		capacity: []int64{1000, 1000, 1000, 1000, 1000}, other: []int64{0, 0, 0, 1000, 1000},
	}
	m.createTopic(10, 3)
	if m.settle(rand.New(rand.NewPCG(1, 0))); m.image.Copies(4)+m.image.Copies(5) > 0 {
		t.Errorf("got %+v", m.topic().Partitions)
	}
}

func TestNewReplicasPreferLowDisksToCriticalOnes(t *testing.T) {
	for _, factor := range []int16{1, 3} {
		f, low, critical := newTestFleet(t, 5, ""), metadata.DiskLow, metadata.DiskCritical
		f.run(errcode.OK, metadata.SetDiskLevels{Levels: diskLevels{1: critical, 2: low, 3: low, 4: critical, 5: low}})
		if f.createTopic(10, factor); f.image.Copies(1)+f.image.Copies(4) > 0 {
			t.Errorf("got %+v", f.topic().Partitions)
		}
	}
}

func TestUnwritableShardMovesToADiskThatIsLowOnSpace(t *testing.T) {
	m := diskModel{
		testFleet: newTestFleet(t, 5, "", brokerSet{1, 4, 5}, brokerSet{1, 2, 5}, brokerSet{3, 4, 5}), sizes: []int64{10, 10, 200},
		capacity: []int64{1000, 1000, 1000, 1000, 1000}, other: []int64{820, 820, 620, 790, 780},
	}
	m.run(errcode.OK, metadata.StartRebalance{Unpin: true})
	m.run(errcode.OK, metadata.FinishRebalance{Nodes: m.image.Nodes()})
	disks := m.reports()
	m.planWith(disks)
	plan := placement.New(m.image, placement.Conditions{Disks: disks, Full: brokerSet{4, 5}, Filled: brokerSet{4, 5}})
	// The second shard has a majority with space, and the third would make another disk critical.
	if len(plan.Moves) != 1 || plan.Moves[0].Partition != 0 || len(without(plan.Moves[0].To, 4, 5)) != 2 {
		t.Errorf("got %+v", plan.Moves)
	}
}

func TestRebalanceWaitsForTheDiskOfANewBroker(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1}, brokerSet{1})
	f.run(errcode.OK, metadata.StartRebalance{Unpin: true})
	if plan := placement.New(f.image, placement.Conditions{Unreported: brokerSet{2}}); len(plan.Moves) > 0 || plan.Balanced {
		t.Errorf("got %+v", plan)
	}
}

func TestDrainFillsNoDisk(t *testing.T) {
	m := diskModel{
		testFleet: newTestFleet(t, 2, "", brokerSet{1}, brokerSet{1}), sizes: []int64{100, 5},
		capacity: []int64{1000, 1000}, other: []int64{0, 944},
	}
	m.run(errcode.OK, metadata.DrainNode{ID: m.registration(1).ID, Draining: true})
	if plan := m.planWith(m.reports()); len(plan.Moves) != 1 || plan.Moves[0].Partition != 1 || len(plan.Unplaceable) != 1 {
		t.Errorf("got %+v", plan)
	}

	// A move that has filled its destination nevertheless ends with the drain.
	m.run(errcode.OK, metadata.MoveShards{Moves: m.planWith(m.reports()).Moves, Limits: testLimits})
	m.run(errcode.OK, metadata.DrainNode{ID: m.registration(1).ID})
	plan := placement.New(m.image, placement.Conditions{Full: brokerSet{2}, Filled: brokerSet{2}})
	if len(plan.Moves) != 1 || plan.Moves[0].Reason != metadata.MoveRollback {
		t.Errorf("got %+v", plan)
	}
}

func TestBrokerThatAFullDiskHasEmptiedGetsReplicasAgain(t *testing.T) {
	f := newTestFleet(t, 2, "", brokerSet{1}, brokerSet{1})
	f.run(errcode.OK, metadata.SetDiskLevels{Levels: diskLevels{2: metadata.DiskCritical}})
	before := f.image.MoveControl().Rebalance
	f.run(errcode.OK, metadata.SetDiskLevels{Levels: diskLevels{2: metadata.DiskNormal}})
	if got := f.image.MoveControl().Rebalance; got != metadata.RebalancePending || before == got {
		t.Errorf("the rebalance was %v, and is %v", before, got)
	}
}
