package groups

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
)

const (
	// maxDecodedBatch limits the decompressed size of a batch during a load. This package itself does not compress.
	maxDecodedBatch = 1 << 30
	// Failed loads are retried with exponential backoff between these limits.
	minLoadBackoff = time.Second
	maxLoadBackoff = 30 * time.Second
)

func loadBackoff(failures int) time.Duration {
	return min(minLoadBackoff<<min(failures-1, 10), maxLoadBackoff)
}

// startLoadLocked starts loading the shard in the background.
func (s *shard) startLoadLocked() {
	term := s.term
	s.c.wg.Go(func() { s.load(term) })
}

// load rebuilds the shard's state from its log and starts serving it. It discards the result if the shard's term has
// changed in the meantime.
func (s *shard) load(term uint64) {
	ctx := s.c.ctx
	select {
	case s.c.loadSlots <- struct{}{}:
		defer func() { <-s.c.loadSlots }()
	case <-ctx.Done():
		return
	}
	start := s.c.now()
	log, r, err := s.replay(ctx)
	took := s.c.now().Sub(start)

	s.mu.Lock()
	if s.term != term || s.state != shardLoading {
		s.mu.Unlock()
		return
	}
	if err != nil {
		s.loadFailedLocked(err)
		s.mu.Unlock()
		return
	}
	var out outbox
	s.installLocked(log, r, &out)
	s.mu.Unlock()
	out.send()
	s.c.metrics.loadSeconds.Observe(took.Seconds())
	s.c.logger.Debug("groups loaded", zap.Int32("shard", s.index), zap.Int("groups", len(r.groups)),
		zap.Int("records", r.records),
		zap.Duration("took", took))
	if r.unknown > 0 {
		s.c.logger.Warn("skipped group records written by a newer release", zap.Int32("shard", s.index),
			zap.Int("records", r.unknown))
	}
	s.flush()
}

// loadFailedLocked schedules a retry of a failed load, unless this node does not lead the shard.
func (s *shard) loadFailedLocked(err error) {
	if k := errcode.Of(err); k == errcode.NotLeader || k == errcode.NoLeader {
		s.state = shardNotLeader
		return
	}
	if s.c.ctx.Err() != nil {
		return
	}
	s.failures++
	pause := loadBackoff(s.failures)
	s.state, s.retryAt = shardFailed, s.c.now().Add(pause)
	s.resetTimerLocked()
	s.c.metrics.loadFailures.Inc()
	s.c.logger.Error("failed to load groups", zap.Int32("shard", s.index), zap.Duration("retry_after", pause),
		zap.Error(err))
}

// installLocked makes the replayed groups and offsets the shard's state, and marks it ready.
func (s *shard) installLocked(log Shard, r *replayer, out *outbox) {
	now := s.c.now()
	s.log, s.state, s.topics = log, shardReady, r.topics
	s.groups = make(map[string]*groupEntry, len(r.groups))
	for id, l := range r.groups {
		if l.record == nil && len(l.offsets) == 0 {
			continue // the group was deleted
		}
		e := &groupEntry{key: l.key, id: id, offsets: l.offsets, hasRecord: l.record != nil}
		if l.record != nil {
			e.g = loadGroup(l.key, l.record, &s.c.limits, now)
		} else {
			e.g = newGroup(l.key, &s.c.limits)
		}
		s.addLocked(e)
		s.applyEffectsLocked(e, &effects{})
	}
	s.purgeDeletedTenantsLocked(out)
	s.purgeDeletedTopicsLocked()
	s.resetTimerLocked()
}

