package cache

import (
	"bytes"
	"context"

	"github.com/felixlog/felix/replica"
)

// valueLoader reads the values that a request needs from the log. It does so without the lock, between two attempts at
// the request. The zero value is ready for the first attempt.
type valueLoader struct {
	term   *replica.Term
	wanted []*item          // the entries whose values the latest attempt lacked
	values map[*item][]byte // nil for a record that is no longer in the log

	// A read repeats its attempt on the same entries and at the same time. They were current together during the
	// request, and starting over could starve a read of a busy key.
	pinned   map[string]*item
	pinnedMs int64
}

// begin starts an attempt, and returns the time at which it takes effect.
func (l *valueLoader) begin(term *replica.Term, nowMs int64) int64 {
	if l.wanted = nil; l.term != term {
		*l = valueLoader{term: term}
	}
	if l.pinned != nil {
		return l.pinnedMs
	}
	return nowMs
}

// valueOf returns the value of it. If that has to be loaded, it returns nil and the attempt must be repeated.
func (l *valueLoader) valueOf(it *item) ([]byte, error) {
	if value := it.value(); value != nil {
		return value, nil
	}
	value, loaded := l.values[it]
	if !loaded {
		l.wanted = append(l.wanted, it)
	} else if value == nil {
		return nil, errValueLost // the entry is still current, so compaction cannot have removed it
	}
	return value, nil
}

func (l *valueLoader) pin(items *index, r *Request, nowMs int64) {
	l.pinned, l.pinnedMs = map[string]*item{}, nowMs
	for _, step := range append([]Request{*r}, r.Steps...) {
		key := step.appendKey(nil)
		l.pinned[string(key)] = items.find(key)
	}
}

// load reads the wanted values.
func (l *valueLoader) load(ctx context.Context) error {
	if l.values == nil {
		l.values = map[*item][]byte{}
	}
	for _, it := range l.wanted {
		for old := range l.values {
			if bytes.Equal(old.key(), it.key()) {
				delete(l.values, old) // otherwise each attempt on a busy key would take more memory
			}
		}
		var value []byte
		_, err := readPage(ctx, l.term, it.offset, it.offset+1, 1, func(r record) { value = bytes.Clone(r.value) })
		if err != nil {
			return err
		}
		if l.values[it] = value; value == nil {
			l.pinned = nil
		}
	}
	return nil
}
