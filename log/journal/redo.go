package journal

import "github.com/felixlog/felix/internal/ids"

// Redo holds the IDs of the files of the redo log, so that their loss is noticed. Zero means no such file.
type Redo struct {
	Laps, Kept uint64
}

// Redo returns the last argument of SetRedo. used is false if there has been none.
func (j *Journal) Redo() (_ Redo, used bool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.st.redo, j.st.hasRedo
}

// Redo returns the last argument of Journal.SetRedo.
func (v *View) Redo() Redo { return v.st.redo }

// SetRedo durably records the files of the redo log, and the buffered marks. Felix 0.4.0 cannot read the journal
// afterwards.
func (j *Journal) SetRedo(r Redo) error { return j.commit(true, true, record{kind: kindRedo, redo: r}) }

// Generation returns Entry.Generation for a new entry of the redo log. It fails after a failed sync, because the file
// may then have a later generation, which would cancel that entry.
func (j *Journal) Generation(shard ids.ShardID) (uint64, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if sl := j.st.shards[shard]; sl != nil {
		return sl.Generation, j.failed
	}
	return 0, j.failed
}

// RaiseGeneration durably raises Entry.Generation. It does nothing unless SetRedo has been called.
func (j *Journal) RaiseGeneration(shard ids.ShardID, to uint64) error {
	if _, used := j.Redo(); !used || to <= j.Get(shard).Generation {
		return nil
	}
	return j.commit(true, false, record{kind: kindGeneration, shard: shard, generation: to})
}

// CancelEntries durably cancels the entries that a log has in the redo log. The log must not be adding any.
func (j *Journal) CancelEntries(shard ids.ShardID) error {
	return j.RaiseGeneration(shard, j.Get(shard).Generation+1)
}
