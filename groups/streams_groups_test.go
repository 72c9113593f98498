package groups

import (
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/groups/streams"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func newStreamsHarness(t *testing.T, change ...func(*Options)) *harness {
	h := newHarness(t, change...)
	h.changeImage(func(b *metadata.Builder) { b.SetMetadataVersion(metadata.MetadataV4) })
	return h
}

// testThread is a member of the test group whose topology reads topic "a".
type testThread struct {
	id, changelog string
	create        func([]streams.InternalTopic) []error
	epoch         int32
	owned         streams.Assignment
	statuses      []streams.Status
}

func (h *harness) streamsHeartbeat(m *testThread) error {
	r := &StreamsHeartbeatRequest{
		Key: testKey, CreateTopics: m.create, ID: m.id, ProcessID: m.id, Epoch: m.epoch, Connection: 1,
		RebalanceTimeout: testRebalanceTimeout, Owned: &m.owned,
	}
	if m.epoch == roster.JoinEpoch {
		s := streams.Subtopology{ID: "0", Sources: []string{"a"}}
		if m.changelog != "" {
			s.Changelogs = []streams.InternalTopic{{Name: m.changelog}}
		}
		r.Topology, _ = streams.NewTopology(0, []streams.Subtopology{s})
	}
	ch := make(chan StreamsHeartbeatResult, 1)
	h.c.StreamsHeartbeat(r, func(res StreamsHeartbeatResult) { ch <- res })
	res := receive(h.t, ch)
	if res.Err == nil && res.Assignment != nil {
		m.epoch, m.owned, m.statuses = res.Epoch, *res.Assignment, res.Statuses
	}
	return res.Err
}

// wantTasks sends a heartbeat and checks the number of active tasks in the response.
func (h *harness) wantTasks(m *testThread, want int) {
	h.t.Helper()
	err, n := h.streamsHeartbeat(m), 0
	for _, list := range m.owned.Active {
		n += len(list.Partitions)
	}
	if err != nil || n != want {
		h.t.Fatalf("%s has %v, error %v; want %d tasks", m.id, m.owned, err, want)
	}
}

func (h *harness) stopThread(m *testThread) {
	h.t.Helper()
	m.epoch = roster.LeaveEpoch
	h.wantKind(h.streamsHeartbeat(m), errcode.OK)
}

func (h *harness) wantType(want string) {
	h.t.Helper()
	if got := h.list("t"); len(got) != 1 || got[0].Type != want {
		h.t.Fatalf("got %v, want one %s group", got, want)
	}
}

func TestStreamsHandoverSurvivesFailover(t *testing.T) {
	h := newStreamsHarness(t)
	a, b := &testThread{id: "a", changelog: "b"}, &testThread{id: "b", changelog: "b"}
	h.wantTasks(a, 4)
	h.wantTasks(b, 0)
	h.wantTasks(a, 2)
	before, _ := h.c.DescribeStreams(testKey)
	h.restart()
	if after, err := h.c.DescribeStreams(testKey); err != nil || !reflect.DeepEqual(before.Members, after.Members) ||
		before.Header != after.Header || after.State != roster.Reconciling {
		t.Fatalf("loaded %+v, %v; want %+v", after, err, before)
	}
	h.wantTasks(b, 0)
	old := a.epoch
	h.wantKind(receive(t, h.commit(testKey, "a", old, 1, 1, 1, 1)).err, errcode.OK)
	h.wantTasks(a, 2)
	h.wantTasks(b, 2)
	h.wantKind(receive(t, h.commit(testKey, "a", old, 1, 1)).err, errcode.OK)
	h.wantKind(receive(t, h.commit(testKey, "a", old, 1, 1, 1)).err, errcode.StaleMemberEpoch)
	h.wantKind(receive(t, h.commit(testKey, "", -1, 1)).err, errcode.UnknownMember)
	h.wantKind(h.c.CheckMemberEpoch(testKey, "a", old), errcode.StaleMemberEpoch)

	end := h.log(testKey).Replica.Term().Bounds()
	h.wantTasks(a, 2)
	if got := h.log(testKey).Replica.Term().Bounds(); got != end {
		t.Errorf("a steady heartbeat has moved the log from %+v to %+v", end, got)
	}
}

func TestStreamsGroupNeedsMetadataVersion4(t *testing.T) {
	h := newHarness(t)
	h.changeImage(func(b *metadata.Builder) { b.SetMetadataVersion(metadata.MetadataV3) })
	err := h.streamsHeartbeat(&testThread{id: "a"})
	if h.wantKind(err, errcode.InvalidRequest); !strings.Contains(err.Error(), "finalize") || len(h.list("t")) != 0 {
		t.Errorf("got %v and the groups %v, want the remedy and none", err, h.list("t"))
	}
}

