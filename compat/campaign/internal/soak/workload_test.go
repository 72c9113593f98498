package soak

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
)

// fakeLibrary is a client library backed by one in-memory partition.
type fakeLibrary struct {
	agent.Library
	stop    func()                              // called by Produce and Member to stop the loop under test
	fails   error                               // returned by Produce and Member
	corrupt func([]agent.Record) []agent.Record // modifies the result of Consume
	count   int                                 // records delivered to a member

	mu       sync.Mutex
	log      []agent.Record
	attempts int // calls of Consume
	groups   []agent.Group
	opened   int
}

func (l *fakeLibrary) Version() string { return "soak 1" }

// end calls the test's stop function, if it has set one.
func (l *fakeLibrary) end() {
	if l.stop != nil {
		l.stop()
	}
}

func (l *fakeLibrary) Watermarks(context.Context, agent.Request) (first, next int64, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return 0, int64(len(l.log)), nil
}

func (l *fakeLibrary) Produce(_ context.Context, req agent.Request) ([]int64, error) {
	l.end()
	if l.fails != nil {
		return nil, l.fails
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	var offsets []int64
	for _, r := range req.Records {
		r.Offset = int64(len(l.log))
		offsets = append(offsets, r.Offset)
		l.log = append(l.log, r)
	}
	return offsets, nil
}

func (l *fakeLibrary) Consume(_ context.Context, req agent.Request) ([]agent.Record, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.attempts++
	got := slices.Clone(l.log[req.From:])
	if l.corrupt != nil {
		got = l.corrupt(got)
	}
	return got, nil
}

func (l *fakeLibrary) Member(ctx context.Context, req agent.Request, emit func(agent.Event)) error {
	l.mu.Lock()
	l.groups = append(l.groups, *req.Group)
	l.mu.Unlock()
	for range l.count {
		emit(agent.Event{Record: &agent.Record{}})
	}
	l.end()
	<-ctx.Done()
	return l.fails
}

func (l *fakeLibrary) Admin(context.Context, agent.Request) (agent.Response, error) {
	return agent.Response{}, agent.ErrUnsupported
}

// client returns a clientSpec that opens l.
func (l *fakeLibrary) client(f driver.Features) clientSpec {
	return clientSpec{name: "library", open: func(ctx context.Context) (*driver.Client, error) {
		l.mu.Lock()
		l.opened++
		l.mu.Unlock()
		return driver.InProcess(ctx, "library", l, f)
	}}
}

// newTestRunner returns a runner whose imaginary server is either down or past its outage grace period.
func newTestRunner(down bool) *runner {
	return &runner{
		check: campaign.NewChecker(), sessionsByClient: map[string]int{}, tripsByClient: map[string]int{},
		addr: "nowhere", down: down, readyAt: time.Now().Add(-time.Hour),
	}
}

func TestSoakCoversAllClients(t *testing.T) {
	var names, all []string
	for _, c := range clientSpecs {
		names = append(names, c.name)
		if c.crashes && !c.member {
			t.Errorf("%s has crashes set but is not a group member", c.name)
		}
	}
	for _, o := range driver.All {
		all = append(all, o.Name)
	}
	if !slices.Equal(names, all) {
		t.Errorf("the soak has %q, want the suite's clients %q", names, all)
	}
}

func TestMemberGroup(t *testing.T) {
	for _, tt := range []struct {
		name     string
		client   string
		features driver.Features
		want     []string
	}{
		{"either", "librdkafka 2", driver.Features{}, []string{"campaign.soak-all", "campaign.soak-rdkafka"}},
		{
			"one-that-reads-in-groups-only", "kafkajs",
			driver.Features{GroupsOnly: true},
			[]string{"campaign.soak-all", "campaign.soak-kafkajs"},
		},
		{"own", "kafka-go", driver.Features{OldSubscriptions: true}, []string{"campaign.soak-kafka-go"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			random := rand.New(rand.NewPCG(1, 2))
			var got []string
			for range 100 {
				if group := memberGroup(tt.client, tt.features, random); !slices.Contains(got, group) {
					got = append(got, group)
				}
			}
			slices.Sort(got)
			if !slices.Equal(got, tt.want) {
				t.Errorf("groups %q, want %q", got, tt.want)
			}
		})
	}
}

func TestRoundTripDetectsBadReads(t *testing.T) {
	for _, tt := range []struct {
		name        string
		features    driver.Features
		corrupt     func(attempts int, records []agent.Record) []agent.Record
		fails       error
		want        string // part of the error; empty for none
		readRetries int64
	}{
		{name: "right"},
		{name: "without-offsets", features: driver.Features{NoOffsets: true}},
		{name: "silent-at-first", corrupt: func(attempts int, records []agent.Record) []agent.Record {
			return records[:min(2*attempts, len(records))]
		}, readRetries: 2},
		{name: "a-record-is-missing", corrupt: func(_ int, records []agent.Record) []agent.Record {
			return records[1:]
		}, want: "4 records from offset 3", readRetries: 2},
		{name: "a-record-too-many", corrupt: func(_ int, records []agent.Record) []agent.Record {
			return append(records, records[0])
		}, want: "6 records from offset 3"},
		{name: "out-of-order", corrupt: func(_ int, records []agent.Record) []agent.Record {
			slices.Reverse(records)
			return records
		}, want: "offset 7 holds"},
		{name: "another-value", corrupt: func(_ int, records []agent.Record) []agent.Record {
			records[4].Value = []byte("other")
			return records
		}, want: `offset 7 holds "other"`},
		{name: "refused", fails: errors.New("no space"), want: "no space"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			l := &fakeLibrary{fails: tt.fails, log: make([]agent.Record, 3)}
			if tt.corrupt != nil {
				l.corrupt = func(records []agent.Record) []agent.Record { return tt.corrupt(l.attempts, records) }
			}
			c := l.client(tt.features)
			client, err := c.open(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = client.Close() }()
			s := newTestRunner(false)
			err = s.roundTrip(t.Context(), client, c, 0, 0)
			if got := errorText(err); tt.want == "" && got != "" || !strings.Contains(got, tt.want) {
				t.Errorf("got %q, want %q", got, tt.want)
			}
			if got := s.counts.readRetries.Load(); got != tt.readRetries {
				t.Errorf("%d read retries, want %d", got, tt.readRetries)
			}
		})
	}
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

func TestRoundTripMayFailOnlyDuringOutage(t *testing.T) {
	for _, tt := range []struct {
		name                   string
		down                   bool
		fails                  error
		trips, outages, broken int64
	}{
		{name: "right", trips: 1},
		{name: "fails", fails: errors.New("lost"), broken: 1},
		{name: "fails-in-an-outage", down: true, fails: errors.New("lost"), outages: 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			stop, end := context.WithCancel(t.Context())
			l := &fakeLibrary{fails: tt.fails, stop: end}
			s := newTestRunner(tt.down)
			if err := s.roundTripLoop(t.Context(), stop, l.client(driver.Features{}), 0); err != nil {
				t.Fatal(err)
			}
			if trips, outages, broken := s.counts.trips.Load(), s.counts.tripsInOutage.Load(), int64(len(s.check.Failures())); trips != tt.trips ||
				outages != tt.outages || broken != tt.broken {
				t.Errorf("%d trips, %d in an outage, %d violations, want %d, %d and %d", trips, outages, broken,
					tt.trips, tt.outages, tt.broken)
			}
			if got := int64(s.tripsByClient["library"]); got != tt.trips {
				t.Errorf("%d trips in this phase, want %d", got, tt.trips)
			}
		})
	}
}

