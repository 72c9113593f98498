package action

import (
	"cmp"
	"slices"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/controller"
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
	err = x.changeRetention(cmd, []*metadata.Topic{t}, &out.Effect, req.UnfinishedJobs)
	out.Request = *req
	out.Request.Guard = apitypes.Guard{TopicID: t.ID.String(), UnfinishedJobs: anyIfSome(out.UnfinishedJobs)}
	return out, err
}

// ChangeDefaults applies cmd, which req describes. topics are the streams of all tenants.
func (x *Planner) ChangeDefaults(
	topics []*metadata.Topic, cmd metadata.SetTopicDefaults, req *apitypes.DefaultsChangeRequest,
) (out apitypes.DefaultsChange, err error) {
	out.Summary = "change the defaults of every topic that has no value of its own"
	err = x.changeRetention(cmd, topics, &out.Effect, req.UnfinishedJobs)
	out.Request = apitypes.DefaultsChangeRequest{Configs: req.Configs, UnfinishedJobs: anyIfSome(out.UnfinishedJobs)}
	return out, err
}

// changeRetention adds the jobs of topics that cmd endangers to e. Unless this is a dry run, it then proposes cmd.
func (x *Planner) changeRetention(
	cmd metadata.Command, topics []*metadata.Topic, e *apitypes.Effect, acceptedJobs int64,
) error {
	after, res := controller.Execute(x.Image, cmd)
	err := res.Err
	for _, item := range res.Items {
		err = cmp.Or(err, item.Err)
	}
	e.DryRun = x.DryRun
	if err != nil {
		return err
	}
	var endangered []*metadata.Topic
	for _, t := range topics {
		// A hidden config must not be readable by trying values, so the caller then gets the same result for all.
		hidden := t.Tenant == x.Identity.Tenant && changesRetention(cmd) &&
			x.Identity.Grants.DeniedTopic(auth.KafkaDescribeConfigs, t.Namespace, t.Name)
		if t.Durable && !x.Unconditional && (hidden || endangersJobs(t, after.TopicByID(t.ID))) {
			endangered = append(endangered, t)
		}
	}
	x.describeEndangered(endangered, e)
	if e.DryRun {
		return nil
	}
	if err := permit(e, acceptedJobs, false); err != nil {
		return err
	}
	return x.Propose(cmd)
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
func (x *Planner) describeEndangered(topics []*metadata.Topic, e *apitypes.Effect) {
	var queries []ShardQuery
	for _, t := range topics {
		queries = append(queries, wholeTopic(t, ShardQuery{CountTime: countTime})...)
	}
	states, err := x.inspect(queries)
	var losses []string
	for _, t := range topics {
		jobs, _ := x.queueLoss(t, states[:len(t.Partitions)])
		jobs = queuetypes.AddJobs(jobs, x.delayedWithoutQueue(t, states[:len(t.Partitions)]))
		states = states[len(t.Partitions):]
		name := t.FullName()
		if t.Tenant != x.Identity.Tenant {
			name += " in tenant " + t.Tenant
		}
		if jobs != 0 {
			e.UnfinishedJobs = queuetypes.AddJobs(e.UnfinishedJobs, jobs)
			losses = append(losses, apitypes.DescribeJobs(jobs)+" of "+name)
		}
	}
	if err != nil {
		e.UnfinishedJobs, e.Warnings = apitypes.AnyJobs, []string{err.Error()}
		losses = append(losses, apitypes.DescribeJobs(apitypes.AnyJobs)+" in unavailable partitions")
	}
	if len(losses) > 0 {
		e.Summary += ", which may permanently delete " + listSome(losses) + " (" + keepJobsHint + ")"
	}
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
	lowers := func(fromLimit, toLimit int64) bool {
		if toLimit < 0 || !to.CleanupDelete {
			return false
		}
		return fromLimit < 0 || toLimit < fromLimit || !from.CleanupDelete
	}
	if lowers(from.RetentionBytes, to.RetentionBytes) || to.CleanupCompact && !from.CleanupCompact {
		return true
	}
	// A job expires only once it is too old, and also outside the bytes that are kept for jobs.
	agesOut := to.RetentionMs >= 0 && after.KeptJobBytes() >= 0
	return agesOut && (lowers(from.RetentionMs, to.RetentionMs) || lowers(before.KeptJobBytes(), after.KeptJobBytes()))
}