func TestOnlyAnEmptyGroupChangesToOrFromStreams(t *testing.T) {
	h := newStreamsHarness(t)
	h.mustCommit(testKey, 7)
	classic := h.newStableGroup(testKey)
	h.wantKind(h.streamsHeartbeat(&testThread{id: "a"}), errcode.GroupIDNotFound)
	h.c.Leave(testKey, []LeavingMember{{MemberID: classic.MemberID}}, func(error, []error) {})
	thread := &testThread{id: "a"}
	h.wantTasks(thread, 4)
	h.restart()
	h.wantType("streams")
	h.wantKind(receive(t, h.join(testKey, "")).Err, errcode.InconsistentGroupProtocol)
	h.wantKind(h.heartbeat(&testConsumer{id: "c"}), errcode.GroupIDNotFound)

	h.stopThread(thread)
	h.wantKind(receive(t, h.join(testKey, "stale")).Err, errcode.UnknownMember)
	h.wantType("streams")
	consumer := &testConsumer{id: "c"}
	h.wantAssigned(consumer, 4)
	h.restart()
	h.wantType("consumer")
	h.wantKind(h.streamsHeartbeat(&testThread{id: "a"}), errcode.GroupIDNotFound)

	consumer.epoch = roster.LeaveEpoch
	h.wantKind(h.heartbeat(consumer), errcode.OK)
	thread = &testThread{id: "a"}
	h.wantTasks(thread, 4)
	h.restart()
	h.wantType("streams")
	h.stopThread(thread)
	h.newStableGroup(testKey)
	h.restart()
	if h.wantType("classic"); h.offsetOf(testKey, 0) != 7 {
		t.Error("the group has lost its offset")
	}
}

func TestShareGroupNeverBecomesAStreamsGroup(t *testing.T) {
	h := newStreamsHarness(t)
	if err := h.c.ChangeShare(&ShareChange{Key: testKey, Apply: func([]ids.TopicID) error { return nil }}); err != nil {
		t.Fatal(err)
	}
	h.wantKind(h.streamsHeartbeat(&testThread{id: "a"}), errcode.GroupIDNotFound)
	h.wantType("share")
}

func TestStreamsGroupKeepsOffsetsUntilItHasBeenEmpty(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := newStreamsHarness(t, func(o *Options) { o.OffsetRetention = time.Minute })
		h.mustCommit(testKey, 7)
		m := &testThread{id: "a"}
		wantOffset := func(want int64) {
			t.Helper()
			h.c.ExpireOnce()
			synctest.Wait()
			if got := h.offsetOf(testKey, 0); got != want {
				t.Fatalf("the offset is %d, want %d", got, want)
			}
		}
		for range 4 {
			h.wantTasks(m, 4)
			time.Sleep(30 * time.Second)
			wantOffset(7)
		}
		time.Sleep(time.Minute) // the session ends after 15 seconds
		wantOffset(7)
		time.Sleep(time.Minute)
		wantOffset(-1)
		if used := h.c.opts.Memory.Used(); used != 0 {
			t.Errorf("%d bytes are still charged", used)
		}
		if h.restart(); len(h.list("t")) != 0 {
			t.Error("the group did not expire")
		}
	})
}

func TestDisconnectShortensTheSessionUnlessTurnedOff(t *testing.T) {
	for detection, want := range map[string]errcode.Kind{"true": errcode.UnknownMember, "false": errcode.OK} {
		synctest.Test(t, func(t *testing.T) {
			h := newStreamsHarness(t)
			h.changeImage(func(b *metadata.Builder) {
				b.PutGroupConfig(&metadata.GroupConfig{
					Tenant: "t", Group: "g", Values: map[string]string{"felix.disconnect.detection": detection},
				})
			})
			m := &testThread{id: "a"}
			h.wantTasks(m, 4)
			h.c.StreamsDisconnect(testKey, "a", 1)
			time.Sleep(4 * time.Second)
			h.wantKind(h.streamsHeartbeat(m), want)
		})
	}
}

func TestInternalTopicsAreCreatedOnceAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		mirrored := true
		h := newStreamsHarness(t, func(o *Options) {
			o.AdmitMissing = func(string, string, string) error {
				if mirrored {
					return &WaitError{Mirror: "east"}
				}
				return nil
			}
		})
		attempts, results := make(chan []streams.InternalTopic, 10), make(chan error)
		m := &testThread{id: "a", changelog: "state", create: func(topics []streams.InternalTopic) []error {
			attempts <- topics
			return []error{<-results}
		}}
		wantWaiting := func(cause string, wantAttempts int) {
			t.Helper()
			h.wantTasks(m, 0)
			synctest.Wait()
			if s := m.statuses; len(s) != 1 || s[0].Code != streams.MissingInternal || !strings.Contains(s[0].Detail, cause) ||
				len(attempts) != wantAttempts {
				t.Fatalf("got %v after %d attempts, want %q after %d", s, len(attempts), cause, wantAttempts)
			}
		}
		wantWaiting("state", 0)
		wantWaiting("mirror east", 0)
		mirrored = false
		wantWaiting("state", 0)
		time.Sleep(time.Second)
		wantWaiting("state", 1)
		time.Sleep(time.Second)
		wantWaiting("state", 1)
		results <- errcode.New(errcode.UnauthorizedTopic, "no permission")
		synctest.Wait()
		wantWaiting("no permission", 1)
		if d, _ := h.c.DescribeStreams(testKey); d.State != streams.NotReady || d.Problem != m.statuses[0].Detail {
			t.Errorf("described as %s because of %q", d.State, d.Problem)
		}
		if got := <-attempts; got[0].Partitions != 4 {
			t.Errorf("created %+v, want 4 partitions", got)
		}
	})
}
