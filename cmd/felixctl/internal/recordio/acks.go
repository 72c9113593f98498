package recordio

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/internal/pace"
	"github.com/felixlog/felix/internal/units"
)

// AckTracker counts the sent, acknowledged and failed records of produce or pub. It is safe for concurrent use.
type AckTracker struct {
	// Duplicate means that the only record was already stored under its ID.
	Duplicate atomic.Bool

	Topic  string
	NoAcks bool // acknowledgements are disabled, so offsets are unknown
	// Ordered means that the offsets of a partition are reported in rising order, unless the log has lost records.
	Ordered bool

	Changed chan struct{} // signaled when a record completes

	mu          sync.Mutex
	total       int // records passed to the client
	acked       int
	failed      int
	frozen      bool // later updates are ignored
	firstErr    error
	byPartition map[int32]*AckedRange
}

// NewAckTracker returns a tracker for records sent to topic. Set noAcks if the server sends no acknowledgements.
func NewAckTracker(topic string, noAcks bool) *AckTracker {
	return &AckTracker{
		Topic: topic, NoAcks: noAcks, Changed: make(chan struct{}, 1), byPartition: map[int32]*AckedRange{},
	}
}

// AckedRange is the range of offsets acknowledged in one partition.
type AckedRange struct {
	Partition int32 `json:"partition"`
	Records   int   `json:"records"`
	First     int64 `json:"first_offset"` // -1 if the server reported no offset
	Last      int64 `json:"last_offset"`
}

// Complete records the acknowledgement or failure of one record.
func (t *AckTracker) Complete(partition int32, offset int64, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.frozen {
		return
	}
	select {
	case t.Changed <- struct{}{}:
	default: // already signaled
	}
	s := t.byPartition[partition]
	if t.Ordered && err == nil && s != nil && 0 <= offset && offset <= s.Last && t.firstErr == nil {
		t.firstErr = fmt.Errorf("%s partition %d lost acknowledged records while this command was running, as in a "+
			"restore from a backup: offset %d followed %d; check the topic, and publish the missing records again",
			t.Topic, partition, offset, s.Last)
	}
	if err != nil {
		t.failed++
		if t.firstErr == nil {
			t.firstErr = err
		}
		return
	}
	t.acked++
	if t.NoAcks {
		offset = -1
	}
	if s == nil {
		s = &AckedRange{Partition: partition, First: offset, Last: offset}
		t.byPartition[partition] = s
	}
	s.Records++
	s.First, s.Last = min(s.First, offset), max(s.Last, offset)
}

// Failure returns the error of the first failed record, or nil.
func (t *AckTracker) Failure() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.firstErr
}

// AddPending counts n records that are about to be passed to the client. A negative n withdraws records.
func (t *AckTracker) AddPending(n int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.frozen {
		t.total += n
	}
}

// Freeze makes the tracker ignore further updates, so that the final report is consistent.
func (t *AckTracker) Freeze() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.frozen = true
}

// Counts returns the number of acknowledged records and the number still in flight.
func (t *AckTracker) Counts() (n, pending int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.acked, t.total - t.acked - t.failed
}

// Unacknowledged returns the number of records that failed or are still in flight.
func (t *AckTracker) Unacknowledged() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.total - t.acked
}

// TimeoutMessage returns the error message prefix for records that were not acknowledged within timeout.
func (t *AckTracker) TimeoutMessage(pending int, timeout time.Duration) string {
	return fmt.Sprintf("%s to %s not acknowledged within %s (outcome unknown)", units.CountNoun(pending, "record"),
		t.Topic, timeout)
}

// Ranges returns the acknowledged offset ranges, sorted by partition.
func (t *AckTracker) Ranges() []AckedRange {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := make([]AckedRange, 0, len(t.byPartition))
	for _, s := range t.byPartition {
		list = append(list, *s)
	}
	slices.SortFunc(list, func(x, y AckedRange) int { return int(x.Partition - y.Partition) })
	return list
}

// InterruptGrace is how long an interrupted command waits for in-flight records to be acknowledged.
const InterruptGrace = 2 * time.Second

// UnacknowledgedSuffix returns a message suffix that reports n unacknowledged records, or "" if n is 0.
func UnacknowledgedSuffix(n int) string {
	if n == 0 {
		return ""
	}
	return fmt.Sprintf(", %d not acknowledged (outcome unknown)", n)
}

// AckTimer measures how long records have been pending without any acknowledgement.
type AckTimer struct {
	Clock *pace.Clock
	since time.Time
	acked int
}

// Idle returns the time since acked last changed or pending was last zero. Call it periodically with the current
// counts.
func (p *AckTimer) Idle(acked, pending int) time.Duration {
	if now := p.Clock.Now(); acked != p.acked || pending == 0 || p.since.IsZero() {
		p.since, p.acked = now, acked
	}
	return p.Clock.Now().Sub(p.since)
}
