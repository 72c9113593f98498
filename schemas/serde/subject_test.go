package serde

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
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/schemas/format"
)

// fixture has a registry that responds to every request with one schema of the subject "s", unless fail is set.
type fixture struct {
	t        *testing.T
	cache    *Cache
	requests atomic.Int32
	schema   string
	more     string // further fields of the response
	fail     http.HandlerFunc
}

func testSubject(t *testing.T, test func(*testing.T, *fixture)) {
	synctest.Test(t, func(t *testing.T) { test(t, &fixture{t: t, cache: NewCache(NewSlots()), schema: `"int"`}) })
}

func (f *fixture) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.requests.Add(1)
	if f.fail != nil {
		f.fail(w, r)
		return
	}
	_, _ = fmt.Fprintf(w, `{"subject":"s","version":1,"id":1,"schema":%q%s}`, f.schema, f.more)
}

func hang(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }

func failWith(status int) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }
}

func (f *fixture) subject() *Subject {
	return &Subject{
		Cache: f.cache, Name: "s", Owner: budget.Owner{Tenant: "a", User: "u"},
		Registry: func() http.Handler { return f }, Authorize: func(string) error { return nil },
	}
}

// expectEncode encodes the number 1 in a new request, and checks the error and the time that it takes.
func (f *fixture) expectEncode(want error, wait time.Duration) []byte {
	f.t.Helper()
	start := time.Now()
	value, err := f.subject().Encode(f.t.Context(), Latest, []byte("1"), "")
	if !errors.Is(err, want) || time.Since(start) != wait {
		f.t.Errorf("got %v after %v, want %v after %v", err, time.Since(start), want, wait)
	}
	return value
}

// occupy acquires all the slots that the tenant can get.
func occupy(slots *budget.Pool) (release func()) {
	var held []*budget.Reservation
	for {
		slot := &budget.Reservation{Tenant: "a", User: fmt.Sprint(len(held))}
		if !slots.TryAcquire(slot, 1) {
			break
		}
		held = append(held, slot)
	}
	return func() {
		for _, slot := range held {
			slots.Release(slot)
		}
	}
}

func valueOf(id int) []byte { return append(appendPrefix(nil, id), 2) }

func TestConcurrentRequestsLoadASchemaOnce(t *testing.T) {
	testSubject(t, func(t *testing.T, f *fixture) {
		release := occupy(f.cache.slots.Parsers)
		var wg sync.WaitGroup
		for range 10 {
			wg.Go(func() { f.expectEncode(nil, 0) })
		}
		synctest.Wait()
		release()
		if wg.Wait(); f.requests.Load() != 1 {
			t.Errorf("got %d requests", f.requests.Load())
		}
		time.Sleep(CacheTTL)
		f.expectEncode(nil, 0) // no waiter has kept the turn
	})
}

func TestTenantsAndTheirIncarnationsShareNoSchemas(t *testing.T) {
	testSubject(t, func(t *testing.T, f *fixture) {
		f.expectEncode(nil, 0)
		f.fail = http.NotFound
		for _, change := range []func(*Subject){
			func(s *Subject) { s.Owner.Tenant = "b" }, func(s *Subject) { s.Incarnation++ }, func(s *Subject) { s.Name = "t" },
		} {
			s := f.subject()
			change(s)
			if _, err := s.Encode(t.Context(), Latest, []byte("1"), ""); !errors.Is(err, ErrUnknownSchema) {
				t.Errorf("%+v: got %v", s.key(), err)
			}
		}
		f.expectEncode(nil, 0)
	})
}

func TestExpiredSchemaIsParsedAgainOnlyIfItHasChanged(t *testing.T) {
	testSubject(t, func(t *testing.T, f *fixture) {
		f.expectEncode(nil, 0)
		release := occupy(f.cache.slots.Parsers)
		time.Sleep(CacheTTL)
		f.expectEncode(nil, 0)
		f.schema = `"float"` // as after a restore
		time.Sleep(CacheTTL)
		f.expectEncode(ErrUnavailable, MaxWait)
		release()
		if got := f.expectEncode(nil, 0); len(got) != idPrefixBytes+4 {
			t.Errorf("got %q", got)
		}
	})
}

