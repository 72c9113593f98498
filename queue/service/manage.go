package service

import (
	"context"
	"errors"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/internal/rpc"
)

var manageMethod = newMethod("Jobs.Manage", rpc.Forwarding, auth.ManageQueue, leading.manage)

// change is a change of a queue on one partition. Its values appear in calls between nodes.
type change uint8

const (
	// start creates a missing queue at the oldest record, or a deleted one at the end. It moves no queue that exists.
	start change = iota + 1
	purge
	retire
)

// Purge finishes every job, without deleting a record. It fails with ErrDeleted for a deleted queue. After an error,
// some partitions may have been purged.
func (x *Session) Purge() error { return x.manage(purge) }

// manage applies c to every partition. It can be repeated.
func (x *Session) manage(c change) error {
	if err := x.authorize(auth.ManageQueue); err != nil {
		return err
	}
	var calls errgroup.Group
	calls.SetLimit(maxLeaderCalls)
	for p := range int32(len(x.topic.Partitions)) {
		calls.Go(func() error {
			_, err := manageMethod.on(x, p, 0, c)
			return err
		})
	}
	return calls.Wait()
}

// manage uses the methods of queue.Queue, because the session visits the other partitions itself.
func (l leading) manage(ctx context.Context, c change) (none rpc.Empty, _ error) {
	q, err := l.open(ctx)
	if err != nil {
		return none, err
	}
	switch c {
	case start:
		// The deleted queue has finished some of the records.
		if err = q.Start(ctx, Earliest, 0); errors.Is(err, ErrDeleted) {
			_, _, err = q.Queue.Seek(ctx, Latest, true)
		}
	case purge:
		if err = q.CheckNotDeleted(ctx); err == nil { // a seek would create it again
			_, _, err = q.Queue.Seek(ctx, Latest, false)
		}
	case retire:
		_, err = q.Retire(ctx)
	default:
		err = route.ErrMalformed
	}
	return none, err
}
