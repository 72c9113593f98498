package broker

import (
	"cmp"
	"errors"
	"slices"
	"time"

	"github.com/felixlog/felix/broker/internal/admission"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/routing"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/replica"
)

// PublishMode determines when a publish is acknowledged and what happens to it if the queue is full.
type PublishMode uint8

// Publish may override the requested mode. Publishes with IDs, a producer or a condition use OnCommit. Other
// acknowledged publishes use OnCommit on a quorum or replicated stream and near the end of the node's lease, and
// otherwise OnAccept on an ephemeral stream.
const (
	FireAndForget PublishMode = iota // never acknowledged; dropped if the queue is full
	OnAccept                         // acknowledged when queued; rejected if the queue is full
	OnCommit                         // acknowledged when committed; waits up to Options.PublishQueueWait
)

// Error types reported by Publish.
type (
	// SequenceError reports an invalid producer ID or sequence number in an idempotent publish.
	SequenceError = errcode.SequenceError
	// OffsetMismatchError reports that a conditional publish did not match the log end offset.
	OffsetMismatchError = errcode.OffsetMismatchError
	// OverloadError reports a full queue or an exhausted quota.
	OverloadError = errcode.OverloadError
)

// Publication is one native publish request. The front end fills in the exported fields, calls Publish, and must not
// touch the Publication until Done is called. It may then be reused, but must not be copied.
type Publication struct {
	Caller *Caller
	Shard  *Shard
	// Batch is one uncompressed v2 record batch with base offset 0 and zero timestamp deltas. Publish sets the
	// timestamps, producer fields, offset, leader epoch and checksum in place. It takes ownership of the reference,
	// which must be the only one.
	Batch   *buf.Ref
	Records int
	Bytes   int // payload bytes, for quotas and metrics; the queue is charged the batch size
	Mode    PublishMode
	// HasHeaders must be set if a record has a client's headers. Only such a batch is scanned for delivery times.
	HasHeaders bool
	// Arrived is when the publish started waiting for capacity in the front end. The queue timeout counts from then.
	// Zero means now.
	Arrived time.Time
	// Wait makes a FireAndForget publish wait for queue capacity and quota instead of being dropped
	// (FELIX_PUB_INGRESS_WAIT).
	Wait bool
	// Expected makes the publish conditional on its first record getting this offset. Use ids.NoOffset for no
	// condition.
	Expected ids.Offset
	// Producer is the native idempotent producer ID, or 0 for none. Sequence is the batch's sequence number.
	Producer, Sequence uint64
	// IDs, if not nil, has one element for each record; see RequireRecordIDs. If the publish succeeds, Outcomes then has
	// the result of each record, and the PublishResult has no other meaning. It excludes Producer and Expected.
	IDs      []RecordID
	Outcomes []RecordOutcome
	// FindOnly makes a publish with IDs store nothing: each new record fails with ErrIDNotFound. The records of Batch
	// are only placeholders.
	FindOnly bool
	// PlacedAmong is the number of partitions among which the sender has placed the records with IDs, or 0 if that does
	// not matter. If the topic has more, each new record fails with ErrPartitionsAdded. If it has fewer, FindOnly fails
	// with ErrNotReady. See route.FindMoved.
	PlacedAmong int32
	// Found, if not nil, has one element for each of IDs. One that is not nil is the outcome of its record.
	Found []*Original
	// KeepTimestamps stores the timestamps of Batch, unless the topic uses LogAppendTime. They are validated like those
	// of a Kafka producer, so Batch needs its checksum.
	KeepTimestamps bool
	// KeepIfHoldable returns ownership of Batch to the caller after a Holdable error, so that it can be published again.
	KeepIfHoldable bool
	// RequireInSync applies min.insync.replicas to an OnCommit publish to a durable stream.
	RequireInSync bool
	// Admitted marks a part of a request that has passed Shard.CheckAdmission. Quotas count it, but do not reject it.
	Admitted bool
	// Done is called exactly once, even for FireAndForget, where it serves only for accounting. It may run on any
	// goroutine, before Publish returns, or while the shard's next write waits for it, so it must not block. It may
	// call Publish, unless the topic validates schemas.
	Done func(*Publication, PublishResult)

	mode        PublishMode   // result of effectiveMode
	charged     bool          // the tenant's quota has been charged
	debtChecked bool          // FindOnly is set, and the tenant had no debt
	detached    bool          // this is the broker's copy of an already acknowledged OnAccept publish
	dup         bool          // the sequence number was already written
	reused      bool          // dup is set, but the records differ from the original's
	offset      ids.Offset    // offset of the first record, once written
	timestampMs int64         // of all records, once written
	level       replica.Level // at which an OnCommit publish completes
	invalid     error         // a config rejects a record, unless that is a retry of a stored one
	schemaErr   error         // rejects the records unless they are a retry of stored ones
	schemaErrs  []error       // nil, or one for each of IDs; schemaErr is then the first that has applied
	request     admission.Request
	commit      commitWait
}

