package kafkaproto

import (
	"cmp"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// prepare authorizes and validates each partition, and records failures in the partition's err.
func (f *fetchOp) prepare(c *call, replica int32) {
	var topic *metadata.Topic
	var err error
	for i := range f.parts {
		p := &f.parts[i]
		if i == 0 || p.id != f.parts[i-1].id || p.name != f.parts[i-1].name {
			if topic, err = f.resolve(c.caller(), p); err != nil && mayBeStale(err) && c.syncMetadata() {
				f.image = c.image()
				topic, err = f.resolve(c.caller(), p)
			}
			if replica >= 0 {
				err = errForbidden
			}
			if err != nil {
				c.auditTopicDenial(err, p.name, p.id)
			}
		}
		if p.topic, p.err = topic, err; err == nil {
			p.err = f.openPartition(c, p)
		}
	}
	if f.session != nil && f.session.usesIDs {
		f.session.explainDeleted(f.parts, topicNameOf, func(name string) error {
			// Resolving checks the permission first, so the error reveals nothing about another user's topic.
			_, err := f.resolveName(c.caller(), name)
			return cmp.Or[error](err, errTopicRecreated)
		})
	}
}

// resolve returns p's topic if the caller may read it.
func (f *fetchOp) resolve(caller *Caller, p *fetchPart) (*metadata.Topic, error) {
	if f.version >= 13 {
		topic := f.srv.topicByID(f.image, caller.Tenant, p.id)
		switch {
		case topic == nil:
			return nil, errNoTopicID
		case !f.conn.lastAllowed.allowed(caller, broker.StreamSubscribe, topic.Namespace, topic.Name):
			return nil, errForbidden
		default:
			return topic, nil
		}
	}
	return f.resolveName(caller, p.name)
}

func (f *fetchOp) resolveName(caller *Caller, name string) (*metadata.Topic, error) {
	namespace, stream, err := splitTopicName(name)
	if err != nil {
		return nil, errNoTopic
	}
	if !f.conn.lastAllowed.allowed(caller, broker.StreamSubscribe, namespace, stream) {
		return nil, errForbidden
	}
	if topic := f.srv.topicByName(f.image, caller.Tenant, namespace, stream); topic != nil {
		return topic, nil
	}
	return nil, errNoTopic
}

// openPartition looks up p's shard, validates the leader epoch and fetch offset, and checks for log divergence.
func (f *fetchOp) openPartition(c *call, p *fetchPart) (err error) {
	var sh shard
	if p.topic.Internal { // its records belong to all tenants, and the view shows only those that the caller may see
		sh, err = f.openOffsetsView(c, p)
	} else {
		sh, err = f.openReplica(c, p)
	}
	if err != nil {
		return err
	}
	view, isLog := sh.(broker.Reader)
	if isLog {
		view.TrustCache, view.Regions, view.NoWait = true, f.sendfile, true
		if f.readCommitted {
			view.Isolation, p.stable = broker.ReadStable, true
		}
		sh = view
	}
	p.shard = sh
	p.bounds = sh.Bounds()
	if p.lastEpoch != ids.NoEpoch {
		epoch, end := sh.EndOfEpoch(p.lastEpoch)
		if epoch == ids.NoEpoch || end == ids.NoOffset {
			return outOfRange(c, p)
		}
		// The consumer has read an epoch that this log lacks, or more of an epoch than this log has (KIP-320).
		if epoch < p.lastEpoch || end < p.offset {
			if p.follower {
				return errAskLeader // this log may only be shorter
			}
			p.diverges, p.divergeEpoch, p.divergeEnd = true, epoch, end
			return nil
		}
	}
	if p.offset < p.bounds.Start && !p.inDeletedGap() || p.offset > p.bounds.End {
		return outOfRange(c, p)
	}
	if p.follower && p.offset < p.bounds.LocalStart && !p.inDeletedGap() {
		return errAskLeader // only the leader reads from the object store
	}
	if isLog && f.zone != "" && !f.sameZone {
		f.chooseReadReplica(p, view.Shard)
	}
	return nil
}

// inDeletedGap reports whether p has missed no record below the log start offset.
func (p *fetchPart) inDeletedGap() bool {
	view, ok := p.shard.(interface{ InDeletedGap(from ids.Offset) bool })
	return ok && view.InDeletedGap(p.offset)
}

// end returns the first offset in b that p may not read.
func (p *fetchPart) end(b broker.Bounds) ids.Offset {
	if p.stable {
		return b.LastStable
	}
	return b.HighWatermark
}

// findAborted lists the aborted transactions in the records that were read. A partition for which that fails gets an
// error instead of its records.
func (f *fetchOp) findAborted() {
	for i := range f.parts {
		p := &f.parts[i]
		view, ok := p.shard.(broker.Reader)
		if !ok || !p.stable || p.bytes == 0 {
			continue
		}
		var err error
		if p.aborted, err = view.Aborted(p.offset, f.chunks[p.firstChunk:p.endChunk]); err != nil {
			f.fail(p, readError(err))
		}
	}
}

// outOfRange confirms the leadership first. The client may have read further on this node's successor, and the error
// would make it reset its position.
func outOfRange(c *call, p *fetchPart) error {
	if p.follower {
		return errAskLeader
	}
	if err := c.confirm(p.shard); err != nil {
		return err
	}
	return &errcode.RangeError{Requested: int64(p.offset), Start: int64(p.bounds.Start), End: int64(p.bounds.End)}
}
