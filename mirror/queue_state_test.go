package mirror

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/internal/mirrortest"
)

// offerQueueState gives the source a queue "q" at offset 2 of "orders". Each request for its pages returns value, or no
// page if that is empty. The result counts those requests.
func (f *fixture) offerQueueState(value string) *atomic.Int64 {
	f.setSourceQueues("orders", "all", map[string]string{"q": "2"})
	f.setSourceQueues("other", "all", nil)
	f.source.Edit("orders", func(t *mirrortest.Topic) { t.Configs[metadata.ConfigQueueState] = "1" })
	requests := new(atomic.Int64)
	f.source.Change(func() {
		others := f.source.Intercept
		f.source.Intercept = func(req kmsg.Request, next func() kmsg.Response) kmsg.Response {
			describe, ok := req.(*kmsg.DescribeConfigsRequest)
			isQuery := func(name string) bool { return strings.HasPrefix(name, metadata.ConfigQueueState+".") }
			if !ok || !slices.ContainsFunc(describe.Resources[0].ConfigNames, isQuery) {
				return others(req, next)
			}
			requests.Add(1)
			resp := next().(*kmsg.DescribeConfigsResponse)
			if value != "" {
				resp.Resources[0].Configs = []kmsg.DescribeConfigsResponseResourceConfig{
					{Name: describe.Resources[0].ConfigNames[0], Value: &value},
				}
			}
			return resp
		}
	})
	return requests
}

func TestPromotionWaitsForTheStateOfAQueue(t *testing.T) {
	for value, reason := range map[string]string{"": "its queue of orders cannot be read", "AQID": "malformed state"} {
		runWithGroups(t, func(f *fixture, _ *groupSource) {
			f.offerQueueState(value)
			f.start()
			f.wait(trackInterval)
			f.promote(time.Hour)
			f.wait(3 * quietTime)
			if p := f.describe().Promotion; p == nil || !strings.Contains(p.WaitingFor, reason) {
				t.Errorf("the promotion is %+v, want it to wait because of %q", p, reason)
			}
			if got := f.queuePosition("q", "orders"); got != 2 {
				t.Errorf("the queue is at %d, want 2: after a failover, a share group would start at the end", got)
			}
		})
	}
}

func TestQueueThatIsUsedHereNeedsNoPages(t *testing.T) {
	runWithGroups(t, func(f *fixture, _ *groupSource) {
		requests := f.offerQueueState("")
		f.start()
		f.wait(trackInterval)
		f.useQueue("q", "orders", 4)
		f.wait(2 * trackInterval)
		before := requests.Load()
		f.wait(2 * trackInterval)
		if got := f.describe().Offsets; requests.Load() != before || len(got.Local) != 1 || len(got.Errors) > 0 {
			t.Errorf("got %d further requests for pages, and %+v", requests.Load()-before, got)
		}
	})
}
