package action

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/logpos"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/queuetypes"
)

// Queue is the Planner of a seek or a deletion of one queue.
type Queue struct {
	*Planner
	topic *metadata.Topic
	group string
}

// String names the queue in messages.
func (q Queue) String() string {
	return fmt.Sprintf("queue group %q of %s", q.group, q.topic.FullName())
}

// Queue returns the planner for the queue of a stream that req names.
func (x *Planner) Queue(namespace, stream string, req *apitypes.QueueRequest) (q Queue, err error) {
	q = Queue{Planner: x, group: req.Group}
	q.topic, err = x.SeenTopic(namespace, stream, req.TopicID)
	if err == nil && !q.topic.Durable {
		err = badRequest("the stream is in memory only; a queue requires a durable stream")
	}
	return q, err
}

// total adds up the shards of a queue. Its Position is NoOffset if none has the queue.
func total(states []ShardState) queuetypes.Tally {
	sum := queuetypes.Tally{Position: ids.NoOffset}
	for _, s := range states {
		for _, q := range s.Queues {
			sum.Add(q.Tally)
		}
	}
	return sum
}

// inUse returns why workers may be using the queue, or "".
func (q Queue) inUse(claimed int64) string {
	const remedy = ": stop its workers first"
	if claimed > 0 {
		return fmt.Sprintf("%s has %s%s", q, units.CountNoun(claimed, "claimed job"), remedy)
	}
	var consumers int
	err := q.withKafka(q.Context, func(ctx context.Context, k *kafka.Client) (err error) {
		consumers, err = k.ShareConsumers(ctx, q.group, q.topic.FullName())
		return err
	})
	switch {
	case consumers > 0:
		return fmt.Sprintf("%s has %s%s", q, units.CountNoun(consumers, "share consumer"), remedy)
	case err != nil && !errors.Is(err, errNoKafka):
		return fmt.Sprintf("%s may have share consumers (%v)", q, err)
	}
	return ""
}

// Seek moves or creates the queue.
func (q Queue) Seek(req *apitypes.SeekRequest) (out apitypes.Seek, _ error) {
	out.DryRun = q.DryRun
	changes, err := q.planSeek(req, &out)
	if err != nil || out.DryRun {
		return out, err
	}
	if err := permit(&out.Effect, req.UnfinishedJobs, req.Force); err != nil {
		return out, err
	}
	if exceeds(out.RepeatedJobs, req.RepeatedJobs) {
		return out, unconfirmed(&out.Effect)
	}
	return out, q.apply(changes)
}

// planSeek completes out, and returns the changes that have this effect.
func (q Queue) planSeek(req *apitypes.SeekRequest, out *apitypes.Seek) (changes []ShardChange, _ error) {
	queries, err := selectShards(q.topic, req.Selection, ShardQuery{Queue: q.group, CountTime: countTime})
	if err != nil {
		return nil, badRequest("%v", err) // a status of 404 would stand for a missing topic
	}
	states, err := q.inspect(queries)
	if err != nil {
		return nil, err
	}
	out.Request.Offsets = map[int32]int64{}
	for i, s := range states {
		p := queries[i].Shard.Partition
		row := apitypes.MovedPartition{
			Topic: q.topic.FullName(), Partition: p, Old: int64(total(states[i : i+1]).Position), New: int64(s.Offset),
			Start: int64(s.Start), End: int64(s.End),
		}
		if _, exact := req.Offsets[p]; s.Requested != s.Offset && exact {
			return nil, Changed("the offset in partition %d must be between %d and %d", p, s.Start, s.End)
		} else if s.Requested != s.Offset {
			row.Note = "limited to the log range"
		}
		out.Partitions, out.Request.Offsets[p] = append(out.Partitions, row), row.New
		changes = append(changes, ShardChange{
			Kind: QueueSeek, Shard: queries[i].Shard, Offset: s.Offset, Queue: q.group, User: q.Identity.Owner().User,
			ReadsKafkaGroup: q.Identity.Grants.AllowedKafka(auth.KafkaRead, auth.KafkaGroupObject, q.group),
		})
	}
	moved := total(states)
	others, err := q.inspectOthers(out.Request.Offsets)
	switch {
	case err != nil: // the queue must remain movable in the partitions that are available
		out.InUse = fmt.Sprintf("%s may have claimed jobs (%v)", q, err)
	case others.Retired: // its workers would still fail on the other partitions
		return nil, badRequest("%s was deleted, so every partition needs a position", q)
	default:
		out.InUse = q.inUse(moved.Claimed + others.Claimed)
	}
	if err == nil && max(moved.Position, others.Position) == ids.NoOffset {
		out.Warnings = append(out.Warnings, q.String()+" does not exist, so this creates it")
	}
	out.UnfinishedJobs, out.RepeatedJobs = moved.Unfinished, moved.Finished
	out.RedrivenJobs, out.DelayedJobs = moved.Redriven, moved.Delayed
	out.Summary = fmt.Sprintf("move %s to %s%s", q, describeSelection(req.Selection, out.Partitions), describeSeek(moved))
	out.Request.Guard = apitypes.Guard{TopicID: q.topic.ID.String(), UnfinishedJobs: out.UnfinishedJobs}
	out.Request.Group, out.Request.Force, out.Request.RepeatedJobs = q.group, req.Force, out.RepeatedJobs
	return changes, nil
}

