package format

// pairState is what a search knows about a reader and a writer.
type pairState int

const (
	unvisited pairState = iota
	assumed             // passed or in progress
	reliedOn            // assumed, and another result depends on it
	failed              // failed in a trial, so its problems are not recorded yet
	reported            // failed, and its problems are recorded or being recorded
)

// search compares two graphs of T that can have cycles and unions. It is a depth-first search with backtracking and
// memoization. A pair that is in progress is assumed to pass, which ends cycles.
type search[T any] struct {
	*comparison
	states map[[2]*T]pairState
	trail  [][2]*T // the assumed pairs, in the order of their first visit
	// A trial records no problems and ends at its first failure. failures counts those of the innermost trial.
	inTrial  bool
	failures int
}

func newSearch[T any](c *comparison) *search[T] {
	return &search[T]{comparison: c, states: map[[2]*T]pairState{}}
}

// spend counts n steps and reports whether the comparison, or the current trial, should continue.
func (s *search[T]) spend(n int) bool {
	trialFailed := s.inTrial && s.failures > 0
	return s.comparison.spend(n) && !trialFailed
}

func (s *search[T]) failf(format string, args ...any) {
	s.failures++
	if !s.inTrial {
		s.comparison.failf(format, args...)
	}
}

// passes runs check as a trial and reports whether it found no problem.
func (s *search[T]) passes(check func()) bool {
	if !s.spend(1) {
		return true // the result no longer matters, and true ends the caller's search for an alternative
	}
	inTrial, failures := s.inTrial, s.failures
	s.inTrial, s.failures = true, 0
	check()
	passed := s.failures == 0
	s.inTrial, s.failures = inTrial, failures
	return passed
}

// visit calls check, which compares r with w, unless the result is known.
func (s *search[T]) visit(r, w *T, check func()) {
	if !s.spend(1) {
		return
	}
	pair := [2]*T{r, w}
	switch s.states[pair] {
	case assumed, reliedOn:
		s.states[pair] = reliedOn
	case reported:
		s.failures++
	case failed:
		if !s.inTrial {
			// Repeat the check for its messages.
			s.states[pair] = reported
			check()
		}
		s.failures++
	case unvisited:
		start, failures := len(s.trail), s.failures
		s.states[pair], s.trail = assumed, append(s.trail, pair)
		check()
		if s.failures == failures {
			return
		}
		// A failure is final, because assumptions only make pairs pass. The pairs that passed during the check
		// remain valid too, unless a cycle led back to this pair.
		if s.states[pair] == reliedOn {
			s.withdraw(start)
		}
		s.states[pair] = reported
		if s.inTrial {
			s.states[pair] = failed
		}
	}
}

// withdraw forgets the assumptions from position start of the trail.
func (s *search[T]) withdraw(start int) {
	for _, pair := range s.trail[start:] {
		if state := s.states[pair]; state == assumed || state == reliedOn {
			delete(s.states, pair)
		}
	}
	s.trail = s.trail[:start]
}
