package queue

import (
	"context"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
)

// A mirror moves the queues of its topics to the start offsets that their share groups have on the source, until they
// are used here. Native workers do not join a group, so each queue has to record that itself.

var followMethod = rpc.NewMethod[queueSeek, struct{}]("Queues.Follow", rpc.Control)

// admitPoll fails while the first poll of a queue on a mirrored topic could start at an outdated position.
func admitPoll(m *machine, name string) error {
	if g := m.groups[name]; m.topic.Mirror == nil || m.s.opts.Admit == nil || g != nil && g.local {
		return nil
	}
	return m.s.opts.Admit(m.topic.Tenant, name)
}

// markLocal stores that a queue on a mirrored topic has been polled or moved here. Such a topic exists only from
// metadata version 2.
func (g *group) markLocal() {
	if g.m.topic.Mirror != nil && !g.local {
		g.local = true
		g.put(localRecord, 0, []byte{1})
	}
}

// Follow moves or creates a queue on a mirrored topic, unless it has been used here. It limits the position to the
// records that the shard has.
func (l Remote) Follow(ctx context.Context, shard ids.ShardID, group string, to ids.Offset) error {
	_, err := callLeader(ctx, l, followMethod, shard, queueSeek{Shard: shard, Group: group, To: to})
	return err
}

func (h remoteHandler) follow(ctx context.Context, from ids.NodeID, r queueSeek) (none struct{}, _ error) {
	if !h.isCoordinator(from) {
		return none, errNotCoordinator
	}
	q, err := h.queue(r.Shard, r.Group)
	if err != nil {
		return none, err
	}
	return none, q.commit(ctx, func(m *machine) error {
		b := m.bounds()
		to := min(max(r.To, b.Start), b.HighWatermark)
		if g := m.groups[q.name]; m.topic.Mirror == nil || g != nil && (g.local || g.next == to) {
			return nil
		}
		g, err := m.ensureGroup(q.name, "")
		if err == nil {
			g.seek(to)
		}
		return err
	})
}