// inspectOthers returns the total of the queue in the partitions that are not selected.
func (q Queue) inspectOthers(selected map[int32]int64) (queuetypes.Tally, error) {
	states, err := q.inspect(slices.DeleteFunc(wholeTopic(q.topic, ShardQuery{Queue: q.group}), func(s ShardQuery) bool {
		_, isSelected := selected[s.Shard.Partition]
		return isSelected
	}))
	return total(states), err
}

func describeSelection(s apitypes.Selection, rows []apitypes.MovedPartition) string {
	if p := s.Position; p != nil && len(s.Offsets)+len(s.Partitions) == 0 {
		switch p.Kind {
		case apitypes.PositionEarliest, apitypes.PositionLatest:
			return p.Kind
		case apitypes.PositionTime:
			return logpos.FormatTime(p.Value)
		}
	}
	positions := make([]string, len(rows))
	for i, row := range rows {
		positions[i] = fmt.Sprintf("%d:%d", row.Partition, row.New)
	}
	return listSome(positions)
}

// describeSeek returns a clause for each effect that a seek has on jobs.
func describeSeek(moved queuetypes.Tally) string {
	var b strings.Builder
	if moved.Unfinished > 0 {
		b.WriteString(", skipping " + apitypes.DescribeJobs(moved.Unfinished))
	}
	switch {
	case moved.Delayed == apitypes.AnyJobs:
		b.WriteString(", dropping any delayed jobs among them")
	case moved.Delayed == 1:
		b.WriteString(", dropping 1 delayed job that is not due yet")
	case moved.Delayed > 1:
		b.WriteString(", dropping up to " + strconv.FormatInt(moved.Delayed, 10) + " delayed jobs that are not due yet")
	}
	if moved.Redriven > 0 {
		b.WriteString(", returning " + units.CountNoun(moved.Redriven, "redriven job") + " to the dead letters")
	}
	if moved.Finished > 0 {
		b.WriteString(", delivering up to " + units.CountNoun(moved.Finished, "finished job") + " again")
	}
	return b.String()
}

// Delete deletes the queue and its dead letters.
func (q Queue) Delete(req *apitypes.QueueDeletionRequest) (out apitypes.QueueDeletion, _ error) {
	out.DryRun = q.DryRun
	changes, deadLetters, err := q.planDeletion(&out)
	out.Request.Force = req.Force
	if err != nil || out.DryRun {
		return out, err
	}
	if err := permit(&out.Effect, req.UnfinishedJobs, req.Force); err != nil {
		return out, err
	}
	if overLimit(deadLetters, req.MaxDeadLetters) {
		return out, unconfirmed(&out.Effect)
	}
	if err := q.apply(changes); err != nil {
		return out, err
	}
	ctx, cancel := q.WriteContext()
	defer cancel()
	err = q.withKafka(ctx, func(ctx context.Context, k *kafka.Client) error {
		return k.DetachDeletedQueue(ctx, q.group, q.topic.FullName())
	})
	// A user of the native protocol may have no permissions on Kafka's groups.
	if err != nil && !errors.Is(err, errNoKafka) && !errors.Is(err, kerr.GroupAuthorizationFailed) {
		out.Warnings = append(out.Warnings, "an empty share group may remain: "+err.Error())
	}
	return out, nil
}

// planDeletion completes out, and returns the changes that have this effect.
func (q Queue) planDeletion(out *apitypes.QueueDeletion) (changes []ShardChange, deadLetters int64, _ error) {
	queries := wholeTopic(q.topic, ShardQuery{Queue: q.group})
	states, err := q.inspect(queries)
	if err != nil {
		return nil, 0, err
	}
	sum := total(states)
	// A marker for a mistyped name would stop the workers of a queue that is created later.
	if sum.Position == ids.NoOffset {
		return nil, 0, notFound("%s does not exist", q)
	}
	out.UnfinishedJobs, out.InUse = sum.Unfinished, q.inUse(sum.Claimed)
	out.Summary = "delete " + q.String() + describeQueueContents(sum.Unfinished, sum.DeadLetters)
	out.Afterwards = "its workers fail for seven days, unless you create it again with felixctl queue seek"
	out.Request.Group, out.Request.MaxDeadLetters = q.group, limitFor(sum.DeadLetters)
	out.Request.Guard = apitypes.Guard{TopicID: q.topic.ID.String(), UnfinishedJobs: anyIfSome(out.UnfinishedJobs)}
	for _, query := range queries {
		changes = append(changes, ShardChange{Kind: QueueRetire, Shard: query.Shard, Queue: q.group})
	}
	return changes, sum.DeadLetters, nil
}

func describeQueueContents(jobs, deadLetters int64) string {
	if jobs == 0 {
		return ", with " + units.CountNoun(deadLetters, "dead letter")
	}
	return ", with " + apitypes.DescribeJobs(jobs) + " and " + units.CountNoun(deadLetters, "dead letter")
}
