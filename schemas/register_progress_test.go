package schemas

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// runBriefly runs a request that has no time for more than one version. It returns the response or the error.
func (f *fixture) runBriefly(uri, fields string) string {
	f.t.Helper()
	base, err := f.store.read(f.t.Context(), tenantID{f.client.Tenant, f.client.Incarnation})
	if err != nil {
		f.t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(f.t.Context(), time.Millisecond)
	defer cancel()
	resp, _, err := f.run(ctx, f.client, &request{Method: http.MethodPost, URI: uri, Body: []byte("{" + fields + "}")}, base)
	if err != nil {
		return err.Error()
	}
	return string(resp.Body)
}

func TestTransitiveCheckContinuesWhereItRanOutOfTime(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.script(`PUT /config {"compatibility":"NONE"}
			POST /subjects/s/versions {$double}
			POST /subjects/s/versions {$long}
			POST /subjects/s/versions {$int}
			PUT /config {"compatibility":"BACKWARD_TRANSITIVE"}`)
		for schema, verdict := range map[string]string{`["double"]`: `"id":4`, `"float"`: "the data of version 1"} {
			for _, want := range []string{"checked 1 of 3", "checked 2 of 3", verdict, verdict} {
				if got := f.runBriefly("/subjects/s/versions", schemaField(schema)); !strings.Contains(got, want) {
					t.Errorf("%s: got %s, want %s", schema, got, want)
				}
			}
		}
		if !f.workers.TryAcquire(maxWorkers) {
			t.Error("a worker is still in use")
		}
	})
}

func TestTransitiveCheckLetsOthersGoFirstAndStillPasses(t *testing.T) {
	withFixture(t, func(f *fixture) {
		f.script(`PUT /config {"compatibility":"BACKWARD_TRANSITIVE"}
			POST /subjects/s/versions {$int}
			POST /subjects/s/versions {$long}`)
		running, waiting := f.workerFor("t"), f.workerFor("t")
		if err := running.acquire(f.t.Context()); err != nil {
			t.Fatal(err)
		}
		verdict := make(chan string, 1)
		go func() {
			body, message := f.send("POST /subjects/s/versions {" + schemaField(`"double"`) + "}")
			verdict <- body + message
		}()
		synctest.Wait()
		time.AfterFunc(time.Millisecond, running.release) // the check is ahead of the other request
		if err := waiting.acquire(f.t.Context()); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		early := len(verdict) > 0
		waiting.release()
		if got := <-verdict; early || !strings.Contains(got, `"id":3`) {
			t.Errorf("got %s; the check kept its worker: %t", got, early)
		}
	})
}

func TestPassedCheckAppliesOnlyToTheSameSchemasAndDirection(t *testing.T) {
	withFixture(t, func(f *fixture) {
		whole := func(part int) string {
			return record("Whole", `{"name":"p","type":"Part"}`) +
				fmt.Sprintf(`,"references":[{"name":"Part","subject":"part","version":%d}]`, part)
		}
		f.script(`PUT /config {"compatibility":"BACKWARD_TRANSITIVE"}
			POST /subjects/s/versions {$int}
			POST /compatibility/subjects/s/versions {$long} => true
			POST /compatibility/subjects/s/versions {$string} => false
			PUT /config/s {"compatibility":"FULL_TRANSITIVE"}
			POST /compatibility/subjects/s/versions {$long} => false
			DELETE /subjects/s
			DELETE /subjects/s?permanent=true
			PUT /mode/s {"mode":"IMPORT"}
			POST /subjects/s/versions {$double,"id":1,"version":1}
			PUT /config/s {"compatibility":"BACKWARD_TRANSITIVE"}
			POST /compatibility/subjects/s/versions {$long} => false
			PUT /config/part {"compatibility":"NONE"}
			POST /subjects/part/versions {$part}
			POST /subjects/part/versions {` + record("Part", `{"name":"n","type":"int"}`) + `}
			POST /subjects/whole/versions {` + whole(1) + `}
			POST /compatibility/subjects/whole/versions {` + whole(1) + `} => true
			POST /compatibility/subjects/whole/versions {` + whole(2) + `} => false`)
	})
}

func TestCheckCacheKeepsTheLongestCheckAndNoMoreThanTwo(t *testing.T) {
	var c checkCache
	check := func(i int) (k passedCheck) {
		copy(k.submission[:], fmt.Sprint(i))
		return k
	}
	const added = 5 * maxVersions / 2
	for i := range added {
		c.add(check(i))
	}
	for i := added - maxVersions; i < added; i++ {
		if !c.has(check(i)) {
			t.Fatalf("check %d of %d is missing", i, added)
		}
	}
	if c.has(check(0)) {
		t.Error("the oldest check was kept")
	}
}
