package schedule

import (
	"bytes"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/log/recordbatch"
)

// Limits of schedules.
const (
	MaxPerTopic    = 100_000
	MaxNameBytes   = 255
	MaxRecordBytes = 16 << 10 // of the value and the headers
	MaxHeaders     = 100
)

// TickHeader is the header of a tick that has its due time, in Unix milliseconds and decimal digits.
const TickHeader = "felix-tick"

// Definition is what a client sets. Each tick has the name as its key, the value, and the headers with TickHeader.
type Definition struct {
	Name    string
	Timing  Timing
	Value   []byte
	Headers []recordbatch.RecordHeader
}

// Author is the client that has set a schedule. It is zero for a schedule that a mirror has copied.
type Author struct {
	Principal string
	User      string // the budget.Owner.User that is charged
	// Access is the argument for Options.CheckAuthor. It is empty if the author's permission cannot be checked, which
	// happens only to a schedule that was set before metadata version 4.
	Access string
}

// CheckName returns an InvalidRequest error unless a schedule can have the name.
func CheckName(name string) error {
	if name == "" || len(name) > MaxNameBytes || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) {
		return invalidf("the name of a schedule must have 1 to %d bytes of UTF-8, without control characters", MaxNameBytes)
	}
	return nil
}

// checkRecord validates all of d but its timing.
func (d *Definition) checkRecord() error {
	if err := CheckName(d.Name); err != nil {
		return err
	}
	if len(d.Headers) > MaxHeaders {
		return invalidf("headers must have at most %d elements", MaxHeaders)
	}
	if size := d.recordBytes(); size > MaxRecordBytes {
		return errcode.Newf(errcode.BatchTooLarge, "value and headers have %d bytes, but the limit is %d",
			size, MaxRecordBytes)
	}
	for _, h := range d.Headers {
		switch string(h.Key) {
		case TickHeader, recordbatch.DeliverAtHeader, recordbatch.CommitHeader:
			return invalidf("headers must not include %s, which the server interprets", h.Key)
		}
		if !utf8.Valid(h.Key) {
			return invalidf("the names of headers must be UTF-8")
		}
	}
	return nil
}

func (d *Definition) recordBytes() int {
	n := len(d.Value)
	for _, h := range d.Headers {
		n += len(h.Key) + len(h.Value)
	}
	return n
}

// maxTickBytes returns an upper limit of the size of a tick in a batch.
func (d *Definition) maxTickBytes() int {
	const fixedBytes, headerBytes = 64, 6 // the first includes TickHeader
	return fixedBytes + len(d.Name) + d.recordBytes() + headerBytes*len(d.Headers)
}

// owned returns d without references to the caller's memory, and with a value that is no tombstone.
func (d *Definition) owned() Definition {
	out := Definition{Name: strings.Clone(d.Name), Timing: d.Timing.normalized(), Value: append([]byte{}, d.Value...)}
	for _, h := range d.Headers {
		out.Headers = append(out.Headers,
			recordbatch.RecordHeader{Key: append([]byte{}, h.Key...), Value: bytes.Clone(h.Value)})
	}
	return out
}

var tickHeader = []byte(TickHeader)

func (d *Definition) appendTick(b *recordbatch.Builder, dueMs int64) {
	var digits [20]byte
	due := recordbatch.RecordHeader{Key: tickHeader, Value: strconv.AppendInt(digits[:0], dueMs, 10)}
	// The broker sets the timestamp.
	b.Append(0, []byte(d.Name), d.Value, append(slices.Clip(d.Headers), due)...)
}

// dueTimeOf returns the time in r's TickHeader, or 0.
func dueTimeOf(r *recordbatch.Record) (dueMs int64) {
	headers := r.Headers()
	for h, ok := headers.Next(); ok; h, ok = headers.Next() {
		if string(h.Key) == TickHeader {
			dueMs, _ = strconv.ParseInt(string(h.Value), 10, 64)
		}
	}
	return dueMs
}
