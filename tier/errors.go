package tier

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore"
)

var (
	errMissing    = errors.New("it is missing")
	errNotLeading = errcode.New(errcode.NotReady, "the partition has no leader that uses the object store; try again")
	errNoStore    = errcode.New(errcode.StorageFailed,
		"this node has no object store: set tiered_storage.url and restart it")
)

// storeError is a failure of the object store. It matches its cause. Its text is for operators: it has no file paths,
// but may repeat a message of the store, which can name accounts and hosts.
type storeError struct {
	text   *errcode.Error
	cause  error
	object string     // the name of the missing or corrupt object, if there is one
	end    ids.Offset // of the affected offsets, or 0 unless the text names them
}

func newStoreError(text string, cause error) *storeError {
	return &storeError{text: errcode.New(errcode.StorageFailed, text), cause: cause}
}

func (e *storeError) Error() string        { return e.text.Error() }
func (e *storeError) Unwrap() error        { return e.text }
func (e *storeError) Is(target error) bool { return errors.Is(e.cause, target) }

// objectError is a failed request for an object.
func objectError(verb, name string, err error) error {
	cause := err.Error()
	switch {
	case errors.Is(err, fs.ErrNotExist):
		err, cause = errMissing, errMissing.Error()
	case errors.Is(err, io.ErrUnexpectedEOF):
		err, cause = errCorrupt, errCorrupt.Error()
	case errors.As(err, new(*fs.PathError)):
		cause = errcode.ClientCause(err)
	}
	failed := newStoreError(fmt.Sprintf("cannot %s object %s: %s", verb, name, cause), err)
	failed.object = name
	return failed
}

// gapError describes offsets that the manifest does not cover.
func gapError(base, end ids.Offset) error {
	err := newStoreError(fmt.Sprintf("no object has the offsets %d to %d", base, end-1), errMissing)
	err.end = end
	return err
}

// isDamage reports whether err means that an object is missing or corrupt, so that a retry will not help.
func isDamage(err error) bool { return errors.Is(err, errMissing) || errors.Is(err, errCorrupt) }

// isDamageBelow reports whether err is damage whose offsets are known, and all below start.
func isDamageBelow(err error, start ids.Offset) bool {
	damage, ok := errors.AsType[*storeError](err)
	return ok && damage.end > 0 && damage.end <= start
}

func ignoreDamage(err error) error {
	if isDamage(err) {
		return nil
	}
	return err
}

// withOffsets adds the offsets from base to end to an error about a missing or corrupt object, so that an operator can
// skip them. It keeps any offsets that err already has.
func withOffsets(err error, base, end ids.Offset) error {
	damage, ok := errors.AsType[*storeError](err)
	if !ok || !isDamage(err) || damage.end > 0 {
		return err
	}
	next := *damage
	next.text = errcode.New(errcode.StorageFailed, fmt.Sprintf("%s (offsets %d to %d)", damage.text, base, end-1))
	next.end = end
	return &next
}

func (e *entry) withOffsets(err error) error { return withOffsets(err, e.Offset, e.End) }

// operatorError returns the form of err whose text errcode.ClientMessage keeps. It is not damage.
func operatorError(err error) error {
	if e, ok := errors.AsType[*storeError](err); ok {
		return e.text
	}
	return err
}

// userError is like operatorError, but hides any message of the store. action completes the phrase "cannot".
func userError(err error, action string) error {
	e, ok := errors.AsType[*storeError](err)
	if !ok || isDamage(err) || errors.Is(err, errNewerFormat) || errors.Is(err, errClaimCorrupt) {
		return operatorError(err)
	}
	return errcode.New(errcode.StorageFailed, fmt.Sprintf("cannot %s the object store: %s; "+
		"felixctl cluster status has the details", action, objectstore.Reason(e.cause)))
}

// readerError is like userError for a read of the offsets from base to end.
func readerError(err error, base, end ids.Offset) error {
	if isDamage(err) {
		return errcode.New(errcode.StorageFailed, withOffsets(err, base, end).Error()+
			"; if the records cannot be put back, felixctl topic accept-loss gives them up")
	}
	return userError(err, fmt.Sprintf("read offsets %d to %d from", base, end-1))
}
