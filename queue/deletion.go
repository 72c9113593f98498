package queue

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// A poll creates a missing group at the oldest record, so a worker that outlives a deletion would run every finished
// job again. A deletion can therefore leave a marker, which keeps the group from being created except on purpose: by a
// user's seek, or by a share consumer that has joined since.

const (
	deletionLifetime = 7 * 24 * time.Hour
	// maxDeletionsPerShard limits the markers. A new one replaces the oldest.
	maxDeletionsPerShard = maxGroupsPerShard
	// deletionBytes is the approximate memory of a marker with the longest name.
	deletionBytes = 64 + MaxGroupNameBytes
)

// ErrDeleted rejects a request that would create a group that has a marker.
var ErrDeleted = errcode.New(errcode.GroupIDNotFound, "the queue was deleted: stop its workers, or create it again "+
	"with felixctl queue seek TOPIC QUEUE latest, or with earliest to repeat all jobs")

// Deletion is the marker of a deleted group. It is stored. Its times are by the cluster's clock.
type Deletion struct {
	UnixMs        int64
	PausedUntilMs int64 // see orderStatus
	// HadNoMembers means that the share group of this name was empty, so that each of its members has joined since.
	HadNoMembers bool
}

// Admits reports whether a share consumer that has joined its group at joinedMs may create the queue again. See
// Queue.Start.
func (d Deletion) Admits(joinedMs int64) bool {
	return joinedMs > 0 && (d.HadNoMembers || joinedMs >= d.UnixMs)
}

// Delete removes the group and its dead letters. The next poll creates it again. A Reserved group does not count as one
// that has existed.
func (q Queue) Delete(ctx context.Context) (existed bool, err error) {
	err = q.change(ctx, func(m *machine) error {
		g := m.groups[q.name]
		existed = g != nil && g.coverage.Phase != Reserved
		m.deleteGroup(q.name)
		return nil
	})
	return existed, err
}

// Retire is like Delete, but polls then fail with ErrDeleted for seven days, even if the shard did not have the group.
func (q Queue) Retire(ctx context.Context) (existed bool, err error) { return q.retire(ctx, false) }

func (q Queue) retire(ctx context.Context, hadNoMembers bool) (existed bool, err error) {
	err = q.change(ctx, func(m *machine) error {
		d := Deletion{UnixMs: m.s.nowMs(), PausedUntilMs: m.deletions[q.name].PausedUntilMs, HadNoMembers: hadNoMembers}
		if g := m.groups[q.name]; g != nil {
			d.PausedUntilMs = max(d.PausedUntilMs, g.endOfPause())
		}
		// The marker comes first, because the group is rewound during its deletion, which a crash can interrupt.
		m.putDeletion(q.name, d)
		existed = m.deleteGroup(q.name)
		return nil
	})
	return existed, err
}

// CheckNotDeleted returns ErrDeleted if the group was retired.
func (q Queue) CheckNotDeleted(ctx context.Context) error {
	return q.do(ctx, func(m *machine) error { return m.checkNotDeleted(q.name, 0) })
}

// Exists reports whether the shard has the group, in any phase. It returns ErrDeleted if the group was retired.
func (q Queue) Exists(ctx context.Context) (exists bool, err error) {
	err = q.do(ctx, func(m *machine) error {
		exists = m.groups[q.name] != nil
		return m.checkNotDeleted(q.name, 0)
	})
	return exists, err
}

// Inherit stores the marker of another partition, unless this one has the group or a marker.
func (q Queue) Inherit(ctx context.Context, d Deletion) error {
	return q.commit(ctx, func(m *machine) error {
		if _, marked := m.deletions[q.name]; !marked && m.groups[q.name] == nil {
			// It keeps its time, so that the deletion ends on all partitions together. No job of this one is running.
			m.putDeletion(q.name, Deletion{UnixMs: cmp.Or(d.UnixMs, m.s.nowMs()), HadNoMembers: d.HadNoMembers})
		}
		return nil
	})
}

func (m *machine) deleteGroup(name string) (existed bool) {
	g := m.groups[name]
	if g != nil {
		g.delete()
	}
	return g != nil
}

// checkNotDeleted must precede each use of a group that does not create it on purpose. joinedMs is the time when the
// caller has joined the share group, or 0 if it is not a share consumer.
func (m *machine) checkNotDeleted(name string, joinedMs int64) error {
	if d, marked := m.deletions[name]; marked && !d.Admits(joinedMs) {
		return ErrDeleted
	}
	return nil
}

func (m *machine) putDeletion(name string, d Deletion) {
	value := appendBool(appendInt64(appendInt64(m.value[:0], d.UnixMs), d.PausedUntilMs), d.HadNoMembers)
	if _, replaces := m.deletions[name]; !replaces && len(m.deletions) >= maxDeletionsPerShard {
		m.removeDeletion(slices.MinFunc(slices.Collect(maps.Keys(m.deletions)), func(a, b string) int {
			return int(m.deletions[a].UnixMs - m.deletions[b].UnixMs)
		}))
	}
	m.applyDeletion(name, value)
	m.put(name, deletionRecord, 0, value)
}

func (m *machine) removeDeletion(name string) {
	m.applyDeletion(name, nil)
	m.put(name, deletionRecord, 0, nil)
}

// applyDeletion changes a marker in memory. value is nil for a tombstone.
func (m *machine) applyDeletion(name string, value []byte) {
	before := len(m.deletions)
	if value == nil {
		delete(m.deletions, name)
	} else {
		if m.deletions == nil {
			m.deletions = map[string]Deletion{}
		}
		m.deletions[name] = Deletion{decodeInt64(value), decodeInt64(value[8:]), value[16] != 0}
	}
	m.accountOf("").Charge(int64(len(m.deletions)-before) * deletionBytes)
}

// expireDeletions removes the markers that have outlived deletionLifetime.
func (m *machine) expireDeletions() {
	image := m.s.opts.Image()
	for name, d := range m.deletions {
		if image.ShelfTime().AgeMs(d.UnixMs, m.s.nowMs()) < deletionLifetime.Milliseconds() {
			continue
		}
		m.deleteGroup(name) // what an interrupted Deletion has left
		// Only its marker keeps an SQS queue deleted while its settings exist, and only CreateQueue may end that.
		if !metadata.QueueConfig(image, m.topic, name).IsSQS() {
			m.removeDeletion(name)
		}
		m.split()
	}
}
