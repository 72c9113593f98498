package mirror

import (
	"context"
	"encoding/base64"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker/route/leader"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/mirrortypes"
	"github.com/felixlog/felix/queue/schedule"
)

// scheduleSides stands in for the schedules of "orders" on the source and here.
type scheduleSides struct {
	mu sync.Mutex
	// page is the source's response, which alter may then change.
	page  schedule.Page
	alter func(*kmsg.DescribeConfigsResponse)
	// applyErr and ignores decide what the copy does with a page.
	applyErr error
	ignores  bool

	queries []schedule.PageQuery
	applied int
}

func (s *scheduleSides) locked(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	f()
}

// encodedPage returns s.page without entries; see queue/schedule/FORMAT.md.
func (s *scheduleSides) encodedPage() *string {
	var complete int64
	if s.page.Complete {
		complete = 1
	}
	b := append(binary.AppendVarint(binary.AppendVarint(nil, 1), int64(len(s.page.Topic))), s.page.Topic[:]...)
	for _, n := range []int64{complete, 0, 0, s.page.Next.Journal, s.page.Next.Version, 0} {
		b = binary.AppendVarint(b, n)
	}
	return new(base64.StdEncoding.EncodeToString(b))
}

func (s *scheduleSides) respond(req kmsg.Request, next func() kmsg.Response) kmsg.Response {
	describe, ok := req.(*kmsg.DescribeConfigsRequest)
	if !ok || len(describe.Resources[0].ConfigNames) == 0 {
		return next()
	}
	name := describe.Resources[0].ConfigNames[0]
	query, err := schedule.ParsePageQuery(ids.TopicID{}, strings.TrimPrefix(name, metadata.ConfigSchedules+"."))
	if err != nil {
		return next()
	}
	resp := next().(*kmsg.DescribeConfigsResponse)
	s.locked(func() {
		s.queries = append(s.queries, query)
		resp.Resources[0].Configs = append(resp.Resources[0].Configs,
			kmsg.DescribeConfigsResponseResourceConfig{Name: name, Value: s.encodedPage()})
		if s.alter != nil {
			s.alter(resp)
		}
	})
	return resp
}

func (s *scheduleSides) apply(_ context.Context, _ ids.NodeID, u schedule.PageUpdate) (schedule.Checkpoint, error) {
	time.Sleep(100 * time.Millisecond) // a copy that never completes must reach its time limit
	s.mu.Lock()
	defer s.mu.Unlock()
	page, err := schedule.DecodePage(u.Page)
	if s.applied++; err != nil || s.ignores {
		return schedule.Checkpoint{}, err
	}
	return page.Next, s.applyErr
}

var applySchedulesMethod = rpc.NewMethod[schedule.PageUpdate, schedule.Checkpoint]("Schedules.ApplyPage", rpc.Control)

// runWithSchedules runs test with a Felix source whose topic "orders" has schedules. The mirror has not started.
func runWithSchedules(t *testing.T, test func(*fixture, *scheduleSides)) {
	t.Helper()
	runFixture(t, []string{"orders"}, func(f *fixture) {
		f.setSourceQueues("orders", "all", nil)
		s := &scheduleSides{page: schedule.Page{Next: schedule.Checkpoint{Journal: 7, Version: 3}, Complete: true}}
		f.source.Change(func() { s.page.Topic, f.source.Intercept = f.source.Topics["orders"].ID, s.respond })
		f.opts.Schedules = schedule.Remote{Client: leader.Client{RPC: f.opts.RPC, Image: f.meta.Image}}
		f.t.Cleanup(applySchedulesMethod.Handle(f.opts.RPC, s.apply))
		test(f, s)
	})
}

func (f *fixture) expectScheduleFindings(stop mirrortypes.Stop, texts ...string) {
	f.t.Helper()
	found := slices.DeleteFunc(f.service.CheckStop(f.t.Context(), f.meta.Image(), f.mirror(), stop).Findings,
		func(finding mirrortypes.MirrorFinding) bool { return finding.Kind != mirrortypes.FindingSchedules })
	if !slices.EqualFunc(found, texts, func(f mirrortypes.MirrorFinding, text string) bool {
		return strings.Contains(f.Text, text) && !f.Blocks
	}) {
		f.t.Errorf("%+v: got %+v, want %q", stop, found, texts)
	}
}

