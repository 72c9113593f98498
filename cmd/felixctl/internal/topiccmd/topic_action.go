package topiccmd

import (
	"context"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/ids"
)

// withAction previews the named action on t, and calls work with it. guard is the part of req that names the topic's
// ID, and out receives the preview. On a cluster without a control API, it calls byKafka instead.
func (a *topicAdmin) withAction(
	ctx context.Context, t *topic, name string, guard *apitypes.Guard, req, out any,
	work func(*cli.Action) error, byKafka func() error,
) error {
	// The action may run later, so it uses the command's own client.
	preview := func(*cli.ControlClient) error {
		action := a.NewAction(a.control, a.control.StreamPath(t.name)+"/"+name)
		if err := action.Preview(ctx, req, out); err != nil {
			return cli.WithOp(name+" topic "+t.name.String(), err)
		}
		return work(action)
	}
	if t.detail == nil {
		return preview(a.control)
	}
	// The control API then rejects the action if it belongs to another cluster or tenant than the listener.
	guard.TopicID = ids.TopicID(t.detail.ID).String()
	return a.WithActionClient(ctx, preview, func(cause error) error {
		a.WarnOfNoPreview(cause)
		return byKafka()
	})
}

// checkSameTopic fails if t was replaced since it was looked up, as it can be during a question. It is for the Kafka
// requests that name no topic ID.
func (a *topicAdmin) checkSameTopic(ctx context.Context, t *topic) error {
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	_, replaced, err := a.kafka.CheckTopic(ctx, t.detail, time.Nanosecond) // the cache is as old as the preview
	if replaced {
		return cli.RejectedErrorf("%s was deleted or created again since the preview; nothing was changed", t.name)
	}
	return kafka.Wrap("look up topic "+t.detail.Topic, err, "")
}
