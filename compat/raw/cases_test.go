package raw_test

import (
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

// Case describes one compatibility check: the scenario, the result expected from Felix, and Kafka's result if the two
// intentionally differ.
type Case struct {
	// ID has the form "area.name", such as "corrupt-batch.truncated".
	ID string
	// What describes the scenario in CASES.md.
	What string
	// Want is the expected result. If Kafka's result differs, WantKafka holds it and Why explains the difference.
	Want, WantKafka, Why string
	// OnlyFelix, if set, explains why the case cannot run against Kafka.
	OnlyFelix string
}

var (
	registry = map[string]Case{}
	checked  sync.Map // ID -> struct{}
)

// register adds cases to the registry. It returns a value so that test files can call it in a var declaration.
func register(cases ...Case) struct{} {
	for _, c := range cases {
		_, twice := registry[c.ID]
		switch {
		case twice:
			panic("duplicate case: " + c.ID)
		case !strings.Contains(c.ID, ".") || c.What == "" || c.Want == "":
			panic("case needs an area.name ID, What and Want: " + c.ID)
		case (c.WantKafka != "" || c.OnlyFelix != "") != (c.Why != "" || c.OnlyFelix != ""):
			panic("WantKafka and Why must be set together: " + c.ID)
		}
		registry[c.ID] = c
	}
	return struct{}{}
}

// expect fails the test unless got is the result that case id expects from the server under test.
func expect(t *testing.T, id, got string) {
	t.Helper()
	c, ok := registry[id]
	if !ok {
		t.Fatalf("unknown case %q", id)
	}
	checked.Store(id, struct{}{})
	want := c.Want
	if server.Kind() == harness.Kafka && c.WantKafka != "" {
		want = c.WantKafka
	}
	if got != want {
		t.Errorf("case %s (%s), server %s:\n got: %s\nwant: %s", id, c.What, server.Kind(), got, want)
	}
}

// skipUnlessFelix reports whether the caller must skip a Felix-only case because another server is under test. If so,
// it logs the reason and marks the case as checked.
func skipUnlessFelix(t *testing.T, id string) bool {
	t.Helper()
	c, ok := registry[id]
	if !ok || c.OnlyFelix == "" {
		t.Fatalf("case %q does not set OnlyFelix", id)
	}
	if server.Kind() == harness.Felix {
		return false
	}
	checked.Store(id, struct{}{})
	t.Logf("case %s is for Felix only: %s", id, c.OnlyFelix)
	return true
}

// uncheckedCases returns the IDs of registered cases that no test has checked.
func uncheckedCases() []string {
	var missing []string
	for id := range registry {
		if _, ok := checked.Load(id); !ok {
			missing = append(missing, id)
		}
	}
	slices.Sort(missing)
	return missing
}
