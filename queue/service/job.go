package service

import (
	"bytes"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// Job is a job in the result of a Session, or a record that was read. The fields from DueMs on are as in queue.JobInfo.
type Job struct {
	Partition int32
	Offset    ids.Offset
	State     JobState // only in a list of jobs
	Attempts  uint32
	Receipt   string // of one that the caller has claimed; see Session.Update
	DueMs     int64
	Worker    string
	Reason    string
	FailedMs  int64
	Copied    bool
	Failure   Failure
	Undecided bool

	Record        *JobRecord // nil if the job is finished, or if its record was deleted or is Undeliverable
	Undeliverable bool
}

// JobRecord is the record of a job. Its key and value are nil if they are null.
type JobRecord struct {
	TimestampMs int64
	Key, Value  []byte
	Headers     []recordbatch.RecordHeader
}

// copyRecord returns a record that outlasts the batch of r.
func copyRecord(r *recordbatch.Record) *JobRecord {
	kept := &JobRecord{TimestampMs: r.Timestamp, Key: bytes.Clone(r.Key), Value: bytes.Clone(r.Value)}
	headers := r.Headers()
	for h, more := headers.Next(); more; h, more = headers.Next() {
		kept.Headers = append(kept.Headers, recordbatch.RecordHeader{Key: bytes.Clone(h.Key), Value: bytes.Clone(h.Value)})
	}
	return kept
}

// Bytes estimates the size of j in a response.
func (j *Job) Bytes() int {
	n := itemOverhead + len(j.Failure.Text)
	if r := j.Record; r != nil {
		n += len(r.Key) + len(r.Value)
		for _, h := range r.Headers {
			n += itemOverhead + len(h.Key) + len(h.Value)
		}
	}
	return n
}
