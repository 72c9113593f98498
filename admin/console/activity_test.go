package console

import (
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
)

func TestRatesIgnoreNodesThatStartedOrStopped(t *testing.T) {
	before := map[string]Activity{
		"steady":    {RecordsIn: 10, BytesIn: 100, Produces: 5, Latency: []Bucket{{1, 5}, {2, 5}}},
		"restarted": {RecordsIn: 900, BytesIn: 9000},
		"stopped":   {RecordsIn: 900, BytesIn: 9000},
	}
	after := map[string]Activity{
		"steady":    {RecordsIn: 30, BytesIn: 300, RecordsOut: 8, Produces: 105, Latency: []Bucket{{1, 55}, {2, 105}}},
		"restarted": {RecordsIn: 1, BytesIn: 10},
		"started":   {RecordsIn: 900, BytesIn: 9000},
	}
	want := rates{
		Records: map[string]float64{"in": 10, "out": 4}, Bytes: map[string]float64{"in": 100, "out": 0},
		Latency: map[string]float64{"p50": 1, "p99": 1.98},
	}
	if diff := cmp.Diff(want, ratesBetween(before, after, 2*time.Second), cmpopts.EquateApprox(0, 1e-9)); diff != "" {
		t.Error(diff)
	}
}
