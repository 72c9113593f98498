package log

import (
	"encoding/binary"
	"slices"
	"sort"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

// abortedBytes is the size of an AbortedTransaction in memory and in an index file.
const abortedBytes = 32

// AbortedTransaction identifies aborted records: the transactional batches of ProducerID in [First, Marker).
type AbortedTransaction struct {
	ProducerID    int64
	First, Marker ids.Offset
	// Stable is the last stable offset after the marker. No later marker ends a transaction that starts below it.
	Stable ids.Offset
}

// AbortedSet finds the batches of aborted transactions. The zero value is empty.
type AbortedSet struct {
	byProducer map[int64][]AbortedTransaction
}

// NewAbortedSet indexes a result of Log.Aborted.
func NewAbortedSet(list []AbortedTransaction) AbortedSet {
	s := AbortedSet{map[int64][]AbortedTransaction{}}
	for _, t := range list {
		s.byProducer[t.ProducerID] = append(s.byProducer[t.ProducerID], t)
	}
	return s
}

// Contains reports whether h is a data batch of an aborted transaction.
func (s AbortedSet) Contains(h *recordbatch.Header) bool {
	if !h.IsTransactional() || h.IsControl() {
		return false
	}
	later := markersFrom(s.byProducer[h.ProducerID], ids.Offset(h.BaseOffset))
	return len(later) > 0 && later[0].First <= ids.Offset(h.BaseOffset)
}

func markersFrom(list []AbortedTransaction, from ids.Offset) []AbortedTransaction {
	return list[sort.Search(len(list), func(i int) bool { return list[i].Marker >= from }):]
}

// Aborted returns the aborted transactions that overlap [from, end), ordered by marker. The result is complete if end
// is at most LastStable. Call it after reading the records. Its errors are those of Read, and it may read index files.
func (l *Log) Aborted(from, end ids.Offset) (list []AbortedTransaction, err error) {
	for range readAttempts {
		v := l.view.Load()
		// If the view has changed, the error may come from a file that was replaced or deleted, so try again.
		if list, err = l.collectAborted(v, from, end); err == nil || v == l.view.Load() {
			break
		}
	}
	if err != nil {
		return nil, l.readError(from, err)
	}
	return list, l.checkRange(from) // retention may have deleted a marker
}

func (l *Log) collectAborted(v *view, from, end ids.Offset) (list []AbortedTransaction, _ error) {
	for _, s := range v.segments[v.find(from):] {
		if !s.hasAborted.Load() {
			continue
		}
		x, err := l.indexOf(s)
		if err != nil {
			return nil, err
		}
		// If s has left the log, its index may list a truncated marker, or may have been rebuilt from the file that
		// replaced it. A roll also changes the view, but needs no retry.
		if now := l.view.Load(); now != v && !slices.Contains(now.segments, s) {
			return nil, errSegmentReplaced
		}
		for _, t := range markersFrom(x.abortedView(), from) {
			if t.First < end {
				list = append(list, t)
			}
			if t.Stable >= end {
				return list, nil
			}
		}
	}
	return list, nil
}

// indexMarker adds a control batch to the segment's index if it aborts records.
func (s *segment) indexMarker(h *recordbatch.Header, batch []byte) {
	// A marker without records has First -1. As an entry, it would cover the earlier batches of its producer, even
	// committed ones.
	if m, ok := recordbatch.ParseMarker(h, batch); ok && !m.Commit && m.First >= 0 {
		x := s.idx.Load()
		x.aborted.Store(new(append(x.abortedView(), AbortedTransaction{
			ProducerID: m.ProducerID, First: ids.Offset(m.First), Marker: ids.Offset(h.BaseOffset),
			Stable: ids.Offset(m.Stable),
		})))
		s.hasAborted.Store(true)
		x.mu.Lock()
		x.chargeLocked()
		x.mu.Unlock()
	}
}

// abortedView returns the transactions whose abort markers are in the segment. Only the writer may append to it.
func (x *index) abortedView() []AbortedTransaction {
	if list := x.aborted.Load(); list != nil {
		return *list
	}
	return nil
}

func appendAborted(dst []byte, list []AbortedTransaction) []byte {
	dst, _ = binary.Append(dst, binary.BigEndian, list) // cannot fail for a type of fixed size
	return dst
}

func parseAborted(b []byte) ([]AbortedTransaction, error) {
	list := make([]AbortedTransaction, len(b)/abortedBytes)
	if n, err := binary.Decode(b, binary.BigEndian, list); err != nil || n != len(b) {
		return nil, errIndex
	}
	return list, nil
}
