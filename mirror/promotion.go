package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/mirrortypes"
)

const (
	// quietTime is how long the source's ends must stay the same before a promotion completes.
	quietTime = 10 * time.Second
	// quietSlack is how much of quietTime may have passed before the first of those ends arrived. quietTime is a multiple
	// of trackInterval, so without it every promotion would keep the producers waiting for another round.
	quietSlack = time.Second
)

// promotion holds the ends of the promoting topics on the source, and the time since which they have not moved.
type promotion struct {
	ends  map[topicPartition]ids.Offset
	since time.Time
}

// observe records the source's ends from snap, whose group offsets have just been stored. It returns nil if all records
// of topics are copied, no transaction is open, and the source has been idle for quietTime. Otherwise the error
// describes what the promotion waits for.
func (p *promotion) observe(
	snap *sourceSnapshot, topics []*metadata.Topic, shards map[ids.ShardID]shardStatus,
) error {
	ends := map[topicPartition]ids.Offset{}
	var obstacle error
	for _, t := range topics {
		for i := range int32(len(t.Partitions)) {
			tp := topicPartition{t.FullName(), i}
			_, hasEnd := snap.ends[tp]
			end, ticks := snap.writesEnd(tp)
			stable, hasStable := snap.stable[tp]
			previous, hasPrevious := p.ends[tp]
			ends[tp] = end
			movedSincePrevious := hasPrevious && previous != end
			// snap has applied, so the copy has reached end. If it is longer, the source has grown since snap was read.
			// The scan for ticks has covered those records.
			movedSinceSnap := !ticks && shards[t.Shard(i)].End != end
			switch {
			case !hasEnd || !hasStable:
				// The next reading usually resolves this, so it must not hide an obstacle that needs the operator.
				if obstacle == nil {
					obstacle = fmt.Errorf("the end of %v is not known yet", tp)
				}
			case movedSincePrevious || movedSinceSnap:
				obstacle = fmt.Errorf("%v is still being written on the source: stop or move its producers", tp)
			case stable < end, stable > end && !ticks:
				// The stop would abort a transaction that the source may yet commit.
				obstacle = fmt.Errorf("%v has an open transaction on the source", tp)
			}
		}
	}
	// Without an obstacle, the ends differ in the first reading, and if a topic or partition has joined or left.
	if obstacle != nil || !maps.Equal(ends, p.ends) {
		p.restart(snap, ends)
	}
	if obstacle != nil {
		return obstacle
	}
	if snap.read.Sub(p.since) < quietTime {
		return fmt.Errorf("everything is copied; checking that the source stays idle for %v", quietTime)
	}
	return nil
}

// restart begins the idle time anew, with the ends that snap has found.
func (p *promotion) restart(snap *sourceSnapshot, ends map[topicPartition]ids.Offset) {
	p.ends, p.since = ends, snap.read
	// A slow reading proves nothing about the time before it reached the ends.
	if earliest := snap.endsRead.Add(-quietSlack); p.since.Before(earliest) {
		p.since = earliest
	}
}

// promote completes the promotion of m, or returns what it waits for. snap has just applied.
func (t *tracker) promote(
	ctx context.Context, m *metadata.Mirror, control *client, r *round, snap *sourceSnapshot,
	shards map[ids.ShardID]shardStatus,
) error {
	all, status := m.TopicsIn(t.opts.Controller.Image()), t.current()
	promoting := slices.DeleteFunc(slices.Clone(all), func(t *metadata.Topic) bool { return !isPromoting(t) })
	t.scanTicks(ctx, control, r, snap, promoting, laterEnds(snap, promoting, shards))
	if err := r.promotion.observe(snap, promoting, shards); err != nil {
		return err
	}
	// Repeat the check that preceded the promotion. Since then, a topic may have appeared that cannot be copied.
	latest := cmp.Or(t.opts.Controller.Image().Mirror(m.Name), m) // the reservations of m may be outdated
	for _, finding := range checkStop(latest, all, status, shards, requestedStop(m, promoting), t.opts.Now()).Findings {
		if finding.Blocks {
			return errors.New(finding.Text)
		}
	}
	if err := cmp.Or(r.queueSettings.err, r.groupSettings.err); err != nil {
		return err
	}
	if m.Registry.URL != "" {
		if err := t.copyLastSchemas(ctx, m, control, r, snap); err != nil {
			return err
		}
	}
	if err := t.copyLastSchedules(ctx, m, control, r, snap, promoting); err != nil {
		return err
	}
	if err := t.opts.propose(ctx, completion(m, all, status.Deleted)); err != nil {
		return fmt.Errorf("the promotion cannot be stored: %w", err)
	}
	t.logger.Info("promoted topics", zap.Int("topics", len(promoting)))
	return nil
}

