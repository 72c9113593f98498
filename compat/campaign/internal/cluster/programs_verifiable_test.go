package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestVerifiableChecksFindLossDuplicatesAndWrongPositions(t *testing.T) {
	record := func(name string, offset int) string {
		return fmt.Sprintf(`{"name":%q,"key":null,"value":"7","partition":1,"offset":%d}`, name, offset)
	}
	consumed := func(first, last int) string {
		const format = `{"name":"records_consumed","partitions":[{"partition":1,"minOffset":%d,"maxOffset":%d}]}`
		return fmt.Sprintf(format, first, last)
	}
	committed := func(success bool) string {
		return fmt.Sprintf(`{"name":"offsets_committed","offsets":[{"partition":1,"offset":5}],"success":%t}`, success)
	}
	const assigned = `{"name":"partitions_assigned","partitions":[{"partition":1}]}`
	const revoked = `{"name":"partitions_revoked","partitions":[{"partition":1}]}`
	acknowledged, delivered := record(acknowledgedEvent, 3), record(deliveredEvent, 3)
	for _, test := range []struct {
		want  string
		lines []string
	}{
		{"<nil>", []string{acknowledged, delivered, delivered}},
		{"not delivered", []string{acknowledged}},
		{"not delivered", []string{acknowledged, record(deliveredEvent, 4)}},
		{"stored twice", []string{delivered, record(deliveredEvent, 4)}},
		{"<nil>", []string{assigned, consumed(0, 4), committed(false), revoked, assigned, consumed(0, 4)}},
		{"<nil>", []string{assigned, consumed(0, 4), committed(true), consumed(5, 6)}},
		{"had committed 5", []string{assigned, consumed(0, 4), committed(true), revoked, assigned, consumed(4, 6)}},
		{"instead of offset 5", []string{assigned, consumed(0, 4), consumed(6, 7)}},
		{"not assigned", []string{assigned, revoked, consumed(0, 4)}},
	} {
		p := &verifiableProgram{execution: &execution{}}
		for _, line := range test.lines {
			p.parser("member")(line)
		}
		_, err := checkDelivery(p.events)
		if got := fmt.Sprint(errors.Join(err, checkPositions(p.events))); !strings.Contains(got, test.want) {
			t.Errorf("%s: got %q, want %q", test.lines, got, test.want)
		}
	}
}
