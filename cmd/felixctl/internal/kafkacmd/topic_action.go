package kafkacmd

import (
	"context"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/ids"
)

// previewTopic sends the dry run of an action on t, unless the command must use the Kafka listener. guard is the part
// of req that names the topic's ID.
func (a *topicAdmin) previewTopic(
	ctx context.Context, t *topic, name string, guard *apitypes.Guard, req, out any,
) (_ *cli.Action, served bool, _ error) {
	if t.detail != nil {
		// The control API then rejects the action if it belongs to another cluster or tenant than the listener.
		guard.TopicID = ids.TopicID(t.detail.ID).String()
	}
	action := a.NewAction(a.control, func(c *cli.ControlClient) string { return c.StreamPath(t.name) + "/" + name })
	action.NoListener = t.detail == nil
	served, err := action.Preview(ctx, req, out)
	return action, served, err
}

// checkSameTopic fails if t was replaced since it was looked up, as it can be during a question. It is for the Kafka
// requests that name no topic ID.
func (a *topicAdmin) checkSameTopic(ctx context.Context, t *topic) error {
	if t.detail == nil {
		return nil
	}
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	_, replaced, err := a.kafka.CheckTopic(ctx, t.detail, time.Nanosecond) // the cache is as old as the preview
	if replaced {
		return cli.RejectedErrorf("%s was deleted or created again since the preview; nothing was changed", t.name)
	}
	return kafka.Wrap("look up topic "+t.detail.Topic, err, "")
}
