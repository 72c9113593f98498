package action

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/logpos"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/metadata"
)

// The actions on Kafka groups are a client of the Kafka front end, with the caller's token. That authorizes them, and
// its coordinator rejects them atomically if the group has members.

const codeRejected = "rejected"

var errNoKafka = unavailable("no broker has a Kafka listener")

// withKafka calls work with a client that acts as the caller.
func (x *Planner) withKafka(ctx context.Context, work func(context.Context, *kafka.Client) error) error {
	hasListener := func(n metadata.Node) bool { return n.KafkaHost != "" }
	if x.Kafka == nil || !slices.ContainsFunc(x.Image.Nodes(), hasListener) {
		return errNoKafka
	}
	k, err := x.Kafka()
	if err != nil {
		return err
	}
	defer k.Close()
	ctx, cancel := context.WithTimeout(ctx, inspectTimeout)
	defer cancel()
	return work(ctx, k)
}

// fromKafka converts an error of package kafka.
func fromKafka(err error) error {
	_, converted := errors.AsType[*Error](err)
	code, hasCode := errors.AsType[*kerr.Error](err)
	switch {
	case err == nil, converted:
		return err
	case hasCode && strings.HasSuffix(code.Message, "_AUTHORIZATION_FAILED"):
		return newError(http.StatusForbidden, "forbidden", "%v", err)
	case errors.Is(err, kafka.ErrNotFound), errors.Is(err, kerr.GroupIDNotFound):
		return notFound("%v", err)
	case errors.Is(err, kafka.ErrRejected), hasCode && !code.Retriable:
		return newError(http.StatusConflict, codeRejected, "%v", err)
	default:
		return unavailable("%v", err)
	}
}

// ResetGroup sets the committed offsets of a Kafka group.
func (x *Planner) ResetGroup(req *apitypes.ResetRequest) (out apitypes.Reset, _ error) {
	out.DryRun = x.DryRun
	scope, target, err := parseReset(req)
	if err != nil {
		return out, err
	}
	err = x.withKafka(x.Context, func(ctx context.Context, k *kafka.Client) error {
		plan, err := k.PlanReset(ctx, req.Group, scope, target)
		if err == nil {
			err = x.describeReset(req, plan, &out)
		}
		if err != nil || out.DryRun {
			return err
		}
		ctx, cancel := x.WriteContext()
		defer cancel()
		return plan.Commit(ctx) //nolint:contextcheck // see WriteContext
	})
	return out, fromKafka(err)
}

func parseReset(req *apitypes.ResetRequest) (scope kafka.Scope, target kafka.ResetTarget, _ error) {
	scope = kafka.Scope{}
	target = kafka.ResetTarget{Kind: kafka.ToExact, Saved: map[kafka.Partition]kafka.CommittedOffset{}}
	for _, t := range req.Topics {
		if _, repeated := scope[t.Topic]; repeated || t.Topic == "" {
			return nil, target, badRequest("each of topics needs a name of its own")
		}
		if hasOffsets := len(t.Offsets) > 0; hasOffsets == (req.Position != nil) || hasOffsets && len(t.Partitions) > 0 {
			return nil, target, badRequest("a reset has either a position and partitions, or offsets for each topic")
		}
		scope[t.Topic] = append([]int32(nil), t.Partitions...) // nil selects all
		for p, offset := range t.Offsets {
			scope[t.Topic] = append(scope[t.Topic], p)
			target.Saved[kafka.Partition{Topic: t.Topic, Index: p}] = kafka.CommittedOffset{Offset: offset}
		}
	}
	p := req.Position
	switch {
	case p == nil && len(scope) == 0:
		return nil, target, badRequest("position or topics is required")
	case p == nil:
		return scope, target, nil
	case p.Kind == apitypes.PositionShift:
		return scope, kafka.ResetTarget{Kind: kafka.ToShifted, Shift: p.Value}, nil
	}
	kinds := map[string]logpos.Kind{
		apitypes.PositionEarliest: logpos.FromEarliest, apitypes.PositionLatest: logpos.FromLatest,
		apitypes.PositionOffset: logpos.FromOffset, apitypes.PositionTime: logpos.FromTime,
	}
	return scope, kafka.ResetTarget{To: logpos.Position{Kind: kinds[p.Kind], Value: p.Value}}, checkPosition(*p)
}

