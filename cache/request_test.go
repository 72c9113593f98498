package cache

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

func TestRequestsAreLimitedAsDocumented(t *testing.T) {
	const century = 100 * 365 * 24 * time.Hour
	key, get := strings.Repeat("k", 4096), Request{Op: Get}
	gets := slices.Repeat([]Request{get}, 257)
	for name, c := range map[string]struct {
		allowed, rejected Request
		want              error
	}{
		"key":        {Request{Op: Put, Key: key}, Request{Op: Put, Key: key + "k"}, errKeyTooLong},
		"scan start": {Request{Op: Scan, Start: key}, Request{Op: Scan, Start: key + "k"}, errKeyTooLong},
		"TTL":        {Request{Op: Put, TTL: century}, Request{Op: Put, TTL: century + 1}, errTTL},
		"no steps":   {transaction(get), transaction(), errSteps},
		"many steps": {transaction(gets[:256]...), transaction(gets...), errSteps},

		"steps outside a transaction": {get, Request{Op: Get, Steps: []Request{get}}, errSteps},
		"scan as a step":              {Request{Op: Scan}, transaction(Request{Op: Scan}), errSteps},
		"counter scan as a step":      {Request{Op: CounterScan}, transaction(Request{Op: CounterScan}), errSteps},
	} {
		table := newTable(t, projectiontest.NewLog(), true, 1<<20)
		table.wantError(name, c.allowed, nil)
		table.wantError(name, c.rejected, c.want)
	}
}

func TestUnknownOperationIsNotARead(t *testing.T) {
	// Permissions are checked before a request is validated.
	for op, want := range map[Op]bool{Get: true, CounterScan: true, Put: false, numOps: false, 255: false} {
		if got := (&Request{Op: op}).IsRead(); got != want {
			t.Errorf("the permission to read allows operation %d: %t, want %t", op, got, want)
		}
	}
}

func TestInMemoryCacheRejectsCountersAndValuesThatWouldEmptyIt(t *testing.T) {
	c := newTable(t, projectiontest.NewLog(), false, 100_000)
	c.wantError("counter", Request{Op: CounterAdd}, errNotDurable)
	half := c.store.opts.EvictableMemory.Limit() / 2
	c.wantError("half of the memory", Request{Op: Put, Value: make([]byte, half)}, nil)
	_, err := c.Do(t.Context(), Request{Op: Put, Value: make([]byte, half+1)})
	if errcode.Of(err) != errcode.InvalidRequest {
		t.Errorf("more than half of the memory: got %v, want an InvalidRequest error", err)
	}
}
