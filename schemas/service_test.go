package schemas

import (
	"fmt"
	"testing"
)

func TestTenantHoldsOnlyOneWorker(t *testing.T) {
	withFixture(t, func(f *fixture) {
		busy := f.workerFor("t")
		defer busy.release()
		if err := busy.acquire(f.t.Context()); err != nil {
			f.t.Fatal(err)
		}
		f.script(fmt.Sprint("POST /subjects/s/versions {$int} => error ", codeBusy))
		f.client = identity(f.t, "other", "tenant.manage:tenant:other")
		f.script(`POST /subjects/s/versions {$int} => "id":1`)
	})
}
