package groups

import (
	"github.com/felixlog/felix/internal/errcode"
)

// A mirror may write only a group that no local client has used. Such a group has a record of kindCopied, which the
// first local join or commit deletes. Any other existing group is local, including one that is older than the mirror.

// ErrLocalGroup rejects a mirror's offsets for a group that has run on this cluster.
var ErrLocalGroup = errcode.New(errcode.NonEmptyGroup, "groups: the group has run on this cluster")

// CopyOffsets stores offsets that a mirror has read from another cluster, and blocks until they are committed. They have
// no leader epoch, because the source's epochs mean nothing here, and they do not expire. It fails with ErrLocalGroup or
// an error of Commit.
func (c *Coordinator) CopyOffsets(k Key, offsets []OffsetCommit) error {
	result := make(chan error, 1)
	if err := c.do(k, func(s *shard) error {
		if err := s.copyOffsetsLocked(k, offsets); err != nil {
			return err
		}
		s.tx.Reply(func(err error) { result <- err })
		return nil
	}); err != nil {
		return err
	}
	return clientError(<-result)
}

func (s *shard) copyOffsetsLocked(k Key, offsets []OffsetCommit) error {
	e := s.findLocked(k)
	switch {
	case s.isLocalLocked(k):
		return ErrLocalGroup
	case e != nil && e.share != nil:
		return errShareGroup
	}
	r := &CommitRequest{Key: k, RetentionMs: -1}
	for _, o := range offsets {
		if o.LeaderEpoch = -1; len(o.Metadata) > s.c.opts.OffsetMetadataMax {
			o.Metadata = "" // the position matters more
		}
		if !s.hasOffsetLocked(e, &o) {
			r.Offsets = append(r.Offsets, o)
		}
	}
	if len(r.Offsets) == 0 {
		return nil
	}
	if err := s.admitCommitLocked(r); err != nil {
		return err
	}
	if err := checkCommitKeys(e, r); err != nil {
		return err
	}
	e, err := s.ensureLocked(k, "")
	if err != nil {
		return err
	}
	if !s.commitFitsLocked(e, r) {
		s.applyEffectsLocked(e, &effects{}) // remove the group if it was just created
		return ErrOffsetMemoryFull
	}
	s.setCopiedLocked(e, true)
	for i := range r.Offsets {
		s.queueCommitLocked(e, r, &r.Offsets[i])
	}
	return nil
}

// hasOffsetLocked reports whether committing o would change nothing. e may be nil.
func (s *shard) hasOffsetLocked(e *groupEntry, o *OffsetCommit) bool {
	if e == nil || s.hasPendingLocked(e) {
		return false
	}
	old, ok := e.offsets[newOffsetKey(s.topics.intern(o.Topic), o.Partition)]
	return ok && old.offset == o.Offset && old.metadata() == o.Metadata
}

// isLocalLocked reports whether a local client has used the group.
func (s *shard) isLocalLocked(k Key) bool {
	e := s.findLocked(k)
	return e != nil && !e.copied || s.txns.offsets[k] != nil
}

// admitLocked fails while a group that has not run here could start from outdated offsets, or from none.
func (s *shard) admitLocked(k Key) error {
	if s.c.opts.Admit == nil || s.isLocalLocked(k) {
		return nil
	}
	return s.c.opts.Admit(k.Tenant, k.Group)
}

// AdmitUnknown returns the error of Options.Admit if the group does not exist here. Call it before telling a consumer that
// it has no offset, since it would then skip to the end.
func (c *Coordinator) AdmitUnknown(k Key) error {
	return c.do(k, func(s *shard) error {
		if s.findLocked(k) != nil {
			return nil
		}
		return s.admitLocked(k)
	})
}

// claimLocked must precede a local client's join or commit. From then on, no mirror changes the group.
func (s *shard) claimLocked(k Key) error {
	if err := s.admitLocked(k); err != nil {
		return err
	}
	if e := s.findLocked(k); e != nil {
		s.setCopiedLocked(e, false)
	}
	return nil
}

func (s *shard) setCopiedLocked(e *groupEntry, copied bool) {
	if e.copied == copied {
		return
	}
	var value []byte
	if e.copied = copied; copied {
		value = []byte{valueVersion}
	}
	s.tx.Put(appendGroupID([]byte{versionOf(e.key), kindCopied}, e.key), value)
	s.tx.ReloadIfRejected() // later records must not be stored without this one
}
