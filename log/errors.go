package log

import (
	"errors"
	"fmt"
	"io"

	"github.com/felixlog/felix/internal/diskreserve"
	"github.com/felixlog/felix/internal/errcode"
)

// Errors of a log. Match with errors.Is, or by kind with errcode.Of.
var (
	// ErrFailed is returned by all operations except reads after a failed sync, until the log is reopened.
	ErrFailed = errcode.New(errcode.StorageFailed, "log: stopped after a failed sync or an unrecoverable write")
	// ErrLaterFormat means that a newer release wrote a file. The file is intact, so nothing may repair or replace it.
	ErrLaterFormat = errors.New("the file needs a newer release")
	// ErrClosed is returned after Close or Delete.
	ErrClosed = errcode.New(errcode.StorageFailed, "log: closed")
	// ErrFencedEpoch means that an append's leader epoch is older than the log's latest.
	ErrFencedEpoch = errcode.New(errcode.FencedEpoch, "log: leader epoch is older than the log's latest")
	// ErrOutOfOrderSequence means that a batch does not have the producer's next sequence number.
	ErrOutOfOrderSequence = errcode.New(errcode.OutOfOrderSequence, "log: out-of-order sequence number")
	// ErrInvalidProducerEpoch means that a batch has a stale producer epoch.
	ErrInvalidProducerEpoch = errcode.New(errcode.InvalidProducerEpoch, "log: stale producer epoch")
	// ErrRecordListTooLarge means that a batch is larger than the segment size.
	ErrRecordListTooLarge = errcode.New(errcode.RecordListTooLarge, "log: batch is larger than a segment")
	// ErrNothingWritten means that an append failed and was rolled back, for example on a full disk.
	ErrNothingWritten = errcode.New(errcode.Overloaded, "log: nothing written")
	// ErrNonContiguous means that a replicated batch does not start at the log end offset.
	ErrNonContiguous = errcode.New(errcode.InvalidRecord, "log: replicated batch does not start at the log end offset")
	// ErrBelowCommit means that a truncation would remove committed records.
	ErrBelowCommit = errcode.New(errcode.InvalidRequest, "log: cannot truncate below the commit offset")
	// ErrCompacted means that a truncation would remove records that have replaced older ones. The log must be reset.
	ErrCompacted = errcode.New(errcode.InvalidRequest, "log: cannot truncate compacted records")
)

// errDiskFull rejects an append that may not use the disk reserve.
var errDiskFull = errcode.Newf(errcode.Overloaded, "%w: %w", ErrNothingWritten, diskreserve.ErrFull)

// CorruptionError reports the location of corrupt data in a log file.
type CorruptionError struct {
	Log      string // as in Options.Name
	File     string
	Position int64 // byte position in File
	Reason   string

	segment    *segment // nil unless the log is open
	repairable bool
	followsGap bool // offsets are missing before File, which may be intact
}

// Error implements error.
func (e *CorruptionError) Error() string {
	return fmt.Sprintf("log %s: %s is damaged at byte %d: %s", e.Log, e.File, e.Position, e.Reason)
}

// FilePath implements errcode.FileError.
func (e *CorruptionError) FilePath() string { return e.File }

// Repairable reports whether another replica may still supply the damaged records.
func (e *CorruptionError) Repairable() bool { return e.repairable }

// Kind implements errcode.Kinder. Clients retry while a repair is possible, because CorruptBatch stops a consumer.
func (e *CorruptionError) Kind() errcode.Kind {
	if e.repairable {
		return errcode.StorageFailed
	}
	return errcode.CorruptBatch
}

// isEOF reports whether err is io.EOF or io.ErrUnexpectedEOF.
func isEOF(err error) bool { return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) }
