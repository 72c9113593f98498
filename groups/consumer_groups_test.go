package groups

import (
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

func (h *harness) changeImage(change func(*metadata.Builder)) {
	b := metadata.NewBuilder(h.currentImage())
	change(b)
	h.setImage(b.Build(h.currentImage().Version() + 1))
}

// testConsumer is a member of the test group that subscribes to topic "a".
type testConsumer struct {
	id    string
	epoch int32
	owned consumer.Partitions
}

const testRebalanceTimeout = 2 * time.Minute

func (h *harness) heartbeat(m *testConsumer) error {
	ch := make(chan ConsumerHeartbeatResult, 1)
	h.c.ConsumerHeartbeat(&ConsumerHeartbeatRequest{Key: testKey, Heartbeat: consumer.Heartbeat{
		Client: roster.Client{ID: m.id}, Epoch: m.epoch, RebalanceTimeout: testRebalanceTimeout,
		Topics: []string{"a"}, Owned: &m.owned,
	}}, func(res ConsumerHeartbeatResult) { ch <- res })
	res := receive(h.t, ch)
	if res.Err == nil && res.Assignment != nil {
		m.epoch, m.owned = res.Epoch, *res.Assignment
	}
	return res.Err
}

// wantAssigned sends a heartbeat and checks the number of partitions in the response.
func (h *harness) wantAssigned(m *testConsumer, n int) {
	h.t.Helper()
	if err := h.heartbeat(m); err != nil || len(m.owned) != n {
		h.t.Fatalf("%s has %v, error %v; want %d partitions", m.id, m.owned, err, n)
	}
}

func (h *harness) wantKind(err error, want errcode.Kind) {
	h.t.Helper()
	if errcode.Of(err) != want {
		h.t.Fatalf("got %v, want %v", err, want)
	}
}

// beginHandover returns a member that must revoke two partitions and a member that waits for them.
func (h *harness) beginHandover() (a, b *testConsumer) {
	a, b = &testConsumer{id: "a"}, &testConsumer{id: "b"}
	h.wantAssigned(a, 4)
	h.wantAssigned(b, 0)
	h.wantAssigned(a, 2)
	return a, b
}

func TestDescriptionShowsTheHolderOfRevokedPartitions(t *testing.T) {
	h := newHarness(t)
	a, b := h.beginHandover()
	wantHeld := func(want map[string]int) {
		t.Helper()
		d, err := h.c.DescribeConsumer(testKey)
		got := map[string]int{}
		for _, m := range d.Members {
			got[m.ID] = len(m.Assigned)
		}
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("got %v, %v; want %v", got, err, want)
		}
	}
	wantHeld(map[string]int{"a": 4, "b": 0})
	h.wantAssigned(a, 2)
	h.wantAssigned(b, 2)
	wantHeld(map[string]int{"a": 2, "b": 2})
}

func TestHandoverSurvivesFailover(t *testing.T) {
	h := newHarness(t, func(o *Options) { o.MaxGroupSize = 2 })
	a, b := h.beginHandover()
	before, _ := h.c.DescribeConsumer(testKey)
	h.wantKind(h.heartbeat(&testConsumer{id: "c"}), errcode.GroupMaxSizeReached)
	h.restart()
	if after, err := h.c.DescribeConsumer(testKey); err != nil || !reflect.DeepEqual(before, after) {
		t.Fatalf("loaded %+v, %v; want %+v", after, err, before)
	}
	h.wantAssigned(b, 0)
	old := a.epoch
	h.wantKind(receive(t, h.commit(testKey, "a", old, 1, 1, 1, 1)).err, errcode.OK)
	h.wantAssigned(a, 2)
	h.wantAssigned(b, 2)
	h.wantKind(receive(t, h.commit(testKey, "a", old, 1, 1, 1, 1)).err, errcode.StaleMemberEpoch)
}

func TestConsumerTimeoutsAndExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newHarness(t, func(o *Options) { o.OffsetRetention = 5 * time.Minute })
		h.changeImage(func(b *metadata.Builder) {
			b.PutGroupConfig(&metadata.GroupConfig{Tenant: "t", Group: "g", Values: map[string]string{
				"consumer.session.timeout.ms": "1200000",
			}})
		})
		h.mustCommit(testKey, 7)
		a, b := h.beginHandover()
		time.Sleep(testRebalanceTimeout + time.Second)
		h.wantKind(h.heartbeat(a), errcode.UnknownMember)
		h.wantAssigned(b, 4)
		for _, state := range []string{roster.Stable, roster.Empty} {
			time.Sleep(11 * time.Minute)
			h.c.ExpireOnce()
			synctest.Wait()
			if got := h.list("t"); len(got) != 1 || got[0].State != state || h.offsetOf(testKey, 0) != 7 {
				t.Fatalf("got %v, want a group in state %s with its offset", got, state)
			}
		}
		time.Sleep(11 * time.Minute)
		if used := h.c.opts.Memory.Used(); used != 0 {
			t.Errorf("%d bytes are still charged", used)
		}
		if h.restart(); len(h.list("t")) != 0 {
			t.Error("the group did not expire")
		}
	})
}

func TestMigrationSurvivesFailover(t *testing.T) {
	h := newHarness(t)
	joined, m := &JoinResult{}, &testConsumer{id: "new"}
	all := consumer.Partitions{
		{Topic: topicA}, {Topic: topicA, Partition: 1}, {Topic: topicA, Partition: 2}, {Topic: topicA, Partition: 3},
	}
	rejoin := func(want int, wantType string) {
		t.Helper()
		joins, syncs := make(chan *JoinResult, 1), make(chan *SyncResult, 1)
		h.c.Join(&JoinRequest{
			Key: testKey, MemberID: joined.MemberID, SessionTimeout: h.session, RebalanceTimeout: h.session,
			ProtocolType: consumerType, MayDescribe: func(string) bool { return true },
			Protocols: []Protocol{{Name: "range", Metadata: []byte{0, 0, 0, 0, 0, 1, 0, 1, 'a', 0, 0, 0, 0}}},
		}, func(r *JoinResult) { joins <- r })
		joined = receive(t, joins)
		h.c.Sync(&SyncRequest{
			Key: testKey, MemberID: joined.MemberID, Generation: joined.Generation,
			Assignments: []Assignment{{joined.MemberID, h.c.encodeAssignment(all)}},
		}, func(r *SyncResult) { syncs <- r })
		res := receive(t, syncs)
		got, _ := parseAssignment(h.c.consumerEnv(&groupEntry{key: testKey}, time.Time{}), res.Assignment)
		if h.restart(); res.Err != nil || len(got) != want || h.list("t")[0].Type != wantType {
			t.Fatalf("assigned %v, %v in %v; want %d in a %s group", got, res.Err, h.list("t"), want, wantType)
		}
	}
	rejoin(4, "classic")
	h.wantAssigned(m, 0)
	h.restart()
	h.wantAssigned(m, 0)
	h.wantKind(h.c.Heartbeat(testKey, joined.MemberID, "", joined.Generation), errcode.RebalanceInProgress)
	h.wantKind(receive(t, h.commit(testKey, joined.MemberID, joined.Generation, 7)).err, errcode.OK)
	rejoin(2, "consumer")
	h.wantAssigned(m, 2)
	m.epoch = roster.LeaveEpoch
	h.wantKind(h.heartbeat(m), errcode.OK)
	rejoin(4, "classic")
	if rejoin(4, "classic"); joined.Leader != joined.MemberID || h.offsetOf(testKey, 0) != 7 {
		t.Errorf("after the downgrade: %+v, offset %d", joined, h.offsetOf(testKey, 0))
	}
}

func TestUpgradeRejectsCustomAssignments(t *testing.T) {
	h := newHarness(t)
	joined := h.newStableGroup(testKey)
	wantErr(t, h.heartbeat(&testConsumer{id: "new"}), errCannotUpgrade)
	h.wantKind(h.c.Heartbeat(testKey, joined.MemberID, "", joined.Generation), errcode.OK)
}
