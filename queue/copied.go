package queue

import (
	"context"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica/projection"
)

// A mirror makes the queues of its topics follow the source. It copies their state in pages, or else moves them to
// their oldest unfinished jobs. A copy takes no claim or change until its topic is writable, and then follows until it
// is used here. Native workers do not join a group, so each queue has to record that itself.

var followMethod = rpc.NewMethod[queueSeek, bool]("Queues.Follow", rpc.Control)

// admitPoll fails while the first poll of a queue on a mirrored topic could start at an outdated position.
func admitPoll(m *machine, name string) error {
	// The mirror no longer moves a local queue, so such a queue has no position to wait for.
	if m.isLocal(name) || m.s.opts.Admit == nil {
		return nil
	}
	return m.s.opts.Admit(m.topic.ID, name, "", m.groups[name] != nil)
}

// sourceOwns returns m's topic if metadata.Image.SourceOwnsQueue holds for the named queue, and otherwise nil.
func (m *machine) sourceOwns(name string) *metadata.Topic {
	if m.topic.Mirror == nil {
		return nil
	}
	image := m.s.opts.Image()
	if t := image.TopicByID(m.topic.ID); image.SourceOwnsQueue(t, name) {
		return t
	}
	return nil
}

// checkNotCopied must precede each claim or change that a client asks for. The workers still run on the source, which
// would not learn of it, so jobs would run on both clusters.
func (m *machine) checkNotCopied(name string) error {
	g := m.groups[name]
	if g == nil || !g.source.follows() {
		return nil
	}
	if t := m.sourceOwns(name); t != nil {
		return &metadata.CopiedQueueError{Topic: t}
	}
	return nil
}

// change is like commit, for a client's change of the group.
func (q Queue) change(ctx context.Context, request func(*machine) error) error {
	return q.commit(ctx, func(m *machine) error {
		if err := m.checkNotCopied(q.name); err != nil {
			return err
		}
		return request(m)
	})
}

// yieldToSource prepares a mirror's change of a queue that the source has. It reports whether the queue is local, and
// must then stay as it is.
func (m *machine) yieldToSource(name string) (isLocal bool) {
	// Otherwise this queue would never be copied, and would repeat the source's finished jobs after a failover.
	if g := m.groups[name]; g != nil && g.source.use == usedProvisionally && m.sourceOwns(name) != nil {
		g.delete()
	}
	return m.isLocal(name)
}

func (m *machine) isLocal(name string) bool {
	g := m.groups[name]
	return m.topic.Mirror == nil || g != nil && !g.source.follows()
}

// EachCopied visits the loaded queues of mirrored topics that have not been used here, once for each partition.
func (s *Service) EachCopied(visit func(topic ids.TopicID, group string)) {
	s.shards.EachLoaded(func(m *machine, _ *projection.Tx) {
		for _, g := range m.groups {
			if g.source.follows() {
				visit(m.shard.Topic, g.name)
			}
		}
	})
}

// localUse tells whether a client has changed a queue on a mirrored topic here. Its values are stored.
type localUse uint8

const (
	unused localUse = iota
	used
	// usedProvisionally means that the queue was created while its topic was read-only, and the source had none of its
	// name.
	usedProvisionally
)

// sourceCopy makes a group on a mirrored topic follow the queue on its source.
type sourceCopy struct {
	g          *group
	use        localUse
	checkpoint Checkpoint // of the latest page that a mirror has applied
	rejectedMs int64      // when a poll was last rejected because the group is a copy
}

// delete queues a tombstone for the stored state.
func (s *sourceCopy) delete() {
	if s.use != unused {
		s.g.put(localRecord, 0, nil)
	}
}

// follows reports whether a mirror may change the group.
func (s *sourceCopy) follows() bool { return s.g.m.topic.Mirror != nil && s.use == unused }

// markLocal stores that a worker or an operator has changed a queue on a mirrored topic here.
func (s *sourceCopy) markLocal() {
	if !s.follows() {
		return
	}
	s.use = used
	if m := s.g.m; m.sourceOwns(s.g.name) != nil && m.s.opts.Image().MetadataVersion() >= metadata.MetadataV4 {
		s.use = usedProvisionally
	}
	s.g.put(localRecord, 0, []byte{byte(s.use)})
}

// warning describes the workers that have recently polled the copy in vain, or returns "".
func (s *sourceCopy) warning(nowMs int64) string {
	if s.rejectedMs == 0 || nowMs-s.rejectedMs > warningLogInterval.Milliseconds() {
		return ""
	}
	if err := s.g.m.checkNotCopied(s.g.name); err != nil {
		return "its workers get no jobs, because " + err.Error()
	}
	return ""
}

// RetiredPosition is the position of a queue that its source keeps deleted; see Queue.Retire.
const RetiredPosition ids.Offset = -2

// Follow moves or creates a queue on a mirrored topic, or deletes it if to is ids.NoOffset or RetiredPosition. It
// limits the position to the records that the shard has. If the queue has been used here, it changes nothing and
// returns true.
func (l Remote) Follow(ctx context.Context, shard ids.ShardID, group string, to ids.Offset) (isLocal bool, _ error) {
	return callLeader(ctx, l, followMethod, shard, queueSeek{Shard: shard, Group: group, To: to})
}

func (h remoteHandler) follow(ctx context.Context, from ids.NodeID, r queueSeek) (isLocal bool, _ error) {
	if !h.isCoordinator(from) {
		return false, errNotCoordinator
	}
	q, err := h.queue(r.Shard, r.Group)
	if err != nil {
		return false, err
	}
	err = q.commit(ctx, func(m *machine) (err error) {
		deletes := r.To == ids.NoOffset || r.To == RetiredPosition
		if deletes {
			isLocal = m.isLocal(q.name)
		} else {
			isLocal = m.yieldToSource(q.name)
		}
		b, g := m.bounds(), m.groups[q.name]
		// The mirror may not have copied the source's position yet, or retention may have deleted it here.
		to := min(max(r.To, b.Start), b.HighWatermark)
		switch {
		case isLocal:
			// Moving or deleting the queue would repeat or skip the jobs of its workers here.
		case deletes:
			// A worker that outlives the deletion would repeat the finished jobs here after a promotion.
			if _, marked := m.deletions[q.name]; r.To == RetiredPosition && !marked {
				m.putDeletion(q.name, Deletion{UnixMs: m.s.nowMs(), HadNoMembers: true})
			}
			m.deleteGroup(q.name)
		case g == nil || g.next != to || g.coverage.Phase != Started:
			// Create or move the queue. One that is already at this position needs no write.
			if g, err = m.ensureGroup(q.name, "", Coverage{FromOldest: true}); err == nil {
				g.seek(to)
				g.markStarted(true)
				g.source.checkpoint = Checkpoint{}
			}
		}
		return err
	})
	return isLocal, err
}
