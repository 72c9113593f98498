package hostile

import (
	"encoding/json"
	"testing"
)

func TestTrafficReportJSONRoundTrip(t *testing.T) {
	sent := trafficReport{Actions: map[string]int64{"size": 3}, Closed: 2, Responses: 1, Problems: []string{"x"}}
	b, err := json.Marshal(sent)
	if err != nil {
		t.Fatal(err)
	}
	var got trafficReport
	if err := json.Unmarshal(b, &got); err != nil {
		t.Fatal(err)
	}
	got.add(sent)
	if got.total() != 6 || got.Closed != 4 || got.Responses != 2 || len(got.Problems) != 2 {
		t.Errorf("twice the report is %+v", got)
	}
}