// laterEnds returns the ends in snap, or those of the copies where they are longer.
func laterEnds(
	snap *sourceSnapshot, topics []*metadata.Topic, shards map[ids.ShardID]shardStatus,
) map[topicPartition]ids.Offset {
	ends := maps.Clone(snap.ends)
	for _, t := range topics {
		for p := range int32(len(t.Partitions)) {
			tp := topicPartition{t.FullName(), p}
			if end, known := ends[tp]; known {
				ends[tp] = max(end, shards[t.Shard(p)].End)
			}
		}
	}
	return ends
}

// requestedStop describes the running promotion of m as its request did.
func requestedStop(m *metadata.Mirror, promoting []*metadata.Topic) mirrortypes.Stop {
	stop := mirrortypes.Stop{LeftOut: m.LeftOut}
	if m.Cutover.PromoteAll {
		return stop // without names, the check also covers the topics that have failed or have no copy
	}
	for _, topic := range promoting {
		stop.Topics = append(stop.Topics, topic.FullName())
	}
	return stop
}

// copyLastSchemas copies the schemas after the records in snap, so that none that a record refers to is missing. It
// returns what the promotion waits for, or nil.
func (t *tracker) copyLastSchemas(
	ctx context.Context, m *metadata.Mirror, control *client, r *round, snap *sourceSnapshot,
) error {
	// No record has arrived since a copy in this idle time. Repeating a slow copy would keep the promotion from ending.
	if r.schemasCopied.After(r.promotion.since) {
		return nil
	}
	t.update(func(s *trackerStatus) { s.Promotion = copyingSchemas })
	if err := t.copySchemas(ctx, m, control.confirmCluster); err != nil {
		return fmt.Errorf("the schemas cannot be copied: %w", err)
	}
	if missing := t.current().SchemasMissing; len(missing) > 0 {
		return errors.New(explainMissingSchemas(m, missing))
	}
	// A producer may have written during a slow copy, so the ends must be read again.
	if t.opts.Now().Sub(snap.read) > quietTime {
		r.schemasCopied = t.opts.Now()
		return errors.New("checking the source once more")
	}
	return nil
}

// copyLastSchedules copies the schedules of the promoting topics once more, because a change of a schedule does not end
// the source's idle time. It returns what the promotion waits for, or nil.
func (t *tracker) copyLastSchedules(
	ctx context.Context, m *metadata.Mirror, control *client, r *round, snap *sourceSnapshot, promoting []*metadata.Topic,
) error {
	// Repeating a slow copy would keep the promotion from ending.
	if r.schedulesCopied.After(r.promotion.since) {
		return nil
	}
	started := t.opts.Now()
	kept := slices.DeleteFunc(slices.Clone(promoting), func(t *metadata.Topic) bool { return t.Mirror.NoSchedules })
	if err := t.copySchedules(ctx, m, control, kept); err != nil {
		return fmt.Errorf("%w; to do without them, promote with --no-schedules", err)
	}
	// A producer may have written during a slow copy, so the ends must be read again.
	if now := t.opts.Now(); now.Sub(started) > quietSlack && now.Sub(snap.read) > quietTime {
		r.schedulesCopied = now
		return errors.New("checking the source once more")
	}
	return nil
}

