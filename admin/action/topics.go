package action

import (
	"fmt"
	"net/http"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/queuetypes"
)

// The bytes that a preview reads from all shards together, to count their records.
const (
	trimCountBytes   = 64 << 20
	deleteCountBytes = 4 << 20
)

const codeNotTrimmable = "not_trimmable"

// Trim deletes the oldest records of t.
func (x *Planner) Trim(t *metadata.Topic, req *apitypes.TrimRequest) (out apitypes.Trim, _ error) {
	out.DryRun = x.DryRun
	changes, err := x.planTrim(t, req.Selection, &out)
	if err != nil || out.DryRun {
		return out, err
	}
	if err := permit(&out.Effect, req.UnfinishedJobs, false); err != nil {
		return out, err
	}
	return out, x.apply(changes)
}

func checkTrimmable(t *metadata.Topic) error {
	switch {
	case !t.Durable:
		return newError(http.StatusConflict, codeNotTrimmable, "%s is in memory, so it cannot be trimmed", t.FullName())
	case t.ReadOnly():
		return newError(http.StatusConflict, codeNotTrimmable,
			"mirror %s still copies %s: trim the topic on the source", t.Mirror.Name, t.FullName())
	case t.Config.CleanupCompact && !t.Config.CleanupDelete:
		return newError(http.StatusConflict, codeNotTrimmable,
			"a compacted topic cannot be trimmed: set cleanup.policy to compact,delete first")
	}
	return nil
}

// planTrim completes out, and returns the changes that have this effect.
func (x *Planner) planTrim(t *metadata.Topic, s apitypes.Selection, out *apitypes.Trim) ([]ShardChange, error) {
	if err := checkTrimmable(t); err != nil {
		return nil, err
	}
	if s.Position != nil && s.Position.Kind == apitypes.PositionShift {
		return nil, badRequest("a trim has no position to shift")
	}
	queries, err := selectShards(t, s, ShardQuery{CountTime: countTime, CountBytes: trimCountBytes / len(t.Partitions)})
	if err != nil {
		return nil, err
	}
	states, err := x.inspect(queries)
	if err != nil {
		return nil, err
	}
	var changes []ShardChange
	var ranges []string
	out.Request.Offsets = map[int32]int64{}
	for i, state := range states {
		shard := queries[i].Shard
		// Trimming to the end instead would turn a mistyped offset into the deletion of everything. An empty partition
		// has nothing to lose.
		if state.Requested > state.End && state.End > state.Start {
			return nil, badRequest("partition %d of %s ends at offset %d: choose a lower offset or other partitions",
				shard.Partition, t.FullName(), state.End)
		}
		out.Partitions = append(out.Partitions, apitypes.TrimPartition{
			Partition: shard.Partition, Start: int64(state.Start), Before: int64(state.Offset), End: int64(state.End),
			Records: state.Records,
		})
		// A partition that loses nothing stays out of the request, so that it need not be available then.
		if state.Offset > state.Start {
			out.Records, out.Request.Offsets[shard.Partition] = out.Records.Add(state.Records), int64(state.Offset)
			changes = append(changes, ShardChange{Kind: ShardTrim, Shard: shard, Offset: state.Offset})
			ranges = append(ranges,
				fmt.Sprintf("offsets %d to %d of partition %d", state.Start, state.Offset-1, shard.Partition))
		}
	}
	if len(changes) == 0 {
		out.Summary = "delete nothing from " + t.FullName()
		out.Request.Selection = apitypes.Selection{Position: &apitypes.Position{Kind: apitypes.PositionEarliest}}
	} else {
		out.Summary = fmt.Sprintf("permanently delete %s from %s (%s)", out.Records, t.FullName(), listSome(ranges))
		x.addQueueLoss(&out.Effect, t, states)
	}
	out.Request.Guard = apitypes.Guard{TopicID: t.ID.String(), UnfinishedJobs: out.UnfinishedJobs}
	return changes, nil
}

// addQueueLoss adds the jobs and dead letters whose records an action deletes to its effect.
func (x *Planner) addQueueLoss(e *apitypes.Effect, t *metadata.Topic, states []ShardState) {
	jobs, deadLetters := x.queueLoss(t, states)
	joiner := ", including "
	if e.UnfinishedJobs = jobs; jobs != 0 {
		e.Summary, joiner = e.Summary+joiner+apitypes.DescribeJobs(jobs), " and "
	}
	if deadLetters > 0 {
		e.Summary += joiner + units.CountNoun(deadLetters, "dead letter")
	}
}

// DeleteTopic deletes t.
func (x *Planner) DeleteTopic(t *metadata.Topic, req *apitypes.TopicDeletionRequest) (apitypes.TopicDeletion, error) {
	out := apitypes.TopicDeletion{DryRun: x.DryRun}
	records := x.describeDeletion(t, &out.Effect)
	out.Request.Guard = apitypes.Guard{TopicID: t.ID.String(), UnfinishedJobs: anyIfSome(out.UnfinishedJobs)}
	out.Request.MaxRecords = limitFor(records)
	switch {
	case out.DryRun:
		return out, nil
	case overLimit(records, req.MaxRecords):
		return out, unconfirmed(&out.Effect)
	}
	if err := permit(&out.Effect, req.UnfinishedJobs, false); err != nil {
		return out, err
	}
	return out, x.Propose(metadata.DeleteTopics{Topics: []metadata.TopicRef{{ID: t.ID, Tenant: t.Tenant}}})
}

// describeDeletion returns the number of records, or -1 if it is unknown. It does not fail, because a topic with an
// offline partition must remain deletable.
func (x *Planner) describeDeletion(t *metadata.Topic, e *apitypes.Effect) int64 {
	const format = "permanently delete %s (%s)"
	e.Summary = fmt.Sprintf(format, t.FullName(), "all records of "+units.CountNoun(len(t.Partitions), "partition"))
	if !t.Durable || x.Unconditional {
		return -1
	}
	query := ShardQuery{CountTime: countTime, CountBytes: deleteCountBytes / len(t.Partitions)}
	states, err := x.inspect(wholeTopic(t, query))
	if err != nil {
		e.Summary += ", including " + apitypes.DescribeJobs(apitypes.AnyJobs)
		e.UnfinishedJobs, e.Warnings = apitypes.AnyJobs, []string{err.Error()}
		return -1
	}
	var records apitypes.RecordCount
	for _, s := range states {
		records = records.Add(s.Records)
	}
	e.Summary = fmt.Sprintf(format, t.FullName(), records)
	x.addQueueLoss(e, t, states)
	if n := states[0].Schedules; n > 0 {
		// A topic without records may have a yearly schedule. Each next tick is a job that would never run, so a request
		// that accepts no loss of jobs does not delete the schedule either.
		e.Summary += ", and its " + units.CountNoun(n, "schedule") + " with a next tick"
		e.UnfinishedJobs = queuetypes.AddJobs(e.UnfinishedJobs, n)
	}
	return records.Count
}
