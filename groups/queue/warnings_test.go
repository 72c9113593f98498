package queue

import (
	"errors"
	"slices"
	"testing"
)

func TestDeadLetterWarningOmitsACountOfZero(t *testing.T) {
	for uncopied, want := range map[int]string{
		0: "dead letters cannot be copied to the dead-letter topic: missing",
		2: "2 dead letters wait for the dead-letter topic: missing",
	} {
		s := status{copyProblem: errors.New("missing")}
		s.Uncopied = uncopied
		if got := s.warnings(0); !slices.Equal(got, []string{want}) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
