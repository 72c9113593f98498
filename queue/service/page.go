package service

import (
	"context"
	"errors"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/httpserver"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/log/recordbatch"
)

// The limits of a page.
const (
	// PageBytes limits the records of a response, except for the first.
	PageBytes = 1 << 20
	// MaxRecordBytes limits the size in a response of a record that can be delivered.
	MaxRecordBytes = 16 << 20
	// maxScanBytes limits the batches that one read passes over, such as those of aborted transactions.
	maxScanBytes = 16 << 20
	// unreservedStoredBytes and unreservedDecodedBytes limit a compressed batch that needs no reservation. The number of
	// connections limits the total of the first, and Queues.decoders that of the second.
	unreservedStoredBytes, unreservedDecodedBytes = 32 << 10, 2 << 20
	// itemOverhead is the size of a record or a header in a response, beside its data.
	itemOverhead = 64
)

// page reads records for a response that any node may send. It implements Reader.
type page struct {
	s           *Queues
	ctx         context.Context //nolint:containedctx // scoped to the request
	shard       *broker.Shard
	records     map[ids.Offset]*JobRecord // of shard, which a claim replaces with its next one
	uncommitted bool                      // also read the records of open and aborted transactions
	// isSearch makes the page examine its records with a slot of Queues.searches. A filter can be slow, so it must not
	// run with a slot that claims need.
	isSearch bool

	maxBytes, usedBytes int
	readBytes           int // added by the last Read
	full                bool
}

// NeedsMemoryError means that nothing was done, because the first record or its batch exceeds the memory that was
// reserved for the response.
type NeedsMemoryError struct{ Bytes int }

func init() { rpc.RegisterError[*NeedsMemoryError]("NeedsMemoryError") }

// Error implements error.
func (*NeedsMemoryError) Error() string {
	return "the first record exceeds the memory for the response"
}

// Kind implements errcode.Kinder.
func (*NeedsMemoryError) Kind() errcode.Kind { return errcode.Overloaded }

// NeededBytes returns the Bytes of a NeedsMemoryError, or 0 for any other error.
func NeededBytes(err error) int {
	if e, ok := errors.AsType[*NeedsMemoryError](err); ok {
		return e.Bytes
	}
	return 0
}

// PageSize returns the memory for a number of ordinary records.
func PageSize(records int) int { return min(records*httpserver.SmallBytes, PageBytes) }

func (s *Queues) newPage(ctx context.Context, shard *broker.Shard, maxBytes int) *page {
	return &page{s: s, ctx: ctx, shard: shard, records: map[ids.Offset]*JobRecord{}, maxBytes: maxBytes}
}

// ReadRecords returns the first committed records from an offset up to end, and the offset at which to continue. It
// claims none. The caller must authorize the request. The results are valid even with an error.
func (s *Queues) ReadRecords(
	ctx context.Context, shard *broker.Shard, from, end ids.Offset, limit, maxBytes int,
) (records []Job, next ids.Offset, _ error) {
	p, span := s.newPage(ctx, shard, maxBytes), Span{From: from, Next: from, End: end}
	err := p.fill(&span, limit, func(*recordbatch.Record) bool { return false })
	records = make([]Job, len(span.Records))
	for i, r := range span.Records {
		records[i] = p.newJob(r.Offset, &r)
	}
	return records, span.Next, err
}

// newJob returns the job at an offset of the current shard. r is its Record from a read, or nil.
func (p *page) newJob(offset ids.Offset, r *Record) Job {
	j := Job{Partition: p.shard.ID().Partition, Offset: offset}
	if r != nil && r.Undeliverable {
		j.Undeliverable = true
	} else if r != nil {
		j.Record = p.records[offset]
	}
	return j
}

// Read implements Reader.
func (p *page) Read(spans []Span, maxRecords int) error {
	before := p.usedBytes
	defer func() { p.readBytes = p.usedBytes - before }()
	p.full = false
	for i := range spans {
		span := &spans[i]
		if err := p.fill(span, maxRecords, span.Withhold); err != nil || span.Next < span.End {
			return err
		}
		maxRecords -= len(span.Records)
	}
	return nil
}

// Discard implements Reader. It frees the records, which are no longer counted.
func (p *page) Discard() {
	p.usedBytes, p.readBytes = p.usedBytes-p.readBytes, 0
	clear(p.records)
}

// fill reads span until it has maxRecords or the page is full. It passes over the records that withhold selects.
func (p *page) fill(span *Span, maxRecords int, withhold func(*recordbatch.Record) bool) error {
	for scanned := 0; span.Next < span.End && !p.full && scanned < maxScanBytes; {
		from, size := span.Next, min(p.maxBytes, PageBytes)
		if span.End == from+1 {
			size = 1 // the batch of one job, which is returned whole
		}
		chunks, decoded, err := p.read(from, size)
		for _, chunk := range chunks {
			if err == nil {
				err = p.addBatches(span, chunk.Data, decoded, maxRecords, withhold)
			}
			scanned += len(chunk.Data)
			chunk.Ref.Release()
		}
		if err == nil && len(chunks) == 0 {
			span.Next = span.End // compaction has removed the rest
		}
		if err != nil || span.Next == from {
			return err
		}
	}
	return nil
}

