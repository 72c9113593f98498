package felixproto

import (
	"cmp"
	"context"
	"math"

	"github.com/felixlog/felix/felixproto/internal/delivery"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/queue/service"
)

const (
	// memoryPerOffset and memoryPerLetter estimate the response memory for one listed dead letter, without and with
	// details, in bytes. They cover the queue's list, the message and its encoding.
	memoryPerOffset = 64
	memoryPerLetter = 384

	// maxLettersPerPage limits a list of jobs, or of dead letters with details.
	maxLettersPerPage = 1000
)

func describeQueue(ctx context.Context, q service.Queue, m *wire.GroupDescribe) (wire.Message, error) {
	nowMs := q.NowMs() // before the count, so that a dead letter that it has missed is newer
	info, err := q.Describe(ctx)
	response := &wire.GroupInfo{
		RequestID: m.RequestID, Tail: uint64(info.HighWatermark), InFlight: uint64(info.InFlight),
		Owed: uint64(info.Ready), DeadLetters: uint64(info.DeadLetters),
	}
	if m.Details {
		response.Lag, response.OldestUnixMillis = uint64(info.Lag), uint64(info.OldestUnixMs)
		response.Waiting, response.Removed = uint64(info.Waiting), uint64(info.Removed)
		response.Uncopied, response.Warnings = uint64(info.Uncopied), info.Warnings
		response.Blocked, response.BehindBlocker = uint64(info.Blocked), uint64(info.BehindBlocker)
		response.Blocker, response.Retired = uint64(info.Blocker), info.Retired
		if info.DeadLetters > 0 {
			response.UnixMillis = uint64(nowMs)
		}
	}
	// To upstream's clients, the groups of a queue are independent, and this one is new.
	if isNew := !m.Details && info.Phase == service.Reserved; info.Position != ids.NoOffset && !isNew {
		response.Committed = wire.Some(uint64(info.Position))
	}
	return response, err
}

func seenOf(s wire.Seen) service.Seen {
	return service.Seen{
		UnixMs: int64(min(cmp.Or(s.UnixMillis, math.MaxInt64), math.MaxInt64)),
		Count:  int(min(cmp.Or(s.Count, math.MaxInt), math.MaxInt)),
	}
}

func (st *stream) listDeadLetters(
	ctx context.Context, q service.Queue, m *wire.GroupDeadLetters, memory *budget.Reservation,
) (wire.Message, error) {
	if m.Details {
		return st.pageDeadLetters(ctx, q, m, memory)
	}
	info, err := q.Describe(ctx)
	if err != nil {
		return nil, err
	}
	count := min(info.DeadLetters+1, service.MaxListedDeadLetters)
	if err := st.reserveResponseMemory(memory, memoryPerOffset*int64(count)); err != nil {
		return nil, err
	}
	letters, err := q.DeadLetters(ctx, 0, count)
	response := &wire.GroupDeadLetterList{RequestID: m.RequestID, Offsets: make([]uint64, len(letters))}
	for i, l := range letters {
		response.Offsets[i] = uint64(l.Offset)
	}
	return response, err
}

func (st *stream) pageDeadLetters(
	ctx context.Context, q service.Queue, m *wire.GroupDeadLetters, memory *budget.Reservation,
) (wire.Message, error) {
	limit := int(min(cmp.Or(m.Limit, maxLettersPerPage), maxLettersPerPage))
	if err := st.reserveResponseMemory(memory, memoryPerLetter*int64(limit+1)); err != nil {
		return nil, err
	}
	letters, next, err := q.FailedJobs(ctx, clampOffset(m.From), limit)
	page := make([]wire.DeadLetter, len(letters))
	for i, l := range letters {
		page[i] = wire.DeadLetter{
			Offset: uint64(l.Offset), Reason: l.Reason.String(), Attempts: l.Attempts, UnixMillis: uint64(l.UnixMs),
			Copied: l.Copied, Failure: jobFailure(l.Failure),
		}
	}
	return &wire.GroupDeadLetterList{RequestID: m.RequestID, Letters: page, More: next != ids.NoOffset}, err
}

