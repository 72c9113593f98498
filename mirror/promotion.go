package mirror

import (
	"cmp"
	"context"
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

// promotion holds the ends of the promoting topics, and the earliest snapshot since which they have not moved.
type promotion struct {
	ends  map[topicPartition]ids.Offset
	since time.Time
}

// observe returns what the promotion of topics waits for after snap has applied, or "" if it can complete.
func (p *promotion) observe(
	snap *sourceSnapshot, topics []*metadata.Topic, shards map[ids.ShardID]shardStatus,
) (waitingFor string) {
	ends := map[topicPartition]ids.Offset{}
	for _, t := range topics {
		for i := range int32(len(t.Partitions)) {
			tp := topicPartition{t.FullName(), i}
			end, read := snap.ends[tp]
			stable, stableRead := snap.stable[tp]
			before, seen := p.ends[tp]
			switch ends[tp] = end; {
			case !read || !stableRead:
				waitingFor = cmp.Or(waitingFor, fmt.Sprintf("the end of %v is not known yet", tp))
			case shards[t.Shard(i)].End != end || seen && before != end:
				waitingFor = fmt.Sprintf("%v is still being written on the source: stop or move its producers", tp)
			case stable != end:
				waitingFor = fmt.Sprintf("%v has an open transaction on the source", tp)
			}
		}
	}
	if waitingFor != "" || !maps.Equal(ends, p.ends) {
		p.ends, p.since = ends, snap.read
		// A slow reading proves nothing about the time before it reached the ends.
		if earliest := snap.endsRead.Add(-quietSlack); p.since.Before(earliest) {
			p.since = earliest
		}
	}
	if waitingFor == "" && snap.read.Sub(p.since) < quietTime {
		return fmt.Sprintf("everything is copied; checking that the source stays idle for %v", quietTime)
	}
	return waitingFor
}

// promote completes the promotion of m if it can. snap has just applied.
func (t *tracker) promote(
	ctx context.Context, m *metadata.Mirror, control *client, r *round, snap *sourceSnapshot,
	shards map[ids.ShardID]shardStatus,
) (waitingFor string) {
	all, status := m.TopicsIn(t.opts.Controller.Image()), t.current()
	topics := slices.DeleteFunc(slices.Clone(all), func(t *metadata.Topic) bool { return !isPromoting(t) })
	if waitingFor := r.promotion.observe(snap, topics, shards); waitingFor != "" {
		return waitingFor
	}
	// The source has gone on since the check that preceded the promotion.
	stop := mirrortypes.Stop{LeftOut: m.LeftOut}
	for i := 0; !m.Cutover.PromoteAll && i < len(topics); i++ {
		stop.Topics = append(stop.Topics, topics[i].FullName())
	}
	check := checkStop(m, all, status, shards, stop, t.opts.Now())
	if i := slices.IndexFunc(check.Findings, func(f mirrortypes.MirrorFinding) bool { return f.Blocks }); i >= 0 {
		return check.Findings[i].Text
	}
	// The schemas are read after the records, so none that a record refers to is missing.
	if m.Registry.URL != "" {
		t.update(func(s *trackerStatus) { s.Promotion = "copying the schemas" })
		if err := t.copySchemas(ctx, m, control.confirmCluster); err != nil {
			return "the schemas cannot be copied: " + err.Error()
		}
		// That may have taken long, so the ends must be read once more.
		if t.opts.Now().Sub(snap.read) > quietTime && !r.schemasCopied.After(r.promotion.since) {
			r.schemasCopied = t.opts.Now()
			return "checking the source once more"
		}
	}
	cmd := metadata.EndPromotion{Name: m.Name, Observed: m.Cutover}
	for _, topic := range topics {
		cmd.Complete = append(cmd.Complete, topic.ID)
	}
	for _, topic := range all {
		name := topic.FullName()
		if m.Cutover.PromoteAll && slices.Contains(status.Deleted, name) && !slices.Contains(m.LeftOut, name) {
			cmd.Deleted = append(cmd.Deleted, topic.ID)
		}
	}
	if err := t.opts.propose(ctx, cmd); err != nil {
		return "the promotion cannot be stored: " + err.Error()
	}
	t.logger.Info("promoted topics", zap.Int("topics", len(topics)))
	return ""
}

// expirePromotion returns the promoting topics to mirroring if their time is up, or if none is left.
func (t *tracker) expirePromotion(ctx context.Context, m *metadata.Mirror) {
	deadline := m.Cutover.PromoteByMs
	if deadline == 0 {
		return
	}
	mayStop := func(t *metadata.Topic) bool {
		return isPromoting(t) || m.Cutover.PromoteAll && t.InMirrorState(metadata.MirrorFailed)
	}
	if t.opts.Now().UnixMilli() < deadline && slices.ContainsFunc(m.TopicsIn(t.opts.Controller.Image()), mayStop) {
		return
	}
	waitingFor := t.current().Promotion
	if t.opts.propose(ctx, metadata.EndPromotion{Name: m.Name, Observed: m.Cutover}) == nil {
		t.logger.Warn("abandoned a promotion; its topics are read-only again", zap.String("waiting_for", waitingFor))
	}
}

// watchPromoted lists the promoted topics that have grown on the source. Nothing can stop its producers from here.
// It returns a description of each partition that it could not check.
func (t *tracker) watchPromoted(
	ctx context.Context, control *client, topics []*metadata.Topic, found map[string]bool,
) (unwatched []string) {
	watched := func(t *metadata.Topic) bool { return wasPromoted(t) && found[t.FullName()] }
	partitions := partitionsOf(topics, watched)
	ends, _ := listOffsets(ctx, control, latestOffset, partitions) // the source may be gone
	for _, tp := range partitions {
		if _, read := ends[tp]; !read {
			unwatched = append(unwatched,
				fmt.Sprintf("%v: it is unavailable on the source, and may have been written there after the promotion", tp))
		}
	}
	before := t.current().WrittenLater
	var written []string
	for _, topic := range topics {
		name := topic.FullName()
		grown := wasPromoted(topic) && slices.Contains(before, name)
		for p, s := range topic.Mirror.Shards {
			end := ends[topicPartition{name, int32(p)}]
			grown = grown || wasPromoted(topic) && (end > s.Stop || len(s.Aborted) > 0)
		}
		if !grown {
			continue
		}
		if written = append(written, name); !slices.Contains(before, name) {
			t.logger.Error("a promoted topic was written on the source, and those records are not here: move its producers",
				zap.String("topic", name))
		}
	}
	t.update(func(s *trackerStatus) { s.WrittenLater = written })
	return unwatched
}
