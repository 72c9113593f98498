package action

import (
	"slices"
	"sync"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/queue/queuetypes"
)

const keepJobsHint = "once a retention time is set, only felix.retention.jobs.bytes keeps older jobs"

// ChangeTopic applies cmd, which req describes, to t.
func (x *Planner) ChangeTopic(
	t *metadata.Topic, cmd metadata.Command, req *apitypes.TopicChangeRequest,
) (out apitypes.TopicChange, err error) {
	out.Summary = "change " + t.FullName()
	err = x.changeRetention(cmd, []*metadata.Topic{t}, &out.ChangeEffect, req.UnfinishedJobs, req.MaxRecords)
	out.Request = *req
	out.Request.Guard = apitypes.Guard{TopicID: t.ID.String(), UnfinishedJobs: anyIfSome(out.UnfinishedJobs)}
	out.Request.MaxRecords = limitFor(out.Records)
	return out, err
}

// ChangeDefaults applies cmd, which req describes. topics are the streams of all tenants.
func (x *Planner) ChangeDefaults(
	topics []*metadata.Topic, cmd metadata.SetTopicDefaults, req *apitypes.DefaultsChangeRequest,
) (out apitypes.DefaultsChange, err error) {
	out.Summary = "change the defaults of every topic that has no value of its own"
	err = x.changeRetention(cmd, topics, &out.ChangeEffect, req.UnfinishedJobs, req.MaxRecords)
	out.Request = apitypes.DefaultsChangeRequest{
		Configs: req.Configs, UnfinishedJobs: anyIfSome(out.UnfinishedJobs), MaxRecords: limitFor(out.Records),
	}
	return out, err
}

// changeRetention adds the records and jobs of topics that cmd endangers to e. Unless this is a dry run, it then
// proposes cmd.
func (x *Planner) changeRetention(
	cmd metadata.Command, topics []*metadata.Topic, e *apitypes.ChangeEffect, acceptedJobs int64, maxRecords *int64,
) error {
	after, err := x.simulate(cmd)
	e.DryRun = x.DryRun
	if err != nil {
		return err
	}
	var endangered []*metadata.Topic
	var cuts []ShardQuery
	for _, t := range topics {
		if !t.Durable || x.Unconditional {
			continue
		}
		positions, risksJobs := newCuts(t, after.TopicByID(t.ID), x.Now()), endangersJobs(t, after.TopicByID(t.ID))
		// A hidden config must not be readable by trying values, so the caller then gets the same result for all.
		if t.Tenant == x.Identity.Tenant && changesRetention(cmd) &&
			x.Identity.Grants.DeniedTopic(auth.KafkaDescribeConfigs, t.Namespace, t.Name) {
			positions, risksJobs = []apitypes.Position{{Kind: apitypes.PositionLatest}}, true
		}
		if risksJobs {
			endangered = append(endangered, t)
		}
		for p := range t.Partitions {
			for _, position := range positions {
				cuts = append(cuts, ShardQuery{Shard: t.Shard(int32(p)), Position: position})
			}
		}
	}
	var losses []string
	var counted sync.WaitGroup // each count may wait for an unavailable partition
	counted.Go(func() { e.Records, losses = x.describeCuts(cuts) })
	jobs := x.describeEndangered(endangered, &e.Effect)
	counted.Wait()
	if len(losses) > 0 {
		e.Summary += ", which may permanently delete " + listSome(losses)
	}
	if len(jobs) > 0 {
		joiner := ", which may permanently delete "
		if len(losses) > 0 {
			joiner = ", and "
		}
		e.Summary += joiner + listSome(jobs) + " (" + keepJobsHint + ")"
	}
	switch {
	case e.DryRun:
		return nil
	case overLimit(e.Records, maxRecords):
		return unconfirmed(&e.Effect)
	}
	if err := permit(&e.Effect, acceptedJobs, false); err != nil {
		return err
	}
	return x.Propose(cmd)
}

// newCuts returns the positions below which a change lets retention or compaction delete records that it kept before.
func newCuts(before, after *metadata.Topic, now time.Time) (cuts []apitypes.Position) {
	from, to := before.Config, after.Config
	if to.CleanupCompact && !from.CleanupCompact {
		return []apitypes.Position{{Kind: apitypes.PositionLatest}}
	}
	if from.RemoteStorage && !to.RemoteStorage {
		cuts = append(cuts, apitypes.Position{Kind: positionLocal})
	}
	if to.CleanupCompact && to.MinCompactionLagMs < from.MinCompactionLagMs {
		cuts = append(cuts, positionOfAge(now, to.MinCompactionLagMs))
	}
	if lowers(before, after, from.RetentionBytes, to.RetentionBytes) {
		cuts = append(cuts, apitypes.Position{Kind: positionSize, Value: to.RetentionBytes})
	}
	if lowersAge(before, after) {
		cuts = append(cuts, positionOfAge(now, to.RetentionMs))
	}
	return cuts
}

func positionOfAge(now time.Time, ageMs int64) apitypes.Position {
	return apitypes.Position{Kind: apitypes.PositionTime, Value: max(now.UnixMilli()-ageMs, 0)}
}