// PublishResult is the result of a publish.
type PublishResult struct {
	// Offset is the offset of the first record, or that of the original batch for a duplicate. It is NoOffset unless
	// an OnCommit publish to a durable stream succeeded.
	Offset    ids.Offset
	Duplicate bool // the batch is a retry and was not written again
	// TimestampMs is that of all records. It is 0 without an Offset, for a duplicate, and if they were kept.
	TimestampMs int64
	// Err carries an errcode.Kind. After QuorumTimeout, LeadershipLost, Unacknowledged or StorageFailed, the batch
	// may have been written. After *SequenceError, *OffsetMismatchError, ErrEphemeral, ErrEmptyBatch, ErrNoLeader,
	// NotLeader, BatchTooLarge, LimitExceeded or Overloaded (which includes a full disk), it was not.
	//
	// For a SequenceReused error, Offset and Duplicate describe the original batch, for clients that do not support
	// that error.
	Err error
}

// Publish submits a native publish to a local shard and reports the result to p.Done. If the shard is idle and a
// worker slot is free, the write runs on the calling goroutine. Otherwise Publish queues or rejects p without
// waiting for capacity. It waits only for the schema registry; see Schemas.Check. Publishes to one shard are written in
// call order. The front end must authorize the caller first.
func (b *Broker) Publish(p *Publication) {
	s := p.Shard
	p.reset()
	if err := s.checkPublishable(p); err != nil {
		p.finish(err)
		return
	}
	if topic := s.Topic(); topic.Config.ValidatesSchemas() && !p.FindOnly {
		// Only the append can tell whether a publish with a producer or IDs is a retry, which must succeed.
		var err error
		switch {
		case p.IDs != nil:
			p.schemaErrs, err = b.schemas.checkEach(topic, p.Batch.Bytes())
		case p.Producer != 0:
			p.schemaErr = b.schemas.checkBatch(topic, p.Batch.Bytes())
		default:
			p.schemaErr = b.schemas.checkBatch(topic, p.Batch.Bytes())
			err = p.schemaErr
		}
		if err != nil {
			p.finish(err)
			return
		}
		p.mode = p.effectiveMode() // the lease may have run low during a wait for the registry
	}
	if p.RequireInSync && s.Durable() {
		var err error
		if p.level, err = s.checkProducible(true); err != nil {
			p.finish(err)
			return
		}
	}
	// This cannot wait for the append, because an OnAccept publish is acknowledged once it is queued.
	if p.HasHeaders || p.KeepTimestamps {
		dueMs, invalid := checkTimes(s.Topic(), p.Batch.Bytes(), p.KeepTimestamps, b.opts.LatestNow().UnixMilli())
		if err := p.rejectUnlessRepeat(invalid); err != nil {
			p.finish(err)
			return
		}
		b.delays.note(s.Topic(), dueMs)
	}
	if p.FindOnly && int(p.PlacedAmong) > len(s.Topic().Partitions) {
		b.applyImage() // the growth may have arrived already
	}
	b.writes.admit(p)
}

// rejectUnlessRepeat returns the error with which a config rejects p, unless only the append can tell whether p repeats
// stored records. A repeat must succeed, even if the config has changed since the original.
func (p *Publication) rejectUnlessRepeat(invalid error) error {
	mayBeRepeat := p.IDs != nil || p.Producer != 0 && p.Shard.Durable()
	if !mayBeRepeat {
		return invalid
	}
	p.invalid = cmp.Or(p.invalid, invalid)
	return nil
}