func TestMemberLoopCountsSessions(t *testing.T) {
	for _, tt := range []struct {
		name            string
		down            bool
		features        driver.Features
		count           int
		fails           error
		had             int
		outages, broken int64
		opened          int
	}{
		{name: "right", count: 3, had: 1, opened: 1},
		{name: "without-records", opened: 1},
		{name: "in-its-own-group", count: 1, features: driver.Features{OldSubscriptions: true}, had: 1, opened: 1},
		{name: "fails", count: 3, fails: errors.New("lost"), broken: 1, opened: 2},
		{name: "fails-in-an-outage", down: true, fails: errors.New("lost"), outages: 1, opened: 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			stop, end := context.WithCancel(t.Context())
			l := &fakeLibrary{fails: tt.fails, stop: end, count: tt.count}
			s := newTestRunner(tt.down)
			if err := s.memberLoop(t.Context(), stop, l.client(tt.features), rand.New(rand.NewPCG(3, 4))); err != nil {
				t.Fatal(err)
			}
			if sessions, had := s.counts.sessions.Load(), s.sessionsByClient["library"]; sessions != 1 || had != tt.had {
				t.Errorf("%d sessions, %d with records, want 1 and %d", sessions, had, tt.had)
			}
			if outages, broken := s.counts.sessionsInOutage.Load(), int64(len(s.check.Failures())); outages != tt.outages || broken != tt.broken {
				t.Errorf("%d ended in an outage, %d violations, want %d and %d: %q", outages, broken, tt.outages,
					tt.broken, s.check.Failures())
			}
			if l.opened != tt.opened {
				t.Errorf("%d clients, want %d: one whose session failed is replaced", l.opened, tt.opened)
			}
			if len(l.groups) != 1 || l.groups[0].Assignor != agent.Range || tt.features.OldSubscriptions &&
				l.groups[0].ID != "campaign.soak-library" {
				t.Errorf("was a member of %+v", l.groups)
			}
		})
	}
}