// describeReset completes out. It fails if plan differs from what the caller has seen.
func (x *Planner) describeReset(req *apitypes.ResetRequest, plan *kafka.Reset, out *apitypes.Reset) error {
	seen := map[string]apitypes.ResetTopic{}
	for _, t := range req.Topics {
		seen[t.Topic] = t
	}
	out.Request.Group = req.Group
	for _, row := range plan.Rows { // sorted by topic
		if n := len(out.Request.Topics); n == 0 || out.Request.Topics[n-1].Topic != row.Topic {
			next, err := x.resetTopic(row.Topic, seen[row.Topic].TopicID)
			if err != nil {
				return err
			}
			out.Request.Topics = append(out.Request.Topics, next)
		}
		if old, saw := seen[row.Topic].Committed[row.Partition]; saw && old != row.Old {
			return Changed("the group has committed another offset in partition %d of %s since the preview",
				row.Partition, row.Topic)
		}
		if offset, exact := seen[row.Topic].Offsets[row.Partition]; exact && offset != row.New {
			return Changed("the offset in partition %d of %s must be between %d and %d",
				row.Partition, row.Topic, row.Start, row.End)
		}
		next := out.Request.Topics[len(out.Request.Topics)-1]
		next.Offsets[row.Partition], next.Committed[row.Partition] = row.New, row.Old
		out.Partitions = append(out.Partitions, apitypes.MovedPartition{
			Topic: row.Topic, Partition: row.Partition, Old: row.Old, New: row.New, Start: row.Start, End: row.End,
			Note: row.Note,
		})
	}
	out.Summary = fmt.Sprintf("reset the offsets of group %q in %s", req.Group,
		units.CountNoun(len(plan.Rows), "partition"))
	if !plan.GroupExists {
		out.Warnings = append(out.Warnings, fmt.Sprintf("group %q does not exist, so this creates it", req.Group))
	}
	return nil
}

// resetTopic starts the part of a reset's request for a topic that the caller may describe.
func (x *Planner) resetTopic(topic, seenID string) (next apitypes.ResetTopic, _ error) {
	namespace, name := ids.ParseStreamName(topic)
	// The commit is not atomic over topics, so a missing permission must stop it beforehand.
	if !x.Identity.Grants.AllowedTopic(auth.KafkaRead, namespace, name) {
		return next, x.Forbid(auth.KafkaRead, "the topic "+topic)
	}
	t, err := x.SeenTopic(namespace, name, seenID)
	if err != nil {
		return next, err
	}
	return apitypes.ResetTopic{
		Topic: topic, TopicID: t.ID.String(), Offsets: map[int32]int64{}, Committed: map[int32]int64{},
	}, nil
}

// DeleteGroup deletes a Kafka group with its offsets or queues.
func (x *Planner) DeleteGroup(req *apitypes.GroupRequest) (out apitypes.GroupDeletion, _ error) {
	out.DryRun = x.DryRun
	var deadLetters int64
	err := x.withKafka(x.Context, func(ctx context.Context, k *kafka.Client) (err error) {
		deadLetters, err = x.describeGroupDeletion(ctx, k, req.Group, &out.Effect)
		if err != nil || out.DryRun {
			return err
		}
		if err := permit(&out.Effect, req.UnfinishedJobs, req.Force); err != nil {
			return err
		}
		if overLimit(deadLetters, req.MaxDeadLetters) {
			return unconfirmed(&out.Effect)
		}
		ctx, cancel := x.WriteContext()
		defer cancel()
		r, err := k.Admin.DeleteGroup(ctx, req.Group) //nolint:contextcheck // see WriteContext
		return kafka.Wrap("delete group "+req.Group, err, r.ErrMessage)
	})
	out.Request = apitypes.GroupRequest{
		Group: req.Group, Force: req.Force, UnfinishedJobs: anyIfSome(out.UnfinishedJobs),
		MaxDeadLetters: limitFor(deadLetters),
	}
	return out, fromKafka(err)
}

func (x *Planner) describeGroupDeletion(
	ctx context.Context, k *kafka.Client, group string, e *apitypes.Effect,
) (deadLetters int64, _ error) {
	g, err := k.Group(ctx, group)
	if err == nil {
		err = g.RequireEmpty("delete it")
	}
	e.Summary = fmt.Sprintf("permanently delete group %q and all its committed offsets", group)
	if err != nil || !g.IsShare() {
		return 0, err
	}
	topics, err := k.QueueTopics(ctx, group)
	if err != nil {
		return 0, err
	}
	var queries []ShardQuery
	for _, topic := range topics {
		namespace, name := ids.ParseStreamName(topic)
		if t := x.Image.Topic(x.Identity.Tenant, namespace, name); t != nil && !t.Internal {
			queries = append(queries, wholeTopic(t, ShardQuery{Queue: group})...)
		}
	}
	states, err := x.inspect(queries)
	if err != nil {
		return 0, err
	}
	sum := total(states)
	e.UnfinishedJobs = sum.Unfinished
	e.Summary = fmt.Sprintf("permanently delete group %q and its queues, also for native and HTTP workers%s", group,
		describeQueueContents(sum.Unfinished, sum.DeadLetters))
	// Native and HTTP workers are not members of the group.
	if sum.Claimed > 0 {
		e.InUse = fmt.Sprintf("group %q has %s: stop its workers first", group, units.CountNoun(sum.Claimed, "claimed job"))
	}
	return sum.DeadLetters, nil
}
