package peer

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/felixlog/felix/internal/errcode"
)

const (
	// MaxMessageBytes is the maximum size of a request or response body.
	MaxMessageBytes    = 128 << 20
	messageHeaderBytes = 13
	writeBufferBytes   = 16 << 10 // one TLS record
)

// message is a request or a response. Its frame holds the fields in this order, big-endian.
type message struct {
	id        uint64
	timeoutMs uint32 // of a request; 0 means none
	failed    bool   // the body is a wireError
	body      []byte
}

func (m message) write(w io.Writer) error {
	var header [messageHeaderBytes]byte
	binary.BigEndian.PutUint64(header[:], m.id)
	binary.BigEndian.PutUint32(header[8:], m.timeoutMs)
	if m.failed {
		header[12] = 1
	}
	return WriteFrame(w, header[:], m.body)
}

func readMessage(r io.Reader, maxBodyBytes int) (message, error) {
	b, err := ReadFrame(r, nil, messageHeaderBytes+maxBodyBytes)
	if err != nil {
		return message{}, err
	}
	if len(b) < messageHeaderBytes || b[12] > 1 {
		return message{}, fmt.Errorf("%w: invalid message header", ErrMalformed)
	}
	return message{
		id: binary.BigEndian.Uint64(b), timeoutMs: binary.BigEndian.Uint32(b[8:]), failed: b[12] == 1,
		body: b[messageHeaderBytes:],
	}, nil
}

// writeLoop writes the items of queue to c, flushing whenever the queue is empty, until done is closed.
func writeLoop[T interface{ write(io.Writer) error }](c *Conn, queue <-chan T, done <-chan struct{}) error {
	defer func() { _ = c.Close() }() // stops the reader
	w := bufio.NewWriterSize(c, writeBufferBytes)
	for {
		select {
		case <-done:
			return nil
		case item := <-queue:
			err := item.write(w)
			if err == nil && len(queue) == 0 {
				err = w.Flush()
			}
			if err != nil {
				return err
			}
		}
	}
}

// wireError is the JSON form of a handler's error. Kind is a name, because the numbers may change between versions.
type wireError struct {
	Kind      string                       `json:"kind"`
	Text      string                       `json:"text"`
	NotLeader *errcode.NotLeaderError      `json:"not_leader,omitempty"`
	Range     *errcode.RangeError          `json:"range,omitempty"`
	Overload  *errcode.OverloadError       `json:"overload,omitempty"`
	Sequence  *errcode.SequenceError       `json:"sequence,omitempty"`
	Mismatch  *errcode.OffsetMismatchError `json:"offset_mismatch,omitempty"`
}

// EncodeError encodes err for another node. It preserves the kind, the client message and errcode's detailed error
// types, but not the identity of sentinel errors.
func EncodeError(err error) []byte {
	w := wireError{Kind: errcode.Of(err).String(), Text: errcode.ClientMessage(err)}
	_ = errors.As(err, &w.NotLeader) || errors.As(err, &w.Range) || errors.As(err, &w.Overload) ||
		errors.As(err, &w.Sequence) || errors.As(err, &w.Mismatch)
	text, _ := json.Marshal(w) // strings and numbers always encode
	return text
}

// DecodeError is the inverse of EncodeError. It never returns nil.
func DecodeError(text []byte) error {
	var w wireError
	if err := json.Unmarshal(text, &w); err != nil {
		return fmt.Errorf("%w: %w", ErrMalformed, err)
	}
	kind := errcode.Internal
	for _, k := range errcode.Kinds() {
		if k != errcode.OK && k.String() == w.Kind {
			kind = k
		}
	}
	var detail error
	switch {
	case w.NotLeader != nil:
		detail = w.NotLeader
	case w.Range != nil:
		detail = w.Range
	case w.Overload != nil:
		detail = w.Overload
	case w.Sequence != nil:
		detail = w.Sequence
	case w.Mismatch != nil:
		detail = w.Mismatch
	}
	return &remoteError{text: w.Text, cause: errors.Join(errcode.New(kind, w.Text), detail)}
}
