package cache

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

// interleaved is a context that lets other requests run in the middle of one. A request checks its context without a
// lock, before each attempt and before each read of the log.
type interleaved struct {
	context.Context
	checks int
	run    func(check int) // check counts from 1
}

func (c *interleaved) Err() error {
	c.checks++
	c.run(c.checks)
	return c.Context.Err()
}

// largeValue returns a value that a durable cache does not keep in memory.
func largeValue(fill byte) []byte { return bytes.Repeat([]byte{fill}, maxInlineBytes+1) }

func TestReadOfBusyKeysFinishesAndIsConsistent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newTable(t, projectiontest.NewLog(), true, 1<<20)
		ctx := &interleaved{Context: t.Context(), run: func(check int) {
			if check > 20 {
				t.Fatal("writers starve the read")
			}
			// The keys never expire, but each version is past its TTL when the read continues.
			for range 2 {
				time.Sleep(40 * time.Second)
				c.run(transaction(
					Request{Op: Put, Key: "large", Value: largeValue(byte(check)), TTL: time.Minute},
					Request{Op: Put, Key: "small", Value: []byte{byte(check)}, TTL: time.Minute},
				))
			}
		}}
		res, err := c.Do(ctx, transaction(Request{Op: Get, Key: "large"}, Request{Op: Get, Key: "small"}))
		testutil.Must(t, err)
		large, small := res.Steps[0].Value, res.Steps[1].Value
		if len(small) != 1 || !bytes.Equal(large, largeValue(small[0])) {
			t.Errorf("got %.1x and %x, want the values of one transaction", large, small)
		}
	})
}

func TestValueThatIsReplacedAndCompactedDuringARequestIsReadAgain(t *testing.T) {
	for _, op := range []Op{Get, Delete} {
		synctest.Test(t, func(t *testing.T) {
			n := newCluster(t, 1).nodes[0]
			c := n.table(t, 1<<20)
			c.run(Request{Op: Put, Value: largeValue(0)})
			ctx := &interleaved{Context: t.Context(), run: func(check int) {
				if check == 2 {
					for range 8 {
						c.run(Request{Op: Put, Value: largeValue(1)})
					}
					n.compact(t)
				}
			}}
			if res, err := c.Do(ctx, Request{Op: op}); err != nil || !bytes.Equal(res.Value, largeValue(1)) {
				t.Errorf("operation %d: got %.1x, %v; want the new value", op, res.Value, err)
			}
		})
	}
}

func TestValueThatIsMissingFromTheLogIsAnErrorAndNotAMiss(t *testing.T) {
	l := projectiontest.NewLog()
	c := newTable(t, l, true, 1<<20)
	c.run(Request{Op: Put, Key: "lost", Value: largeValue(0)})
	c.run(Request{Op: Put, Key: "kept", Value: largeValue(0)})
	testutil.Must(t, l.Replica.Term().AdvanceStart(1))
	for _, op := range []Op{Get, Expire} {
		c.wantError("lost value", Request{Op: op, Key: "lost"}, errValueLost)
		c.wantError("kept value", Request{Op: op, Key: "kept"}, nil)
	}
}

func TestRequestEndsWithItsContext(t *testing.T) {
	c := newTable(t, projectiontest.NewLog(), true, 1<<20)
	c.run(Request{Op: Put, Value: largeValue(0)})
	for cancelAt := 1; cancelAt <= 3; cancelAt++ {
		parent, cancel := context.WithCancel(t.Context())
		ctx := &interleaved{Context: parent, run: func(check int) {
			if check == cancelAt {
				cancel()
			}
		}}
		_, err := c.Do(ctx, Request{Op: Delete})
		if !errors.Is(err, context.Canceled) || !c.run(Request{Op: Stat}).Exists {
			t.Errorf("cancelled at check %d: got %v, want the key kept and %v", cancelAt, err, context.Canceled)
		}
		cancel()
	}
}

func TestLoaderHoldsOneValuePerKey(t *testing.T) {
	l := projectiontest.NewLog()
	c := newTable(t, l, true, 1<<20)
	var loader valueLoader
	for range 3 { // the attempts of a write to a busy key
		c.run(Request{Op: Put, Value: largeValue(0)})
		err := c.transact(t.Context(), false, func(m *machine, tx *projection.Tx) error {
			_, err := m.execute(tx, &Request{Op: Delete}, false, &loader)
			return err
		})
		if !errors.Is(err, errNeedValue) {
			t.Fatalf("got %v, want %v", err, errNeedValue)
		}
		if testutil.Must(t, loader.load(t.Context())); len(loader.values) != 1 {
			t.Fatalf("the request holds %d values, but has reserved memory for one", len(loader.values))
		}
	}
}
