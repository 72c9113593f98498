package schedule

import (
	"bytes"
	"cmp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// Limits of schedules.
const (
	MaxPerTopic    = 100_000
	MaxNameBytes   = 255
	MaxKeyBytes    = 255
	MaxRecordBytes = 16 << 10 // of the value and the headers
	MaxHeaders     = 100
)

// TickHeader is the header of a tick that has its due time, in Unix milliseconds and decimal digits.
const TickHeader = "felix-tick"

// NameHeader is the header of a tick that has the schedule's name, if that differs from the key.
const NameHeader = "felix-schedule"

// ManualHeader marks a tick of the action Run. It follows TickHeader, so a mirror takes the tick for a client's write
// and waits for it: unlike a regular one, no copied schedule would write it again.
const ManualHeader = "felix-manual"

// Definition is what a client sets. Each tick has the key, the value, and the headers with TickHeader.
type Definition struct {
	Name string
	// Key chooses the partition of the ticks. In a request, the default is the name. A schedule from before metadata
	// version 4 has none until it is given one: its ticks go to partition 0, with the name as their key.
	Key     string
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
	if len(d.Key) > MaxKeyBytes || !utf8.ValidString(d.Key) {
		return invalidf("key must have at most %d bytes of UTF-8", MaxKeyBytes)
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

// checkRequest validates d, except that its timing need not have a tick to come. A stored definition can predate
// some of these rules.
func (d *Definition) checkRequest() error {
	if slices.ContainsFunc(d.Headers, func(h recordbatch.RecordHeader) bool { return string(h.Key) == NameHeader }) {
		return invalidf("headers must not include %s, which the server interprets", NameHeader)
	}
	if _, err := d.Timing.normalized().compile(); err != nil {
		return cmp.Or(d.checkRecord(), err)
	}
	return cmp.Or(d.checkRecord(), checkCronFields(d.Timing.Cron))
}

// CheckVersion fails if d has a key, and a node may not support that.
func (d *Definition) CheckVersion(image *metadata.Image) error {
	if d.Key == "" {
		return nil
	}
	return image.MetadataVersion().Require(metadata.MetadataV4, "the key of a schedule")
}

func (d *Definition) tickKey() []byte { return []byte(cmp.Or(d.Key, d.Name)) }

func (d *Definition) hasOwnKey() bool { return d.Key != "" && d.Key != d.Name }

// payloadBytes returns the size of a tick for quotas.
func (d *Definition) payloadBytes() int { return len(cmp.Or(d.Key, d.Name)) + d.recordBytes() }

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
	n := fixedBytes + d.payloadBytes() + headerBytes*len(d.Headers)
	if d.hasOwnKey() {
		n += headerBytes + len(NameHeader) + len(d.Name)
	}
	return n
}

// owned returns d without references to the caller's memory, and with a value that is no tombstone.
func (d *Definition) owned() Definition {
	out := Definition{
		Name: strings.Clone(d.Name), Key: strings.Clone(d.Key), Timing: d.Timing.normalized(),
		Value: append([]byte{}, d.Value...),
	}
	for _, h := range d.Headers {
		out.Headers = append(out.Headers,
			recordbatch.RecordHeader{Key: append([]byte{}, h.Key...), Value: bytes.Clone(h.Value)})
	}
	return out
}

var tickHeader = []byte(TickHeader)

func (d *Definition) appendTick(b *recordbatch.Builder, dueMs int64, last ...recordbatch.RecordHeader) {
	var digits [20]byte
	due := recordbatch.RecordHeader{Key: tickHeader, Value: strconv.AppendInt(digits[:0], dueMs, 10)}
	headers := slices.Clip(d.Headers)
	if d.hasOwnKey() {
		headers = append(headers, recordbatch.RecordHeader{Key: []byte(NameHeader), Value: []byte(d.Name)})
	}
	// The broker sets the timestamp.
	b.Append(0, d.tickKey(), d.Value, append(append(headers, due), last...)...)
}

// identifyTick returns the name of r's schedule, and the time in its TickHeader or 0.
func identifyTick(r *recordbatch.Record) (name []byte, dueMs int64) {
	name = r.Key
	headers := r.Headers()
	for h, ok := headers.Next(); ok; h, ok = headers.Next() {
		switch string(h.Key) {
		case TickHeader:
			dueMs, _ = strconv.ParseInt(string(h.Value), 10, 64)
		case NameHeader:
			name = h.Value
		}
	}
	return name, dueMs
}
