package kafkaproto

import (
	"context"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// A client can learn of a new topic or leader from another node before this node does, and can reach a leader that is
// still taking over or handing over. An error would cost the client a backoff, so the handler waits briefly instead. It
// blocks the connection's reader, which keeps requests in order.

const (
	// syncTimeout limits the wait for the controller. Afterwards the request uses this node's metadata.
	syncTimeout = time.Second
	// waitBackoff is how long waiting is disabled after a wait has timed out. It keeps an unavailable controller or
	// shard from delaying the requests for healthy shards.
	waitBackoff = 5 * time.Second
)

// syncMetadata waits, once per request, until this node has the controller's latest metadata. It returns false on a
// standalone node, where repeating a failed lookup is pointless.
func (c *call) syncMetadata() bool {
	s := c.srv
	if s.opts.SyncMetadata == nil {
		return false
	}
	if after := s.syncAfter.Load(); c.synced || after != nil && time.Now().Before(*after) {
		return true
	}
	c.synced = true
	c.beginWait()
	ctx, cancel := context.WithTimeout(s.serving, syncTimeout)
	defer cancel()
	if s.opts.SyncMetadata(ctx) != nil {
		s.syncAfter.Store(new(time.Now().Add(waitBackoff)))
	}
	return true
}

// namesBrokers reports whether the response tells the client where to send requests. Such a response is built only when
// it can be sent. Otherwise it could wait behind a fetch during a failover, and reach the client after a newer one from
// another broker. librdkafka before 2.1 does not compare leader epochs, and would return to the dead leader.
func (c *call) namesBrokers() bool {
	switch kmsg.Key(c.api.key) {
	case kmsg.Metadata, kmsg.FindCoordinator, kmsg.DescribeCluster, kmsg.DescribeTopicPartitions:
		return true
	default:
		return false
	}
}

// readsLatestMetadata reports whether c must see the changes that any node completed before the request arrived. The
// other APIs contact the controller only after a lookup has failed.
func (c *call) readsLatestMetadata() bool {
	switch kmsg.Key(c.api.key) {
	case kmsg.Metadata:
		// Every client refreshes its topics after a failure, which must not load the controllers.
		return c.srv.opts.SyncMetadata != nil && !c.requestsOnlyKnownTopics()
	case kmsg.FindCoordinator, kmsg.DescribeCluster, kmsg.DescribeTopicPartitions, kmsg.DescribeConfigs,
		kmsg.ListConfigResources, kmsg.DescribeClientQuotas, kmsg.DescribeLogDirs, kmsg.DescribeQuorum,
		kmsg.DeleteTopics, kmsg.DeleteRecords, kmsg.ElectLeaders, kmsg.AlterPartitionAssignments,
		kmsg.ListPartitionReassignments, kmsg.DescribeACLs, kmsg.CreateACLs, kmsg.DeleteACLs,
		kmsg.DescribeUserSCRAMCredentials, kmsg.AlterUserSCRAMCredentials:
		return true
	default:
		return false
	}
}

// beginWait flushes earlier responses before the handler blocks.
func (c *call) beginWait() {
	c.conn.uncork()
	if c.waitStart.IsZero() {
		c.waitStart = time.Now()
	}
}

// mayBeStale reports whether newer metadata could resolve err.
func mayBeStale(err error) bool {
	switch errcode.Of(err) {
	case errcode.UnknownShard, errcode.UnknownTopicID, errcode.NotLeader, errcode.NoLeader, errcode.UnknownEpoch:
		return true
	default:
		return false
	}
}

// openShard returns the shard of a partition that this node leads, and checks the client's leader epoch.
func (c *call) openShard(t *metadata.Topic, partition int32, epoch ids.LeaderEpoch) (shard, error) {
	sh, err := c.srv.backend.Shard(t, partition)
	if err == nil {
		if err = sh.CheckEpoch(epoch); err == nil {
			return sh, nil
		}
	}
	if sh, err = c.awaitShard(t.Shard(partition), err); err != nil {
		return nil, err
	}
	return sh, sh.CheckEpoch(epoch)
}

// awaitShard looks up a shard again after a lookup or an append failed with cause. It returns cause if waiting cannot
// help.
func (c *call) awaitShard(id ids.ShardID, cause error) (shard, error) {
	if time.Now().Before(c.conn.holdAfter) {
		return nil, cause
	}
	if synced := mayBeStale(cause) && c.syncMetadata(); !synced && !broker.Holdable(cause) {
		return nil, cause
	}
	c.beginWait()
	sh, err := c.srv.backend.AwaitShard(c.srv.serving, id, c.waitStart)
	switch {
	case errcode.Of(err) == errcode.Moving, errcode.Of(err) == errcode.LeaseExpired,
		errcode.Of(err) == errcode.NoMajority:
		c.conn.holdAfter = time.Now().Add(waitBackoff)
	case err != nil && c.srv.serving.Err() != nil:
		err = cause
	}
	return sh, err
}

// confirmer proves that this node still leads a shard. See broker.Shard.Confirm.
type confirmer interface {
	Confirmed() bool
	Confirm(ctx context.Context) error
}

// confirmContext returns the context for Confirm. All confirmations of a request share one deadline.
func (c *call) confirmContext() (context.Context, context.CancelFunc) {
	c.beginWait()
	return context.WithDeadlineCause(c.context(), c.waitStart.Add(c.srv.opts.CommitTimeout), broker.ErrNoLeader)
}

// confirm returns nil if no other node led s when the call began.
func (c *call) confirm(s confirmer) error {
	if s.Confirmed() {
		return nil
	}
	ctx, cancel := c.confirmContext()
	defer cancel()
	return s.Confirm(ctx)
}
