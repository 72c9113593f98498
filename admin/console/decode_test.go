package console

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/testutil"
)

// newSchemaRequest returns a request of a signed-in user, whose console has the given registry.
func newSchemaRequest(t *testing.T, registry http.HandlerFunc) *request {
	r := sampleRequest("")
	r.ctx, r.session.ctx, r.session.opts = t.Context(), t.Context(), &r.console.opts
	r.session.identity, r.session.started, r.session.renewAt = &auth.Identity{}, time.Now(), time.Now().Add(time.Hour)
	r.schemas.request, r.console.opts.Schemas = r, registry
	r.console.reads, r.console.schemaLoads = newSlots(maxReads), newSlots(maxSchemaLoads)
	r.console.schemaPages, r.console.encodings = newSlots(maxSchemaPages), newSlots(maxEncodings)
	r.console.parsers, r.console.schemaMemory = newSlots(maxParsers), budget.New(maxCachedSchemaBytes)
	return r
}

func TestSchemaLookupsAreLimited(t *testing.T) {
	for name, tc := range map[string]struct {
		registry http.HandlerFunc
		lookups  int
		err      error
	}{
		"unknown IDs": {http.NotFound, maxSchemaLookups, errTooManySchemas},
		"outage":      {func(_ http.ResponseWriter, r *http.Request) { <-r.Context().Done() }, 1, errRegistryUnavailable},
	} {
		synctest.Test(t, func(t *testing.T) {
			lookups := 0
			r := newSchemaRequest(t, func(w http.ResponseWriter, r *http.Request) {
				lookups++
				tc.registry(w, r)
			})
			for range 2 { // the limits start again after the cache has expired
				var last *record
				for id := range uint32(1000) {
					last = r.schemas.resolve(t.Context(), &record{value: binary.BigEndian.AppendUint32([]byte{0}, id+1)})
				}
				if err := last.encodedValue.err; lookups != tc.lookups || !errors.Is(err, tc.err) {
					t.Errorf("%s: got %d lookups and %v, want %d and %v", name, lookups, err, tc.lookups, tc.err)
				}
				lookups = 0
				time.Sleep(schemaCacheTTL)
			}
		})
	}
}

func TestCachedSchemasAreChargedAsParsed(t *testing.T) {
	text := `["null"`
	for i := range 100 {
		text += fmt.Sprintf(`,{"type":"fixed","name":"F%d","size":1}`, i)
	}
	text += "]"
	r := newSchemaRequest(t, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = fmt.Fprintf(w, `{"schema":%q}`, text)
	})
	r.console.schemaMemory = budget.New(int64(100 * len(text)))
	var last *record
	for id := range uint32(20) {
		last = r.schemas.resolve(t.Context(), &record{value: binary.BigEndian.AppendUint32([]byte{0}, id+1)})
		if err := last.encodedValue.err; id == 0 && err != nil {
			t.Fatal(err)
		}
	}
	if err := last.encodedValue.err; !errors.Is(err, errSchemaMemory) {
		t.Errorf("got %v with %d bytes charged", err, r.console.schemaMemory.Used())
	}
	if r.schemas.expire(0); r.console.schemaMemory.Used() != 0 {
		t.Errorf("%d bytes are still charged", r.console.schemaMemory.Used())
	}
}

func TestTenantFetchesSchemasConcurrentlyButParsesOneAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var fetched, finished atomic.Int32
		registry := func(w http.ResponseWriter, _ *http.Request) {
			fetched.Add(1)
			_, _ = io.WriteString(w, `{"schema":"\"int\""}`)
		}
		first := newSchemaRequest(t, registry)
		release, err := first.acquireParser(t.Context())
		testutil.Must(t, err)
		for i := range 2 {
			r := newSchemaRequest(t, registry)
			r.console.parsers, r.session.principal = first.console.parsers, fmt.Sprint("user:", i)
			go func() {
				defer finished.Add(1)
				var err error
				if value := []byte("1"); i == 0 {
					err = r.encodePart(partSchema{schemaVersion: schemaVersion{Subject: "s", Version: 1}}, &value)
				} else {
					err = r.schemas.resolve(t.Context(), &record{value: []byte{0, 0, 0, 0, 1}}).encodedValue.err
				}
				if err != nil {
					t.Error(err)
				}
			}()
		}
		if synctest.Wait(); fetched.Load() != 2 || finished.Load() != 0 {
			t.Errorf("while the parser is in use, %d schemas were fetched and %d parsed", fetched.Load(), finished.Load())
		}
		release()
		if synctest.Wait(); finished.Load() != 2 {
			t.Errorf("%d schemas were parsed", finished.Load())
		}
	})
}

func TestPageWithALargeSchemaCountsAsATransfer(t *testing.T) {
	for size, want := range map[int]int64{100: 0, 100_000: 1} {
		r := newSchemaRequest(t, func(w http.ResponseWriter, req *http.Request) {
			if strings.HasSuffix(req.URL.Path, "/versions") {
				_, _ = io.WriteString(w, "[1]")
			} else {
				_, _ = fmt.Fprintf(w, `{"schema":%q}`, strings.Repeat("x", size))
			}
		})
		r.identity = &auth.Identity{Grants: auth.NewGrants("default", nil)}
		page, err := describeSchema(r, "s", "latest")
		testutil.Must(t, err)
		if used := r.console.schemaPages.Used(); len(page.Schema) != size || used != want {
			t.Errorf("%d bytes: the page has %d, and uses %d transfers", size, len(page.Schema), used)
		}
	}
}