// replay reads the shard's whole log and waits for it to be committed, so that the coordinator never serves state
// that could be lost.
func (s *shard) replay(ctx context.Context) (Shard, *replayer, error) {
	log, err := s.c.opts.Shard(s.index)
	if err != nil {
		return nil, nil, err
	}
	r := newReplayer()
	if err := log.Scan(ctx, r.applyBatch); err != nil {
		return nil, nil, fmt.Errorf("scan: %w", err)
	}
	if err := r.finish(); err != nil {
		return nil, nil, err
	}
	committed := make(chan error, 1)
	log.Wait(ids.Offset(r.next), func(err error) { committed <- err })
	log.Commit(false)
	select {
	case err = <-committed:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if err != nil {
		return nil, nil, fmt.Errorf("wait for replayed records to commit: %w", err)
	}
	return log, r, nil
}

// replayer rebuilds groups and offsets from a shard's records.
type replayer struct {
	groups  map[string]*replayedGroup // by encoded group id
	topics  topicTable
	next    int64 // offset after the last batch
	records int
	unknown int // records skipped because of an unknown version or kind

	last      *replayedGroup // caches the last lookup, since a group's records are often adjacent
	lastID    []byte
	lastTopic ids.TopicID
	lastNum   uint32
	scratch   []byte
}

// replayedGroup is the state of one group accumulated while reading the log.
type replayedGroup struct {
	key     Key
	value   []byte // latest encoded group record, or nil
	record  *groupRecord
	offsets map[offsetKey]offset
}

func newReplayer() *replayer { return &replayer{groups: map[string]*replayedGroup{}} }

// applyBatch applies the records in the next batch of the log.
func (r *replayer) applyBatch(b []byte) error {
	h, err := recordbatch.ParseHeader(b)
	if err != nil {
		return err
	}
	r.next = h.NextOffset()
	if h.IsControl() || h.RecordCount == 0 {
		return nil
	}
	records, err := recordbatch.DecompressRecords(r.scratch, h, b, maxDecodedBatch)
	if err != nil {
		return err
	}
	if h.Codec() != recordbatch.CodecNone {
		r.scratch = records
	}
	it := recordbatch.Records(h, records)
	for it.Next() {
		switch err := r.applyRecord(it.Record.Key, it.Record.Value); {
		case errors.Is(err, errUnknownRecord):
			r.unknown++
		case err != nil:
			return errcode.Newf(errcode.CorruptBatch, "record at offset %d: %w", it.Record.Offset, err)
		}
		r.records++
	}
	return it.Err()
}

// applyRecord applies one record. A nil value is a tombstone.
func (r *replayer) applyRecord(key, value []byte) error {
	k, err := parseKey(key)
	if err != nil {
		return err
	}
	l, err := r.group(k.groupID)
	if err != nil {
		return err
	}
	if k.kind == kindGroup {
		l.value = nil
		if value != nil {
			l.value = append(l.value, value...)
		}
		return nil
	}
	at := newOffsetKey(r.internTopic(k.topic), k.partition)
	if value == nil {
		if _, ok := l.offsets[at]; ok {
			delete(l.offsets, at)
			r.topics.addCount(at, -1)
		}
		return nil
	}
	o, err := parseOffsetValue(value)
	if err != nil {
		return err
	}
	n := len(l.offsets)
	if l.offsets == nil {
		l.offsets = map[offsetKey]offset{}
	}
	l.offsets[at] = o
	if len(l.offsets) > n {
		r.topics.addCount(at, 1)
	}
	return nil
}

// group returns the replayed state for an encoded group ID, creating it if necessary.
func (r *replayer) group(id []byte) (*replayedGroup, error) {
	if r.last != nil && bytes.Equal(id, r.lastID) {
		return r.last, nil
	}
	l := r.groups[string(id)]
	if l == nil {
		key, err := parseGroupID(id)
		if err != nil {
			return nil, err
		}
		l = &replayedGroup{key: key}
		r.groups[string(id)] = l
	}
	r.last, r.lastID = l, append(r.lastID[:0], id...)
	return l, nil
}

func (r *replayer) internTopic(topic ids.TopicID) uint32 {
	if topic != r.lastTopic || r.topics.list == nil {
		r.lastTopic, r.lastNum = topic, r.topics.intern(topic)
	}
	return r.lastNum
}

// finish decodes the latest record of each group after the whole log has been read.
func (r *replayer) finish() error {
	for _, l := range r.groups {
		if l.value == nil {
			continue
		}
		rec, err := parseGroupValue(l.value)
		switch {
		case errors.Is(err, errUnknownRecord):
			r.unknown++ // skip the record but leave it in the log
		case err != nil:
			return errcode.Newf(errcode.CorruptBatch, "group %q of tenant %q: %w", l.key.Group, l.key.Tenant, err)
		}
		l.record, l.value = rec, nil
	}
	return nil
}