func TestValueForANewVersionDoesNotWaitForTheCacheToExpire(t *testing.T) {
	testSubject(t, func(t *testing.T, f *fixture) {
		encode := func(version int, json string) error {
			_, err := f.subject().Encode(t.Context(), version, []byte(json), "")
			return err
		}
		expect := func(version int, json string, matches bool, requests int32) {
			t.Helper()
			if err := encode(version, json); (err == nil) != matches || f.requests.Swap(0) != requests {
				t.Errorf("version %d, %s: got %v, or not %d requests", version, json, err, requests)
			}
		}
		expect(Latest, `"text"`, false, 1)
		expect(1, "1", true, 1)
		expect(Latest, `"text"`, false, 1)
		f.schema = `"string"`
		expect(Latest, "1", true, 0)
		expect(1, `"text"`, false, 0)
		expect(Latest, `"text"`, true, 1)
		expect(Latest, `"text"`, true, 0)
	})
}

func TestNewVersionNeedsPermissionOnItsReferences(t *testing.T) {
	testSubject(t, func(t *testing.T, f *fixture) {
		f.expectEncode(nil, 0)
		f.fail = func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, "/subjects/private/") {
				_, _ = fmt.Fprint(w, `{"subject":"private","version":1,"id":2,"schema":"\"int\""}`)
				return
			}
			_, _ = fmt.Fprint(w, `{"subject":"s","version":2,"id":3,"schema":"\"string\"",`+
				`"references":[{"name":"p","subject":"private","version":1}]}`)
		}
		s, denied := f.subject(), errors.New("denied")
		s.Authorize = func(string) error { return denied }
		if _, err := s.Encode(t.Context(), Latest, []byte(`"text"`), ""); !errors.Is(err, denied) {
			t.Errorf("got %v, want the denial", err)
		}
	})
}

func TestMismatchDoesNotDelayOthersWhileTheRegistryIsDown(t *testing.T) {
	testSubject(t, func(t *testing.T, f *fixture) {
		f.expectEncode(nil, 0)
		f.fail = hang
		result := make(chan error)
		go func() {
			_, err := f.subject().Encode(t.Context(), Latest, []byte(`"text"`), "")
			result <- err
		}()
		synctest.Wait()
		f.expectEncode(nil, 0)
		if err := <-result; err == nil || !strings.Contains(err.Error(), "does not match version 1") {
			t.Errorf("got %v", err)
		}
	})
}

func TestExpiredSchemaIsUsedOnlyWhileTheRegistryDoesNotRespond(t *testing.T) {
	testSubject(t, func(t *testing.T, f *fixture) {
		f.fail = hang
		f.expectEncode(ErrUnavailable, MaxWait)
		f.fail = nil
		f.expectEncode(nil, 0)
		for _, step := range []struct {
			fail http.HandlerFunc
			err  error
			wait time.Duration
		}{
			{failWith(401), ErrDenied, 0},
			{failWith(403), ErrDenied, 0},
			{hang, nil, refreshWait},
			{failWith(429), nil, 0},
			{failWith(503), nil, 0},
			{http.NotFound, ErrUnknownSchema, 0},
			{hang, ErrUnavailable, MaxWait},
		} {
			time.Sleep(CacheTTL)
			f.fail = step.fail
			if f.expectEncode(step.err, step.wait); step.err == nil {
				f.expectEncode(nil, 0)
			}
		}
		f.fail = nil
		f.expectEncode(nil, 0)
	})
}

func TestClientThatLeavesDoesNotExtendAnEntry(t *testing.T) {
	testSubject(t, func(t *testing.T, f *fixture) {
		f.expectEncode(nil, 0)
		time.Sleep(CacheTTL)
		ctx, cancel := context.WithCancel(t.Context())
		f.fail = func(http.ResponseWriter, *http.Request) { cancel() }
		_, _ = f.subject().Encode(ctx, Latest, []byte("1"), "")
		f.fail = http.NotFound
		f.expectEncode(ErrUnknownSchema, 0)
	})
}