// completion returns the command that stops the promoting ones among topics. deleted is trackerStatus.Deleted. The
// controller rejects the command if a topic of the promotion has appeared or failed since topics was read.
func completion(m *metadata.Mirror, topics []*metadata.Topic, deleted []string) metadata.EndPromotion {
	cmd := metadata.EndPromotion{Name: m.Name, Observed: m.Cutover}
	for _, topic := range topics {
		if isPromoting(topic) {
			cmd.Complete = append(cmd.Complete, topic.ID)
		}
		// A topic that the source has deleted has no records to wait for, so a promotion of all topics stops it too.
		name := topic.FullName()
		included := m.Cutover.PromoteAll && !slices.Contains(m.LeftOut, name)
		if included && slices.Contains(deleted, name) {
			cmd.Deleted = append(cmd.Deleted, topic.ID)
		}
	}
	return cmd
}

// expirePromotion returns the promoting topics to mirroring if their time is up, or if none is left.
func (t *tracker) expirePromotion(ctx context.Context, m *metadata.Mirror) {
	deadline := m.Cutover.PromoteByMs
	if deadline == 0 {
		return // no promotion is running
	}
	// A promotion of all topics may yet stop a failed topic, if the source has deleted it.
	mayStop := func(t *metadata.Topic) bool {
		return isPromoting(t) || m.Cutover.PromoteAll && t.InMirrorState(metadata.MirrorFailed)
	}
	hasTime := t.opts.Now().UnixMilli() < deadline
	if hasTime && slices.ContainsFunc(m.TopicsIn(t.opts.Controller.Image()), mayStop) {
		return
	}
	waitingFor := t.current().Promotion
	if err := t.opts.propose(ctx, metadata.EndPromotion{Name: m.Name, Observed: m.Cutover}); err != nil {
		return // the next call repeats it, unless the promotion has ended meanwhile
	}
	t.logger.Warn("abandoned a promotion; its topics are read-only again", zap.String("waiting_for", waitingFor))
}

// watchPromoted lists the promoted topics that were written on the source. Nothing can stop its producers from here.
// It returns a description of each partition that it could not check.
func (t *tracker) watchPromoted(
	ctx context.Context, control *client, r *round, topics []*metadata.Topic, found map[string]bool,
) (unwatched []string) {
	// If the source has created a topic again, its offsets are unrelated to the stop offsets.
	watched := func(t *metadata.Topic) bool { return wasPromoted(t) && found[t.FullName()] }
	partitions := partitionsOf(topics, watched)
	ends, _ := listOffsets(ctx, control, latestOffset, partitions) // the source may be gone
	if !r.foreignSource {
		var unread []topicPartition
		ends, unread = r.ticks.advance(ctx, control, topics, ends, t.opts.MaxBatchBytes)
		for _, tp := range unread {
			delete(ends, tp)
		}
	}
	for _, tp := range partitions {
		if _, read := ends[tp]; !read {
			unwatched = append(unwatched,
				fmt.Sprintf("%v: it is unavailable on the source, and may have been written there after the promotion", tp))
		}
	}
	reported := t.current().WrittenLater
	var written []string
	for _, topic := range topics {
		name := topic.FullName()
		switch {
		case !wasPromoted(topic):
			// This also ends the alert for a topic that was deleted here and is being copied anew.
		case slices.Contains(reported, name):
			// The records are still missing, even if the source no longer reports its end.
			written = append(written, name)
		case wasWrittenLater(topic, ends):
			written = append(written, name)
			t.logger.Error("a promoted topic was written on the source, and those records are not here: move its producers",
				zap.String("topic", name))
		}
	}
	t.update(func(s *trackerStatus) { s.WrittenLater = written })
	return unwatched
}

// wasWrittenLater reports whether the source has records that a promoted topic lacks. ends may omit partitions.
func wasWrittenLater(topic *metadata.Topic, ends map[topicPartition]ids.Offset) bool {
	for p, shard := range topic.Mirror.Shards {
		if ends[topicPartition{topic.FullName(), int32(p)}] > shard.Stop {
			return true
		}
		// No transaction was open in the promotion's last reading, so one that the stop has aborted began later. Its
		// marker takes an offset here, which can hide that the source has grown.
		if len(shard.Aborted) > 0 {
			return true
		}
	}
	return false
}