// CheckTimes returns the error with which t rejects the delivery times of an uncompressed batch at nowMs. It checks the
// timestamps too if they are to be kept; see Publication.KeepTimestamps.
func CheckTimes(t *metadata.Topic, batch []byte, keepTimestamps bool, nowMs int64) error {
	_, err := checkTimes(t, batch, keepTimestamps, nowMs)
	return err
}

// checkTimes is like CheckTimes, and also returns the latest delivery time or 0.
func checkTimes(t *metadata.Topic, batch []byte, keepTimestamps bool, nowMs int64) (dueMs int64, _ error) {
	delays := DelayLimit(t.Config, t.Durable, nowMs)
	if !keepTimestamps || t.Config.LogAppendTime {
		return delays.CheckBatch(batch)
	}
	checked, err := recordbatch.Validate(batch, recordbatch.ValidateOptions{
		BoundTimestamps: true, Now: nowMs, DelayLimit: delays,
		TimestampBeforeMax: t.Config.TimestampBeforeMaxMs, TimestampAfterMax: t.Config.TimestampAfterMaxMs,
	})
	if err == nil && checked.FixMaxTimestamp {
		return 0, errcode.New(errcode.InvalidRequest, "broker: the batch's max timestamp is not that of its records")
	}
	return checked.LatestDeliveryMs, err
}

func (p *Publication) keepsTimestamps(cfg *kafkaconfig.TopicConfig) bool {
	return p.KeepTimestamps && !cfg.LogAppendTime
}

// CheckAdmission returns an error if the shard lacks replicas, is read-only or is over a quota. A request that consists
// of several publishes calls it on all of its shards before it writes to any.
func (s *Shard) CheckAdmission(caller *Caller) error {
	if s.tenant == nil {
		return ErrInternal
	}
	if s.Durable() {
		_, err := s.checkProducible(true)
		if err = cmp.Or(err, s.term.CheckMajority(), s.account.CheckStorage()); err != nil {
			return err
		}
	}
	if debt := s.limiters().TryCharge(caller.writer(), 0, 0); debt > 0 {
		s.countOverload(&s.tenant.quota, OnCommit)
		return &OverloadError{Reason: errcode.TenantQuota, RetryAfter: debt}
	}
	return nil
}

// CountRejected adds a publish that the front end rejected for lack of capacity to the queue-full metrics.
func (s *Shard) CountRejected(mode PublishMode) { s.countOverload(&s.tenant.queueFull, mode) }

// countOverload counts a publish that was dropped or rejected because of overload.
func (s *Shard) countOverload(c *overloadMetrics, mode PublishMode) {
	if mode == FireAndForget {
		c.shed.Inc()
		s.b.metrics.ingressDropped.Inc()
		return
	}
	c.rejected.Inc()
}

// reset initializes p's internal state for a new call to Publish.
func (p *Publication) reset() {
	p.mode, p.charged, p.dup, p.reused, p.offset = p.effectiveMode(), false, false, false, ids.NoOffset
	p.level, p.Outcomes, p.schemaErr, p.schemaErrs, p.debtChecked = replica.Committed, nil, nil, nil, false
	p.invalid = nil
}

// effectiveMode returns p.Mode, or the mode that the stream or the type of publish requires instead.
func (p *Publication) effectiveMode() PublishMode {
	switch {
	case p.Producer != 0 || p.IDs != nil || p.Expected != ids.NoOffset:
		// Only the append can check the sequence, the IDs or the expected offset, and the client needs that result.
		return OnCommit
	case p.Mode == FireAndForget:
		return FireAndForget
	case p.Mode == OnCommit && p.Shard.Durable(), p.Shard.mayLoseLeadership():
		return OnCommit
	case !p.Shard.Durable():
		return OnAccept
	case p.Shard.topic.Load().Consistency == metadata.ConsistencyQuorum, p.Shard.Topic().Config.SyncRecords() > 0:
		return OnCommit
	default:
		return p.Mode
	}
}

// mayLoseLeadership reports whether a handover or the end of the lease could reject a publish that is queued now.
func (s *Shard) mayLoseLeadership() bool {
	c := s.b.opts.Cluster
	return isReplicated(s.assignment()) || c != nil && c.Lease.Remaining() <= c.LeaseDuration/4
}

