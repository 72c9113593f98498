package queuecmd

import (
	"cmp"
	"context"
	"errors"
	"math"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// This file has the commands that move and delete a queue. The control API previews and guards both.

func addForceFlag(cmd *cobra.Command) *bool {
	return cmd.Flags().Bool("force", false, "proceed although jobs are claimed or a share consumer is active")
}

// withQueueAction calls work with the named action on the queue in args.
func (a *app) withQueueAction(ctx context.Context, args []string, name string, work func(*cli.Action) error) error {
	stream, err := a.ResolveStream(ctx, args[0])
	if err != nil {
		return err
	}
	return a.WithActionClient(ctx, func(c *cli.ControlClient) error {
		return work(a.NewAction(c, c.StreamPath(stream)+"/"+name))
	}, func(cause error) error {
		return cli.RejectedErrorf("%v: pass --controlplane-url and that user's credential, or use a context that has both",
			cmp.Or(cause, errors.New("this requires the control API of the listener's cluster and user")))
	})
}

func (a *app) queueSeekCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "seek TOPIC GROUP POSITION...", Short: "Move or create a queue group",
		Long: `Move or create a queue group. POSITION is earliest or latest for all partitions, or PARTITION:OFFSET for
one partition, which can be repeated. The command counts the jobs that it skips or delivers again, and asks
for confirmation. Dead letters are kept. A queue with claimed jobs or share consumers requires --force, which
ends the claims.`,
		Args: cli.MinArgs(3), Example: "  felixctl queue seek emails senders earliest --yes",
		ValidArgsFunction: a.CompleteStreams(false),
	}
	force := addForceFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		ctx, position := cmd.Context(), strings.Join(args[2:], " ")
		var req apitypes.SeekRequest
		req.Group, req.Force = args[1], *force
		if req.Selection, err = parseSelection(args[2:]); err != nil {
			return err
		}
		return a.withQueueAction(ctx, args, "seek-queue", func(action *cli.Action) error {
			var preview apitypes.Seek
			if err := action.Preview(ctx, req, &preview); err != nil {
				return err
			}
			return a.seek(ctx, action, &req, &preview, position)
		})
	}
	return cmd
}

// parseSelection parses the positions of a seek. A later argument overrides earlier ones.
func parseSelection(args []string) (s apitypes.Selection, _ error) {
	s.Offsets = map[int32]int64{}
	for _, arg := range args {
		if arg == apitypes.PositionEarliest || arg == apitypes.PositionLatest {
			s.Position = &apitypes.Position{Kind: arg}
			clear(s.Offsets)
			continue
		}
		job, err := parseJob(arg)
		if err != nil || job.Shard > math.MaxInt32 {
			return s, cli.UsageErrorf("invalid position %s: use earliest, latest or PARTITION:OFFSET", strconv.Quote(arg))
		}
		s.Offsets[int32(job.Shard)] = job.Offset
	}
	return s, nil
}

// SeekResult is the output of "queue seek".
type SeekResult struct {
	Position string `json:"position"`
	// The numbers are upper limits, and nil if they are unknown.
	SkippedJobs        *int64 `json:"skipped_jobs"`
	DroppedDelayedJobs *int64 `json:"dropped_delayed_jobs"`
}

func (a *app) seek(
	ctx context.Context, action *cli.Action, req *apitypes.SeekRequest, preview *apitypes.Seek, position string,
) error {
	if err := action.Confirm(&preview.Effect, req.Force); err != nil {
		return err
	}
	if a.Unattended() { // nobody has seen the offsets, and "latest" may have moved since
		req.TopicID, req.UnfinishedJobs, req.RepeatedJobs = preview.Request.TopicID, apitypes.AnyJobs, apitypes.AnyJobs
	} else {
		req = &preview.Request
	}
	var done apitypes.Seek
	if err := action.Run(ctx, req, &done); err != nil {
		return err
	}
	result := SeekResult{Position: position, SkippedJobs: &done.UnfinishedJobs}
	if done.DelayedJobs != apitypes.AnyJobs {
		result.DroppedDelayedJobs = &done.DelayedJobs
	}
	return a.PrintDone(result, "moved %s", cli.EscapeUnprintable(strings.TrimPrefix(done.Summary, "move ")))
}

func (a *app) queueDeleteCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "delete TOPIC GROUP", Aliases: []string{"rm"}, Short: "Delete a queue group and its dead letters",
		Long: `Delete a queue group and its dead letters. For seven days, the polls of its workers then fail instead of
creating it again. A queue with claimed jobs or share consumers requires --force.`,
		Args: cli.ExactArgs(2), Example: "  felixctl queue delete emails senders --yes",
		ValidArgsFunction: a.CompleteStreams(false),
	}
	force := addForceFlag(cmd)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		ctx := cmd.Context()
		return a.withQueueAction(ctx, args, "delete-queue", func(action *cli.Action) error {
			var preview apitypes.QueueDeletion
			if err := action.Preview(ctx, apitypes.QueueRequest{Group: args[1], Force: *force}, &preview); err != nil {
				return err
			}
			return a.deleteQueue(ctx, action, &preview, args[0])
		})
	}
	return cmd
}

func (a *app) deleteQueue(
	ctx context.Context, action *cli.Action, preview *apitypes.QueueDeletion, topic string,
) error {
	req := preview.Request
	if err := action.Confirm(&preview.Effect, req.Force); err != nil {
		return err
	}
	req.UnfinishedJobs, req.MaxDeadLetters = action.Accepts(req.UnfinishedJobs), action.Limit(req.MaxDeadLetters)
	var done apitypes.QueueDeletion
	if err := action.Run(ctx, req, &done); err != nil {
		return err
	}
	return cmp.Or(action.Show(&done.Effect, true),
		a.PrintDone(map[string]bool{"deleted": true}, "deleted queue group %q of %s; %s", req.Group, topic, done.Afterwards))
}