func (p *page) read(from ids.Offset, maxBytes int) ([]broker.Chunk, *recordbatch.Decoded, error) {
	if p.uncommitted {
		chunks, _, err := p.shard.Read(p.ctx, from, maxBytes, true, nil)
		return chunks, nil, err
	}
	return p.shard.Committed().ReadRecords(p.ctx, from, maxBytes)
}

func (p *page) addBatches(
	span *Span, data []byte, decoded *recordbatch.Decoded, maxRecords int, withhold func(*recordbatch.Record) bool,
) error {
	if p.isSearch {
		select {
		case p.s.searches <- struct{}{}:
			defer func() { <-p.s.searches }()
		case <-p.ctx.Done():
			return p.ctx.Err()
		}
	}
	for len(data) > 0 && !p.full && span.Next < span.End {
		h, batch, rest, err := recordbatch.Next(data)
		if err != nil {
			return err
		}
		data = rest
		end := min(ids.Offset(h.NextOffset()), span.End)
		add := func(maxDecodedBytes int) error {
			reader, err := recordbatch.NewRecordReaderAt(batch, decoded, int64(span.Next), maxDecodedBytes)
			if err != nil {
				return err
			}
			defer reader.Close()
			return p.addRecords(span, reader, maxRecords, withhold)
		}
		switch {
		case h.IsControl():
		case h.Codec() == recordbatch.CodecNone || decoded != nil: // neither needs memory for decompression
			err = add(p.s.opts.MaxDecodedBytes)
		default:
			err = p.addCompressed(span, h.Codec(), batch, add)
		}
		if NeededBytes(err) > 0 {
			return err
		}
		// The rest of a batch that cannot be decoded is reported, so that it neither blocks readers nor vanishes.
		if err != nil {
			span.Next = max(span.Next, min(ids.Offset(h.BaseOffset), end))
			for ; span.Next < end && len(span.Records) < maxRecords; span.Next++ {
				span.Records = append(span.Records, Record{Offset: span.Next, Undeliverable: true})
			}
			p.full = span.Next < end
		}
		if !p.full {
			span.Next = max(span.Next, end)
		}
	}
	return nil
}

// addCompressed calls add with the decompression limit that the page's memory allows.
func (p *page) addCompressed(span *Span, codec recordbatch.Codec, batch []byte, add func(int) error) error {
	limit := p.s.opts.MaxDecodedBytes // with the largest reservation; recordbatch decodes larger batches one at a time
	if p.maxBytes < MaxRecordBytes {
		if len(batch) > max(p.maxBytes, unreservedStoredBytes) {
			return p.needMemory(span, len(batch))
		}
		limit = min(limit, max(p.maxBytes, unreservedDecodedBytes))
	}
	if !p.isSearch {
		p.s.decoders <- struct{}{}
		defer func() { <-p.s.decoders }()
	}
	err := add(limit)
	if err == nil || NeededBytes(err) > 0 || limit == p.s.opts.MaxDecodedBytes {
		return err
	}
	// Only a failure with the full limit shows that the batch is undeliverable.
	hint := min(recordbatch.DecodedSizeHint(codec, batch[recordbatch.HeaderSize:]), MaxRecordBytes)
	return p.needMemory(span, max(2*limit, int(hint)+httpserver.SmallBytes))
}

// needMemory ends the page. If that is empty, it asks for another attempt with the given size.
func (p *page) needMemory(span *Span, size int) error {
	p.full = true
	if p.usedBytes > 0 || len(span.Records) > 0 {
		return nil
	}
	return &NeedsMemoryError{min(size, MaxRecordBytes)}
}

func (p *page) addRecords(
	span *Span, reader *recordbatch.RecordReader, maxRecords int, withhold func(*recordbatch.Record) bool,
) error {
	for reader.Next() && ids.Offset(reader.Record.Offset) < span.End {
		r, offset := &reader.Record, ids.Offset(reader.Record.Offset)
		if offset < span.Next {
			continue
		}
		if withhold(r) {
			span.Next, p.full = offset+1, span.Full()
		} else if err := p.add(span, r, maxRecords); err != nil {
			return err
		}
		if p.full {
			return nil
		}
	}
	return reader.Err()
}

// add appends r to span, or marks the page as full.
func (p *page) add(span *Span, r *recordbatch.Record, maxRecords int) error {
	offset, size := ids.Offset(r.Offset), len(r.Body())+itemOverhead*(1+r.HeaderCount)
	deliverable := size <= MaxRecordBytes
	limit := p.maxBytes
	if p.usedBytes > 0 {
		limit = min(limit, PageBytes) // further memory is for decompression
	}
	if len(span.Records) >= maxRecords || deliverable && p.usedBytes+size > limit {
		span.Next, p.full = offset, true
		if maxRecords == 0 {
			return nil
		}
		return p.needMemory(span, size)
	}
	if deliverable {
		p.records[offset], p.usedBytes = copyRecord(r), p.usedBytes+size
		p.shard.CountDelivered(len(r.Body()))
	}
	span.Records, span.Next = append(span.Records, Record{Offset: offset, Undeliverable: !deliverable}), offset+1
	return nil
}
