package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

const yearly = "0 0 1 7 *"

// allSchedules returns the names of a stream's schedules, which it reads in pages of the given size.
func allSchedules(ctx context.Context, c *client.Client, s client.Stream, limit int) (names []string, _ error) {
	for from := ""; ; {
		page, next, err := c.Schedules(ctx, s, client.SchedulesOptions{From: from, Limit: limit})
		if limit > 0 && len(page) > limit {
			return nil, fmt.Errorf("a page has %d schedules", len(page))
		}
		for _, info := range page {
			names = append(names, info.Name)
		}
		if from = next; next == "" {
			return names, err
		}
	}
}

func TestScheduleTicksUntilItIsDeleted(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, ctx := startServer(t), testContext(t)
		c, stream := s.connect(), s.CreateStream("billing", 1)
		start := time.Now().Add(3 * time.Second).Truncate(time.Second)
		given := client.Schedule{
			Name: `ü "/<a>`, At: start.Add(-time.Millisecond + 1), Every: 2*time.Second - 1, Value: []byte("\xff"),
			Headers: []client.Header{{Key: "null"}, {Key: "h", Value: []byte("v")}},
		}
		want := client.ScheduleInfo{Schedule: given, Next: start, LastOffset: client.NoOffset}
		want.At, want.Every, want.Key, want.Stream = start, 2*time.Second, given.Name, client.Stream{Namespace: "default", Name: "billing"}
		upcoming := func() []time.Time {
			return []time.Time{want.Next, want.Next.Add(want.Every), want.Next.Add(2 * want.Every)}
		}
		want.Upcoming = upcoming()
		got, err := c.SetSchedule(ctx, stream, given)
		must(t, err)
		if want.Author = got.Author; got.Author == "" || !cmp.Equal(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}

		jobs, err := c.Queue(stream, "g").Poll(ctx, 0, client.PollOptions{Wait: 10 * time.Second})
		must(t, err)
		if due, ok := jobs[0].Tick(); !ok || !due.Equal(start) || string(jobs[0].Key) != given.Name {
			t.Errorf("got the job %+v", jobs[0])
		}
		sub, err := c.Subscribe(ctx, stream, client.SubscribeOptions{})
		must(t, err)
		event, err := sub.Next(ctx)
		must(t, err)
		if due, ok := event.Tick(); !ok || !due.Equal(start.Add(want.Every)) {
			t.Errorf("got the event %+v", event)
		}

		testutil.Eventually(t, "the schedule has noted the tick, which it does after writing it", func() bool {
			got, err := c.Schedule(ctx, stream, given.Name)
			return err == nil && got.LastOffset == 1
		})
		want.Last, want.Next, want.LastOffset = start.Add(want.Every), start.Add(2*want.Every), 1
		want.Upcoming = upcoming()
		if got, err = c.SetSchedule(ctx, stream, given); err != nil || !cmp.Equal(got, want) {
			t.Errorf("set again: got %+v, %v; want %+v", got, err, want)
		}
		if got, err = c.Schedule(ctx, stream, given.Name); err != nil || !cmp.Equal(got, want) {
			t.Errorf("got %+v, %v; want %+v", got, err, want)
		}
		for _, want := range []bool{true, false} {
			if existed, err := c.DeleteSchedule(ctx, stream, given.Name); err != nil || existed != want {
				t.Errorf("got %v, %v; want %v", existed, err, want)
			}
		}
		if _, err := c.Schedule(ctx, stream, given.Name); !errors.Is(err, client.ErrNoSchedule) {
			t.Errorf("got %v", err)
		}
		_, err = c.Schedule(ctx, client.Stream{Name: "missing"}, given.Name)
		if !errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrNoSchedule) {
			t.Errorf("an unknown stream: got %v", err)
		}
	})
}

