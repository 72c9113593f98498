package journal

import (
	"fmt"

	"github.com/felixlog/felix/internal/errcode"
)

var (
	// ErrFailed is returned by all updates after a failed journal sync, until the process restarts.
	ErrFailed = errcode.New(errcode.StorageFailed, "journal: stopped after a failed sync")
	// ErrClosed is returned by all updates after Close.
	ErrClosed = errcode.New(errcode.StorageFailed, "journal: closed")
)

// CorruptionError reports the location of corrupt data in a journal file.
type CorruptionError struct {
	File     string
	Position int64 // byte position in the file
	Reason   error
}

// Error implements error.
func (e *CorruptionError) Error() string {
	return fmt.Sprintf("journal %s is damaged at byte %d: %v", e.File, e.Position, e.Reason)
}

// Unwrap returns the reason.
func (e *CorruptionError) Unwrap() error { return e.Reason }

// Kind implements errcode.Kinder.
func (e *CorruptionError) Kind() errcode.Kind { return errcode.StorageFailed }