// checkPublishable rejects, before it is queued, a publish that cannot succeed on this shard.
func (s *Shard) checkPublishable(p *Publication) error {
	switch {
	case s.tenant == nil:
		return ErrInternal
	case s.Topic().ReadOnly(): // the replica would reject it too, but possibly after it was acknowledged
		return s.Topic().CheckWritable()
	case p.Records <= 0 || p.Batch == nil:
		return ErrEmptyBatch
	case p.IDs != nil:
		return s.checkIDs(p)
	case p.FindOnly: // without IDs, the placeholders would be stored
		return ErrEmptyBatch
	case p.Expected != ids.NoOffset && !s.Durable():
		return ErrEphemeral
	case p.Producer != 0 && !ownsProducer(p.Caller, p.Producer):
		return &SequenceError{Reason: errcode.SequenceUnknownProducer}
	case p.Producer == 0 && s.Durable() && !p.Admitted: // a possible duplicate is checked when it is appended
		return s.account.CheckStorage()
	default:
		return nil
	}
}

// finish releases the batch, updates the metrics and calls Done, unless the publish was already acknowledged when it
// was queued. The caller must not use p afterwards.
func (p *Publication) finish(err error) {
	if p.KeepIfHoldable && Holdable(err) {
		if p.charged {
			p.Shard.limiters().Refund(p.Caller.writer(), p.Bytes, p.Records)
		}
		p.Done(p, PublishResult{Offset: ids.NoOffset, Err: err})
		return
	}
	p.Batch.Release()
	p.Batch = nil
	m := p.Shard.b.metrics
	// A schedule retries every few seconds, which would hide the reasons of other writers. It reports its own problem.
	if p.failedForSchema(err) && p.Caller.Source != SourceSchedule {
		p.Shard.b.schemas.countRejection(p.Shard.Topic(), p.schemaErr)
	}
	if err != nil {
		p.countFailure(m, err)
	} else {
		p.countSuccess(m)
	}
	if p.detached {
		releaseDetached(p)
		return
	}
	res := PublishResult{Offset: ids.NoOffset, Err: err}
	if err == nil || p.reused {
		res.Duplicate = p.dup
		if p.mode == OnCommit && p.Shard.Durable() {
			res.Offset = p.offset
			if !p.dup {
				res.TimestampMs = p.timestampMs
			}
		}
	}
	p.Done(p, res)
}

// failedForSchema reports whether p.schemaErr has rejected any record of a publish with the result err.
func (p *Publication) failedForSchema(err error) bool {
	if p.schemaErr == nil {
		return false
	}
	rejected := func(o RecordOutcome) bool { return errors.Is(o.Err, p.schemaErr) }
	return errors.Is(err, p.schemaErr) || slices.ContainsFunc(p.Outcomes, rejected)
}

func (p *Publication) countSuccess(m *metrics) {
	if p.mode == OnCommit {
		m.publishOK.Inc()
	} else {
		m.publishAccepted.Inc()
	}
	if stored := int64(p.storedRecords()); stored > 0 {
		p.Shard.countPublished(stored, int64(p.Bytes)*stored/int64(p.Records))
	}
}

func (p *Publication) countFailure(m *metrics, err error) {
	kind := errcode.Of(err)
	if p.detached {
		m.ackedDropped.WithLabelValues(kind.String()).Inc()
	}
	switch {
	case p.mode == FireAndForget:
		m.publishDropped.Inc()
	case kind == errcode.NotLeader:
		m.publishNotOwner.Inc()
	default:
		m.publishError.Inc()
	}
}

// sequenceError returns an error if p reused an earlier batch's sequence number for different records.
func (p *Publication) sequenceError() error {
	if p.reused {
		return &SequenceError{Reason: errcode.SequenceReused}
	}
	return nil
}

// Route returns the partition for a native publish with the given key. Publishes without a key go to partition 0.
func Route(t *metadata.Topic, key []byte, hasKey bool) int32 {
	n := len(t.Partitions)
	switch {
	case !hasKey || n <= 1:
		return 0
	case t.Routing == metadata.RoutingJumpHash:
		return int32(routing.Jump(key, uint32(n)))
	case t.Routing == metadata.RoutingHashTag:
		return int32(routing.HashTag(key, uint32(n)))
	default:
		return int32(routing.Modulo(key, uint32(n)))
	}
}