func TestOneRequestWaitsForABusyNodeOnlyOnce(t *testing.T) {
	testSubject(t, func(t *testing.T, f *fixture) {
		slots := f.cache.slots
		for _, pool := range []*budget.Pool{slots.Loads, slots.Parsers, slots.conversions} {
			release, s, start := occupy(pool), f.subject(), time.Now()
			for id := range 10 {
				if _, err := s.Decode(t.Context(), valueOf(id+1), nil); !errors.Is(err, ErrUnavailable) {
					t.Errorf("got %v", err)
				}
			}
			if time.Since(start) != MaxWait {
				t.Errorf("it took %v", time.Since(start))
			}
			f.expectEncode(ErrUnavailable, MaxWait)
			other := f.subject()
			other.Owner.Tenant = "b"
			_, err := other.Decode(t.Context(), valueOf(1), nil)
			testutil.Must(t, err)
			release()
			f.cache = NewCache(slots)
		}
		if n := slots.Loads.Used() + slots.Parsers.Used() + slots.conversions.Used(); n != 0 {
			t.Errorf("%d slots are still in use", n)
		}
	})
}

func TestLookupsOfOneRequestAreLimited(t *testing.T) {
	for delay, want := range map[time.Duration]int32{0: MaxLookups, time.Second: 3} {
		testSubject(t, func(t *testing.T, f *fixture) {
			_, err := f.subject().Decode(t.Context(), valueOf(1), nil)
			testutil.Must(t, err)
			time.Sleep(CacheTTL)
			f.requests.Store(0)
			f.fail = func(w http.ResponseWriter, r *http.Request) {
				time.Sleep(delay)
				http.NotFound(w, r)
			}
			s := f.subject()
			for i := range 1000 {
				if _, err = s.Decode(t.Context(), valueOf(2+i/2), nil); i == 4*int(want)/3 && !errors.Is(err, ErrUnknownSchema) {
					t.Errorf("a repeated ID was looked up again: %v", err)
				}
			}
			if f.requests.Load() != want || !errors.Is(err, errTooManySchemas) {
				t.Errorf("got %d requests and %v", f.requests.Load(), err)
			}
			_, err = s.Decode(t.Context(), valueOf(1), nil)
			testutil.Must(t, err)
			s.NextPage()
			if _, err = s.Decode(t.Context(), valueOf(501), nil); !errors.Is(err, ErrUnknownSchema) {
				t.Errorf("on the next page: got %v", err)
			}
		})
	}
}

func TestDecodingStopsAfterTooMuchTimeForFailures(t *testing.T) {
	testSubject(t, func(t *testing.T, f *fixture) {
		for spent, want := range map[time.Duration]error{0: nil, MaxWait + 1: errTooManyErrors} {
			s := f.subject()
			s.failureTime = spent // fake time does not pass during a computation
			if _, err := s.Decode(t.Context(), appendPrefix(nil, 1), nil); err == nil {
				t.Error("a truncated value was decoded")
			}
			if _, err := s.Decode(t.Context(), valueOf(1), nil); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
			s.NextPage()
			_, err := s.Decode(t.Context(), valueOf(1), nil)
			testutil.Must(t, err)
		}
	})
}

func TestOnlyTheSubjectsSchemasDecode(t *testing.T) {
	const own, other = `{"subject":"s","id":1,"schema":"\"int\""}`, `{"subject":"other","id":1,"schema":"\"int\""}`
	const referring = `{"subject":"s","id":1,"schema":"\"R\"","references":[{"name":"R","subject":"r","version":1}]}`
	for _, tc := range []struct {
		responses []any // bodies or statuses
		want      error
		text      string
	}{
		{[]any{own}, nil, ""},
		{[]any{other, `[{"subject":"other"},{"subject":"s"}]`}, nil, ""},
		{[]any{other, `[{"subject":"other"}]`}, ErrUnknownSchema, "s has no schema 1"},
		{[]any{403}, ErrUnknownSchema, "s has no schema 1"},
		{[]any{404}, ErrUnknownSchema, "s has no schema 1"},
		{[]any{503}, ErrUnavailable, ""},
		{[]any{other, 503}, ErrUnavailable, ""},
		{[]any{referring, 403}, ErrDenied, ""},
		{[]any{referring, 503}, ErrUnavailable, ""},
	} {
		testSubject(t, func(t *testing.T, f *fixture) {
			f.fail = func(w http.ResponseWriter, _ *http.Request) {
				response := tc.responses[f.requests.Load()-1]
				if status, ok := response.(int); ok {
					w.WriteHeader(status)
				}
				_, _ = fmt.Fprint(w, response)
			}
			_, err := f.subject().Decode(t.Context(), valueOf(1), nil)
			if !errors.Is(err, tc.want) || !strings.Contains(fmt.Sprint(err), tc.text) {
				t.Errorf("%v: got %v, want %v", tc.responses, err, tc.want)
			}
		})
	}
}

