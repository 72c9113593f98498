package groups

import (
	"fmt"
	"math"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

func scriptLimits() *limits {
	return &limits{minSession: 6 * time.Second, maxSession: 30 * time.Minute}
}

// newStableGroup returns a stable group of n dynamic members named m-0000 onwards. The first is the leader.
func newStableGroup(t testing.TB, n int) *group {
	t.Helper()
	g := newGroup(Key{Tenant: "t", Group: "g"}, scriptLimits())
	g.limits.initialRebalanceDelay = 3 * time.Second
	var fx effects
	for i := range n {
		g.join(scriptStart, fmt.Sprintf("m-%04d", i), joinRequest(""), func(*JoinResult) {}, &fx)
	}
	for at, ok := g.deadline(); ok && g.state == statePreparing; at, ok = g.deadline() {
		g.expire(at, &fx)
	}
	syncAll(t, g, &fx)
	return g
}

func joinRequest(id string) *JoinRequest {
	return &JoinRequest{
		MemberID: id, SessionTimeout: 10 * time.Second, RebalanceTimeout: time.Minute, ProtocolType: "consumer",
		Protocols: []Protocol{
			{Name: "range", Metadata: []byte("topics")}, {Name: "roundrobin", Metadata: []byte("topics")},
		},
	}
}

// syncAll sends SyncGroup for every member, completes the assignment write and checks that the group is stable.
func syncAll(t testing.TB, g *group, fx *effects) {
	t.Helper()
	synced := 0
	for id := range g.byID {
		g.sync(scriptStart, &SyncRequest{MemberID: id, Generation: g.generation}, func(r *SyncResult) {
			if r.Err == nil {
				synced++
			}
		}, fx)
	}
	g.onWritten(scriptStart, g.generation, nil, fx)
	deliver(fx)
	if g.state != stateStable || synced != g.size() {
		t.Fatalf("%s, %d of %d members synced", g.stateName(), synced, g.size())
	}
}

func TestLoadGroup(t *testing.T) {
	part := func(id, instance string) memberRecord {
		return memberRecord{ID: id, InstanceID: instance, SessionTimeoutMs: 10_000, RebalanceTimeoutMs: 60_000}
	}
	tests := []struct {
		name    string
		members []memberRecord
		leader  string
		state   string
		ids     []string
		leads   string
	}{
		{"empty", nil, "", "Empty", nil, ""},
		{"empty_with_a_leader", nil, "a", "Empty", nil, ""},
		{"valid", []memberRecord{part("b", ""), part("a", "x")}, "a", "Stable", []string{"a", "b"}, "a"},
		{"unknown_leader", []memberRecord{part("b", ""), part("a", "")}, "c", "Stable", []string{"a", "b"}, "b"},
		{
			"duplicate_member",
			[]memberRecord{part("a", ""), part("a", "x"), part("b", "")},
			"b", "Stable",
			[]string{"a", "b"},
			"b",
		},
		{"duplicate_instance", []memberRecord{part("a", "x"), part("b", "x")}, "b", "Stable", []string{"a"}, "a"},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			rec := &groupRecord{
				Generation: 7, ProtocolType: "consumer", Protocol: "range", Leader: tc.leader, ChangedAt: 5,
				Members: tc.members,
			}
			g := loadGroup(Key{Group: "g"}, rec, scriptLimits(), scriptStart)
			var got []string
			for _, m := range g.sortedMembers() {
				got = append(got, m.id)
			}
			if diff := cmp.Diff(tc.ids, got); diff != "" || g.stateName() != tc.state || g.leader != tc.leads ||
				g.generation != 7 {
				t.Errorf("%s, leader %q, generation %d; members (-want +got):\n%s", g.stateName(), g.leader,
					g.generation, diff)
			}
			if broken := checkInvariants(g, scriptStart); broken != "" {
				t.Error(broken)
			}
			if at, ok := g.deadline(); ok != (len(tc.ids) > 0) || ok && !at.Equal(scriptStart.Add(10*time.Second)) {
				t.Errorf("deadline %v, %v", at, ok)
			}
		})
	}
}

func TestGroupRecordRoundTrip(t *testing.T) {
	want := newStableGroup(t, 5).record()
	got := loadGroup(Key{Group: "g"}, want, scriptLimits(), scriptStart).record()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("record differs (-want +got):\n%s", diff)
	}
}

