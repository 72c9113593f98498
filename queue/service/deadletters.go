package service

import (
	"context"
	"errors"
	"net/http"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/queue"
)

var deadLettersMethod = newMethod("Jobs.ChangeDeadLetters", rpc.Forwarding, auth.ManageQueue, leading.changeDeadLetters)

// DeadLetterCall redrives or discards the dead letter at Offset, or All of them.
type DeadLetterCall struct {
	Discard, All bool
	Offset       ids.Offset
}

// ChangeDeadLetters runs c on a partition, or with All on every partition even if one fails. It returns the number of
// dead letters that it has changed. After an error of the kind Unacknowledged, it may have changed more.
func (x *Session) ChangeDeadLetters(partition int32, c DeadLetterCall) (int64, error) {
	if err := x.authorize(auth.ManageQueue); err != nil {
		return 0, err
	}
	if c.All {
		return x.changeAllDeadLetters(c)
	}
	count, err := deadLettersMethod.withOneRecord(x, partition, c)
	if errcode.Of(err) == errcode.InvalidRequest {
		if missing := x.confirmExists(); errcode.Of(missing) == errcode.GroupIDNotFound {
			return 0, missing
		}
	}
	return count, err
}

func (x *Session) changeAllDeadLetters(c DeadLetterCall) (int64, error) {
	var total atomic.Int64
	var inDoubt atomic.Bool
	var calls errgroup.Group
	calls.SetLimit(maxLeaderCalls)
	for p := range int32(len(x.topic.Partitions)) {
		calls.Go(func() error {
			count, err := deadLettersMethod.on(x, p, 0, c)
			if err == nil {
				total.Add(count)
				return nil
			}
			// A leader works in steps, so even a partition that has failed may have changed.
			if errcode.Of(err).HTTP().Status >= http.StatusInternalServerError {
				inDoubt.Store(true)
			}
			return &PartitionError{p, err}
		})
	}
	switch err := calls.Wait(); {
	case err != nil && (total.Load() > 0 || inDoubt.Load()):
		failed, _ := errors.AsType[*PartitionError](err)
		return total.Load(), errcode.Newf(errcode.Unacknowledged,
			"at least %d dead letters were changed; repeat the request for the others: partition %d: %s",
			total.Load(), failed.Partition, errcode.ClientMessage(failed.Err))
	case err != nil || total.Load() > 0:
		return total.Load(), err
	}
	return 0, x.confirmExists()
}

func (l leading) changeDeadLetters(ctx context.Context, c DeadLetterCall) (int64, error) {
	q, err := l.open(ctx)
	count := 1
	switch {
	case err != nil:
	case c.Discard && c.All:
		count, err = q.DiscardAll(ctx, queue.AllDeadLetters)
	case c.Discard:
		err = q.Discard(ctx, c.Offset)
	case c.All:
		count, err = q.RedriveAll(ctx, queue.AllDeadLetters)
	default:
		err = q.Redrive(ctx, c.Offset, l.s.newPage(ctx, q.shard, l.MaxBytes))
	}
	return int64(count), err
}
