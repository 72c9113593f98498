package report

import (
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

//go:generate go test -count=1 -run ^TestDocuments$ . -rewrite

const (
	tableBegin = "<!-- generated from compat/clients/results by make generate: begin -->\n"
	tableEnd   = "<!-- generated: end -->\n"
)

func docPath(name string) string { return filepath.Join(harness.ModuleDir(), "..", "docs", name) }

// TestDocuments checks that the generated documentation matches the stored results.
func TestDocuments(t *testing.T) {
	all, err := Load()
	if err != nil {
		t.Fatal(err)
	}
	testutil.Golden(t, "../RESULTS.md", Page(all))
	testutil.GoldenSection(t, docPath("reference/kafka-compatibility.md"), tableBegin, tableEnd, Table(all))
}

func TestMerge(t *testing.T) {
	earlier, later := New(harness.Felix), New(harness.Felix)
	earlier.Record("metadata", "one", true)
	earlier.Record("topics", "one", false)
	earlier.Record("gone", "one", true)
	earlier.RecordLimitation("topics", "one", "no admin client")
	earlier.RecordLimitation("group-static", "one", "no static members")
	earlier.RecordCodecRead("one", "one")
	later.Date = "2026-01-02"
	later.Record("topics", "one", true)
	for range 2 {
		later.RecordCodecRead("two", "one")
	}
	earlier.merge(later)
	want := New(harness.Felix)
	want.Date = "2026-01-02"
	want.Record("metadata", "one", true)
	want.Record("topics", "one", true)
	want.RecordLimitation("group-static", "one", "no static members")
	want.RecordCodecRead("one", "one")
	for range 2 {
		want.RecordCodecRead("two", "one")
	}
	if !reflect.DeepEqual(earlier, want) {
		t.Errorf("merged to %+v, want %+v", earlier, want)
	}
}

func TestPages(t *testing.T) {
	felix, kafka := New(harness.Felix), New(harness.Kafka)
	for _, r := range []*Results{felix, kafka} {
		r.Date = "2026-01-02"
		r.Versions["one"] = "one 1.0"
		r.Record("metadata", "one", true)
		r.Record("topics", "one", true)
		r.Record("topics", "one", r == kafka)
		r.RecordLimitation("topics", "one", "no admin client")
		r.RecordLimitation("group-static", "one", "no static members")
		r.RecordCodecRead("one", "one")
	}
	table := `| client | version | Felix | Apache Kafka 4.4.0 | library limitations |
|---|---|---|---|---|
| one | one 1.0 | 1 pass, **fail: topics** | 2 of 2 pass | group-static: no static members; topics: no admin client |
| java tools | kafka-tools 4.4.0 | 0 of 0 pass | 0 of 0 pass |  |
`
	if got := Table([]*Results{felix, kafka}); got != table {
		t.Errorf("table\n%s\nwant\n%s", got, table)
	}
	page := Page([]*Results{felix, kafka})
	for _, line := range []string{
		"### Felix, 2026-01-02",
		"| metadata | Metadata lists brokers, topics, leaders and ISRs | ok | - |",
		"| topics | List and create topics with default settings | **fails** (2) | - |",
		"| topics | List and create topics with default settings | ok (2) | - |",
		"| kcat-pipe | Pipe three lines into kcat with acks=all and read them back | **no result** | **no result** |",
		"| group-static | A static member restarts without a rebalance | **no result** (1) | **no result** |",
		"1. Case group-static, one: no static members.",
		"| one | 1 of 5 |",
	} {
		if !strings.Contains(page, line+"\n") {
			t.Errorf("no line %q in\n%s", line, page)
		}
	}
}
