package errcode

import (
	"errors"
	"fmt"
)

// Error is a sentinel error with a Kind. errors.Is compares it by identity.
type Error struct {
	kind Kind
	text string
}

// New returns a sentinel error of kind k. By convention, text is lower case and starts with the package name,
// which ClientMessage removes.
func New(k Kind, text string) *Error { return &Error{kind: k, text: text} }

// Newf returns an error of kind k, formatted as by fmt.Errorf.
func Newf(k Kind, format string, args ...any) error {
	return &wrapped{kind: k, err: fmt.Errorf(format, args...)}
}

// Error implements error.
func (e *Error) Error() string { return e.text }

// Kind implements Kinder.
func (e *Error) Kind() Kind { return e.kind }

type wrapped struct {
	kind Kind
	err  error
}

func (w *wrapped) Error() string { return w.err.Error() }
func (w *wrapped) Unwrap() error { return w.err }
func (w *wrapped) Kind() Kind    { return w.kind }

// Kinder is an error that has a Kind.
type Kinder interface {
	error
	Kind() Kind
}

// Of returns the kind of the outermost Kinder in err's chain. It returns OK for nil and Internal if there is none.
func Of(err error) Kind {
	if err == nil {
		return OK
	}
	var k Kinder
	if errors.As(err, &k) {
		return k.Kind()
	}
	return Internal
}

// NotLeaderError reports that this node does not lead a shard, and names the current leader if it is known.
type NotLeaderError struct {
	Leader int32 // broker id, or -1 if unknown
	Epoch  int32 // leader epoch, or -1 if unknown
}

// Error implements error.
func (e *NotLeaderError) Error() string {
	if e.Leader < 0 {
		return "not the leader, and the next leader is not known yet"
	}
	return fmt.Sprintf("not the leader: broker %d leads at leader epoch %d", e.Leader, e.Epoch)
}

// Kind returns NotLeader.
func (e *NotLeaderError) Kind() Kind { return NotLeader }

// RangeError reports that a requested offset is outside the readable range of a log.
type RangeError struct {
	Requested int64
	Start     int64 // log start offset
	End       int64 // end of the readable range, exclusive
}

// Error implements error.
func (e *RangeError) Error() string {
	return fmt.Sprintf("offset %d out of range [%d, %d]", e.Requested, e.Start, e.End)
}

// Kind returns OffsetOutOfRange.
func (e *RangeError) Kind() Kind { return OffsetOutOfRange }

// TooOld reports whether the requested offset is below the log start offset.
func (e *RangeError) TooOld() bool { return e.Requested < e.Start }

// RecordError reports an invalid record in a batch.
type RecordError struct {
	Code  Kind
	Index int32 // index of the record in its batch, or -1 if the whole batch is invalid
	Text  string
	// Others lists the later invalid records of the same batch.
	Others []RecordError
}

// Error implements error.
func (e *RecordError) Error() string {
	if e.Index < 0 {
		return e.Text
	}
	return fmt.Sprintf("record %d: %s", e.Index, e.Text)
}

// Kind returns e.Code.
func (e *RecordError) Kind() Kind { return e.Code }
