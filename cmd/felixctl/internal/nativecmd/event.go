package nativecmd

import (
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

// EventJSON is the JSON form of a record printed by sub. A payload that is not valid UTF-8 goes in PayloadBase64. The
// offset and timestamps are null for in-memory streams.
type EventJSON struct {
	Stream        string  `json:"topic"`
	Shard         int32   `json:"partition"`
	Offset        *int64  `json:"offset"`
	Timestamp     *string `json:"timestamp"`
	TimestampMs   *int64  `json:"timestamp_ms"`
	Payload       *string `json:"value,omitempty"`
	PayloadBase64 *string `json:"value_base64,omitempty"`
}

// appendEvent appends r to dst as one line of EventJSON.
func appendEvent(dst []byte, r *kgo.Record) []byte {
	out := EventJSON{Stream: r.Topic, Shard: r.Partition}
	if r.Offset >= 0 {
		out.Offset = &r.Offset
	}
	if !r.Timestamp.IsZero() {
		text, ms := r.Timestamp.UTC().Format(time.RFC3339Nano), r.Timestamp.UnixMilli()
		out.Timestamp, out.TimestampMs = &text, &ms
	}
	text, encoded := recordio.TextOrBase64(r.Value)
	if out.Payload = text; text == nil {
		out.PayloadBase64 = &encoded
	}
	line, _ := cli.EncodeJSON(out, "", "") // encoding strings and numbers cannot fail
	return append(dst, line...)
}
