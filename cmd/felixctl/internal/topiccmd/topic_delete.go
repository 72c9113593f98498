package topiccmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/units"
)

// DeleteResult is the output of "topic delete" for one topic.
type DeleteResult struct {
	Name    string `json:"topic"`
	Deleted bool   `json:"deleted"`
	Error   string `json:"error,omitempty"`
}

func (a *app) topicDeleteCommand() *cobra.Command {
	return &cobra.Command{
		Use: "delete NAME...", Aliases: []string{"rm", "remove"}, Short: "Delete topics and their records",
		Args:              cli.OneToNArgs(0),
		Example:           "  felixctl topic delete orders --yes",
		Long:              "Delete topics and all their records. Nothing is deleted if any topic does not exist.",
		ValidArgsFunction: kafkaconn.CompleteTopics(a.App),
		RunE: a.withTopicAdmin(func(ctx context.Context, a *topicAdmin, args []string) error {
			topics, err := a.find(ctx, args)
			if err != nil {
				if len(args) > 1 {
					a.Infof("nothing was deleted")
				}
				return err
			}
			byName, names := map[string]*topic{}, []string{}
			for _, t := range topics {
				byName[t.name.String()], names = t, append(names, t.name.String())
			}
			plan := func(name string) (string, func() error, error) { return a.planDeletion(ctx, byName[name]) }
			return cli.DeleteAll(a.App, names, "NAME", plan, func(r cli.DeleteResult) DeleteResult { return DeleteResult(r) })
		}),
	}
}

// planDeletion describes the deletion of t, and returns the function that runs it.
func (a *topicAdmin) planDeletion(ctx context.Context, t *topic) (summary string, run func() error, err error) {
	var req apitypes.TopicDeletionRequest
	var preview apitypes.TopicDeletion
	err = a.withAction(ctx, t, "delete", &req.Guard, &req, &preview, func(action *cli.Action) error {
		preview.Request.UnfinishedJobs = action.Accepts(preview.Request.UnfinishedJobs)
		preview.Request.MaxRecords = action.Limit(preview.Request.MaxRecords)
		summary, run = preview.Summary, func() error {
			return cli.WithOp("delete topic "+t.name.String(), action.Run(ctx, preview.Request, nil))
		}
		return action.Show(&preview.Effect, false)
	}, func() error {
		summary = fmt.Sprintf("permanently delete %s (%s)", t.name, a.describeContents(ctx, t))
		run = func() error { return a.deleteByKafka(ctx, t) }
		return nil
	})
	return summary, run, err
}

// describeContents formats the number of records in t for the confirmation prompt.
func (a *topicAdmin) describeContents(ctx context.Context, t *topic) string {
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	rows, err := summarizeTopics(ctx, a.kafka, kadm.TopicDetails{t.detail.Topic: *t.detail})
	if err == nil && rows[0].Records >= 0 { // Kafka reports only offsets, and some may have no record
		return apitypes.RecordCount{Count: rows[0].Records, AtMost: rows[0].Records > 0}.String()
	}
	partitions, _ := t.counts()
	return "all records of " + units.CountNoun(partitions, "partition")
}

func (a *topicAdmin) deleteByKafka(ctx context.Context, t *topic) error {
	if err := a.checkSameTopic(ctx, t); err != nil {
		return err
	}
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	r, err := a.kafka.Admin.DeleteTopic(ctx, t.detail.Topic)
	return kafka.Wrap("delete topic "+t.name.String(), err, r.ErrMessage)
}
