package cluster

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

const (
	maxAttempts = 3
	// maxRepeats limits the deliveries with one attempt number. A planned change of leader repeats it, and a client cannot
	// tell those from other changes.
	maxRepeats = 10
)

// queueChecker verifies the deliveries from one shard of a queue. It is safe for concurrent use.
type queueChecker struct {
	campaign.Violations

	mu   sync.Mutex
	jobs map[int64]*jobState // by offset
}

type jobState struct {
	attempts  []int     // of each delivery
	ackSent   bool      // an acknowledgement may have been applied
	confirmed time.Time // when an acknowledgement first succeeded
}

func (c *queueChecker) update(offset int64, change func(*jobState)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.jobs == nil {
		c.jobs = map[int64]*jobState{}
	}
	if c.jobs[offset] == nil {
		c.jobs[offset] = &jobState{}
	}
	change(c.jobs[offset])
}

func (c *queueChecker) published(offset int64) { c.update(offset, func(*jobState) {}) }

// delivered checks a job from a poll that started at the given time.
func (c *queueChecker) delivered(offset int64, attempt int, polled time.Time) {
	c.update(offset, func(j *jobState) {
		j.attempts = append(j.attempts, attempt)
		if !j.confirmed.IsZero() && polled.After(j.confirmed) {
			c.Failf("job %d was redelivered %v after a confirmed ack", offset, polled.Sub(j.confirmed))
		}
		repeats := len(slices.DeleteFunc(slices.Clone(j.attempts), func(a int) bool { return a != attempt }))
		if attempt > maxAttempts || repeats > maxRepeats {
			c.Failf("job %d exceeded the attempt limit: delivered as attempts %v", offset, j.attempts)
		}
	})
}

// acked records an acknowledgement that returned err at the given time.
func (c *queueChecker) acked(offset int64, at time.Time, err error) {
	c.update(offset, func(j *jobState) {
		j.ackSent = true
		if err == nil && j.confirmed.IsZero() {
			j.confirmed = at
		}
	})
}

// finished returns the number of jobs, or an error if one is neither acknowledged nor a dead letter.
func (c *queueChecker) finished(deadLetters []int64) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for offset, j := range c.jobs {
		if !j.ackSent && !slices.Contains(deadLetters, offset) {
			return 0, fmt.Errorf("job %d is neither acknowledged nor a dead letter after attempts %v", offset, j.attempts)
		}
	}
	return len(c.jobs), nil
}
