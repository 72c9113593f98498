package console

import (
	"encoding/binary"
	"errors"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/budget"
)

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
			r, lookups := sampleRequest(""), 0
			r.session.ctx, r.session.opts = t.Context(), &r.console.opts
			r.session.identity, r.session.started, r.session.renewAt = &auth.Identity{}, time.Now(), time.Now().Add(time.Hour)
			r.schemas.request, r.console.schemaLoads, r.console.schemaMemory = r, newSlots(maxSchemaLoads), budget.New(1)
			r.console.opts.Schemas = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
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
