package budget

import "testing"

func TestSharesAddUpToNodeBudget(t *testing.T) {
	n, sum := NewNode(1e9), int64(0)
	for c := range NumComponents {
		if c.String() == "" || n.Share(c).Limit() == 0 {
			t.Errorf("component %d has no name or share", c)
		}
		sum += n.Share(c).Limit()
	}
	if sum != 1e9 {
		t.Errorf("shares add up to %d, want 1e9", sum)
	}
}

func TestOverdrawnShareDoesNotStarveOthers(t *testing.T) {
	n := NewNode(1000)
	full, other := n.Share(CommittedOffsets), n.Share(KafkaRequests)
	full.Charge(2000)
	if full.Admit(1) || !full.Admit(0) || full.Denied() != 1 {
		t.Error("a full share must deny and count growth, and only growth")
	}
	if !other.TryAcquire(other.Limit()) {
		t.Error("another share lost capacity")
	}
}
