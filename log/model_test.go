package log

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// model is a reference model of a log's contents, updated from the results of operations on the real log.
type model struct {
	batches []modelBatch
	end     ids.Offset
	// The log start offset must be in [start, startMax].
	start, startMax ids.Offset
	// synced is the offset up to which records must survive a power loss.
	synced ids.Offset
	// pendingTruncation is the target of a truncation with an unknown outcome, or -1.
	pendingTruncation ids.Offset
	// pending is the in-flight batch, which may or may not survive a crash.
	pending []byte
}

// clone returns a snapshot of the model.
func (m *model) clone() *model {
	c := *m
	c.batches = slices.Clone(m.batches)
	c.pending = bytes.Clone(m.pending)
	return &c
}

type modelBatch struct {
	base, next ids.Offset
	bytes      []byte
}

func newModel() *model { return &model{pendingTruncation: -1} }

// append appends to l and, on success, to the model. It tolerates storage errors that leave the log unchanged.
func (m *model) append(l *Log, in AppendInput) error {
	m.pending = in.Batch
	res, err := l.Append(in)
	m.pending = nil
	if err != nil {
		if k := errcode.Of(err); k != errcode.Overloaded && k != errcode.StorageFailed {
			return fmt.Errorf("append fails with kind %v: %w", k, err)
		}
		if got := l.Bounds().End; got != m.end {
			return fmt.Errorf("append failed with %w, and the end moved from %d to %d", err, m.end, got)
		}
		return nil
	}
	if res.Duplicate {
		return nil
	}
	if res.Base != m.end {
		return fmt.Errorf("appended at %d, want %d", res.Base, m.end)
	}
	m.batches = append(m.batches, modelBatch{res.Base, res.Next, bytes.Clone(in.Batch)})
	m.end = res.Next
	return nil
}

// sync syncs l and, on success, advances m.synced.
func (m *model) sync(l *Log) {
	if end, err := l.SyncNow(); err == nil {
		m.synced = max(m.synced, end)
	}
}

// advance raises the log start offset of l and of the model.
func (m *model) advance(l *Log, to ids.Offset) {
	m.startMax = max(m.startMax, to)
	if err := l.AdvanceStart(to); err == nil {
		m.start = max(m.start, to)
		m.synced = max(m.synced, to)
	}
}

// maintain runs Maintain. It raises only startMax, because a crash may undo retention.
func (m *model) maintain(ctx context.Context, l *Log) {
	before := m.startMax
	m.startMax = m.end
	_, _ = l.Maintain(ctx)
	m.startMax = max(before, l.Bounds().Start)
}

// truncate truncates l and the model. to must be a batch boundary.
func (m *model) truncate(l *Log, to ids.Offset) {
	m.pendingTruncation = to
	m.synced = min(m.synced, to)
	if err := l.TruncateTo(to); err == nil {
		m.applyTruncation(to)
	}
}

func (m *model) applyTruncation(to ids.Offset) {
	for n := len(m.batches); n > 0 && m.batches[n-1].base >= to; n-- {
		m.batches = m.batches[:n-1]
		m.end = to
	}
	m.synced = min(m.synced, to)
	m.pendingTruncation = -1
}

// check compares l with the model. Records at or after minEnd may be missing, as after a power loss. Pass m.end to
// allow no loss.
func (m *model) check(l *Log, minEnd ids.Offset) error {
	b := l.Bounds()
	if b.Start < m.start || b.Start > m.startMax {
		return fmt.Errorf("log starts at %d, want %d to %d", b.Start, m.start, m.startMax)
	}
	least := minEnd
	if m.pendingTruncation >= 0 {
		least = min(least, m.pendingTruncation)
	}
	batches, most := m.batches, m.end
	if m.pending != nil {
		h, err := recordbatch.ParseHeader(m.pending)
		if err != nil {
			return err
		}
		if h.BaseOffset == int64(m.end) {
			batches = append(batches[:len(batches):len(batches)],
				modelBatch{m.end, ids.Offset(h.NextOffset()), m.pending})
			most = ids.Offset(h.NextOffset())
		}
	}
	if b.End > most || b.End < least {
		return fmt.Errorf("log ends at %d, want %d to %d", b.End, least, most)
	}
	got, err := readAll(l, b.Start, 900)
	if isInjected(err) {
		if got, err = readAll(l, b.Start, 900); isInjected(err) {
			return nil // the injected fault is permanent
		}
	}
	if err != nil {
		return fmt.Errorf("read: %w", err)
	}
	for _, want := range batches {
		if want.next <= b.Start || want.base >= b.End {
			continue
		}
		if len(got) == 0 {
			return fmt.Errorf("batch at %d is missing", want.base)
		}
		if !bytes.Equal(got[0], want.bytes) {
			h, err := recordbatch.ParseHeader(got[0])
			return errors.Join(fmt.Errorf("batch at %d is not what was appended at %d", h.BaseOffset, want.base), err)
		}
		got = got[1:]
	}
	if len(got) > 0 {
		return fmt.Errorf("%d batches too many", len(got))
	}
	return nil
}

// isInjected reports whether err is one of the I/O errors that tests inject.
func isInjected(err error) bool { return errors.Is(err, syscall.EIO) || errors.Is(err, syscall.ENOSPC) }