func TestOtherRecordsAreNoTicks(t *testing.T) {
	for _, h := range []client.Header{{Key: "other", Value: []byte("1")}, {Key: "felix-tick", Value: []byte("soon")}} {
		if due, ok := (client.Job{Headers: []client.Header{h}}).Tick(); ok || !due.IsZero() {
			t.Errorf("%s: got %v, %v", h.Key, due, ok)
		}
	}
}

func TestInvalidScheduleNamesTheFieldAndChangesNothing(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, ctx := startServer(t), testContext(t)
		c, stream := s.connect(), s.CreateStream("billing", 1)
		// JSON would turn an invalid name into this one.
		const name = "\uFFFD"
		before, err := c.SetSchedule(ctx, stream, client.Schedule{Name: name, Cron: yearly})
		must(t, err)
		for i, test := range []struct {
			schedule client.Schedule
			text     string
		}{
			{client.Schedule{Name: name}, "needs at"},
			{client.Schedule{Name: name, Every: time.Second - 1}, "Every"},
			{client.Schedule{Name: name, Every: -time.Hour}, "Every"},
			{client.Schedule{Name: name, At: time.Unix(1<<60, 0)}, "At"},
			{client.Schedule{Name: name, At: time.Unix(-1, 0)}, "At"},
			{client.Schedule{Name: name, At: time.Now().Add(-25 * time.Hour)}, "at is"},
			{client.Schedule{Name: name, Cron: "* * *"}, "cron"},
			{client.Schedule{Name: name, Cron: "0 0 30 2 *"}, "cron"},
			{client.Schedule{Name: name, Cron: yearly, Every: time.Hour}, "cron"},
			{client.Schedule{Name: name, Cron: yearly, TimeZone: "Mars/Olympus"}, "time_zone"},
			{client.Schedule{Name: name, Cron: yearly, Headers: []client.Header{{Key: "\xff"}}}, "header"},
			{client.Schedule{Name: name, Cron: yearly, Headers: []client.Header{{Key: "felix-tick"}}}, "headers"},
			{client.Schedule{Name: name, Cron: yearly, Headers: make([]client.Header, 500)}, "headers"},
			{client.Schedule{Name: "\xff", Every: time.Hour}, "name"},
			{client.Schedule{Every: time.Hour}, "name"},
		} {
			_, err := c.SetSchedule(ctx, stream, test.schedule)
			if !errors.Is(err, client.ErrInvalidRequest) || !strings.Contains(err.Error(), test.text) {
				t.Errorf("case %d: got %v, want an invalid request that names %s", i, err, test.text)
			}
		}
		for _, err := range []error{
			errorOf(c.DeleteSchedule(ctx, stream, "\xff")), errorOf(c.Schedule(ctx, stream, "\xff")),
			errorOf(c.SetSchedule(ctx, s.createStream("memory", 1, false), before.Schedule)),
		} {
			if !errors.Is(err, client.ErrInvalidRequest) {
				t.Errorf("got %v", err)
			}
		}
		large := client.Schedule{Name: name, Cron: yearly, Value: make([]byte, 16<<10+1)}
		if _, err := c.SetSchedule(ctx, stream, large); !errors.Is(err, client.ErrTooLarge) {
			t.Errorf("got %v", err)
		}
		if after, err := c.Schedule(ctx, stream, name); err != nil || !cmp.Equal(before, after) {
			t.Errorf("got %+v, %v; want %+v", after, err, before)
		}
		large.Value = large.Value[1:]
		must(t, errorOf(c.SetSchedule(ctx, stream, large)))
	})
}

