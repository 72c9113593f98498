package schedule

import (
	"encoding/binary"
	"errors"
	"strconv"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// The first byte of a key in the state log. Package queue numbers its own types from 1. See FORMAT.md.
const (
	definitionRecord byte = 64 + iota
	progressRecord
	markRecord
)

const (
	flagHasAt = 1 << iota
	flagCopied
	flagPaused // since metadata version 4
	flagKey    // likewise
	firstUnknownFlag
)

var errInvalidRecord = errors.New("invalid schedule record")

// Owns reports whether Table.Apply handles the state record with the given key.
func Owns(key []byte) bool { return len(key) > 0 && definitionRecord <= key[0] && key[0] <= markRecord }

// stored is the value of a definitionRecord. It is immutable once it is part of a table.
type stored struct {
	Definition
	author Author
	copied bool // by a mirror, and not set here since
	pause  pause
}

// progress is the value of a progressRecord.
type progress struct {
	nextMs    int64 // 0 if the schedule is done
	lastMs    int64 // the due time of the latest tick, or 0
	writtenMs int64 // when that was written
	skipped   int64
	// offset and epoch are those of the latest tick. offset is ids.NoOffset if the timing has had none.
	offset ids.Offset
	epoch  ids.LeaderEpoch

	// These are 0 before metadata version 4.
	partition int32 // of the latest tick, and of the next one
	wall      int64 // see calendar.wallOf; 0 unless the next tick follows the wall clock of a zone
}

// extendedProgress starts a progress that has the fields of metadata version 4.
const extendedProgress = -1

func (p progress) isExtended() bool { return p.partition != 0 || p.wall != 0 }

func appendNumber(dst []byte, n int64) []byte { return binary.AppendVarint(dst, n) }

// appendBytes keeps nil apart from an empty slice.
func appendBytes(dst, b []byte) []byte {
	if b == nil {
		return appendNumber(dst, -1)
	}
	return append(appendNumber(dst, int64(len(b))), b...)
}

func appendText(dst []byte, text string) []byte {
	return append(appendNumber(dst, int64(len(text))), text...)
}

func (d *stored) encode(dst []byte) []byte {
	var flags int64
	if d.Timing.HasAt {
		flags |= flagHasAt
	}
	if d.copied {
		flags |= flagCopied
	}
	if d.pause != 0 {
		flags |= flagPaused
	}
	if d.Key != "" {
		flags |= flagKey
	}
	for _, n := range []int64{flags, d.Timing.AtMs, d.Timing.EveryMs} {
		dst = appendNumber(dst, n)
	}
	for _, text := range []string{d.Timing.Cron, d.Timing.TimeZone, d.author.Principal, d.author.User, d.author.Access} {
		dst = appendText(dst, text)
	}
	dst = appendNumber(appendBytes(dst, d.Value), int64(len(d.Headers)))
	for _, h := range d.Headers {
		dst = appendBytes(appendBytes(dst, h.Key), h.Value)
	}
	if d.pause != 0 {
		dst = appendNumber(dst, int64(d.pause))
	}
	if d.Key != "" {
		dst = appendText(dst, d.Key)
	}
	return dst
}

func (p progress) encode(dst []byte) []byte {
	if p.isExtended() {
		dst = appendNumber(appendNumber(appendNumber(dst, extendedProgress), int64(p.partition)), p.wall)
	}
	for _, n := range [...]int64{p.nextMs, p.lastMs, p.writtenMs, p.skipped, int64(p.offset), int64(p.epoch)} {
		dst = appendNumber(dst, n)
	}
	return dst
}

// decoder reads what the append functions have written. After a failure it returns zeros.
type decoder struct {
	rest   []byte
	failed bool
}

func (d *decoder) number(lowest, highest int64) int64 {
	n, size := binary.Varint(d.rest)
	if d.failed || size <= 0 || n < lowest || n > highest {
		d.failed = true
		return 0
	}
	d.rest = d.rest[size:]
	return n
}

// view returns a part of the input.
func (d *decoder) view() []byte {
	n := d.number(-1, int64(len(d.rest)))
	if d.failed = d.failed || n > int64(len(d.rest)); d.failed || n < 0 {
		return nil
	}
	b := d.rest[:n:n]
	d.rest = d.rest[n:]
	return b
}

func (d *decoder) text() string { return string(d.view()) }

// done reports whether all input was read and valid.
func (d *decoder) done() bool { return !d.failed && len(d.rest) == 0 }

const (
	// maxTimeMs leaves room for an interval after maxAtMs, and keeps all sums of times from overflowing.
	maxTimeMs = 1 << 50
	maxNumber = 1 << 62
)

func (d *decoder) definition(name string) *stored {
	flags := d.number(0, firstUnknownFlag-1)
	def := Definition{Name: name, Timing: Timing{
		HasAt: flags&flagHasAt != 0, AtMs: d.number(0, maxAtMs), EveryMs: d.number(0, MaxEveryMs),
		Cron: d.text(), TimeZone: d.text(),
	}}
	author := Author{Principal: d.text(), User: d.text(), Access: d.text()}
	def.Value = d.view()
	for range d.number(0, MaxHeaders) {
		def.Headers = append(def.Headers, recordbatch.RecordHeader{Key: d.view(), Value: d.view()})
	}
	var reasons pause
	if flags&flagPaused != 0 {
		reasons = pause(d.number(1, int64(firstUnknownPause-1)))
	}
	if flags&flagKey != 0 {
		def.Key = d.text()
	}
	// The timing is checked only when it is used. A zone that this node lacks must not make the queues unavailable.
	d.failed = d.failed || def.checkRecord() != nil
	return &stored{Definition: def.owned(), author: author, copied: flags&flagCopied != 0, pause: reasons}
}

func (d *decoder) progress() (p progress) {
	p.nextMs = d.number(extendedProgress, maxTimeMs)
	if p.nextMs == extendedProgress {
		p.partition, p.wall = int32(d.number(0, metadata.MaxPartitions-1)), d.number(0, maxAtMs/1000+daySeconds)
		p.nextMs = d.number(0, maxTimeMs)
	}
	p.lastMs, p.writtenMs, p.skipped = d.number(0, maxTimeMs), d.number(0, maxTimeMs), d.number(0, maxNumber)
	p.offset, p.epoch = d.offset(), ids.LeaderEpoch(d.number(-1, 1<<31-1))
	return p
}

func (d *decoder) offset() ids.Offset { return ids.Offset(d.number(int64(ids.NoOffset), maxNumber)) }

// Apply replays a record for which Owns is true. A nil value is a tombstone.
func (t *Table) Apply(key, value []byte) error {
	kind, name, d := key[0], string(key[1:]), decoder{rest: value}
	if kind == markRecord {
		return t.applyMark(name, value)
	}
	if CheckName(name) != nil {
		return errInvalidRecord
	}
	s, _ := t.schedules.Get(name)
	switch {
	case value == nil && s != nil:
		t.forget(s) // both records are deleted in one batch
	case value == nil:
	case kind == definitionRecord:
		t.define(t.ensure(name), d.definition(name))
	default:
		// Compaction can leave the progress before the definition.
		s = t.ensure(name)
		s.progress, s.hasProgress = d.progress(), true
	}
	if value != nil && !d.done() {
		return errInvalidRecord
	}
	return nil
}

func (t *Table) applyMark(name string, value []byte) error {
	partition, _ := strconv.Atoi(name)
	if partition < 0 || partition >= metadata.MaxPartitions || name != markName(int32(partition)) {
		return errInvalidRecord
	}
	d, mark := decoder{rest: value}, ids.NoOffset
	if value != nil {
		mark = d.offset()
	}
	if !d.done() {
		return errInvalidRecord
	}
	t.laneOf(int32(partition)).mark = mark
	return nil
}

// markName returns the name in the key of a partition's mark.
func markName(partition int32) string {
	if partition == 0 {
		return ""
	}
	return strconv.Itoa(int(partition))
}

func (t *Table) put(kind byte, name string, value []byte) {
	t.key = append(append(t.key[:0], kind), name...)
	t.tx.Put(t.key, value)
}

// putDefinition stores a definition of s. A new schedule also needs putProgress, before the next tx.Split.
func (t *Table) putDefinition(s *schedule, d *stored) {
	t.define(s, d)
	t.value = d.encode(t.value[:0])
	t.put(definitionRecord, s.name, t.value)
	t.journal.noteDefinition(s)
}

// putProgress stores p, and sets the timer of s.
func (t *Table) putProgress(s *schedule, p progress) {
	s.progress, s.hasProgress, s.rezonedMs = p, true, 0
	t.value = p.encode(t.value[:0])
	t.put(progressRecord, s.name, t.value)
	t.journal.noteProgress(s)
	t.setProblem(s, "")
	t.setTimer(s)
}

func (t *Table) delete(s *schedule) {
	t.forget(s)
	t.put(definitionRecord, s.name, nil)
	t.put(progressRecord, s.name, nil)
	t.tx.Split()
	if t.journal != nil && !t.journal.noteDeletion(s, t.schedules.Len()) {
		t.dropJournal()
	}
}

func (t *Table) putMark(l *lane, offset ids.Offset) {
	if offset == l.mark {
		return
	}
	l.mark = offset
	if offset == ids.NoOffset {
		t.put(markRecord, markName(l.partition), nil)
	} else {
		t.put(markRecord, markName(l.partition), appendNumber(nil, int64(offset)))
	}
}
