package queue

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/sorted"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
)

// The leader of a queue's shard copies its dead letters to the dead-letter topic (KIP-1191). A dead letter is committed
// before it is copied, and is marked as copied only after the copy is committed. The next leader continues with those
// that are not marked, so each is copied at least once.

const (
	copyWorkers     = 4
	maxQueuedCopies = 1024 // groups; the periodic check finds any others
	maxCopyRecords  = 1000
	maxCopyBytes    = 512 << 10 // of a batch with more than one record
	errorHeaders    = "__dlq.errors."
)

// Copy is a batch for the dead-letter topic of a queue.
type Copy struct {
	Source ids.ShardID
	Group  string
	Target ids.ShardID
	Batch  []byte
}

// copier copies the dead letters of one group.
type copier struct {
	g *group
	// Stored state.
	copiedTo string // the encodeTarget of the copied dead letters
	// hasKafkaReader is set once a caller with Read on the Kafka group of this name has polled or moved the queue.
	hasKafkaReader bool

	running bool  // a pass is in Service.copies, or a worker has it
	problem error // of the latest pass
}

// delete queues tombstones for the stored state.
func (c *copier) delete() {
	if c.copiedTo != "" {
		c.g.put(copyTargetRecord, 0, nil)
	}
	if c.hasKafkaReader {
		c.g.put(kafkaReaderRecord, 0, nil)
	}
}

// backlog returns the number of dead letters that await their copy, and what keeps them from it.
func (c *copier) backlog() (uncopied int, problem error) {
	dead := &c.g.dead
	switch target, err := c.target(); {
	case isMissing(err):
		return dead.Len(), err
	case errors.Is(err, errNoKafkaReader) && dead.uncopied.Len() == 0:
		// The queue may have nothing to do with that group.
	case target.Topic != nil || err != nil:
		return dead.uncopied.Len(), cmp.Or(err, c.problem)
	}
	return 0, nil
}

func (c *copier) noteDeadLetter() {
	if c.problem == nil { // otherwise the periodic check tries again
		c.schedule()
	}
}

// target returns the dead-letter topic in the current metadata.
func (c *copier) target() (metadata.DeadLetterTarget, error) {
	target, err := c.g.m.s.opts.DeadLetterTarget(c.g.m.s.opts.Image(), c.g.m.topic, c.g.name)
	// Anyone who controls a topic can name a queue after another team's Kafka group.
	if target.OfKafkaGroup && !c.hasKafkaReader {
		return metadata.DeadLetterTarget{}, errNoKafkaReader
	}
	return target, err
}

var errNoKafkaReader = errcode.New(errcode.UnauthorizedGroup, "that of the Kafka group with this name applies only "+
	"once a user with Read on that group has polled the queue; choose one with felixctl queue set --dead-letter-topic")

// noteReader stores that the queue belongs to the Kafka group of its name, if a caller may read that group.
func (c *copier) noteReader(readsKafkaGroup bool) {
	if readsKafkaGroup && !c.hasKafkaReader {
		c.hasKafkaReader = true
		c.g.put(kafkaReaderRecord, 0, []byte{1})
		c.schedule()
	}
}

// isMissing reports whether err, from copier.target, means that the dead-letter topic is gone with its copies.
func isMissing(err error) bool { return errcode.Of(err) == errcode.UnknownShard }

func encodeTarget(t metadata.DeadLetterTarget) string {
	return string(appendBool(bytes.Clone(t.Topic.ID[:]), t.CopyRecord))
}

// updateTarget returns the dead-letter topic. If that has changed or was created again, it lacks the earlier copies, so
// all dead letters have to be copied again.
func (c *copier) updateTarget() metadata.DeadLetterTarget {
	target, _ := c.target() // status reports the error
	// Without a usable topic the marks stay, because the same topic may become usable again with all its copies.
	if target.Topic == nil || encodeTarget(target) == c.copiedTo || c.keepMarks(target) {
		return target
	}
	sorted.CloneMap(c.g.dead.Map).Scan(func(_ ids.Offset, l DeadLetter) bool {
		if l.Copied {
			l.Copied = false
			c.g.putDeadLetter(l)
			c.g.m.split()
		}
		return true
	})
	c.copiedTo = encodeTarget(target) // last, so that the next leader repeats an interrupted change
	c.g.put(copyTargetRecord, 0, []byte(c.copiedTo))
	return target
}

// keepMarks reports whether the dead letters that the source had copied still count as copied, now that target is
// the dead-letter topic here.
func (c *copier) keepMarks(target metadata.DeadLetterTarget) bool {
	if c.g.source.follows() {
		return true
	}
	// A mirrored dead-letter topic has the source's copies. Any other topic needs its own.
	if c.g.m.topic.Mirror == nil || c.copiedTo != "" || target.Topic.Mirror == nil {
		return false
	}
	c.copiedTo = encodeTarget(target)
	c.g.put(copyTargetRecord, 0, []byte(c.copiedTo))
	return true
}

// targetShard returns the shard of a dead-letter topic that receives the copies from source, as Kafka chooses it.
func targetShard(t *metadata.Topic, source ids.ShardID) ids.ShardID {
	return t.Shard(source.Partition % int32(len(t.Partitions)))
}

