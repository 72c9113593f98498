package broker

import (
	"context"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// errNotAClientCommand is the result of a command that no method of Admin proposes for the caller.
var errNotAClientCommand = errcode.New(errcode.UnauthorizedCluster, "a broker cannot make this change for a client")

// Replay runs on a controller, for a command that the Admin of an untrusted broker has proposed for caller. It turns
// the command back into the client's request and passes that to an Admin of its own. The same code therefore authorizes
// a request on both nodes, and the fields that a client cannot choose are set again.
//
// Replay calls commit at most once. It rejects the commands of ChangeAccess.
func Replay(
	ctx context.Context, image *metadata.Image, caller *Caller, cmd metadata.Command, createNamespaces bool,
	commit func(metadata.Command) (metadata.Result, error),
) (metadata.Result, error) {
	m := &replayMetadata{image: image, commit: commit}
	a := &Admin{
		metadata: m, apply: func() {}, createNamespaces: createNamespaces,
		replicationFactor: func() int { return 0 }, // the broker has applied its defaults
	}
	items, err := a.replay(ctx, caller, cmd)
	if m.err != nil {
		return metadata.Result{}, m.err
	}
	res := metadata.Result{Version: m.result.Version, Err: err}
	for _, item := range items {
		res.Items = append(res.Items, metadata.ItemResult{Topic: item.Topic, Err: item.Err})
	}
	return res, nil
}

// ReplayAccess is like Replay for a command of ChangeAccess. The front end must have authorized it.
func ReplayAccess(
	caller *Caller, cmd metadata.Command, commit func(metadata.Command) (metadata.Result, error),
) (metadata.Result, error) {
	return commit(caller.guard(cmd))
}

func (a *Admin) replay(ctx context.Context, caller *Caller, cmd metadata.Command) (items []TopicResult, _ error) {
	nameOf := func(r metadata.TopicRef) TopicName {
		return TopicName{ID: r.ID, Namespace: r.Namespace, Stream: r.Name}
	}
	switch c := cmd.(type) {
	case metadata.CreateTopics:
		return a.CreateTopics(ctx, caller, convert(c.Topics, func(t metadata.NewTopic) NewTopic {
			return NewTopic{
				Namespace: t.Namespace, Stream: t.Name, Partitions: t.Partitions, ReplicationFactor: t.ReplicationFactor,
				Assignment: t.Assignment, Configs: t.Overrides,
			}
		}), false), nil
	case metadata.DeleteTopics:
		return a.DeleteTopics(ctx, caller, convert(c.Topics, nameOf)), nil
	case metadata.CreatePartitions:
		return a.CreatePartitions(ctx, caller, convert(c.Topics, func(p metadata.NewPartitions) NewPartitions {
			return NewPartitions{Topic: nameOf(p.Topic), Count: p.Count, Assignment: p.Assignment}
		}), false), nil
	case metadata.SetTopicConfigs:
		return a.AlterTopicConfigs(ctx, caller, convert(c.Topics, func(t metadata.TopicConfigChange) ConfigChanges {
			return ConfigChanges{Topic: nameOf(t.Topic), Replace: t.Replace, Changes: t.Changes}
		}), false), nil
	case metadata.ReassignPartitions:
		return a.ReassignPartitions(ctx, caller, c.Changes), nil
	case metadata.SetClientQuotas:
		errs := a.AlterClientQuotas(ctx, caller, c.Changes, false)
		return convert(errs, func(err error) TopicResult { return TopicResult{Err: err} }), nil
	case metadata.SetTopicDefaults:
		return nil, a.AlterTopicDefaults(ctx, caller, c)
	case metadata.ThrottleNode:
		return nil, a.ThrottleNode(ctx, caller, c, false)
	case metadata.SetGroupConfig:
		return nil, a.AlterGroupConfig(ctx, caller, c, false)
	case metadata.ChangeSQSQueue:
		return nil, a.ChangeSQSQueue(ctx, caller, c)
	default:
		return nil, errNotAClientCommand
	}
}

func convert[From, To any](list []From, f func(From) To) []To {
	out := make([]To, len(list))
	for i := range list {
		out[i] = f(list[i])
	}
	return out
}

// replayMetadata implements Metadata for Replay, and records the outcome of the proposal.
type replayMetadata struct {
	image  *metadata.Image
	commit func(metadata.Command) (metadata.Result, error)
	result metadata.Result
	err    error
}

func (m *replayMetadata) Image() *metadata.Image { return m.image }
func (*replayMetadata) Changed() <-chan struct{} { return nil }

func (m *replayMetadata) Propose(_ context.Context, cmd metadata.Command) (metadata.Result, error) {
	m.result, m.err = m.commit(cmd)
	return m.result, m.err
}
