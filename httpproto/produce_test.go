package httpproto

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestPositionIsPrintedAsItsTagsSay(t *testing.T) {
	for _, p := range []position{{}, {Partition: 1, Offset: new(int64(0)), TimestampMs: 3, Duplicate: new(false)}} {
		if want, _ := json.Marshal(p); string(p.appendJSON(nil)) != string(want) {
			t.Errorf("got %s, want %s", p.appendJSON(nil), want)
		}
	}
}

// BenchmarkBatch measures the JSON of a request with 1,000 small records, and of its response.
func BenchmarkBatch(b *testing.B) {
	record := `{"key": "k123", "value": "` + strings.Repeat("x", 100) + `"}`
	body := []byte(`{"records": [` + strings.Repeat(record+", ", 999) + record + `]}`)
	for b.ReportAllocs(); b.Loop(); {
		records, err := parseRecords(body, 0, func() error { return nil })
		if err != nil {
			b.Fatal(err)
		}
		_, _ = new(call).batchResponse(records, false)
	}
}
