package broker

import (
	"errors"
	"slices"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log"
)

// storage adapts a Broker to replica.Storage without adding methods to the public type.
type storage Broker

// Exists reports whether a log has files, or had them.
func (st *storage) Exists(id ids.ShardID) bool { return st.files.HasLog(id) }

// Open opens a log and attaches it to the manager.
func (st *storage) Open(id ids.ShardID) error {
	_, err := (*Broker)(st).localShard(id)
	return err
}

// Reopen opens a log that has been repaired.
func (st *storage) Reopen(id ids.ShardID) error {
	st.faults.openFailures.expire(id)
	return st.Open(id)
}

// LogOptions describes a log, which need not be open.
func (st *storage) LogOptions(id ids.ShardID) log.Options {
	b := (*Broker)(st)
	opts := log.Options{Shared: b.opts.Shared, Dir: b.files.shardDir(id), Shard: id, Name: id.String()}
	if t := b.Image().TopicByID(id.Topic); t != nil {
		opts.Config = LogConfig(t, id.Kind)
	}
	return opts
}

// Drop deletes this node's copy of a log.
func (st *storage) Drop(id ids.ShardID) error {
	b := (*Broker)(st)
	return b.registry.exclusive(id, func() error { return b.drop(id) })
}

// drop closes and deletes a log, and clears its faults. The caller must be in registry.exclusive.
func (b *Broker) drop(id ids.ShardID) error {
	if b.abandoned(id) {
		if err := log.Preserve((*storage)(b).LogOptions(id)); err != nil {
			return err
		}
	}
	var err error
	s := b.registry.remove(id)
	if s != nil {
		b.metrics.shardsOpen.Dec()
	}
	switch {
	case s != nil && s.Durable():
		err = s.log.Drop()
	case s != nil:
		err = s.ring.Delete()
	case b.files.HasLog(id):
		if err = b.opts.Shared.Journal.Drop(id); err == nil {
			err = b.opts.Shared.FS.RemoveAll(b.files.shardDir(id))
		}
	}
	if err != nil {
		return err
	}
	if b.faults.openFailures.remove(id) {
		b.metrics.shardsFailed.Dec()
	}
	b.faults.remove(id)
	return nil
}

// abandoned reports whether an operator has made a shard continue without this node's records.
func (b *Broker) abandoned(id ids.ShardID) bool {
	t := b.Image().TopicByID(id.Topic)
	return t != nil && int(id.Partition) < len(t.Partitions) &&
		slices.Contains(t.Partitions[id.Partition].Abandoned(), b.opts.Self)
}

// dropIfUnassigned deletes a log that was moved to another node while this one was down. A standalone node, and a
// shard that is offline for lack of a complete copy, keep their files.
func (b *Broker) dropIfUnassigned(id ids.ShardID) {
	err := b.registry.exclusive(id, func() error {
		t := b.Image().TopicByID(id.Topic)
		if b.opts.Cluster == nil || t == nil || int(id.Partition) >= len(t.Partitions) || b.registry.get(id) != nil {
			return nil
		}
		if p := &t.Partitions[id.Partition]; p.HasCopy(b.opts.Self) || t.AwaitsDirectory(p) {
			return nil
		}
		b.logger.Info("removing a replica that has moved to another node", zap.Stringer("shard", id))
		clearSetAside := log.RemoveSetAside
		if b.abandoned(id) {
			clearSetAside = log.PreserveSetAside
		}
		return errors.Join(clearSetAside((*storage)(b).LogOptions(id)), b.drop(id))
	})
	if err != nil {
		b.logger.Error("failed to remove a replica", zap.Stringer("shard", id), zap.Error(err))
	}
}
