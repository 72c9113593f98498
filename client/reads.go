package client

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"time"

	"github.com/felixlog/felix/felixproto/wire"
)

// Bounds is the readable offset range of a shard: Start <= offset < End.
type Bounds struct {
	// Start is the log start offset.
	Start int64
	// End is the high watermark, one past the last committed record.
	End int64
}

// Bounds returns the readable offset range of a shard of a durable stream.
//
// Errors include ErrNotFound, ErrForbidden, and ErrInvalidRequest for an ephemeral stream or an unknown shard.
func (c *Client) Bounds(ctx context.Context, s Stream, shard uint32) (Bounds, error) {
	// The protocol has no bounds request, but an out-of-range read reports the nearest valid offset.
	var (
		b      Bounds
		cursor *CursorError
	)
	_, err := c.Read(ctx, s, shard, ReadOptions{From: math.MaxInt64, MaxRecords: 1})
	if !errors.As(err, &cursor) {
		if err == nil {
			err = ErrProtocol
		}
		return b, err
	}
	b.End = cursor.Available
	// Request an empty range so that no records are transferred.
	_, err = c.Read(ctx, s, shard, ReadOptions{From: 0, To: 0, hasTo: true})
	switch {
	case errors.As(err, &cursor):
		b.Start = cursor.Available
	case err != nil:
		return b, err
	}
	return b, nil
}

// ReadOptions selects the records that Read returns.
type ReadOptions struct {
	// From is the first offset.
	From int64
	// To is the exclusive end offset. Default: the high watermark.
	To int64
	// MaxRecords and MaxBytes limit one page. The server's limits (10,000 records, 4 MiB) are the default and the
	// maximum. A record larger than MaxBytes gets its own page.
	MaxRecords, MaxBytes int
	// Verify, unless it is empty, is the Position of an earlier page of this shard, or of a subscription to it. The read
	// then fails if the records before that position have been replaced. It does not select the first offset.
	Verify Position

	hasTo bool // apply To even if it is 0
}

// StoredRecord is one record of a Page.
type StoredRecord struct {
	Offset int64
	// Key and Value are nil if they are null.
	Key, Value []byte
	Headers    []Header
	// Time is when the shard's leader wrote the record.
	Time time.Time
}

// Page is the result of one Read.
type Page struct {
	// Records are in offset order.
	Records []StoredRecord
	// TooLarge has the offsets of the records that were left out, in order; see RecordTooLargeError.
	TooLarge []int64
	// Next is the offset at which to continue. It can skip offsets that hold no record. If the page is empty and Next
	// equals From, nothing is committed there yet.
	Next int64
	// Position identifies the records before Next. Pass it as ReadOptions.Verify for the next page.
	Position Position
}

// Read returns one page of committed records from a shard of a durable stream. It does not wait for new records.
//
// Errors include *CursorError if From is out of range, ErrNotFound, ErrForbidden, and ErrInvalidRequest for an
// ephemeral stream. With Verify, they also include ErrReplaced, *TruncatedError and ErrInvalidPosition.
func (c *Client) Read(ctx context.Context, s Stream, shard uint32, o ReadOptions) (Page, error) {
	if o.From < 0 || o.To < 0 || o.MaxRecords < 0 || o.MaxBytes < 0 {
		return Page{}, errors.New("felix: ReadOptions: values must not be negative")
	}
	s = s.withDefaults()
	saved, err := o.Verify.decode(c.streamScope(s))
	if err != nil {
		return Page{}, err
	}
	verify, found := saved[shard]
	if saved != nil && (!found || verify.Next == NoOffset) {
		return Page{}, fmt.Errorf("%w: it has no offset in shard %d", ErrInvalidPosition, shard)
	}
	m := &wire.StreamRead{
		StreamScope: c.scope(s), Shard: shard, From: uint64(o.From), MaxRecords: uint32(min(o.MaxRecords, math.MaxInt32)),
		MaxBytes: uint64(o.MaxBytes), RequestID: c.requestID(),
		StreamID: verify.ID, History: wire.Some(verify.History),
		HistoryEnd: wire.Opt[uint64]{Value: uint64(verify.Next), Set: found},
	}
	if o.To > 0 || o.hasTo {
		m.End = wire.Some(uint64(o.To))
	}
	ctx, cancel := c.requestContext(ctx)
	defer cancel()
	a, err := expect[*wire.StreamRecords](c.request(ctx, s, shard, true, m))
	if err != nil {
		return Page{}, readError(err, shard)
	}
	page := Page{Records: make([]StoredRecord, 0, len(a.Records)), Next: clampInt64(a.NextOffset)}
	next := o.From
	d := newPayloadDecoder(len(a.Records))
	for _, r := range a.Records {
		offset := clampInt64(r.Offset)
		if offset < next {
			return Page{}, fmt.Errorf("%w: got offset %d, want at least %d", ErrProtocol, offset, next)
		}
		next = offset + 1
		if isTooLarge(r.Payload) {
			page.TooLarge = append(page.TooLarge, offset)
			continue
		}
		key, value, headers, err := d.decode(r.Payload)
		if err != nil {
			return Page{}, err
		}
		page.Records = append(page.Records, StoredRecord{
			Offset: offset, Key: key, Value: value, Headers: headers, Time: time.UnixMicro(clampInt64(r.TimestampMicros)),
		})
	}
	if page.Next < next {
		return Page{}, fmt.Errorf("%w: next page starts at %d, want at least %d", ErrProtocol, page.Next, next)
	}
	if a.StreamID != "" {
		page.Position = savedPosition{Scope: c.streamScope(s), Shards: map[uint32]shardPosition{
			shard: {Next: page.Next, History: a.History, ID: a.StreamID},
		}}.encode()
	}
	return page, nil
}