func TestCachedSchemasDoNotCountAsLookups(t *testing.T) {
	testSubject(t, func(t *testing.T, f *fixture) {
		s := f.subject()
		for _, id := range append(slices.Repeat([]int{1}, MaxLookups), 2) {
			_, err := s.Decode(t.Context(), valueOf(id), nil)
			testutil.Must(t, err)
		}
	})
}

func TestLargeSchemasAndValuesAreRejected(t *testing.T) {
	var patterns []string
	for i := range 400 {
		patterns = append(patterns, fmt.Sprintf(`{"pattern":"%d[a-z]{1000}"}`, i))
	}
	for name, tc := range map[string]struct{ schema, more string }{
		"text":       {`"int"` + strings.Repeat(" ", maxSchemaBytes), ""},
		"references": {`"int"` + strings.Repeat(" ", maxSchemaBytes/2), `,"references":[{"name":"a","subject":"a","version":1},{"name":"b","subject":"b","version":1}]`},
		"memory":     {`{"properties":{"a":{"anyOf":[` + strings.Join(patterns, ",") + `]}}}`, `,"schemaType":"JSON"`},
	} {
		t.Run(name, func(t *testing.T) {
			testSubject(t, func(t *testing.T, f *fixture) {
				f.schema, f.more = tc.schema, tc.more
				f.expectEncode(format.ErrTooLarge, 0)
				f.fail = hang // the failure is cached
				f.expectEncode(format.ErrTooLarge, 0)
			})
		})
	}
	testSubject(t, func(t *testing.T, f *fixture) {
		f.schema, f.more = `{}`, `,"schemaType":"JSON"`
		value := append(appendPrefix(nil, 1), fmt.Sprintf("%*d", 1000, 1)+strings.Repeat(" ", MaxPayloadBytes-1000-idPrefixBytes)...)
		_, err := f.subject().Decode(t.Context(), value, nil)
		testutil.Must(t, err)
		if _, err := f.subject().Decode(t.Context(), append(value, ' '), nil); !errors.Is(err, format.ErrTooLarge) {
			t.Errorf("got %v", err)
		}
	})
}

func TestUnparsableSchemaIsNamed(t *testing.T) {
	testSubject(t, func(t *testing.T, f *fixture) {
		f.schema = "{"
		if _, err := f.subject().Decode(t.Context(), valueOf(1), nil); !strings.Contains(fmt.Sprint(err), "schema 1 cannot be parsed") {
			t.Errorf("got %v", err)
		}
	})
}

func TestCacheEvictsTheLeastRecentlyUsedSchema(t *testing.T) {
	c := NewCache(NewSlots())
	add := func(id string) { c.set(cacheKey{id: id}, &loaded{bytes: MaxCachedBytes * 2 / 5}, time.Time{}) }
	for _, id := range []string{"a", "b", "b"} {
		add(id)
	}
	c.peek(cacheKey{id: "a"})
	add("c")
	for id, want := range map[string]bool{"a": true, "b": false, "c": true} {
		if got, _ := c.peek(cacheKey{id: id}); (got != nil) != want {
			t.Errorf("%s: got %v", id, got)
		}
	}
	if c.order.Len() != len(c.entries) {
		t.Errorf("the list has %d entries", c.order.Len())
	}
}