func TestPromotionWaitsUntilTheSchedulesAreComplete(t *testing.T) {
	testutil.SlowWithRace(t)
	type response = kmsg.DescribeConfigsResponse
	failWith := func(code *kerr.Error) func(*scheduleSides) {
		return func(s *scheduleSides) { s.alter = func(r *response) { r.Resources[0].ErrorCode = code.Code } }
	}
	for _, c := range []struct {
		reason string
		change func(*scheduleSides)
	}{
		{"partition 0 is unavailable", failWith(kerr.CoordinatorNotAvailable)},
		{"needs Read", failWith(kerr.TopicAuthorizationFailed)},
		{errNoResult.Error(), func(s *scheduleSides) { s.alter = func(r *response) { r.Resources = nil } }},
		{errNoResult.Error(), func(s *scheduleSides) { s.alter = func(r *response) { r.Resources[0].Configs = nil } }},
		{"malformed", func(s *scheduleSides) { s.page.Next.Version = -1 }},
		{"created again", func(s *scheduleSides) { s.page.Topic[0]++ }},
		{"still being copied", func(s *scheduleSides) { s.page.Complete = false }},
		{"still being copied", func(s *scheduleSides) { s.ignores = true }},
		{"cannot be stored here", func(s *scheduleSides) { s.applyErr = errors.New("full") }},
		{"cannot be stored here", func(s *scheduleSides) { s.page.Next, s.applyErr = schedule.Checkpoint{}, errors.New("full") }},
	} {
		runWithSchedules(t, func(f *fixture, s *scheduleSides) {
			working := s.page
			f.start()
			f.wait(trackInterval)
			f.expectScheduleFindings(mirrortypes.Stop{Failover: true}, "keeps ticking")
			s.locked(func() { c.change(s) })
			f.promote(time.Hour)
			f.wait(3 * quietTime)
			f.expectPromotionWaitsFor(c.reason)
			f.expectScheduleFindings(mirrortypes.Stop{}, "keeps ticking", "the promotion waits for the schedules of orders")
			f.expectScheduleFindings(mirrortypes.Stop{Failover: true}, "keeps ticking", "s old, so later changes")
			warnings, topic := f.service.Warnings(), f.describe().Topics[0]
			if len(warnings) != 1 || !strings.Contains(topic.Error, c.reason) || f.loggedCount("copy of schedules") != 1 {
				t.Errorf("%s: got the warnings %q, and %+v", c.reason, warnings, topic)
			}

			s.locked(func() { s.page, s.alter, s.applyErr, s.ignores = working, nil, nil, false })
			f.wait(3 * trackInterval)
			f.expectMirrorState("orders", metadata.MirrorStopped)
			var before int
			s.locked(func() { before = len(s.queries) })
			f.wait(2 * trackInterval)
			if s.locked(func() { before -= len(s.queries) }); before != 0 {
				t.Errorf("%s: the schedules are read after the stop", c.reason)
			}
		})
	}
}

func TestPromotionWithoutSchedulesDoesNotWaitForThem(t *testing.T) {
	runWithSchedules(t, func(f *fixture, s *scheduleSides) {
		s.applyErr = errors.New("full")
		f.start()
		f.wait(trackInterval)
		f.expectScheduleFindings(mirrortypes.Stop{Failover: true}, "keeps ticking", "may be incomplete")
		f.expectScheduleFindings(mirrortypes.Stop{NoSchedules: true}, "will be deleted here")
		f.propose(metadata.StopMirror{Name: testMirror, PromoteByMs: time.Now().Add(time.Hour).UnixMilli(), NoSchedules: true})
		f.wait(2 * quietTime)
		f.expectMirrorState("orders", metadata.MirrorStopped)
		f.expectScheduleFindings(mirrortypes.Stop{NoSchedules: true})
	})
}

func TestUnchangedSchedulesCostOneSmallQuery(t *testing.T) {
	runWithSchedules(t, func(f *fixture, s *scheduleSides) {
		f.start()
		f.wait(2*trackInterval + time.Second)
		s.locked(func() {
			if got := s.queries[len(s.queries)-1]; got != (schedule.PageQuery{Since: s.page.Next}) || len(s.queries) > 3 {
				t.Errorf("got the queries %+v", s.queries)
			}
			s.page.Next, s.applied = schedule.Checkpoint{}, 0
		})
		f.wait(4 * trackInterval)
		s.locked(func() {
			if s.applied != 1 {
				t.Errorf("a topic without schedules got %d pages, want 1", s.applied)
			}
		})
		f.expectScheduleFindings(mirrortypes.Stop{Failover: true})
	})
}

func TestSourceThatCannotHaveSchedulesChangesNothing(t *testing.T) {
	for _, isFelix := range []bool{true, false} {
		runWithSchedules(t, func(f *fixture, s *scheduleSides) {
			s.alter = func(r *kmsg.DescribeConfigsResponse) { r.Resources[0].Configs = nil }
			if !isFelix {
				f.source.Change(func() { delete(f.source.Topics["orders"].Configs, metadata.ConfigConsistency) })
			}
			f.start()
			f.wait(trackInterval)
			f.expectScheduleFindings(mirrortypes.Stop{Failover: true})
			f.promote(time.Hour)
			f.wait(2 * quietTime)
			f.expectMirrorState("orders", metadata.MirrorStopped)
			s.locked(func() {
				if s.applied != 0 || isFelix != (len(s.queries) > 0) {
					t.Errorf("Felix: %v; got %d queries, and applied %d pages", isFelix, len(s.queries), s.applied)
				}
			})
		})
	}
}
