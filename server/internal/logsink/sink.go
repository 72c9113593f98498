package logsink

import (
	"bytes"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
)

const (
	maxWait        = time.Second
	maxBufferBytes = 4 << 20
	// lineOverheadBytes estimates the memory of a buffered line without its text.
	lineOverheadBytes = 160
	// MaxFlush limits how long a node waits for its log when it exits. With a last message, that takes five seconds.
	MaxFlush = 5*time.Second - maxWait
	// noticeDuration is how long status reports dropped lines.
	noticeDuration = time.Hour
)

// Sink is an io.Writer that never fails, and blocks for at most a second. It is safe for concurrent use.
type Sink struct {
	out    io.Writer
	writer sync.WaitGroup // runs drain while there are lines; nothing waits for it, because out may block for good

	mu            sync.Mutex
	pending       []*line // the first is being written
	bufferedBytes int
	stalled       bool
	dropped       struct{ other, audit int64 }
	droppedAt     time.Time
}

type line struct {
	text  []byte
	audit bool
	done  chan struct{} // closed once it was written or dropped
}

func (l *line) bytes() int { return len(l.text) + lineOverheadBytes }

// New returns a sink that writes to out.
func New(out io.Writer) *Sink { return &Sink{out: out} }

// Write writes one or more whole lines.
func (s *Sink) Write(text []byte) (int, error) { return s.write(text, false) }

// Audit returns a writer that is like s, but whose dropped lines are counted separately.
func (s *Sink) Audit() io.Writer { return auditWriter{s} }

type auditWriter struct{ s *Sink }

func (w auditWriter) Write(text []byte) (int, error) { return w.s.write(text, true) }

func (s *Sink) write(text []byte, audit bool) (int, error) {
	l := &line{text: bytes.Clone(text), audit: audit, done: make(chan struct{})}
	if wait := s.add(l); wait && !l.await(maxWait) {
		s.mu.Lock()
		defer s.mu.Unlock()
		// If the reader has just caught up, drain has ended and would not reset this.
		s.stalled = len(s.pending) > 0
	}
	return len(text), nil
}

// add buffers or drops l, and reports whether the caller should wait for it.
func (s *Sink) add(l *line) (wait bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.pending) > 0 && s.bufferedBytes+l.bytes() > maxBufferBytes {
		s.dropLocked(l)
		return false
	}
	s.pending = append(s.pending, l)
	s.bufferedBytes += l.bytes()
	if len(s.pending) == 1 {
		s.writer.Go(func() { s.drain(l) })
	}
	return !s.stalled
}

// drain writes the pending lines, of which l is the first, until none is left.
func (s *Sink) drain(l *line) {
	for l != nil {
		_, err := s.out.Write(l.text)
		l = s.finish(l, err)
	}
}

// finish removes l, which is the first pending line, and returns the next one or nil.
func (s *Sink) finish(l *line, err error) *line {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer close(l.done)
	if err != nil {
		s.dropLocked(l)
	}
	s.pending[0] = nil
	s.pending = s.pending[1:]
	s.bufferedBytes -= l.bytes()
	if len(s.pending) == 0 {
		s.pending, s.stalled = nil, false
		return nil
	}
	return s.pending[0]
}

func (s *Sink) dropLocked(l *line) {
	s.droppedAt = time.Now()
	if l.audit {
		s.dropped.audit++
	} else {
		s.dropped.other++
	}
}

func (l *line) await(limit time.Duration) (done bool) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-l.done:
		return true
	case <-timer.C:
		return false
	}
}

// Flush waits until the buffered lines have been written, but for at most MaxFlush.
func (s *Sink) Flush() {
	s.mu.Lock()
	var last *line
	if n := len(s.pending); n > 0 {
		last = s.pending[n-1]
	}
	s.mu.Unlock()
	if last != nil {
		last.await(MaxFlush)
	}
}

// Notices describes a stalled output or recently dropped lines, for the node's status. s may be nil.
func (s *Sink) Notices() []string {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	const remedy = "; check the program that reads its standard output, such as the container's log driver"
	switch d := s.dropped; {
	case d.other+d.audit > 0 && time.Since(s.droppedAt) < noticeDuration:
		return []string{fmt.Sprintf("could not write %d lines of its log, of which %d were audit entries"+remedy,
			d.other+d.audit, d.audit)}
	case s.stalled:
		return []string{"its log is not being read, so it is buffering the lines" + remedy}
	default:
		return nil
	}
}

var droppedDesc = prometheus.NewDesc("felix_node_log_dropped_lines_total",
	"Lines of the node's own log that were lost because its reader stalled or exited, by kind: audit or other.",
	[]string{"kind"}, nil)

// Describe implements prometheus.Collector.
func (*Sink) Describe(ch chan<- *prometheus.Desc) { ch <- droppedDesc }

// Collect implements prometheus.Collector. If s is nil, the counts are 0.
func (s *Sink) Collect(ch chan<- prometheus.Metric) {
	var audit, other int64
	if s != nil {
		s.mu.Lock()
		audit, other = s.dropped.audit, s.dropped.other
		s.mu.Unlock()
	}
	ch <- prometheus.MustNewConstMetric(droppedDesc, prometheus.CounterValue, float64(audit), "audit")
	ch <- prometheus.MustNewConstMetric(droppedDesc, prometheus.CounterValue, float64(other), "other")
}
