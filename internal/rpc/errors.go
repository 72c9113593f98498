package rpc

import (
	"errors"
	"slices"

	"github.com/felixlog/felix/internal/errcode"
)

// wireError is the form of every error that is sent, whether a handler returns it or a message contains it.
type wireError struct {
	Kind        string // a name, because the numbers may change between releases; empty for a nil error
	Text        string
	ClientCause string // the result of errcode.ClientCause, if the text is sensitive
	Details     []errorDetail
}

// errorDetail is a registered error in the chain of a wireError.
type errorDetail struct {
	Name  string
	Value []byte
}

// errorType converts a registered error.
type errorType struct {
	name   string
	encode func(error) (value []byte, found bool)
	decode func(value []byte) (detail, err error)
}

var (
	errorTypes []errorType // written only during initialization
	errorCodec = NewCodec[error]("Error")
)

func init() {
	RegisterError[*errcode.NotLeaderError]("NotLeaderError")
	RegisterError[*errcode.RangeError]("RangeError")
	RegisterError[*errcode.OverloadError]("OverloadError")
	RegisterError[*errcode.SequenceError]("SequenceError")
	RegisterError[*errcode.OffsetMismatchError]("OffsetMismatchError")
}

// RegisterSentinel lets errors.Is find sentinel in the errors of other nodes. name is part of the protocol. It must be
// called from an init function.
func RegisterSentinel(name string, sentinel error) {
	errorTypes = append(errorTypes, errorType{
		name:   name,
		encode: func(err error) ([]byte, bool) { return nil, errors.Is(err, sentinel) },
		decode: func([]byte) (detail, err error) { return sentinel, nil },
	})
}

// RegisterError lets errors.As find the type E, which is sent as the named message, in the errors of other nodes. It
// must be called from an init function.
func RegisterError[E error](message string) {
	codec := NewCodec[E](message)
	errorTypes = append(errorTypes, errorType{
		name: message,
		encode: func(err error) ([]byte, bool) {
			if detail, ok := errors.AsType[E](err); ok {
				return codec.Encode(detail), true
			}
			return nil, false
		},
		decode: func(value []byte) (detail, err error) { return codec.decode(value, ignoreUnknown) },
	})
}

func toWire(err error) (w wireError) {
	if err == nil {
		return w
	}
	w.Kind, w.Text = errcode.Of(err).String(), err.Error()
	if errcode.IsSensitive(err) {
		w.ClientCause = errcode.ClientCause(err)
	}
	for _, t := range errorTypes {
		if value, found := t.encode(err); found {
			w.Details = append(w.Details, errorDetail{t.name, value})
		}
	}
	return w
}

func fromWire(w wireError) error {
	if w.Kind == "" {
		return nil
	}
	kind := errcode.Internal
	for _, k := range errcode.Kinds() {
		if k != errcode.OK && k.String() == w.Kind {
			kind = k
		}
	}
	var details []error
	for _, d := range w.Details {
		if i := slices.IndexFunc(errorTypes, func(t errorType) bool { return t.name == d.Name }); i >= 0 {
			// Without a malformed detail, the kind and the text are still useful.
			if detail, err := errorTypes[i].decode(d.Value); err == nil {
				details = append(details, detail)
			}
		}
	}
	// errcode takes the kind and the client's cause from the first error of the chain.
	switch {
	case w.ClientCause != "":
		return &sensitiveError{remoteError{w.Text, slices.Insert(details, 0, error(errcode.New(kind, w.ClientCause)))}}
	case len(details) == 0:
		return errcode.New(kind, w.Text)
	case len(details) == 1 && details[0].Error() == w.Text && errcode.Of(details[0]) == kind:
		return details[0] // it was not wrapped, and errcode.IsSensitive treats a bare sentinel differently
	default:
		return &remoteError{w.Text, slices.Insert(details, 0, error(errcode.New(kind, w.Text)))}
	}
}

// remoteError has the text of an error on another node, and wraps its local equivalents.
type remoteError struct {
	text  string
	chain []error
}

func (e *remoteError) Error() string   { return e.text }
func (e *remoteError) Unwrap() []error { return e.chain }

// sensitiveError is a remoteError whose text may be logged, but not sent to clients.
type sensitiveError struct{ remoteError }

// FilePath implements errcode.FileError.
func (*sensitiveError) FilePath() string { return "" }
