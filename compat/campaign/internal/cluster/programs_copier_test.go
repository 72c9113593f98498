package cluster

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestCopyCheckerRequiresEachValueOnceAndInOrder(t *testing.T) {
	for output, want := range map[string]string{
		"1 0 2 4 notice 3": "<nil>",
		"0 2 0 2":          "value 0 is duplicated",
		"0 1 5 7":          "value 3 is missing before 5",
		"2 0":              "value 0 is missing before 2",
	} {
		var c copyChecker
		var err error
		for line := range strings.FieldsSeq(output) {
			err = errors.Join(err, c.add(line))
		}
		if got := fmt.Sprint(err); got != want {
			t.Errorf("%s: got %q, want %q", output, got, want)
		}
	}
}