func jobFailure(f service.Failure) wire.JobFailure {
	return wire.JobFailure{Error: f.Text, Worker: f.Worker, Attempt: f.Attempt, UnixMillis: uint64(f.UnixMs)}
}

// inspectJobs responds to a GroupJobs or a GroupJob.
func inspectJobs(
	ctx context.Context, q service.Queue, m wire.GroupRequest, reader service.Reader,
) (_ wire.Message, err error) {
	jobs, next := make([]service.JobInfo, 1), ids.NoOffset
	switch m := m.(type) {
	case *wire.GroupJob:
		jobs[0], err = q.Job(ctx, clampOffset(m.Offset), reader)
	case *wire.GroupJobs:
		limit := int(min(cmp.Or(m.Limit, maxLettersPerPage), maxLettersPerPage))
		jobs, next, err = q.Jobs(ctx, service.JobState(m.State), clampOffset(m.From), limit, reader)
	}
	response := &wire.GroupJobList{RequestID: m.Scope().RequestID, Jobs: make([]wire.JobInfo, len(jobs))}
	if next != ids.NoOffset {
		response.Next = wire.Some(uint64(next))
	}
	for i, j := range jobs {
		out := &response.Jobs[i]
		*out = wire.JobInfo{
			Offset: uint64(j.Offset), State: string(j.State), Attempts: j.Attempts, DueMillis: uint64(j.DueMs),
			Worker: j.Worker, Failure: jobFailure(j.Failure),
		}
		if j.State == service.JobBlocked {
			out.Blocker = wire.Some(uint64(j.Blocker))
		}
		if j.State == service.JobDead {
			out.Reason, out.FailedMillis, out.Copied = j.Reason.String(), uint64(j.FailedMs), j.Copied
		}
		if j.Record != nil {
			out.Payload, out.TimestampMicros = j.Record.Payload, j.Record.TimestampMicros
		}
	}
	return response, err
}

func (st *stream) searchJobs(
	ctx context.Context, q service.Queue, m *wire.GroupSearch, memory *budget.Reservation,
) (wire.Message, error) {
	call := service.ListCall{
		Kind: service.ListJobs, State: service.JobState(m.State), From: clampOffset(m.From), Filter: m.Filter,
		Limit: int(min(cmp.Or(m.Limit, maxLettersPerPage), maxLettersPerPage)),
	}
	page, err := q.Search(ctx, call, func(bytes int) error {
		st.c.s.frameMemory.Release(memory)
		return st.reserveResponseMemory(memory, (1+memoryPerPayloadByte)*int64(bytes)+memoryPerLetter*int64(call.Limit))
	})
	if err != nil {
		return nil, err
	}
	response := &wire.GroupJobList{RequestID: m.RequestID, Jobs: make([]wire.JobInfo, len(page.Jobs))}
	if page.Next != ids.NoOffset {
		response.Next = wire.Some(uint64(page.Next))
	}
	for i, j := range page.Jobs {
		out := &response.Jobs[i]
		*out = wire.JobInfo{
			Offset: uint64(j.Offset), State: string(j.State), Attempts: j.Attempts, DueMillis: uint64(j.DueMs),
			Worker: j.Worker, Failure: jobFailure(j.Failure), Undecided: j.Undecided,
		}
		if j.State == service.JobDead {
			out.Reason, out.FailedMillis, out.Copied = j.Reason, uint64(j.FailedMs), j.Copied
		}
		if j.Record != nil {
			out.Payload, out.TimestampMicros = st.jobPayload(j.Record), delivery.TimestampMicros(j.Record.TimestampMs)
		}
	}
	return response, nil
}

// jobPayload returns r as a wire.JobInfo has it, or nil if the protocol cannot carry it.
func (st *stream) jobPayload(r *service.JobRecord) []byte {
	record := wire.Record{Key: r.Key, Value: r.Value}
	for _, h := range r.Headers {
		record.Headers = append(record.Headers, wire.RecordHeader{Key: string(h.Key), Value: h.Value})
	}
	switch {
	case len(r.Value) > MaxRecordBytes || record.Size() > wire.MaxRecordBytes:
		return nil
	case st.features.Has(wire.FeatureRecords):
		return record.Encode()
	}
	return append([]byte{}, r.Value...)
}
