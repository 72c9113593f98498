package cluster

import (
	"strings"
	"testing"
)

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

func TestAtLeastOnceSmokeTestAllowsDuplicatesButNoLoss(t *testing.T) {
	for output, passes := range map[string]bool{
		"PROCESSED-MORE-THAN-GENERATED ALL-RECORDS-DELIVERED FAILURE": true,
		"PROCESSED-MORE-THAN-GENERATED FAILURE":                       false,
		"ALL-RECORDS-DELIVERED FAILURE":                               false,
	} {
		p := &smokeProgram{execution: &execution{}, atLeastOnce: true}
		for line := range strings.FieldsSeq(output) {
			p.parseDriver(line)
		}
		if p.succeeded != passes || (len(p.check()) == 0) != passes {
			t.Errorf("%s: succeeded %v, violations %q", output, p.succeeded, p.check())
		}
	}
}
