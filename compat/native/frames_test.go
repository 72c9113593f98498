package native

import (
	"encoding/binary"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
)

// direction identifies the sender of a frame.
type direction string

const (
	fromClient direction = "client"
	fromServer direction = "server"
)

// capturedFrame is a frame, or the closing of one direction of a stream, seen by the relay or stub server.
type capturedFrame struct {
	conn   int // connections are numbered in the order accepted
	stream int // all streams of a connection are numbered in the order opened
	uni    bool
	from   direction
	flags  uint16
	size   int            // payload bytes
	kind   string         // JSON message type, "publish", "ack", "events", "fin", "reset N" or "stop N"
	fields map[string]any // JSON fields, with tokens redacted
	keys   []string       // top-level JSON keys in wire order
	head   []byte         // the first bytes of a binary payload
}

func (s capturedFrame) String() string {
	text := fmt.Sprintf("%d.%d %s", s.conn, s.stream, s.from)
	if s.uni {
		text += " uni"
	}
	text += " " + s.kind
	if s.flags != 0 {
		text += fmt.Sprintf(" 0x%04x", s.flags)
	}
	if s.fields != nil {
		b, err := json.Marshal(s.fields)
		if err != nil {
			return text + " " + err.Error()
		}
		text += " " + string(b)
	}
	return text
}

// frameLog stores captured frames in order. It is safe for concurrent use.
type frameLog struct {
	mu   sync.Mutex
	seen []capturedFrame
}

func (n *frameLog) add(s capturedFrame) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.seen = append(n.seen, s)
}

// since returns the frames from position pos onward, and the position of the next frame.
func (n *frameLog) since(pos int) ([]capturedFrame, int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.seen[pos:]), len(n.seen)
}

// frameTap splits one direction of a stream into frames and adds them to a frameLog. It buffers at most
// maxCapturedBytes of each payload.
type frameTap struct {
	log      *frameLog
	template capturedFrame // fields common to all frames in this direction
	buf      []byte
	skip     int // bytes of the current payload left to discard
	bad      bool
}

const (
	frameHeaderSize  = 12
	frameMagic       = "FLX1"
	maxCapturedBytes = 64 << 10 // per payload
)

// feed consumes the next bytes of the stream and logs any frames that they complete.
func (t *frameTap) feed(b []byte) {
	for len(b) > 0 && !t.bad {
		if t.skip > 0 {
			n := min(t.skip, len(b))
			t.skip -= n
			b = b[n:]
			continue
		}
		want := frameHeaderSize
		if len(t.buf) >= frameHeaderSize {
			want += min(int(binary.BigEndian.Uint32(t.buf[8:])), maxCapturedBytes)
		}
		n := min(want-len(t.buf), len(b))
		t.buf = append(t.buf, b[:n]...)
		b = b[n:]
		if len(t.buf) == frameHeaderSize && string(t.buf[:4]) != frameMagic {
			t.bad = true
			t.captureEnd("not a frame")
			return
		}
		t.captureIfComplete()
	}
}

// captureIfComplete logs the buffered frame once enough of it has arrived.
func (t *frameTap) captureIfComplete() {
	if len(t.buf) < frameHeaderSize {
		return
	}
	size := int(binary.BigEndian.Uint32(t.buf[8:]))
	kept := min(size, maxCapturedBytes)
	if len(t.buf) < frameHeaderSize+kept {
		return
	}
	t.skip = size - kept
	payload := t.buf[frameHeaderSize:]
	s := t.template
	s.flags, s.size = binary.BigEndian.Uint16(t.buf[6:]), size
	switch {
	case s.flags == 0:
		s.kind, s.fields, s.keys = parseMessage(payload)
	case s.flags&0x0001 != 0:
		s.kind = "publish"
	case s.flags&0x0010 != 0:
		s.kind = "ack"
	default:
		s.kind = "events"
	}
	if s.flags != 0 {
		s.head = slices.Clone(payload[:min(len(payload), 64)])
	}
	t.log.add(s)
	t.buf = t.buf[:0]
}

// captureEnd logs the end of the stream. how describes the way it ended.
func (t *frameTap) captureEnd(how string) {
	s := t.template
	s.kind = how
	t.log.add(s)
}

// parseMessage returns a JSON message's type, its other fields, and its top-level keys in order.
func parseMessage(payload []byte) (kind string, fields map[string]any, keys []string) {
	d := json.NewDecoder(strings.NewReader(string(payload)))
	d.UseNumber()
	if err := d.Decode(&fields); err != nil {
		return "unreadable", nil, nil
	}
	kind, _ = fields["type"].(string)
	delete(fields, "type")
	if _, ok := fields["token"]; ok {
		fields["token"] = "redacted"
	}
	// Decode again to get the key order.
	d = json.NewDecoder(strings.NewReader(string(payload)))
	for depth, key := 0, true; ; {
		tok, err := d.Token()
		if err != nil {
			return kind, fields, keys
		}
		switch v := tok.(type) {
		case json.Delim:
			if v == '{' || v == '[' {
				depth++
				key = depth == 1
				continue
			}
			depth--
			key = depth == 1
		default:
			if depth == 1 && key {
				keys = append(keys, fmt.Sprint(v))
				key = false
			} else if depth == 1 {
				key = true
			}
		}
	}
}