// schedule passes the group to a worker if it has dead letters to copy.
func (c *copier) schedule() {
	// Two passes would copy the same dead letters. The running pass looks for new ones when it ends.
	// The source of a mirror copies its own.
	if c.running || c.g.source.follows() {
		return
	}
	// In both of the following cases, a pass would end at once and schedule itself again, forever.
	if c.g.dead.uncopied.Len() == 0 {
		c.problem = nil
		return
	}
	if target, _ := c.target(); target.Topic == nil { // status reports the error
		c.problem = nil
		return
	}
	select {
	case c.g.m.s.copies <- &copyPass{g: c.g}:
		c.running = true
	default:
	}
}

// copyPass copies the dead letters of a group in offset order.
type copyPass struct {
	g       *group
	next    ids.Offset
	problem error
}

func (s *Service) runCopies(ctx context.Context) {
	for {
		select {
		case pass := <-s.copies:
			pass.run(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// run copies a batch, and then lets other groups have a turn.
func (p *copyPass) run(ctx context.Context) {
	for p.step(ctx) {
		select {
		case p.g.m.s.copies <- p:
			return
		default:
		}
	}
	_ = p.g.update(func() { // after an error the group is no longer in use
		p.g.copier.running, p.g.copier.problem = false, p.problem
		// After a failure the periodic check tries again, so that an unavailable topic causes no busy loop.
		if p.problem == nil {
			p.g.copier.schedule() // jobs below p.next may have failed meanwhile
		}
	})
}

// step reports whether the pass should continue.
func (p *copyPass) step(ctx context.Context) bool {
	g, s := p.g, p.g.m.s
	target, letters, err := p.pending()
	if err != nil {
		p.problem = err
	}
	// The topic may have been deleted, or removed from the settings, since the pass was scheduled.
	if err != nil || len(letters) == 0 || target.Topic == nil {
		return false
	}
	b := newCopyBatch(g, target, letters)
	err = b.send(ctx)
	letters = letters[:b.count]
	if err == nil {
		s.metrics.copied.Add(float64(len(letters)))
		err = g.update(func() { g.copier.markCopied(target, letters) })
	}
	switch name := target.Topic.FullName(); {
	case errcode.Of(err) == errcode.BatchTooLarge && len(letters) > 0:
		// The pass continues, so that this dead letter does not block the later ones. It stays unmarked, and the
		// periodic check tries it again.
		p.problem = fmt.Errorf("dead letter %d:%d is too large for %s: raise its max.message.bytes",
			g.m.shard.Partition, letters[0].Offset, name)
	case err != nil:
		p.problem = fmt.Errorf("cannot copy to %s, and will try again: %s", name, errcode.ClientMessage(err))
		return false
	}
	p.next = letters[len(letters)-1].Offset + 1
	return true
}

// pending returns the next dead letters to copy, once they are committed.
func (p *copyPass) pending() (target metadata.DeadLetterTarget, letters []FailedJob, _ error) {
	var committed <-chan error
	err := p.g.update(func() {
		target = p.g.copier.updateTarget()
		p.g.dead.uncopied.Ascend(p.next, func(offset ids.Offset) bool {
			l, _ := p.g.dead.Get(offset)
			f := p.g.failures.of(offset)
			letters = append(letters, FailedJob{l, f})
			return len(letters) < maxCopyRecords
		})
		committed = p.g.m.commitResult()
	})
	if err == nil {
		// If a crash undid a dead letter that was already copied, its job could still succeed afterwards.
		err = <-committed
	}
	if err != nil {
		return target, nil, errors.New(errcode.ClientMessage(err))
	}
	return target, letters, nil
}

func (c *copier) markCopied(target metadata.DeadLetterTarget, letters []FailedJob) {
	if encodeTarget(target) != c.copiedTo {
		return // changed during the copy
	}
	// SQS moves a message to its dead-letter queue. A copy without the record's contents cannot replace it.
	moves := target.CopyRecord && metadata.QueueConfig(c.g.m.s.opts.Image(), c.g.m.topic, c.g.name).IsSQS()
	for _, l := range letters {
		switch current, ok := c.g.dead.Get(l.Offset); {
		case !ok || current != l.DeadLetter:
			// It has been discarded, or has failed again after a redrive, which needs a copy of its own.
		case moves:
			c.g.discard(l.Offset)
		default:
			current.Copied = true
			c.g.putDeadLetter(current)
		}
	}
}

// copyBatch builds a batch from as many of its letters as fit, but at least one.
type copyBatch struct {
	g       *group
	target  metadata.DeadLetterTarget
	letters []FailedJob // shortened when the batch is full
	count   int         // of the letters in the batch
	builder *recordbatch.Builder
}

func newCopyBatch(g *group, target metadata.DeadLetterTarget, letters []FailedJob) *copyBatch {
	builder := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
	return &copyBatch{g: g, target: target, letters: letters, builder: builder}
}

func (b *copyBatch) done() bool { return b.count == len(b.letters) }

func (b *copyBatch) send(ctx context.Context) error {
	m, topic := b.g.m, b.target.Topic
	for !b.done() {
		if !b.target.CopyRecord {
			b.add(new(recordbatch.Record))
		} else if err := b.read(ctx); err != nil {
			return err
		}
	}
	batch, err := b.builder.Build()
	limit := int(topic.Config.MaxMessageBytes)
	// The original may have fit only because it was compressed. A batch that fits stays as it is, because compression
	// can also make it larger.
	if err == nil && len(batch) > limit {
		batch, err = recordbatch.Recompress(nil, batch,
			recordbatch.RecompressOptions{Codec: recordbatch.CodecGzip, MaxDecodedBytes: len(batch)})
	}
	switch {
	case err != nil:
		return err
	case len(batch) > limit:
		return recordbatch.ErrTooLarge
	}
	m.s.opts.Memory.Charge(int64(len(batch)))
	defer m.s.opts.Memory.Release(int64(len(batch)))
	return m.s.opts.Publish(ctx, Copy{Source: m.shard, Group: b.g.name, Target: targetShard(topic, m.shard), Batch: batch})
}

// read adds the next letter, and the others that are in the same batch of the stream.
func (b *copyBatch) read(ctx context.Context) error {
	offset := b.letters[b.count].Offset
	if offset >= b.g.m.bounds().HighWatermark {
		// A new leader may not know yet that the record is committed. That must not be mistaken for its deletion.
		return errcode.New(errcode.NotReady, "the record is not readable yet")
	}
	chunks, _, err := b.g.m.stream.Term().Reader(replica.ReadOptions{}).ReadCommitted(ctx, offset, 1, true, nil)
	defer func() {
		for _, c := range chunks {
			c.Ref.Release()
		}
	}()
	switch {
	case isTrimmed(err):
		// Retention has deleted the record, so it is copied with only the error headers.
	case err != nil:
		return err
	case len(chunks) > 0:
		// If compaction has removed the record's batch, this is a later one, or there is no chunk at all.
		h, batch, _, err := recordbatch.Next(chunks[0].Data)
		if err != nil {
			return err
		}
		b.addRecords(batch)
		offset = max(offset, ids.Offset(h.LastOffset()))
	}
	b.addMissing(offset + 1)
	return nil
}

// addRecords ignores decoding errors, because they are permanent.
func (b *copyBatch) addRecords(batch []byte) {
	r, err := recordbatch.NewRecordReader(batch, b.g.m.s.opts.MaxDecodedBytes)
	if err != nil {
		return
	}
	defer r.Close()
	for !b.done() && r.Next() {
		offset := ids.Offset(r.Record.Offset)
		// Compaction may have removed the records of letters that precede this record in the batch.
		b.addMissing(offset)
		if !b.done() && b.letters[b.count].Offset == offset {
			b.add(&r.Record)
		}
	}
}

// addMissing adds the letters below end, whose records were deleted or cannot be decoded, with only the error headers.
func (b *copyBatch) addMissing(end ids.Offset) {
	for !b.done() && b.letters[b.count].Offset < end {
		b.add(new(recordbatch.Record))
	}
}

// add adds r as the copy of the next letter, or ends the batch if it is full.
func (b *copyBatch) add(r *recordbatch.Record) {
	const overheadBytes = 2 << 10 // more than the batch header and the error headers without the failure
	m, l := b.g.m, b.letters[b.count]
	size := b.builder.Size() + r.Size() + overheadBytes + len(l.Failure.Text)
	// The size is an overestimate and ignores compression, so the first record is always tried.
	if b.count > 0 && size > min(maxCopyBytes, int(b.target.Topic.Config.MaxMessageBytes)) {
		b.letters = b.letters[:b.count]
		return
	}
	var headers []recordbatch.RecordHeader
	original := r.Headers()
	for h, ok := original.Next(); ok; h, ok = original.Next() {
		// The server would act on its own headers again in the dead-letter topic.
		own := string(h.Key) == recordbatch.DeliverAtHeader || string(h.Key) == recordbatch.CommitHeader
		// A record that comes from another dead-letter topic has error headers already. Those of this failure replace
		// them.
		if !own && !bytes.HasPrefix(h.Key, []byte(errorHeaders)) {
			headers = append(headers, h)
		}
	}
	for _, h := range [][2]string{
		{"topic", m.topic.FullName()},
		{"partition", strconv.Itoa(int(m.shard.Partition))},
		{"offset", strconv.FormatInt(int64(l.Offset), 10)},
		{"group", b.g.name},
		{"delivery.count", strconv.Itoa(int(l.Attempts))},
		{"message", reasons[l.Reason].message},
	} {
		headers = append(headers, recordbatch.RecordHeader{Key: []byte(errorHeaders + h[0]), Value: []byte(h[1])})
	}
	if text := l.Failure.Text; text != "" {
		headers = append(headers, recordbatch.RecordHeader{Key: []byte(errorHeaders + "detail"), Value: []byte(text)})
	}
	// With the original timestamp, retention could delete the copy together with the record.
	b.builder.Append(m.s.opts.LatestNow().UnixMilli(), r.Key, r.Value, headers...)
	b.count++
}