// readError converts the rejection of a range read to the error that a subscription would return.
func readError(err error, shard uint32) error {
	if isReplacedRejection(err) {
		return ErrReplaced
	}
	if e, ok := errors.AsType[*CursorError](err); ok && e.Reason == string(wire.CursorDiverged) {
		return &TruncatedError{Shard: shard, Position: e.Requested, ResumeFrom: e.Available}
	}
	return withShard(err, shard)
}

// Records iterates over a range of a shard by calling Read repeatedly. It stops at o.To, at the high watermark or
// after an error other than *RecordTooLargeError. It verifies each page against the previous one, so it never
// continues in a log that has been replaced.
func (c *Client) Records(ctx context.Context, s Stream, shard uint32, o ReadOptions) iter.Seq2[StoredRecord, error] {
	return func(yield func(StoredRecord, error) bool) {
		for {
			page, err := c.Read(ctx, s, shard, o)
			if err != nil {
				yield(StoredRecord{}, err)
				return
			}
			if !page.each(shard, yield) {
				return
			}
			if page.Next <= o.From || (o.To > 0 || o.hasTo) && page.Next >= o.To {
				return
			}
			o.From, o.Verify = page.Next, page.Position
		}
	}
}

// each yields the page's records, and an error for each one that is too large, in offset order. It returns false if
// yield does.
func (p Page) each(shard uint32, yield func(StoredRecord, error) bool) (more bool) {
	for more = true; more && len(p.Records)+len(p.TooLarge) > 0; {
		if len(p.Records) == 0 || len(p.TooLarge) > 0 && p.TooLarge[0] < p.Records[0].Offset {
			more = yield(StoredRecord{}, &RecordTooLargeError{Shard: shard, Offset: p.TooLarge[0]})
			p.TooLarge = p.TooLarge[1:]
		} else {
			more = yield(p.Records[0], nil)
			p.Records = p.Records[1:]
		}
	}
	return more
}

// OffsetForTime returns the offset of the shard's first retained record written at or after t, or NoOffset if there
// is none. It uses the server's clock, with millisecond precision.
//
// Errors include ErrNotFound, ErrForbidden, and ErrInvalidRequest for an ephemeral stream.
func (c *Client) OffsetForTime(ctx context.Context, s Stream, shard uint32, t time.Time) (int64, error) {
	s = s.withDefaults()
	ctx, cancel := c.requestContext(ctx)
	defer cancel()
	m := &wire.OffsetForTime{StreamScope: c.scope(s), Shard: shard, AtMicros: timeMicros(t), RequestID: c.requestID()}
	a, err := expect[*wire.OffsetValue](c.request(ctx, s, shard, true, m))
	if err != nil {
		return NoOffset, err
	}
	return optionalOffset(a.Offset), nil
}

// expect returns the response as type A, or converts any other response to an error.
func expect[A wire.Message](m wire.Message, err error) (A, error) {
	var none A
	if err != nil {
		return none, err
	}
	a, ok := m.(A)
	if !ok {
		return none, responseError(m)
	}
	return a, nil
}

// withShard sets the Shard field if err is a CursorError, and returns err.
func withShard(err error, shard uint32) error {
	var cursor *CursorError
	if errors.As(err, &cursor) {
		cursor.Shard = shard
	}
	return err
}
