package budget

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestRejectionIsReportedUntilItPassesOrMemoryIsFreed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n, notified, heavy := NewNode(64<<20), 0, Owner{Tenant: "a", User: "heavy"}
		n.OnRejection(func(Usage) { notified++ })
		waiting := exhaust(n.Share(KafkaResponses).For(Owner{Tenant: "a", User: "slow"})) // fails no request
		account := exhaust(n.Share(Queues).For(heavy).Child(Unlimited))
		account.Admit(1 << 20)
		if got := n.Usage(); notified != 1 || len(got) != 4 || got[0].Owner != heavy || !got[0].Rejected || got[1].Rejected {
			t.Errorf("%d notifications, usage %+v", notified, got)
		}
		time.Sleep(RejectionWindow)
		if got := n.Rejections(); len(got) != 0 {
			t.Errorf("a minute later: %+v", got)
		}
		account.Admit(1 << 20)
		account.Release(account.Used())
		if got := n.Rejections(); notified != 2 || len(got) != 0 {
			t.Errorf("%d notifications, and after freeing the memory: %+v", notified, got)
		}
		waiting.Release(waiting.Used())
	})
}
