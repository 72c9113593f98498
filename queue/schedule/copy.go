package schedule

import (
	"context"
	"slices"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

var (
	errUnknownTopic = errcode.New(errcode.UnknownShard, "the topic does not exist")
	errNotCopied    = errcode.New(errcode.InvalidRequest, "no mirror is copying the topic")
	errOtherTopic   = errcode.New(errcode.InvalidRequest, "the source has created the topic again")
)

// copyState is what a table knows about the pages that it has applied since it was loaded.
type copyState struct {
	checkpoint Checkpoint
	// pass counts the copies from the start. While one is incomplete, a schedule that it has not listed may be gone.
	pass       uint64
	incomplete bool
	// awaited names the schedules whose latest tick has not been copied yet. Their progress has the source's epoch.
	awaited map[string]bool
}

// PageUpdate changes the schedules of a mirrored topic.
type PageUpdate struct {
	Topic ids.TopicID
	Page  []byte
}

func (s *Service) topicByID(id ids.TopicID) (*metadata.Topic, error) {
	image := s.opts.Image()
	t := image.TopicByID(id)
	if t == nil {
		return nil, errUnknownTopic
	}
	return t, CheckAvailable(t)
}

// ApplyPage applies u to a topic that a mirror is copying, and waits for the commit. This node must lead its partition
// 0. It returns the page's Next, unless the copy did not have its Since and has ignored it.
func (s *Service) ApplyPage(ctx context.Context, u PageUpdate) (checkpoint Checkpoint, _ error) {
	t, err := s.topicByID(u.Topic)
	if err != nil {
		return checkpoint, err
	}
	page, err := DecodePage(u.Page)
	if err != nil {
		return checkpoint, err
	}
	if slices.ContainsFunc(page.entries, func(e pageEntry) bool { return e.needsVersion4() }) {
		// Release 0.4.0 could not load the record, and another cluster is not trusted to send only what was asked for.
		if err := s.opts.Image().MetadataVersion().Require(metadata.MetadataV4, "a pause or a key"); err != nil {
			return checkpoint, err
		}
	}
	if page.Next == (Checkpoint{}) {
		if ok, err := s.hasTable(ctx, t); !ok {
			return checkpoint, err
		}
	}
	err = s.commit(ctx, t, func(table *Table) (err error) {
		// This precedes the check of the state, because the offsets that follow a stop have other records than the source's.
		copiedEnd := table.stream.Term().Bounds().HighWatermark
		switch topic := table.currentTopic(); {
		case table.writable || !topic.Copying():
			return errNotCopied // a late page would undo the ticks and changes here
		case page.Topic != topic.Mirror.SourceID:
			return errOtherTopic // that topic's lack of schedules must not delete these
		case page.Since == Checkpoint{} || page.Since == table.copy.checkpoint:
			err = table.applyPage(page, copiedEnd)
		}
		checkpoint = table.copy.checkpoint
		return err
	})
	return checkpoint, err
}

// applyPage can be interrupted anywhere, because each schedule changes within one batch, to a state that it had on the
// source. The stream has the source's records below copiedEnd.
func (t *Table) applyPage(p *Page, copiedEnd ids.Offset) error {
	if err := t.tx.CheckCapacity(); err != nil {
		return err
	}
	if p.Since == (Checkpoint{}) {
		t.copy = copyState{pass: t.copy.pass + 1, incomplete: true, awaited: map[string]bool{}}
	}
	for i := range p.entries {
		if err := t.applyEntry(&p.entries[i], copiedEnd); err != nil {
			return err
		}
	}
	t.copy.checkpoint = p.Next
	if !p.Complete {
		return nil
	}
	if t.copy.incomplete {
		t.copy.incomplete = false
		t.deleteUnlisted()
	}
	// After a failover, the search finds the ticks that were copied later than this page.
	mark := p.mark
	for name := range t.copy.awaited {
		s, ok := t.schedules.Get(name)
		if !ok {
			delete(t.copy.awaited, name)
			continue
		}
		t.copyProgress(s, s.progress, copiedEnd)
		t.tx.Split()
		if t.copy.awaited[name] {
			mark = min(mark, s.progress.offset)
		}
	}
	t.putMark(t.laneOf(0), mark)
	return nil
}

// copyProgress stores the source's progress of s. A mirror writes records in the leader epochs of this cluster, and
// activate takes a tick in another epoch for lost. The epoch is therefore replaced once the tick is here. Until then
// the tick does count as lost, unless the search finds it. This node cannot see the other partitions, so their ticks
// get no epoch, and activate compares them with the offsets at which the mirror has stopped.
func (t *Table) copyProgress(s *schedule, p progress, copiedEnd ids.Offset) {
	switch {
	case p.offset == ids.NoOffset:
		delete(t.copy.awaited, s.name)
	case p.partition != 0:
		delete(t.copy.awaited, s.name)
		p.epoch = ids.NoEpoch
	case p.offset < copiedEnd:
		delete(t.copy.awaited, s.name)
		p.epoch = t.stream.EpochAt(p.offset)
	default:
		p.epoch = max(p.epoch, 0) // an unknown epoch would match any record that takes the offset
		t.copy.awaited[s.name] = true
	}
	if !s.hasProgress || s.progress != p {
		t.putProgress(s, p)
	}
}

func (t *Table) deleteUnlisted() {
	for _, s := range t.schedules.Values() {
		if s.listedIn != t.copy.pass {
			t.delete(s)
		}
	}
}

func (t *Table) applyEntry(e *pageEntry, copiedEnd ids.Offset) error {
	defer t.tx.Split()
	s, _ := t.schedules.Get(e.name)
	switch {
	case e.kind == wholeEntry && (s == nil || !s.def.equals(e.def)):
		// The source has applied the limit on the number. The copy can exceed it until deleteUnlisted has run.
		if t.schedules.Len() >= 2*MaxPerTopic {
			return errInvalidPage
		}
		if err := t.admitMemory(s, e.def); err != nil {
			return err
		}
		s = t.ensure(e.name)
		t.putDefinition(s, e.def)
		if s.hasProgress {
			t.setTimer(s) // a pause may have begun or ended, without any progress
		}
	case s == nil:
		return nil
	case e.kind == deletionEntry:
		t.delete(s)
		return nil
	}
	s.listedIn = t.copy.pass
	t.copyProgress(s, e.progress, copiedEnd)
	return nil
}