// The group must not alias the buffers of a request or of a loaded record.
func TestRequestsAreCopied(t *testing.T) {
	g := newGroup(Key{Group: "g"}, scriptLimits())
	var fx effects
	topics, part := []byte("topics"), []byte("part")
	r := joinRequest("")
	r.Protocols[0].Metadata = topics
	var joined *JoinResult
	g.join(scriptStart, "m", r, func(res *JoinResult) { joined = res }, &fx)
	deliver(&fx)
	copy(topics, "xxxxxx")
	r.Protocols[0].Name = "x"
	var synced *SyncResult
	s := &SyncRequest{MemberID: "m", Generation: 1, Assignments: []Assignment{{"m", part}}}
	g.sync(scriptStart, s, func(res *SyncResult) { synced = res }, &fx)
	copy(part, "xxxx")
	g.onWritten(scriptStart, 1, nil, &fx)
	deliver(&fx)
	if len(joined.Members) != 1 || string(joined.Members[0].Metadata) != "topics" || string(synced.Assignment) != "part" {
		t.Errorf("joined %q, assigned %q", joined.Members, synced.Assignment)
	}
	rec := g.record()
	loaded := loadGroup(g.key, rec, scriptLimits(), scriptStart)
	copy(rec.Members[0].Subscription, "xxxxxx")
	copy(rec.Members[0].Assignment, "xxxx")
	if d := loaded.describe().Members[0]; string(d.Metadata) != "topics" || string(d.Assignment) != "part" {
		t.Errorf("loaded metadata %q, assignment %q", d.Metadata, d.Assignment)
	}
}

func TestMillis(t *testing.T) {
	tests := []struct {
		name string
		d    time.Duration
		want int32
	}{
		{"negative", -time.Second, 0},
		{"fraction", 1999 * time.Microsecond, 1},
		{"minute", time.Minute, 60_000},
		{"overflow", math.MaxInt64, math.MaxInt32},
	}
	for _, tc := range tests {
		t.Run(tc.name, func(t *testing.T) {
			if got := millis(tc.d); got != tc.want {
				t.Errorf("millis(%v) = %d, want %d", tc.d, got, tc.want)
			}
		})
	}
}

func TestEmptyGroupReleasesAllMemory(t *testing.T) {
	ends := map[string]func(g *group, fx *effects){
		"leave": func(g *group, fx *effects) {
			var all []LeavingMember
			for id := range g.byID {
				all = append(all, LeavingMember{MemberID: id})
			}
			g.leave(scriptStart, all, fx)
		},
		"session": func(g *group, fx *effects) { g.expire(scriptStart.Add(time.Hour), fx) },
		"abort":   func(g *group, fx *effects) { g.abort(ErrNotCoordinator, fx) },
	}
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			g := newStableGroup(t, 50)
			if g.bytes < 50*memberCost {
				t.Errorf("50 members count as %d bytes", g.bytes)
			}
			var fx effects
			end(g, &fx)
			if g.bytes != 0 || g.sessions.Len() != 0 || len(g.supported) != 0 || g.size() != 0 {
				t.Errorf("%s: %d bytes, %d sessions, protocols %v, %d members", g.stateName(), g.bytes,
					g.sessions.Len(), g.supported, g.size())
			}
			if _, ok := g.deadline(); ok {
				t.Error("empty group has a deadline")
			}
		})
	}
}

func BenchmarkHeartbeat(b *testing.B) {
	g := newStableGroup(b, 1000)
	now := scriptStart
	b.ReportAllocs()
	for b.Loop() {
		now = now.Add(10 * time.Microsecond)
		if err := g.heartbeat(now, "m-0500", "", g.generation); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkRebalance measures the joins and syncs of a full rebalance with 1,000 members.
func BenchmarkRebalance(b *testing.B) {
	g := newStableGroup(b, 1000)
	all := g.sortedMembers()
	b.ReportAllocs()
	for b.Loop() {
		var fx effects
		for _, m := range all { // the leader joins first, which starts the rebalance
			g.join(scriptStart, "", joinRequest(m.id), func(*JoinResult) {}, &fx)
		}
		syncAll(b, g, &fx)
	}
}
