package cluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// longPause is the longest pause after which a run that has passed still deletes its logs.
	longPause = 5 * time.Second
	// recordInterval is the time between a producer's records in one partition, and so the shortest measurable pause.
	recordInterval = 200 * time.Millisecond
)

// pauseLog holds the pauses of a run. Each has the CPU pressure of its period, which helps to distinguish a slow server
// from an overloaded machine. Its methods must not be called concurrently.
type pauseLog struct {
	pressure pressureHistory
	lines    []string
	longest  struct {
		length time.Duration
		text   string
	}
}

// record prints and stores a pause. It ignores one without a length.
func (l *pauseLog) record(name string, end time.Time, length time.Duration) {
	if length <= 0 {
		return
	}
	start := end.Add(-length)
	text := fmt.Sprintf("%.2f s (%s), %s", length.Seconds(), name, l.pressure.describe(start, end))
	logf("  pause of %s", text)
	l.lines = append(l.lines, fmt.Sprintln(start.UTC().Format(timeFormat), text))
	if length > l.longest.length {
		l.longest.length, l.longest.text = length, text
	}
}

// summary returns an entry for the ledger, or none if the run has measured no pause.
func (l *pauseLog) summary() []string {
	if len(l.lines) == 0 {
		return nil
	}
	return []string{"longest pause " + l.longest.text}
}

// save writes the pauses and their start times to pauses.log in dir.
func (l *pauseLog) save(dir string) error {
	if len(l.lines) == 0 {
		return nil
	}
	return os.WriteFile(filepath.Join(dir, "pauses.log"), []byte(strings.Join(l.lines, "")), 0o600)
}

// probeWriter writes to every partition of probeTopic all the time, and measures the pauses between acknowledgements.
type probeWriter struct {
	loops
	pauses pauseTracker
}

func (w *probeWriter) start(ctx context.Context, d *deployment) error {
	cl, err := d.dialKafka(kgo.DefaultProduceTopic(probeTopic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.DisableIdempotentWrite(), kgo.ProducerLinger(0))
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, cl.Close)
	for p := range int32(len(d.nodes)) {
		w.repeat(ctx, recordInterval, func(ctx context.Context) {
			if cl.ProduceSync(ctx, &kgo.Record{Partition: p, Value: []byte(probeTopic)}).FirstErr() == nil {
				w.pauses.advance(flow{producerRole, probeTopic, p}, time.Now())
			}
		})
	}
	return nil
}

// role is a column in the table of pauses.
type role int

const (
	producerRole role = iota
	consumerRole
	workerRole
	subscriberRole
	observerRole // has no column
)

var roleNames = [...]string{"Producers", "Consumer groups", "Share consumers and workers", "Go subscriber"}

// flow is the traffic of one client in one partition.
type flow struct {
	role      role
	client    string
	partition int32
}

func (f flow) String() string { return fmt.Sprintf("%s, partition %d", f.client, f.partition) }

// flowPause is a time in which a flow had no acknowledgement or delivery.
type flowPause struct {
	of     flow
	end    time.Time
	length time.Duration
}

// pauseTracker measures pauses. The zero value is ready and safe for concurrent use.
type pauseTracker struct {
	mu      sync.Mutex
	flows   map[flow]flowState
	longest [len(roleNames)]flowPause
}

type flowState struct {
	events int64
	last   time.Time // of the last event, or of the call to expect
}

// expect starts a flow's first pause. Other flows are tracked from their first event.
func (t *pauseTracker) expect(f flow, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.setLocked(f, flowState{t.flows[f].events, now})
}

func (t *pauseTracker) advance(f flow, now time.Time) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.measureLocked(f, now)
	t.setLocked(f, flowState{t.flows[f].events + 1, now})
}

func (t *pauseTracker) setLocked(f flow, s flowState) {
	if t.flows == nil {
		t.flows = map[flow]flowState{}
	}
	t.flows[f] = s
}

// measureLocked counts the time since f's last event as a pause. The wait for its first event is not a pause, because
// nothing was interrupted.
func (t *pauseTracker) measureLocked(f flow, now time.Time) {
	s := t.flows[f]
	if f.role == observerRole {
		return
	}
	if length := now.Sub(s.last); s.events > 0 && length > t.longest[f.role].length {
		t.longest[f.role] = flowPause{f, now, length}
	}
}

// take returns the longest pause of each role since the previous call, including those that have not ended.
func (t *pauseTracker) take(now time.Time) (longest [len(roleNames)]flowPause) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for f := range t.flows {
		t.measureLocked(f, now)
	}
	longest, t.longest = t.longest, longest
	return longest
}

// stalled returns the flows that have had no event for limit.
func (t *pauseTracker) stalled(now time.Time, limit time.Duration) (flows []flow) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for f, s := range t.flows {
		if now.Sub(s.last) >= limit {
			flows = append(flows, f)
		}
	}
	return flows
}

// tracks reports whether f is expected or has had an event.
func (t *pauseTracker) tracks(f flow) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	_, ok := t.flows[f]
	return ok
}

// progress returns the number of events of each flow.
func (t *pauseTracker) progress() map[string]int64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	counts := map[string]int64{}
	for f, s := range t.flows {
		counts[f.String()] = s.events
	}
	return counts
}
