package queue

import (
	"context"
	"encoding/binary"
	"fmt"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica/projection"
)

// A queue is one group on each partition of its topic. This file has what a group stores about that. Package service
// makes the calls between the partitions; see docs/design/queues.md.

// Phase tells whether a group has a position of its own. Its values are stored.
type Phase uint8

// The phases. A group that is not Started keeps every record, and has delivered none.
const (
	Started Phase = iota // a poll, a seek or a share consumer has chosen its position
	// Reserved means that the queue was created on another partition. A seek with ifNew takes the group for a missing one.
	Reserved
	// Configured is like Reserved for a queue that its settings have created. Latest then means the end at that time.
	Configured
)

// Coverage is the relation between a group and the other partitions of its topic. It is stored.
type Coverage struct {
	// Partitions is the topic's count when the group was created or last extended. Any further partition is newer than
	// the queue, which must receive all its records.
	Partitions int
	// Complete means that those partitions have been given the queue, and FromOldest.
	Complete bool
	// FromOldest means that the queue has taken on the records from before its creation. A share consumer must then not
	// skip them on another partition.
	FromOldest bool
	Phase      Phase
	// End is where the shard ended when the group was created. It is 0 once the group is Started.
	End ids.Offset
}

// The sizes of a partitionsRecord, before and from metadata version 4.
const countOnlyBytes, coverageBytes = 4, 15

// unknownCoverage is that of a group which has stored at most a count. It skips no job.
func unknownCoverage(partitions int) Coverage {
	return Coverage{Partitions: partitions, FromOldest: true}
}

// partitionCount returns the topic's current number of partitions.
func (m *machine) partitionCount() int {
	if t := m.s.opts.Image().TopicByID(m.topic.ID); t != nil {
		return len(t.Partitions)
	}
	return len(m.topic.Partitions)
}

func (g *group) putCoverage(c Coverage) {
	g.coverage, g.coverageStored = c, true
	value := binary.BigEndian.AppendUint32(nil, uint32(c.Partitions))
	// Only a node that has seen version 4 reserves a group, although this node may not have seen it yet.
	if c.Phase != Started || g.m.s.opts.Image().MetadataVersion() >= metadata.MetadataV4 {
		value = appendInt64(append(appendBool(appendBool(value, c.Complete), c.FromOldest), byte(c.Phase)), int64(c.End))
	}
	g.put(partitionsRecord, 0, value)
}

func (g *group) applyCoverage(v []byte) error {
	c := unknownCoverage(int(binary.BigEndian.Uint32(v)))
	if len(v) == coverageBytes {
		c.Complete, c.FromOldest, c.Phase, c.End = v[4] != 0, v[5] != 0, Phase(v[6]), ids.Offset(decodeInt64(v[7:]))
	}
	if c.Phase > Configured || c.End < 0 {
		return fmt.Errorf("invalid queue phase %d or end %d", c.Phase, c.End)
	}
	g.coverage, g.coverageStored = c, true
	return nil
}

// markStarted must accompany the choice of g's position. fromOldest means that the choice includes the earlier records.
func (g *group) markStarted(fromOldest bool) {
	c := g.coverage
	if c.Phase == Started {
		return
	}
	// The other partitions would let a share consumer skip their earlier records, so they have to be told.
	if fromOldest && !c.FromOldest {
		c.FromOldest, c.Complete = true, false
	}
	c.Phase, c.End = Started, 0
	g.putCoverage(c)
}

// loadCoverage must be called with the offset from which the stream has lost records, because new jobs reuse those.
func (g *group) loadCoverage(end ids.Offset) {
	if c := g.coverage; c.End > end {
		c.End = end
		g.putCoverage(c)
	}
}

// Reservation holds the arguments of Queue.Reserve. Its last three fields are those of Coverage.
type Reservation struct {
	Shard       ids.ShardID
	Group, User string

	Phase                Phase
	FromOldest, Complete bool
}

var errNotReservation = errcode.New(errcode.InvalidRequest, "queue: unknown phase of a reservation")

// reserve creates a group that is not Started. It moves no group, and removes no marker.
func (q Queue) reserve(ctx context.Context, r Reservation) error {
	if r.Phase != Reserved && r.Phase != Configured {
		return errNotReservation
	}
	return q.commit(ctx, func(m *machine) (err error) {
		_, deleted := m.deletions[q.name]
		switch g := m.groups[q.name]; {
		case deleted:
		case g == nil:
			_, err = m.ensureGroup(q.name, r.User, Coverage{
				Phase: r.Phase, FromOldest: r.FromOldest, Complete: r.Complete, End: m.bounds().HighWatermark,
			})
		case g.coverage.Phase != Started && r.FromOldest:
			c := g.coverage
			c.FromOldest = true
			g.putCoverage(c)
		}
		return err
	})
}

// Part is a queue's group on one shard, as it was when the Part was returned.
type Part struct {
	Coverage
	Topic       ids.TopicID
	Group, User string

	g *group
}

func (g *group) part() Part { return Part{g.coverage, g.m.shard.Topic, g.name, g.user, g} }

// IncompleteParts returns the loaded groups that other partitions of their topics may lack.
func (s *Service) IncompleteParts() (parts []Part) {
	s.shards.EachLoaded(func(m *machine, _ *projection.Tx) {
		count := m.partitionCount()
		for name, g := range m.groups {
			// A group of metadata version 1 has the count from its load, which the next load must not raise.
			if !g.coverageStored {
				g.putCoverage(g.coverage)
				m.split()
			}
			if m.checkNotCopied(name) != nil {
				continue // its mirror creates it on the other partitions
			}
			_, deleted := m.deletions[name] // then g is what an interrupted deletion has left
			if lacking := g.coverage.Partitions < count || !g.coverage.Complete; lacking && count > 1 && !deleted {
				parts = append(parts, g.part())
			}
		}
	})
	return parts
}

// Part returns the group on the handle's shard. It fails with ErrNoGroup if there is none.
func (q Queue) Part(ctx context.Context) (part Part, _ error) {
	err := q.do(ctx, func(m *machine) error {
		g := m.groups[q.name]
		if g == nil {
			return ErrNoGroup
		}
		part = g.part()
		return nil
	})
	return part, err
}

// Exists reports whether the group has been neither deleted nor unloaded.
func (p Part) Exists() bool { return p.g.update(func() {}) == nil }

// Cover stores that the given number of partitions have the queue: all of them if complete is set, and otherwise those
// that were added. If that fails, IncompleteParts returns the group again.
func (p Part) Cover(partitions int, complete bool) {
	_ = p.g.update(func() {
		c := p.g.coverage
		c.Partitions = max(c.Partitions, partitions)
		// The caller has not passed on a FromOldest that was set meanwhile.
		if complete && c.FromOldest == p.FromOldest {
			c.Complete = true
		}
		if c != p.g.coverage {
			p.g.putCoverage(c)
		}
	})
}
