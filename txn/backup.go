package txn

import (
	"context"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica/projection"
)

// Pause delays a shard's requests to end a transaction, and waits until the decided transactions are complete. The
// pause ends after limit, with the term, or with Resume. If Resume returns the same offset as Pause, no transaction has
// committed in between.
func (c *Coordinator) Pause(ctx context.Context, partition int32, limit time.Duration) (ids.Offset, error) {
	commitsEnd, err := c.changePause(partition, func(s *shard) {
		if s.pause.Err() != nil { // a pause that is running keeps its limit
			s.pause, s.resume = context.WithTimeout(s.ctx, limit)
		}
	})
	if err != nil {
		return 0, err
	}
	return commitsEnd, c.AwaitMarkers(ctx, partition)
}

// Resume ends a Pause.
func (c *Coordinator) Resume(partition int32) (ids.Offset, error) {
	return c.changePause(partition, func(s *shard) { s.resume() })
}

// changePause returns shard.commitsEnd once the leadership is confirmed, because a successor would not be paused.
func (c *Coordinator) changePause(partition int32, change func(*shard)) (commitsEnd ids.Offset, _ error) {
	if partition < 0 || partition >= metadata.TransactionsPartitions {
		return 0, errBadMessage
	}
	confirmed := make(chan error, 1)
	err := c.shards.Do(shardID(partition), func(s *shard, tx *projection.Tx) error {
		change(s)
		commitsEnd = s.commitsEnd
		tx.Reply(func(err error) { confirmed <- err })
		return nil
	})
	if err == nil {
		err = <-confirmed
	}
	return commitsEnd, clientError(err)
}

// FenceRecord returns the value that replaces a record of the transactions topic in a restored cluster. It aborts an
// ongoing transaction and fences all of the producer's epochs. A producer that outlived the old cluster could otherwise
// commit a transaction of which the backup has only a part.
func FenceRecord(value []byte) ([]byte, error) {
	t, err := parseValue(value)
	if err != nil {
		return nil, err
	}
	if t.State == Ongoing {
		t.fence(NoProducer)
	}
	t.retire()
	return encodeValue(&t), nil
}