func TestSchedulesNeedEachPermissionAndPauseWithoutTheirAuthors(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		core, logs := observer.New(zap.InfoLevel)
		s, ctx := &testServer{Server: servertest.Start(t, servertest.WithLogger(zap.New(core))), t: t}, testContext(t)
		stream, object := s.CreateStream("billing", 1), "stream:default/default/billing"
		writer := s.connectAsUser("writer", [2]string{"stream.publish", object})
		reader := s.connectAsUser("reader", [2]string{"stream.subscribe", object})
		denied := s.connectAsUser("denied", [2]string{"stream.publish", object}, [2]string{"stream.subscribe", object},
			[2]string{"deny kafka.write", "kafka-topic:default/billing"}, [2]string{"deny kafka.read", "kafka-topic:default/billing"})
		schedule := client.Schedule{Name: "s", Cron: yearly}
		must(t, errorOf(writer.SetSchedule(ctx, stream, schedule)))
		for i, err := range []error{
			errorOf(reader.SetSchedule(ctx, stream, schedule)), errorOf(reader.DeleteSchedule(ctx, stream, "s")),
			errorOf(writer.Schedule(ctx, stream, "s")), errorOf(allSchedules(ctx, writer, stream, 0)),
			errorOf(denied.SetSchedule(ctx, stream, schedule)), errorOf(denied.Schedule(ctx, stream, "s")),
		} {
			if !errors.Is(err, client.ErrForbidden) {
				t.Errorf("call %d: got %v", i, err)
			}
		}
		must(t, errorOf(allSchedules(ctx, reader, stream, 0)))
		for range 2 {
			must(t, errorOf(writer.DeleteSchedule(ctx, stream, "s")))
		}
		for action, want := range map[string]int{"schedule_set": 1, "schedule_delete": 1} {
			if got := logs.FilterField(zap.String("operation", action)).FilterField(zap.String("object", "schedule:billing/s")); got.Len() != want {
				t.Errorf("%s was audited %d times, want %d", action, got.Len(), want)
			}
		}

		must(t, errorOf(writer.SetSchedule(ctx, stream, schedule)))
		if info, err := reader.Schedule(ctx, stream, "s"); err != nil || info.Author != "user:writer" || info.Problem != "" {
			t.Errorf("got %+v, %v", info, err)
		}
		s.CallAPI(http.MethodPost, tenantPath+"/rbac/policies",
			map[string]any{"subject": "user:writer", "action": "deny kafka.write", "object": "kafka-topic:default/billing"})
		if info, err := reader.Schedule(ctx, stream, "s"); err != nil || !strings.Contains(info.Problem, "paused") {
			t.Errorf("got %+v, %v", info, err)
		}
	})
}

// setSchedules sets n schedules from the given number of goroutines, and returns their sorted names.
func setSchedules(ctx context.Context, t testing.TB, c *client.Client, s client.Stream, n, callers int) []string {
	names := make([]string, n)
	var wg sync.WaitGroup
	for caller := range callers {
		wg.Go(func() {
			for i := caller; i < n; i += callers {
				names[i] = fmt.Sprintf("s%06d", i)
				if info, err := c.SetSchedule(ctx, s, client.Schedule{Name: names[i], Cron: yearly}); err != nil || info.Name != names[i] {
					t.Errorf("%s: got %+v, %v", names[i], info, err)
					return
				}
			}
		})
	}
	wg.Wait()
	return names
}

func TestConcurrentlySetSchedulesAreListedInPages(t *testing.T) {
	s := startServer(t)
	c, ctx, stream := s.connect(), testContext(t), s.CreateStream("billing", 1)
	want := setSchedules(ctx, t, c, stream, 1100, 1100)
	for _, limit := range []int{0, 275, 5000} {
		if got, err := allSchedules(ctx, c, stream, limit); err != nil || !slices.Equal(got, want) {
			t.Errorf("limit %d: got %d names, %v", limit, len(got), err)
		}
	}
}

func BenchmarkSetSchedule(b *testing.B) {
	s := startServer(b)
	c, stream := s.connect(), s.CreateStream("billing", 1)
	b.ResetTimer()
	for left := b.N; left > 0; left -= 100_000 {
		setSchedules(b.Context(), b, c, stream, min(left, 100_000), 256)
	}
}

