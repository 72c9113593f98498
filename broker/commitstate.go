package broker

import (
	"context"
	"maps"
	"slices"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// maxStateNotices limits the topics that StateNotices names.
const maxStateNotices = 20

// AdmitCommit fails if t is tiered. Otherwise it records that t has native commits, so that it cannot be tiered later,
// and whether it began with one, which exempts it from the built-in retention. Only a topic's first commit waits for
// the controller, and it succeeds without one.
func (b *Broker) AdmitCommit(ctx context.Context, t *metadata.Topic, partition int32) error {
	switch {
	case t.Tiered():
		return metadata.ErrCommitToTieredTopic
	case t.HasCommits:
		return nil
	case t.Partitions[partition].Leader != b.Self():
		return nil // the commit is redirected to the leader, which knows whether the partition is empty
	case b.opts.Now().UnixNano() < b.recordCommitsAfter.Load():
		return nil // a later commit tries again
	}
	cmd := metadata.RecordCommits{Topic: t.ID}
	if s, err := b.Shard(t, partition); err == nil {
		oldest, err := s.readOldest(ctx)
		cmd.BeganWithCommit, cmd.BeganWithEvents = err == nil && oldest != oldestIsEvent, oldest == oldestIsEvent
	}
	ctx, cancel := context.WithTimeout(ctx, recordCommitsTimeout)
	defer cancel()
	res, err := b.opts.Metadata.Propose(ctx, cmd)
	if err != nil {
		b.recordCommitsAfter.Store(b.opts.Now().Add(recordCommitsPause).UnixNano())
	}
	return res.Err
}

// oldestRecord is the kind of a shard's first committed record.
type oldestRecord int32

const (
	oldestIsUnknown oldestRecord = iota // or there is none
	oldestIsCommit
	oldestIsEvent
)

// readOldest reads the shard's first committed record, and remembers its kind in s.oldest.
func (s *Shard) readOldest(ctx context.Context) (kind oldestRecord, err error) {
	const readBytes = 4 << 10 // enough to pass the markers of a few leaders
	bounds := s.Bounds()
	for from := bounds.Start; kind == oldestIsUnknown && from < bounds.HighWatermark; {
		chunks, n, readErr := s.Read(ctx, from, readBytes, true, nil)
		err = readErr
		for _, c := range chunks {
			for data := c.Data; err == nil && kind == oldestIsUnknown && len(data) > 0; {
				var h recordbatch.Header
				var batch []byte
				if h, batch, data, err = recordbatch.Next(data); err == nil && !h.IsControl() {
					kind, err = s.firstRecord(batch, from)
				}
				from = ids.Offset(h.NextOffset())
			}
			c.Ref.Release()
		}
		if err != nil {
			return oldestIsUnknown, err
		}
		if n == 0 { // compaction has removed the remaining batches
			break
		}
	}
	s.oldest.Store(int32(kind))
	return kind, nil
}

// firstRecord returns the kind of the first record of batch at or after from.
func (s *Shard) firstRecord(batch []byte, from ids.Offset) (oldestRecord, error) {
	r, err := recordbatch.NewRecordReader(batch, s.b.opts.Shared.MaxDecodedBytes)
	if err != nil {
		return oldestIsUnknown, err
	}
	defer r.Close()
	for r.Next() {
		switch {
		case ids.Offset(r.Record.Offset) < from:
		case r.Record.IsCommit():
			return oldestIsCommit, nil
		default:
			return oldestIsEvent, nil
		}
	}
	return oldestIsUnknown, r.Err()
}

// recordsDecideOnState reports whether t's metadata would let the built-in retention delete the state of commits. That
// includes a topic without HasCommits, because a mirror may have copied its commits, or the controllers may have been
// away when it got them.
func recordsDecideOnState(t *metadata.Topic) bool {
	return t.HasBuiltInRetention() && t.Config.CleanupDelete && !t.Tiered()
}

// holdsState reports whether the shard begins with a commit, although its topic has the built-in retention. No record
// may then expire by age. It reads the disk.
func (s *localShard) holdsState(ctx context.Context) bool {
	t := s.Topic()
	if !recordsDecideOnState(t) {
		return false
	}
	current, err := s.serving()
	if err != nil {
		// As in mayHaveQueue, only a full disk justifies deleting records before the term has started.
		return t.HasCommits || !s.b.opts.Shared.Reserve.Full()
	}
	if _, err := current.readOldest(ctx); err != nil {
		// An unreadable record protects only a topic that is known to have commits. Any other must get rid of damage.
		return t.HasCommits
	}
	return s.heldState()
}

// heldState returns the last result of holdsState in this term. It does no I/O.
func (s *localShard) heldState() bool {
	current, err := s.serving()
	if err != nil || !recordsDecideOnState(s.Topic()) || oldestRecord(current.oldest.Load()) != oldestIsCommit {
		return false
	}
	// In an event stream, a commit becomes the oldest record when the events before it expire.
	return !s.Topic().BeganWithEvents || current.Bounds().Start == 0
}

// StateNotices names the topics that this node leads in which the built-in retention deletes the state of commits, or
// keeps records for it although their configs do not show that. It does no I/O.
func (b *Broker) StateNotices() []string {
	const remedy = "set its retention.ms to -1 to keep all state, or to a time (with " + kafkaconfig.RetentionJobsBytes +
		" if it has a queue)"
	notices := map[string]bool{}
	for _, local := range b.registry.all() {
		t := local.Topic()
		s, err := local.serving()
		if err != nil || !recordsDecideOnState(t) || local.id.Kind != ids.RecordLog {
			continue
		}
		name := t.FullName() + " of tenant " + t.Tenant
		switch {
		case local.heldState():
			notices["no record expires in the partitions of topic "+name+" that begin with a commit: "+remedy] = true
		case t.BeganWithEvents, t.HasCommits && oldestRecord(s.oldest.Load()) == oldestIsEvent:
			notices["the state of each commit in topic "+name+" expires after 7 days, in the partitions that begin "+
				"with other records: "+remedy] = true
		}
	}
	return slices.Sorted(maps.Keys(notices))[:min(len(notices), maxStateNotices)]
}