// describeCuts returns an upper limit for the records below the positions of cuts, or -1 if it is unknown, and a phrase
// for each topic that has any. The cuts must be ordered by topic and shard.
func (x *Planner) describeCuts(cuts []ShardQuery) (total int64, losses []string) {
	states, err := x.inspect(cuts)
	var ofTopic, ofShard int64
	for i, q := range cuts {
		ofShard = max(ofShard, states[i].Records.Count)
		last := i == len(cuts)-1
		if last || cuts[i+1].Shard != q.Shard {
			ofTopic, ofShard = ofTopic+ofShard, 0
		}
		if ofTopic > 0 && (last || cuts[i+1].Shard.Topic != q.Shard.Topic) {
			count := apitypes.RecordCount{Count: ofTopic, AtMost: true}
			losses = append(losses, count.String()+" of "+x.nameOf(x.Image.TopicByID(q.Shard.Topic)))
			total, ofTopic = total+ofTopic, 0
		}
	}
	if err != nil {
		return -1, append(losses, "an unknown number of records in partitions that are unavailable, or on a node of 0.4.0")
	}
	return total, losses
}

func (x *Planner) nameOf(t *metadata.Topic) string {
	if t.Tenant != x.Identity.Tenant {
		return t.FullName() + " in tenant " + t.Tenant
	}
	return t.FullName()
}

// changesRetention reports whether cmd names a config that endangersJobs compares.
func changesRetention(cmd metadata.Command) bool {
	switch cmd := cmd.(type) {
	case metadata.UpdateStream:
		return cmd.RetentionMs != nil || cmd.RetentionBytes != nil
	case metadata.SetTopicConfigs:
		return slices.ContainsFunc(cmd.Topics[0].Changes, func(change kafkaconfig.ConfigChange) bool {
			return kafka.MayDeleteRecords(change.Name)
		})
	}
	return false
}

// describeEndangered counts all unfinished jobs of topics, because retention may reach any of them before it has run.
// It returns a phrase for each topic that has any.
func (x *Planner) describeEndangered(topics []*metadata.Topic, e *apitypes.Effect) (losses []string) {
	var queries []ShardQuery
	for _, t := range topics {
		queries = append(queries, wholeTopic(t, ShardQuery{CountTime: countTime})...)
	}
	states, err := x.inspect(queries)
	for _, t := range topics {
		jobs, _ := x.queueLoss(t, states[:len(t.Partitions)])
		jobs = queuetypes.AddJobs(jobs, x.delayedWithoutQueue(t, states[:len(t.Partitions)]))
		states = states[len(t.Partitions):]
		if jobs != 0 {
			e.UnfinishedJobs = queuetypes.AddJobs(e.UnfinishedJobs, jobs)
			losses = append(losses, apitypes.DescribeJobs(jobs)+" of "+x.nameOf(t))
		}
	}
	if err != nil {
		e.UnfinishedJobs, e.Warnings = apitypes.AnyJobs, []string{err.Error()}
		losses = append(losses, apitypes.DescribeJobs(apitypes.AnyJobs)+" in unavailable partitions")
	}
	return losses
}

// delayedWithoutQueue counts the delayed jobs that no queue has counted, because their first worker has yet to come.
func (x *Planner) delayedWithoutQueue(t *metadata.Topic, states []ShardState) (jobs int64) {
	for _, s := range states {
		// A large shard cannot be searched in time. Most are event streams, and the metadata tells them from the others.
		if !s.AllSearched && (s.Delayed > 0 || t.DelayedUntilMs > x.Now().UnixMilli()) {
			return apitypes.AnyJobs
		}
		jobs += s.Delayed
	}
	return jobs
}

// endangersJobs reports whether retention or compaction can delete an unfinished job earlier after a change.
func endangersJobs(before, after *metadata.Topic) bool {
	from, to := before.Config, after.Config
	if lowers(before, after, from.RetentionBytes, to.RetentionBytes) || from.RemoteStorage && !to.RemoteStorage {
		return true
	}
	if to.CleanupCompact && (!from.CleanupCompact || to.MinCompactionLagMs < from.MinCompactionLagMs) {
		return true
	}
	// A job expires only once it is too old, and also outside the bytes that are kept for jobs.
	return after.KeptJobBytes() >= 0 && lowersAge(before, after)
}

// lowersAge reports whether a record can be deleted for its age earlier after a change.
func lowersAge(before, after *metadata.Topic) bool {
	from, to := before.Config.RetentionMs, after.Config.RetentionMs
	keepsFewerJobs := lowers(before, after, before.KeptJobBytes(), after.KeptJobBytes())
	return to >= 0 && (lowers(before, after, from, to) || keepsFewerJobs)
}

// lowers reports whether a limit of retention, which is negative if there is none, is tighter after a change.
func lowers(before, after *metadata.Topic, from, to int64) bool {
	return to >= 0 && after.Config.CleanupDelete && (from < 0 || to < from || !before.Config.CleanupDelete)
}
