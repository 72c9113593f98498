package controller

import (
	"fmt"
	"sync"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/budget"
)

const (
	// maxReceiptBytes limits the memory for receipts. Those of the latest entry are always kept.
	maxReceiptBytes      = 1 << 20
	receiptOverheadBytes = 160
)

// errReceiptsExpired rejects a request that may have been committed before the oldest receipt.
var errReceiptsExpired = fmt.Errorf("%w for metadata as old as the proposer's", ErrNotController)

// request identifies a command across retries. It is zero for a command that is never retried.
type request struct {
	id    string
	since uint64 // no attempt was committed at or before this image version
}

// receipt is the encoded result of a committed request.
type receipt struct {
	id      string
	version uint64
	result  []byte
}

func (r *receipt) bytes() int64 { return int64(len(r.result) + receiptOverheadBytes) }

// receiptTable holds the results of recent requests. Receipts are part of log entries, so a new leader can respond to
// a retry without executing it again. Snapshots omit them.
type receiptTable struct {
	memory *budget.Budget

	mu      sync.Mutex
	byID    map[string]*receipt
	queue   []*receipt // oldest first
	bytes   int64
	horizon uint64 // receipts up to this version may be missing
}

// add records the receipts of the entry at version, and evicts the oldest ones. t may be nil.
func (t *receiptTable) add(version uint64, list []*metadatapb.Receipt) {
	if t == nil || len(list) == 0 {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	before := t.bytes
	for _, stored := range list {
		r := &receipt{stored.RequestId, version, stored.Result}
		t.byID[r.id], t.queue = r, append(t.queue, r)
		t.bytes += r.bytes()
	}
	for t.bytes > maxReceiptBytes && t.queue[0].version < version {
		r := t.queue[0]
		t.queue[0], t.queue = nil, t.queue[1:]
		delete(t.byID, r.id)
		t.bytes, t.horizon = t.bytes-r.bytes(), max(t.horizon, r.version)
	}
	t.memory.Charge(t.bytes - before)
}

// skipTo records that the entries up to version were replaced by a snapshot.
func (t *receiptTable) skipTo(version uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.horizon = max(t.horizon, version)
}

// find returns the receipt of req, or nil if no applied entry contains req.
func (t *receiptTable) find(req request) (*receipt, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.byID[req.id]
	if r == nil && req.id != "" && req.since < t.horizon {
		return nil, errReceiptsExpired
	}
	return r, nil
}
