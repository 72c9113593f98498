package cluster

import "testing"

func TestSmokeDriverSuccessDoesNotExcuseDuplicates(t *testing.T) {
	p := &smokeProgram{execution: &execution{}}
	p.parseDriver("2026-01-02T03:04:05.678Z 20000 records produced")
	p.parseDriver("SUCCESS")
	if p.busy() || !p.succeeded || len(p.check()) > 0 {
		t.Fatalf("after a passing run: %+v, violations %q", p, p.check())
	}
	p.parseDriver("PROCESSED-MORE-THAN-GENERATED")
	if len(p.check()) != 1 {
		t.Errorf("violations: %q, want one", p.check())
	}
}
