package controller

import (
	"slices"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

func errFailedOver(m *metadata.Mirror) error {
	return metadata.Conflictf("mirror_stopped", "mirror %s has failed over, and can only be deleted", m.Name)
}

// editCutover changes the current version of a mirror.
func editCutover(b *metadata.Builder, m *metadata.Mirror, edit func(*metadata.Cutover)) {
	old := b.Current().Mirror(m.Name)
	next := *old
	if edit(&next.Cutover); next.Cutover != old.Cutover {
		if !next.Cutover.PromoteAll {
			next.LeftOut, next.Cutover.NoSchedules = nil, false
		}
		b.PutMirror(&next)
	}
}

func stopMirror(b *metadata.Builder, c metadata.StopMirror) error {
	mirror, err := findMirror(b.Current(), c.Name)
	if err != nil {
		return err
	}
	topics, all := mirror.TopicsIn(b.Current()), len(c.Topics) == 0
	topics = slices.DeleteFunc(topics, func(t *metadata.Topic) bool {
		selected := slices.Contains(c.Topics, t.ID) || all && !slices.Contains(c.LeftOut, t.FullName())
		return !selected || t.InMirrorState(metadata.MirrorStopping, metadata.MirrorStopped)
	})
	switch {
	case c.PromoteByMs == 0:
		failOver(b, mirror, topics, &c)
	case len(topics) > 0:
		return startPromotion(b, mirror, topics, &c)
	case len(c.LeftOut) > 0:
		// As in endPromotion, the mirror stays open, so that a topic that was left out can be copied again. The request
		// also replaces a running promotion, all of whose topics it leaves out.
		return cancelPromotion(b, metadata.CancelPromotion{Name: c.Name})
	case all && mirror.Cutover.Stops > 0: // before the first stop, the mirror may be about to create its topics
		editCutover(b, mirror, func(c *metadata.Cutover) { c.Closed = true })
	}
	return nil
}

func failOver(b *metadata.Builder, mirror *metadata.Mirror, topics []*metadata.Topic, cmd *metadata.StopMirror) {
	for _, t := range topics {
		editMirroredTopic(b, t, func(m *metadata.MirroredTopic) {
			m.State, m.FailedOver, m.NoSchedules = metadata.MirrorStopping, true, cmd.NoSchedules
		})
	}
	all := len(cmd.Topics) == 0
	editCutover(b, mirror, func(c *metadata.Cutover) {
		// A repeated failover stops nothing, and is not counted.
		if len(topics) > 0 || all && !c.FailedOver {
			c.Stops++
		}
		if all {
			c.Closed, c.FailedOver, c.PromoteByMs, c.PromoteAll = true, true, 0, false
		}
	})
}

// startPromotion leaves the failed topics as they are. The tracker completes a promotion only if the source has deleted
// them.
func startPromotion(
	b *metadata.Builder, mirror *metadata.Mirror, topics []*metadata.Topic, c *metadata.StopMirror,
) error {
	if mirror.Paused {
		return metadata.Conflictf("mirror_not_ready", "mirror %[1]s is paused: run felixctl mirror resume %[1]s", mirror.Name)
	}
	next, all := *mirror, len(c.Topics) == 0
	next.Cutover.PromoteByMs = c.PromoteByMs
	if all {
		next.Cutover.PromoteAll, next.Cutover.NoSchedules, next.LeftOut = true, c.NoSchedules, slices.Clone(c.LeftOut)
	}
	if next.Bytes() > metadata.MaxMirrorBytes {
		return errcode.New(errcode.InvalidRequest, "too many topics are left out")
	}
	for _, t := range topics {
		if t.InMirrorState(metadata.MirrorFailed) && !all {
			return metadata.Conflictf("mirror_not_ready", "topic %s has failed: run felixctl mirror failover %s "+
				"--topics %[1]s to keep its records; if the source still has them all, you can instead delete the topic "+
				"to have it copied again", t.FullName(), mirror.Name)
		}
	}
	for _, t := range mirror.TopicsIn(b.Current()) {
		switch {
		case t.Copying() && slices.Contains(topics, t):
			editMirroredTopic(b, t, func(m *metadata.MirroredTopic) {
				m.State, m.NoSchedules = metadata.MirrorPromoting, c.NoSchedules
			})
		case t.Copying() && all: // the request may replace one that did not leave the topic out
			editMirroredTopic(b, t, resumeMirroring)
		}
	}
	b.PutMirror(&next)
	return nil
}

// resumeMirroring takes a topic out of a promotion.
func resumeMirroring(m *metadata.MirroredTopic) { m.State, m.NoSchedules = metadata.Mirroring, false }

// observedMirror returns a mirror unless its Cutover has changed since a command was decided.
func observedMirror(m *metadata.Image, name string, observed metadata.Cutover) (*metadata.Mirror, error) {
	mirror, err := findMirror(m, name)
	if err == nil && mirror.Cutover != observed {
		return nil, errMirrorChanged
	}
	return mirror, err
}

var errMirrorChanged = errcode.New(errcode.NotReady, "the mirror has changed")

func endPromotion(b *metadata.Builder, c metadata.EndPromotion) error {
	mirror, err := observedMirror(b.Current(), c.Name, c.Observed)
	if err != nil {
		return err
	}
	topics, state := mirror.TopicsIn(b.Current()), metadata.Mirroring
	if len(c.Complete)+len(c.Deleted) > 0 {
		// A topic that has appeared or failed since the last check may hold the output of records in the others.
		unchecked := func(t *metadata.Topic) bool {
			if t.InMirrorState(metadata.MirrorFailed) && mirror.Cutover.PromoteAll {
				return !slices.Contains(c.Deleted, t.ID) && !slices.Contains(mirror.LeftOut, t.FullName())
			}
			return t.InMirrorState(metadata.MirrorPromoting) != slices.Contains(c.Complete, t.ID)
		}
		// A copy that was just deleted is about to begin again, and would stay read-only.
		awaited := func(name string) bool { return mirror.Cutover.PromoteAll && !slices.Contains(mirror.LeftOut, name) }
		if mirror.Paused || slices.ContainsFunc(topics, unchecked) || slices.ContainsFunc(mirror.Reserved, awaited) {
			return errMirrorChanged
		}
		state = metadata.MirrorStopping
	}
	for _, t := range topics {
		switch {
		case t.InMirrorState(metadata.MirrorPromoting) && state == metadata.Mirroring:
			editMirroredTopic(b, t, resumeMirroring)
		case t.InMirrorState(metadata.MirrorPromoting):
			editMirroredTopic(b, t, func(m *metadata.MirroredTopic) { m.State = state })
		case t.InMirrorState(metadata.MirrorFailed) && slices.Contains(c.Deleted, t.ID):
			editMirroredTopic(b, t, func(m *metadata.MirroredTopic) {
				m.State, m.FailedOver, m.SourceDeleted = metadata.MirrorStopping, true, true
				m.NoSchedules = mirror.Cutover.NoSchedules
			})
		}
	}
	editCutover(b, mirror, func(c *metadata.Cutover) {
		if state == metadata.MirrorStopping {
			// A topic that was left out may yet be deleted here, to have it copied again.
			c.Stops, c.Closed = c.Stops+1, c.Closed || c.PromoteAll && len(mirror.LeftOut) == 0
		}
		c.PromoteByMs, c.PromoteAll = 0, false
	})
	return nil
}

func cancelPromotion(b *metadata.Builder, c metadata.CancelPromotion) error {
	mirror, err := findMirror(b.Current(), c.Name)
	if err != nil {
		return err
	}
	return endPromotion(b, metadata.EndPromotion{Name: c.Name, Observed: mirror.Cutover})
}

func endSchemaImport(b *metadata.Builder, c metadata.EndSchemaImport) error {
	mirror, err := observedMirror(b.Current(), c.Name, c.Observed)
	if err == nil {
		editCutover(b, mirror, func(c *metadata.Cutover) { c.Importing = false })
	}
	return err
}

// reportStop stores a step of a partition's stop. The topic becomes writable when all its partitions have stopped.
func reportStop(b *metadata.Builder, t *metadata.Topic, c *metadata.ReportMirroredShard) error {
	switch {
	case !t.InMirrorState(metadata.MirrorStopping, metadata.MirrorStopped):
		return errcode.New(errcode.PolicyViolation, "the topic is not stopping")
	// Shards is indexed only while the topic is read-only: partitions that were added after the stop are not in it.
	case !t.ReadOnly() || t.Mirror.Shards[c.Partition].Stopped:
		return nil // a stop offset never changes
	}
	editMirroredTopic(b, t, func(m *metadata.MirroredTopic) {
		shard := &m.Shards[c.Partition]
		for _, open := range c.Aborting {
			// A repeated report, such as that of a new leader, may list the same transactions.
			if len(shard.Aborted) < metadata.MaxAbortedTransactions && !slices.Contains(shard.Aborted, open) {
				shard.Aborted = append(slices.Clip(shard.Aborted), open)
			}
		}
		if c.Stopped {
			shard.Stopped, shard.Stop = true, max(c.Stop, 0)
		}
		if !slices.ContainsFunc(m.Shards, func(s metadata.MirroredShard) bool { return !s.Stopped }) {
			m.State = metadata.MirrorStopped
		}
	})
	return nil
}
