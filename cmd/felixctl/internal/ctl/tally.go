package ctl

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// @ counts the sent, acknowledged and failed records of produce or pub. It is safe for concurrent use.
type ackTracker struct {
	topic  string
	noAcks bool // acknowledgements are disabled, so offsets are unknown

	changed chan struct{} // signaled when a record completes

	mu       sync.Mutex
	total    int // records passed to the client
	acked    int
	failed   int
	frozen   bool // later updates are ignored
	firstErr error
	spans    map[int32]*ackedRange
}

func newAckTracker(topic string, noAcks bool) *ackTracker {
	return &ackTracker{topic: topic, noAcks: noAcks, changed: make(chan struct{}, 1), spans: map[int32]*ackedRange{}}
}

// @ is the range of offsets acknowledged in one partition.
type ackedRange struct {
	Partition int32 `json:"partition"`
	Records   int   `json:"records"`
	First     int64 `json:"first_offset"` // -1 if the server reported no offset
	Last      int64 `json:"last_offset"`
}

// done is called by the Kafka client for each record.
func (t *ackTracker) onKafkaAck(r *kgo.Record, err error) {
	if err != nil {
		err = kafkaError("produce to "+t.topic, err, "")
	}
	t.complete(r.Partition, r.Offset, err)
}

// @ records the acknowledgement or failure of one record.
func (t *ackTracker) complete(partition int32, offset int64, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.frozen {
		return
	}
	select {
	case t.changed <- struct{}{}:
	default: // already signaled
	}
	if err != nil {
		t.failed++
		if t.firstErr == nil {
			t.firstErr = err
		}
		return
	}
	t.acked++
	if t.noAcks {
		offset = -1
	}
	s := t.spans[partition]
	if s == nil {
		s = &ackedRange{Partition: partition, First: offset, Last: offset}
		t.spans[partition] = s
	}
	s.Records++
	s.First, s.Last = min(s.First, offset), max(s.Last, offset)
}

func (t *ackTracker) failure() error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.firstErr
}

// @ counts a record that is about to be passed to the client.
func (t *ackTracker) addPending() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.frozen {
		t.total++
	}
}

// @ makes the tracker ignore further updates, so that the final report is consistent.
func (t *ackTracker) freeze() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.frozen = true
}

// @ returns the number of acknowledged records and the number still in flight.
func (t *ackTracker) counts() (n, pending int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.acked, t.total - t.acked - t.failed
}

// @ returns the number of records that failed or are still in flight.
func (t *ackTracker) unacknowledged() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.total - t.acked
}

// @ returns the error message prefix for records that were not acknowledged within timeout.
func (t *ackTracker) timeoutMessage(pending int, timeout time.Duration) string {
	return fmt.Sprintf("%d record%s to %s not acknowledged within %s (outcome unknown)", pending, plural(pending), t.topic, timeout)
}

// @ returns the acknowledged offset ranges, sorted by partition.
func (t *ackTracker) ranges() []ackedRange {
	t.mu.Lock()
	defer t.mu.Unlock()
	list := make([]ackedRange, 0, len(t.spans))
	for _, s := range t.spans {
		list = append(list, *s)
	}
	slices.SortFunc(list, func(x, y ackedRange) int { return int(x.Partition - y.Partition) })
	return list
}

// @ prints the summary of the produce command. In table mode it prints nothing if the command failed before any
// record was acknowledged.
func (t *ackTracker) report(a *app, failure error) error {
	list := t.ranges()
	t.mu.Lock()
	defer t.mu.Unlock()
	switch {
	case a.wantsJSON():
		return a.printResult(map[string]any{"topic": t.topic, "published": t.acked, "unacknowledged": t.total - t.acked - t.failed, "offsets": list}, nil, nil)
	case failure != nil && t.acked == 0:
		return nil
	}
	if _, err := fmt.Fprintf(a.proc.Out, "wrote %d record%s to %s\n", t.acked, plural(t.acked), t.topic); err != nil {
		return err
	}
	for _, s := range list {
		where := fmt.Sprintf("offset %d", s.First)
		if s.Last > s.First {
			where = fmt.Sprintf("offsets %d to %d", s.First, s.Last)
		}
		if s.First < 0 {
			where = "offset unknown (--acks 0)"
		}
		if _, err := fmt.Fprintf(a.proc.Out, "  partition %d: %s\n", s.Partition, where); err != nil {
			return err
		}
	}
	return nil
}

func plural[N int | int64](n N) string {
	if n == 1 {
		return ""
	}
	return "s"
}
