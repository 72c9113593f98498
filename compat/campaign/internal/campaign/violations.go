package campaign

import (
	"errors"
	"fmt"
	"slices"
	"sync"
)

// ErrViolated stops a run after a violation has been recorded.
var ErrViolated = errors.New("a check failed")

// MaxViolations limits the number of violations in a report.
const MaxViolations = 20

// Violations collects up to MaxViolations failed checks. The zero value is ready and safe for concurrent use.
type Violations struct {
	mu   sync.Mutex
	list []string
}

// Failf records a violation.
func (v *Violations) Failf(format string, args ...any) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if len(v.list) < MaxViolations {
		v.list = append(v.list, fmt.Sprintf(format, args...))
	}
}

// Failures returns the violations recorded so far.
func (v *Violations) Failures() []string {
	v.mu.Lock()
	defer v.mu.Unlock()
	return slices.Clone(v.list)
}
