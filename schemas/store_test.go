package schemas

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

// dump returns the records and the index of the client's registry.
func (f *fixture) dump() string {
	r, err := f.store.read(f.t.Context(), tenantID{name: f.client.Tenant})
	if err != nil {
		f.t.Fatal(err)
	}
	values, _ := json.Marshal(r.records.Values())
	return fmt.Sprintf("%q %q %s", r.records.Keys(), r.index.Keys(), values)
}

// checkReplay checks that a restart yields the same state, with and without compaction.
func (f *fixture) checkReplay() {
	projectiontest.CheckReplay(f.t, f.log, f.dump(), func(l *projectiontest.Log) string { return newFixture(f.t, l).dump() })
}

func TestDeletedIDsAreNotReusedAfterCompaction(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.script(`POST /subjects/a/versions {$int}
			DELETE /subjects/a
			DELETE /subjects/a?permanent=true`)
		projectiontest.CheckReplay(f.t, f.log, f.dump(), func(l *projectiontest.Log) string {
			restarted := newFixture(f.t, l)
			defer restarted.script(`GET /schemas?deleted=true => []
				POST /subjects/a/versions {$long} => "id":2,`)
			return restarted.dump()
		})
	})
}

func TestUncommittedRegistrationKeepsItsID(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.log.Pause()
		f.script("POST /subjects/a/versions {$int} => error 503")
		var second sync.WaitGroup
		second.Go(func() { f.script(`POST /subjects/b/versions {$long} => "id":2,`) })
		synctest.Wait()
		f.log.Resume()
		second.Wait()
		f.script(`GET /schemas/ids/1/schema => "int"`)
	})
}

func TestDeposedLeaderReportsNothingAsMissing(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.log.Resign()
		f.script("GET /schemas/ids/1 => error 503")
	})
}

func TestDeletedTenantIsPurgedAndItsSuccessorStartsEmpty(t *testing.T) {
	withFixture(t, func(f *fixture) {
		empty := f.dump()
		f.script("POST /subjects/a/versions {$int}")
		time.Sleep(2 * purgeInterval) // the metadata lacks the tenant, but may merely be old
		f.script(`GET /subjects => ["a"]`)
		b := metadata.NewBuilder(f.image.Load())
		b.SetLastTenantDeletion(2)
		b.PutTenant(metadata.Tenant{Name: "t", Incarnation: 2})
		f.image.Store(b.Build(2))
		f.client.Incarnation = 2
		f.script(`POST /subjects/b/versions {$long} => "id":1,`)
		time.Sleep(2 * purgeInterval)
		f.script(`GET /subjects => ["b"]`)
		if got := f.dump(); got != empty {
			t.Errorf("the deleted tenant still has %s", got)
		}
	})
}

func TestFullRegistryStillDeletes(t *testing.T) {
	testutil.SlowWithRace(t)
	withFixture(t, func(f *fixture) {
		register := func(i int, want string) {
			text := fmt.Sprintf(`{"type":"int","doc":"%d%s"}`, i, strings.Repeat("x", 900_000))
			f.script(fmt.Sprintf("POST /subjects/%d/versions {%s} => %s", i, schemaField(text), want))
		}
		for i := range 3 {
			register(i, "id")
		}
		register(3, "error 42209")
		f.script("DELETE /subjects/0\nDELETE /subjects/0?permanent=true")
		register(3, "id")
	})
}

func FuzzDecodeRecord(f *testing.F) {
	f.Add(schemaKey(1).encode(tenantID{"t", 1}), []byte(`{"schema":{"references":[{}]}}`))
	f.Add(schemaKey(1).encode(tenantID{"t", 1}), []byte(`{}`))
	f.Add(versionKey("s", 1).encode(tenantID{"t", 1}), []byte(`{"id":1}`))
	f.Fuzz(func(t *testing.T, rawKey, rawValue []byte) {
		tenant, k, v, err := decodeRecord(rawKey, rawValue)
		if err != nil {
			return
		}
		r := newRegistry()
		r.set(k, v, nil)
		mapped(r.versions(key(kindVersion), true), version.name)
		if again := k.encode(tenant); !bytes.Equal(again, rawKey) {
			t.Errorf("the key encodes as %q", again)
		}
	})
}
