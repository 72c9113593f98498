package kafkacmd

import (
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

// DeleteResult is the output of "topic delete" for one topic.
type DeleteResult struct {
	Topic   string `json:"topic"`
	Deleted bool   `json:"deleted"`
	Error   string `json:"error,omitempty"`
}

func (a *app) topicDeleteCommand() *cobra.Command {
	return &cobra.Command{
		Use: "delete NAME...", Aliases: []string{"rm", "remove"}, Short: "Delete topics and their records",
		Args:              cli.OneToNArgs(0),
		Example:           "  felixctl topic delete orders --yes",
		Long:              "Delete topics and all their records. Nothing is deleted if any topic does not exist.",
		ValidArgsFunction: a.completeTopics,
		RunE: a.withTopicAdmin(func(ctx context.Context, a *topicAdmin, args []string) error {
			topics, err := a.find(ctx, args)
			if err != nil {
				if len(args) > 1 {
					a.Infof("nothing was deleted")
				}
				return err
			}
			summaries, deletions := make([]string, len(topics)), make([]func() error, len(topics))
			for i, t := range topics {
				if summaries[i], deletions[i], err = a.planDeletion(ctx, t); err != nil {
					return err
				}
			}
			if err := a.Confirm(strings.Join(summaries, "; ")); err != nil {
				return err
			}
			var out cli.Results[DeleteResult]
			for i, t := range topics {
				name, err := t.name.String(), deletions[i]()
				out.Add(DeleteResult{Topic: name, Deleted: err == nil, Error: cli.ErrorText(err)}, "deleted", err, name)
			}
			return out.Print(a.App, "NAME")
		}),
	}
}

// planDeletion describes the deletion of t, and returns the function that runs it.
func (a *topicAdmin) planDeletion(ctx context.Context, t *topic) (summary string, run func() error, _ error) {
	var req apitypes.TopicDeletionRequest
	var preview apitypes.TopicDeletion
	action, served, err := a.previewTopic(ctx, t, "delete", &req.Guard, &req, &preview)
	if err != nil {
		return "", nil, err
	}
	if !served {
		summary = fmt.Sprintf("permanently delete %s (%s)%s", t.name, a.describeContents(ctx, t), action.UnknownJobs())
		return summary, func() error { return a.delete(ctx, t) }, nil
	}
	preview.Request.UnfinishedJobs = action.Accepts(preview.Request.UnfinishedJobs)
	preview.Request.MaxRecords = action.Limit(preview.Request.MaxRecords)
	run = func() error {
		return cli.WithOp("delete topic "+t.name.String(), action.Run(ctx, preview.Request, nil))
	}
	return preview.Summary, run, action.Show(&preview.Effect, false)
}

// describeContents formats the number of records in t for the confirmation prompt.
func (a *topicAdmin) describeContents(ctx context.Context, t *topic) string {
	if t.detail != nil {
		ctx, cancel := a.WithKafkaTimeout(ctx)
		defer cancel()
		rows, err := summarizeTopics(ctx, a.kafka, kadm.TopicDetails{t.detail.Topic: *t.detail})
		if err == nil && rows[0].Records >= 0 { // Kafka reports only offsets, and some may have no record
			return apitypes.RecordCount{Count: rows[0].Records, AtMost: rows[0].Records > 0}.String()
		}
	}
	partitions, _ := t.counts()
	return "all records of " + units.CountNoun(partitions, "partition")
}

func (a *topicAdmin) delete(ctx context.Context, t *topic) error {
	op := "delete topic " + t.name.String()
	if t.detail == nil {
		return cli.WithOp(op, a.control.Do(ctx, http.MethodDelete, a.control.StreamPath(t.name), nil, nil))
	}
	if err := a.checkSameTopic(ctx, t); err != nil {
		return err
	}
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	r, err := a.kafka.Admin.DeleteTopic(ctx, t.detail.Topic)
	return kafka.Wrap(op, err, r.ErrMessage)
}
