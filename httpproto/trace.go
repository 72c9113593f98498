package httpproto

import (
	"regexp"
	"slices"
	"strings"

	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// The headers of W3C Trace Context. OpenTelemetry's Kafka instrumentations read them from records.
const (
	traceParent, traceState = "traceparent", "tracestate"
	// maxTraceStateBytes is the length that the standard asks every system to pass on.
	maxTraceStateBytes = 512
)

var (
	traceParentForm = regexp.MustCompile(`^[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f]{2}$`)
	// The standard forbids the version ff, and a trace ID or parent ID of only zeros.
	forbiddenTraceParent = regexp.MustCompile(`^ff|-0+-`)
)

// addTraceContext copies the request's trace context to each record that has none. A proxy may have added it without
// the sender's knowledge, so it never fails a write: it is omitted if it is invalid, or if the record has no room.
func (c *call) addTraceContext(t *metadata.Topic, records []*newRecord) {
	parents := c.r.Header.Values(traceParent)
	if len(parents) != 1 || !traceParentForm.MatchString(parents[0]) || forbiddenTraceParent.MatchString(parents[0]) {
		return
	}
	trace := []recordbatch.RecordHeader{{Key: []byte(traceParent), Value: []byte(parents[0])}}
	if state := strings.Join(c.r.Header.Values(traceState), ","); state != "" && len(state) <= maxTraceStateBytes {
		trace = append(trace, recordbatch.RecordHeader{Key: []byte(traceState), Value: []byte(state)})
	}
	room := batchLimit(t) - recordbatch.HeaderSize - (&newRecord{headers: trace}).maxStoredBytes()
	isTrace := func(h recordbatch.RecordHeader) bool {
		return string(h.Key) == traceParent || string(h.Key) == traceState
	}
	for _, r := range records {
		switch {
		case r.maxStoredBytes() > room, slices.ContainsFunc(r.headers, isTrace):
		case len(r.headers) == 0:
			r.headers = slices.Clip(trace)
		default:
			r.headers = slices.Concat(r.headers, trace)
		}
	}
}
