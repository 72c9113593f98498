package budget

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"
)

// testTotal is large enough that the minimum limits in bytes do not matter.
const (
	testTotal   = 100 << 30
	testPercent = testTotal / 100
)

func TestComponentsBorrowOnIdleNode(t *testing.T) {
	want := [numShares]int64{connections: 16, requests: 16, responses: 16, state: 23, metadata: 10, evictable: 58}
	for c := range NumComponents {
		least := want[components[c].share]
		if c == RecordIDs {
			least /= 2
		}
		if got := fill(NewNode(testTotal).Share(c)) / testPercent; c.String() == "" || got < least {
			t.Errorf("component %d (%v) can use %d %% of an idle node", c, c, got)
		}
	}
}

func TestMetadataLimitIgnoresLoad(t *testing.T) {
	n := NewNode(testTotal)
	idle := n.Share(Metadata).Limit()
	n.Share(Producers).Charge(testTotal)
	if busy := n.Share(Metadata).Limit(); idle != sharePercent*testPercent || busy != idle {
		t.Errorf("the limit is %d on an idle node and %d on a full one", idle, busy)
	}
}

func TestOverdrawnComponentDoesNotStarveOthers(t *testing.T) {
	for full := range NumComponents {
		n := NewNode(testTotal)
		b := n.Share(full)
		if b.Charge(2 * testTotal); b.Admit(1) || !b.Admit(0) || b.Denied() != 1 {
			t.Errorf("%v must deny and count growth, and only growth", full)
		}
		for c := range NumComponents {
			other, bytes := n.Share(c), int64(reservedPercent*testPercent)
			if c == RecordIDs { // it relies on the minimum of an account
				other, bytes = other.For(Owner{Tenant: "t"}), bytes/2
			}
			if c != full && !other.TryAcquire(bytes) {
				t.Errorf("%v took the reservation of %v", full, c)
			}
		}
	}
}

func TestOverdrawnCachesAndSubscribersDoNotRejectKafkaClients(t *testing.T) {
	n := NewNode(testTotal)
	for _, c := range []Component{DurableCaches, SubscriberQueues, NativeConnections} {
		n.Share(c).Charge(40 * testPercent)
	}
	for c, percent := range map[Component]int64{
		KafkaConnections: 4, KafkaResponses: 4, Producers: 4, CommittedOffsets: 4, GroupMembers: 2, Queues: 2,
	} {
		if !n.Share(c).TryAcquire(percent * testPercent) {
			t.Errorf("%v cannot use %d %% of the budget", c, percent)
		}
	}
}

func TestEvictableMemoryDoesNotLimitAdmission(t *testing.T) {
	n := NewNode(testTotal)
	idle := n.Share(KafkaRequests).Available()
	fill(n.Share(MemoryCaches))
	if got := n.Share(KafkaRequests).Available(); got != idle {
		t.Errorf("%d bytes are available beside a full cache, want %d", got, idle)
	}
	if got := n.Share(EphemeralStreams).Available(); got < 10*testPercent {
		t.Errorf("another evictable component can claim only %d bytes", got)
	}
}

func TestTotalAndGuaranteesHoldUnderAnyLoad(t *testing.T) {
	for seed := range uint64(20) {
		synctest.Test(t, func(t *testing.T) {
			n, rng := NewNode(testTotal), rand.New(rand.NewPCG(seed, 0))
			for c := MemoryCaches; c < NumComponents; c++ {
				b := n.Share(c)
				b.OnPressure(func() { b.Release(max(-b.Available(), 0)) })
			}
			go n.Reclaim(t.Context())
			for range 300 {
				if b := n.Share(Component(rng.IntN(int(NumComponents)))); rng.IntN(8) == 0 {
					b.Release(b.Used())
				} else {
					fill(b)
				}
				time.Sleep(2 * reclaimInterval)
				synctest.Wait()
				used := n.IdleBufferBytes()
				for c := range NumComponents {
					used += n.Share(c).Used()
				}
				if used > testTotal {
					t.Fatalf("seed %d: %d of %d bytes are used", seed, used, testTotal)
				}
				for s := range numShares {
					got := n.shares[s].Limit() + n.members[s]*reservedPercent*testPercent
					if got < sharePercent*testPercent {
						t.Fatalf("seed %d: share %s can use only %d bytes", seed, shares[s].name, got)
					}
				}
			}
		})
	}
}

func TestChargingDoesNotAllocate(t *testing.T) {
	n := NewNode(testTotal)
	fill(n.Share(MemoryCaches))
	b := n.Share(KafkaResponses).Fraction(50)
	if allocs := testing.AllocsPerRun(10, func() {
		if b.TryAcquire(5 * testPercent) {
			b.Release(5 * testPercent)
		}
	}); allocs != 0 || b.Denied() != 0 {
		t.Errorf("%v allocations, %d denials", allocs, b.Denied())
	}
}

func TestRecordIDsLeaveMemoryForOtherState(t *testing.T) {
	n := NewNode(testTotal)
	if used, left := fill(n.Share(RecordIDs)), n.Share(Queues).Available(); left < used {
		t.Errorf("record IDs use %d bytes, and leave %d for queues", used, left)
	}
}