func TestScheduleCallsFollowTheLeader(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		cluster, ctx := servertest.StartCluster(t, 3), testContext(t)
		stream := cluster.Nodes[0].CreateStream("billing", 1)
		c, err := client.Connect(ctx, cluster.ClientConfig())
		must(t, err)
		defer c.Close()
		want := setSchedules(ctx, t, c, stream, 4, 1)
		leader := func() *servertest.Server {
			owners, err := c.Owners(ctx, stream)
			must(t, err)
			return cluster.Node(owners[0].NodeID)
		}

		// The client's route still names the previous leader, which must redirect it.
		first := leader()
		second := cluster.Nodes[(slices.Index(cluster.Nodes, first)+1)%3]
		first.CallAPI(http.MethodPost, "/v1/shard-moves", map[string]any{
			"tenant_id": "default", "namespace": "default", "stream": "billing", "shard": 0, "destination": second.ID(),
		})
		testutil.EventuallyWithin(t, testTimeout, "the leader changes", func() bool { return leader() == second })
		if existed, err := c.DeleteSchedule(ctx, stream, want[0]); err != nil || !existed {
			t.Errorf("got %v, %v", existed, err)
		}

		second.Kill()
		must(t, errorOf(c.SetSchedule(ctx, stream, client.Schedule{Name: "z", Cron: yearly})))
		if got, err := allSchedules(ctx, c, stream, 2); err != nil || !slices.Equal(got, append(want[1:], "z")) {
			t.Errorf("got %v, %v", got, err)
		}
	})
}

func TestScheduleRetries(t *testing.T) {
	forbidden := &wire.Error{Code: "forbidden", Retry: "fatal", Message: "forbidden"}
	for name, test := range map[string]struct {
		responses []wire.Message // nil closes the connection
		want      error
		unknown   bool
	}{
		"a lost response":       {responses: []wire.Message{nil, &wire.SchedulePage{Schedules: make([]wire.ScheduleInfo, 1)}}},
		"a rejection":           {responses: []wire.Message{forbidden}, want: client.ErrForbidden},
		"a rejected repeat":     {responses: []wire.Message{nil, forbidden}, want: client.ErrForbidden, unknown: true},
		"an incomplete success": {responses: []wire.Message{&wire.SchedulePage{}}, want: client.ErrProtocol},
	} {
		t.Run(name, func(t *testing.T) {
			memnet.Test(t, func(t *testing.T) {
				f := newFakeServer(t, "n1")
				var requests atomic.Int32
				f.withLock(func() {
					f.onRequest = func(st *fakeStream, m wire.Message) bool {
						if _, ok := m.(*wire.ScheduleSet); !ok {
							return false
						}
						if response := test.responses[requests.Add(1)-1]; response != nil {
							st.send(response)
						} else {
							f.disconnect()
						}
						return true
					}
				})
				_, err := f.connect().SetSchedule(testContext(t), client.Stream{Name: "s"}, client.Schedule{Name: "n", Cron: yearly})
				if !errors.Is(err, test.want) || errors.Is(err, client.ErrOutcomeUnknown) != test.unknown {
					t.Errorf("got %v", err)
				}
			})
		})
	}
}

func TestServerThatIgnoresTheKeyOfAScheduleIsExplained(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newFakeServer(t, "n1")
		f.withLock(func() {
			f.onRequest = func(st *fakeStream, m wire.Message) bool {
				_, isSet := m.(*wire.ScheduleSet)
				if isSet {
					st.send(&wire.SchedulePage{Schedules: make([]wire.ScheduleInfo, 1)})
				}
				return isSet
			}
		})
		keyed := client.Schedule{Name: "n", Key: "c17", Cron: yearly}
		_, err := f.connect().SetSchedule(testContext(t), client.Stream{Name: "s"}, keyed)
		// felixctl prints the Message.
		e, _ := errors.AsType[*client.Error](err)
		if !errors.Is(err, client.ErrUnsupported) || !strings.Contains(e.Message, "without its key") {
			t.Errorf("got %#v", e)
		}
	})
}
