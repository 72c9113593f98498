package schedule

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/sorted"
)

const (
	// minJournalDeletions is how many deletions the journal of a table without schedules keeps.
	minJournalDeletions = 1024
	// deletionBytes is the approximate memory of one.
	deletionBytes = 64
)

// journal lists a table's changes in order. Like a compacted log, it keeps only the latest of each definition and of
// each progress. It exists only after a mirror has read the table, and is not stored. Dropping it is always safe: its
// readers then copy all schedules again.
type journal struct {
	t       *Table
	id      int64 // random, even and never 0; see idFor
	version int64 // of the latest change
	changes sorted.Map[int64, change]
	denied  denials // as of the latest page

	deletions    int
	chargedBytes int64
}

type change struct {
	kind entryKind
	name string
}

// journalVersions are the keys of a schedule's changes, or 0.
type journalVersions struct{ definition, progress int64 }

func newJournal(t *Table) *journal {
	j := &journal{t: t, id: 2 + 2*rand.Int64N(maxNumber/2-1), changes: sorted.NewMap[int64, change]()}
	t.schedules.Scan(func(_ string, s *schedule) bool {
		s.versions = journalVersions{}
		j.noteDefinition(s)
		return true
	})
	return j
}

// idFor returns the Checkpoint.Journal for q. A copy that begins to ask for pauses has missed the earlier ones, so its
// checkpoint must not match.
func (j *journal) idFor(q PageQuery) int64 {
	if q.Pauses {
		return j.id + 1
	}
	return j.id
}

// noteDenials lists the schedules whose authors have lost or regained the permission to write.
func (j *journal) noteDenials(denied denials) {
	if maps.EqualFunc(j.denied, denied, func(_, _ error) bool { return true }) {
		return
	}
	j.t.schedules.Scan(func(_ string, s *schedule) bool {
		if j.denied.pauseOf(s.def) != denied.pauseOf(s.def) {
			j.noteDefinition(s)
		}
		return true
	})
	j.denied = denied
}

func (j *journal) add(kind entryKind, s *schedule, replaced ...int64) int64 {
	for _, version := range replaced {
		j.changes.Delete(version)
	}
	j.version++
	j.changes.Set(j.version, change{kind, s.name})
	return j.version
}

// noteDefinition does nothing if j is nil. Its entry includes the progress, so that no copy has one without the other.
func (j *journal) noteDefinition(s *schedule) {
	if j != nil {
		s.versions = journalVersions{definition: j.add(wholeEntry, s, s.versions.definition, s.versions.progress)}
	}
}

// noteProgress does nothing if j is nil.
func (j *journal) noteProgress(s *schedule) {
	if j != nil {
		s.versions.progress = j.add(progressEntry, s, s.versions.progress)
	}
}

// noteDeletion returns false if the journal should be dropped. Its capacity grows with the remaining schedules, so a
// new copy is about as large as the changes that have led to it.
func (j *journal) noteDeletion(s *schedule, remaining int) bool {
	j.add(deletionEntry, s, s.versions.definition, s.versions.progress)
	j.deletions++
	bytes := int64(deletionBytes + len(s.name))
	j.t.accountOf("").Charge(bytes)
	j.chargedBytes += bytes
	return j.deletions <= minJournalDeletions+remaining
}

func (t *Table) dropJournal() {
	if t.journal != nil {
		t.accountOf("").Release(t.journal.chargedBytes)
		t.journal = nil
	}
}

// readPage returns the encoded page for q.
func (t *Table) readPage(q PageQuery, denied denials) []byte {
	if t.schedules.Len() == 0 {
		return emptyPage(q.Topic)
	}
	if t.journal == nil {
		t.journal = newJournal(t)
	}
	j, p := t.journal, Page{Topic: q.Topic, Complete: true, mark: t.laneOf(0).mark}
	j.noteDenials(denied)
	if q.Since.Journal == j.idFor(q) && 0 <= q.Since.Version && q.Since.Version <= j.version {
		p.Since = q.Since
	}
	if p.mark == ids.NoOffset {
		p.mark = t.stream.Term().Bounds().End
	}
	p.Next = Checkpoint{j.idFor(q), p.Since.Version}
	var entries []byte
	j.changes.Ascend(p.Since.Version+1, func(version int64, c change) bool {
		if p.Complete = len(entries) < q.MaxBytes; !p.Complete {
			return false
		}
		e := pageEntry{kind: c.kind, name: c.name}
		if s, ok := t.schedules.Get(c.name); ok {
			e.def, e.progress = &stored{Definition: s.def.Definition}, s.progress
			if e.def.pause = denied.pauseOf(s.def); !q.Pauses {
				e.downgrade()
			}
		}
		entries, p.Next.Version = e.encode(entries), version
		return true
	})
	return append(p.encodeHeader(), entries...)
}

func emptyPage(topic ids.TopicID) []byte {
	return (&Page{Topic: topic, Complete: true, mark: ids.NoOffset}).encodeHeader()
}

// ReadPage returns an encoded Page of a topic whose partition 0 this node leads.
func (s *Service) ReadPage(ctx context.Context, q PageQuery) (page []byte, _ error) {
	t, err := s.topicByID(q.Topic)
	if err != nil {
		return nil, err
	}
	if !q.isValid() {
		return nil, errInvalidQuery
	}
	if ok, err := s.hasTable(ctx, t); err != nil {
		return nil, err
	} else if !ok {
		return emptyPage(t.ID), nil
	}
	var accesses []string
	err = s.host.LoadAndDo(ctx, t.Shard(0), func(table *Table) error {
		accesses = slices.Collect(maps.Keys(table.accesses))
		return nil
	})
	if err != nil {
		return nil, err
	}
	// An author who sets a schedule after this has just been authorized, and the next page checks it again.
	denied := s.checkAuthors(t, accesses)
	// The table runs ahead of its log, and a deletion that is lost here must not reach the copy.
	var committed <-chan error
	err = s.host.LoadAndDo(ctx, t.Shard(0), func(table *Table) error {
		table.Maintain()
		page, committed = table.readPage(q, denied), table.commitResult()
		return nil
	})
	if err != nil {
		return nil, err
	}
	select {
	case err = <-committed:
	case <-ctx.Done(): // the request's other topics are waiting
		err = errcode.New(errcode.NotReady, "the schedules are waiting for the partition's replicas")
	}
	if err != nil {
		return nil, err
	}
	return page, nil
}
