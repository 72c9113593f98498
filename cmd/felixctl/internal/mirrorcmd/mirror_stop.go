package mirrorcmd

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/units"
)

const (
	stopPollInterval = 500 * time.Millisecond
	// stopPatience is how long a stop may go without a response, or take after its last copy.
	stopPatience = 2 * time.Minute
	// readingPatience is how long the check of a promotion waits for a new reading of the source.
	readingPatience = 40 * time.Second
	cancelTimeout   = 10 * time.Second
)

// hasStopped reports whether nothing more will be copied to t.
func hasStopped(t apitypes.MirroredTopic) bool {
	return t.State == apitypes.MirrorStopping || t.State == apitypes.MirrorStopped
}

// mirrorStop is one run of promote or failover.
type mirrorStop struct {
	*app
	client  *cli.ControlClient
	name    string
	topics  []string // empty for all
	skipped []string
}

func stopTopicsFlag(cmd *cobra.Command) func() ([]string, error) {
	topics := cmd.Flags().StringSlice("topics", nil, "comma-separated `names` of the topics (default all)")
	return func() ([]string, error) {
		if cmd.Flags().Changed("topics") && len(*topics) == 0 { // an unset shell variable must not select all
			return nil, cli.UsageErrorf("--topics is empty")
		}
		return *topics, nil
	}
}

func noSchedulesFlag(cmd *cobra.Command) *bool {
	return cmd.Flags().Bool("no-schedules", false, "delete the topics' copied schedules, so that they never tick here")
}

func (a *app) promoteCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "promote NAME", Short: "Make mirrored topics writable once everything is copied", Args: cli.ExactArgs(1),
		Long: `Wait until the source's producers have stopped for 10 seconds, and until all records, transactions, group
offsets, schedules and schemas have been copied. Then make the topics writable. This cannot be undone.

The command first lists its findings, such as topics that are still being written. It changes nothing if a topic that
the mirror selects has failed or is not being copied, unless you leave that out with --skip-topics or --topics.

Producers that already use this cluster retry meanwhile. After --max-wait or Ctrl-C the topics return to mirroring, and
those producers fail.`,
		Example: "  felixctl mirror promote old\n  felixctl mirror promote old --topics orders,payments",
	}
	topics, noSchedules := stopTopicsFlag(cmd), noSchedulesFlag(cmd)
	var maxWait time.Duration
	cli.DurationVar(cmd.Flags(), &maxWait, "max-wait", apitypes.DefaultPromotionMillis*time.Millisecond,
		"how long to wait for the source before the topics return to mirroring")
	skipped := cmd.Flags().StringSlice("skip-topics", nil, "comma-separated `names` of topics to leave as they are")
	dryRun := cmd.Flags().Bool("dry-run", false, "only list the findings")
	cmd.MarkFlagsMutuallyExclusive("topics", "skip-topics")
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) (err error) {
		s := mirrorStop{app: a, client: c, name: args[0], skipped: *skipped}
		if s.topics, err = topics(); err != nil {
			return err
		}
		if cmd.Flags().Changed("skip-topics") && len(s.skipped) == 0 {
			return cli.UsageErrorf("--skip-topics is empty")
		}
		req := apitypes.MirrorPromoteRequest{TimeoutMillis: max(maxWait.Milliseconds(), 1), SkipTopics: s.skipped}
		req.Topics, req.NoSchedules = s.topics, *noSchedules
		check, err := s.checkPromotion(ctx, &req, *dryRun)
		if err != nil {
			return err
		}
		if err := s.printFindings(check, *dryRun); err != nil || *dryRun {
			return err
		}
		return s.promote(ctx, &req)
	})
	return cmd
}

// checkPromotion returns the findings. Those that block may rest on a reading from before the operator's last step,
// such as the creation of the mirror, so it then waits for the next one. A dry run always does, because producers may
// be moved on the strength of it. So does a promotion of all topics that finds none left: it succeeds at once,
// and would miss a topic whose copy is about to begin. A request that cancels a running promotion waits only if a
// finding blocks it.
func (s *mirrorStop) checkPromotion(
	ctx context.Context, req *apitypes.MirrorPromoteRequest, dryRun bool,
) (*apitypes.MirrorCheck, error) {
	line := s.NewStatusLine()
	defer line.Close()
	for began := time.Now(); ; {
		asked := time.Since(began)
		check, err := s.check(ctx, "promote", req)
		if err != nil {
			return nil, err
		}
		isNew := check.ReadAgeMillis != nil && *check.ReadAgeMillis < asked.Milliseconds()
		predicts := dryRun && len(check.Topics) > 0
		blocked := slices.ContainsFunc(check.Findings, blocks)
		noneLeft := len(req.Topics) == 0 && len(check.Topics) == 0
		if needsNew := predicts || blocked || noneLeft; isNew || !needsNew {
			return check, nil
		}
		if asked > readingPatience {
			text := fmt.Sprintf("no reading of the source has completed within %v", readingPatience)
			check.Findings = append(check.Findings, apitypes.MirrorFinding{Kind: "source", Text: text})
			return check, nil
		}
		m, err := s.read(ctx)
		if err != nil {
			return nil, err
		}
		// Skipping all remaining topics cancels a running promotion. During a wait, that promotion could complete and
		// make them writable.
		if cancels := noneLeft && len(req.SkipTopics) > 0 && m.Promotion != nil; cancels && !blocked {
			return check, nil
		}
		if m.Paused || m.FailedOver || m.Error != "" { // no reading will follow soon
			return s.check(ctx, "promote", req)
		}
		line.Set("reading the source")
		if err := await.Sleep(ctx, stopPollInterval); err != nil {
			return nil, err
		}
	}
}

func blocks(f apitypes.MirrorFinding) bool { return f.Blocks }

// check sends req as a dry run.
func (s *mirrorStop) check(ctx context.Context, action string, req any) (*apitypes.MirrorCheck, error) {
	var check apitypes.MirrorCheck
	if err := s.client.Do(ctx, http.MethodPost, mirrorPath(s.name, action)+"?dry_run=true", req, &check); err != nil {
		return nil, cli.LookupError("mirror", s.name, err)
	}
	return &check, nil
}

// printFindings returns an error if one of the findings blocks.
func (s *mirrorStop) printFindings(check *apitypes.MirrorCheck, dryRun bool) error {
	var rows [][]string
	var refusals []string
	for _, f := range check.Findings {
		effect := "warning"
		if f.Blocks {
			effect, refusals = "BLOCKS", append(refusals, f.Text)
		} else if !dryRun {
			s.Warnf("%s", f.Text)
		}
		rows = append(rows, []string{effect, f.Text})
	}
	if dryRun && len(rows) == 0 && !s.WantsJSON() {
		s.Infof("there are no findings")
	} else if dryRun {
		if err := s.PrintResult(check, []string{"EFFECT", "FINDING"}, rows); err != nil {
			return err
		}
	}
	if dryRun && len(check.NotCopied) > 0 && !s.WantsJSON() {
		s.Infof("these are not copied:\n  %s", strings.Join(check.NotCopied, "\n  "))
	}
	switch {
	case len(refusals) > 0 && dryRun:
		return cli.RejectedErrorf("the promotion would be refused")
	case len(refusals) > 0:
		return cli.RejectedErrorf("the promotion is refused, and nothing was changed:\n  %s", strings.Join(refusals, "\n  "))
	case dryRun:
		s.Infof("%s would become writable; nothing was changed", units.CountNoun(len(check.Topics), "topic"))
	}
	return nil
}

func (s *mirrorStop) promote(ctx context.Context, req *apitypes.MirrorPromoteRequest) error {
	err := s.client.Do(ctx, http.MethodPost, mirrorPath(s.name, "promote"), req, nil)
	var m *apitypes.Mirror
	if err != nil {
		err = cli.LookupError("mirror", s.name, err)
	} else {
		m, err = s.wait(ctx)
	}
	if err != nil && ctx.Err() != nil {
		return s.cancelPromotion(ctx)
	} else if err != nil {
		return err
	}
	if err := s.printStopped(m); err != nil || m.FailedOver {
		return err
	}
	if n := m.Offsets.Groups; n > 0 {
		s.Infof("the offsets of %s follow the source until they are committed here", units.CountNoun(n, "group"))
	}
	s.Infof("restart the clients with this cluster's address; when none uses the source, run felixctl mirror rm %s",
		s.name)
	return nil
}

// cancelPromotion handles an interruption. It returns an error that says whether the promotion has ended.
func (s *mirrorStop) cancelPromotion(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cancelTimeout)
	defer cancel()
	var m *apitypes.Mirror
	err := s.client.Do(ctx, http.MethodPost, mirrorPath(s.name, "cancel-promotion"), nil, nil)
	if err == nil {
		m, err = s.read(ctx)
	}
	switch {
	case err != nil:
		return cli.InterruptedErrorf("the promotion could not be canceled, and may still complete: %w", err)
	case slices.ContainsFunc(s.selected(m), func(t apitypes.MirroredTopic) bool { return t.State == apitypes.Mirroring }):
		return cli.InterruptedErrorf("the promotion was canceled, and its topics are still mirrored and read-only")
	default:
		return cli.InterruptedErrorf("it was too late to cancel the promotion: its topics are becoming writable")
	}
}

func (a *app) failoverCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "failover NAME", Short: "Make mirrored topics writable now, without the source", Args: cli.ExactArgs(1),
		Long: `Make the topics writable with the records that they have. The source is not contacted, so whatever has not
been copied is missing. Open transactions are aborted. This cannot be undone. If the source works, use
felixctl mirror promote instead. The command first lists what may be missing, and asks. You can repeat it.`,
		Example: "  felixctl mirror failover primary\n  felixctl mirror failover primary --topics orders --yes",
	}
	topics, noSchedules := stopTopicsFlag(cmd), noSchedulesFlag(cmd)
	dryRun := cmd.Flags().Bool("dry-run", false, "only list the findings")
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) (err error) {
		s := mirrorStop{app: a, client: c, name: args[0]}
		if s.topics, err = topics(); err != nil {
			return err
		}
		req := apitypes.MirrorFailoverRequest{Topics: s.topics, NoSchedules: *noSchedules}
		check, err := s.check(ctx, "failover", req)
		if err != nil {
			return err
		}
		if err := s.printFindings(check, *dryRun); err != nil || *dryRun {
			return err
		}
		if repeated := len(check.Topics)+len(check.Findings) == 0; !repeated {
			s.Warnf("a group without a copied offset starts at its auto.offset.reset, and skips records unless that is earliest")
			action := "stop copying " + units.CountNoun(len(check.Topics), "topic") + " for good, without the missing records"
			if err := s.Confirm(action); err != nil {
				return err
			}
		}
		if err := c.Do(ctx, http.MethodPost, mirrorPath(s.name, "failover"), req, nil); err != nil {
			return cli.LookupError("mirror", s.name, err)
		}
		m, err := s.wait(ctx)
		if err != nil {
			return err
		}
		if err := s.printStopped(m); err != nil {
			return err
		}
		a.Warnf("a transaction that spans partitions may be committed in some and aborted or missing in others")
		a.Infof("keep clients away from the source, and restart them with this cluster's address")
		return nil
	})
	return cmd
}

func (s *mirrorStop) read(ctx context.Context) (*apitypes.Mirror, error) {
	var m apitypes.Mirror
	return &m, s.client.Do(ctx, http.MethodGet, mirrorPath(s.name), nil, &m)
}

func (s *mirrorStop) selected(m *apitypes.Mirror) []apitypes.MirroredTopic {
	return slices.DeleteFunc(slices.Clone(m.Topics), func(t apitypes.MirroredTopic) bool {
		return len(s.topics) > 0 && !slices.Contains(s.topics, t.Topic) || slices.Contains(s.skipped, t.Topic)
	})
}

// wait shows progress until the selected topics are writable.
func (s *mirrorStop) wait(ctx context.Context) (*apitypes.Mirror, error) {
	line := s.NewStatusLine()
	defer line.Close()
	var waitingFor string
	for deadline := time.Now().Add(stopPatience); ; {
		// A node may be restarting, so an error ends the wait only if it lasts.
		m, err := s.read(ctx)
		if err == nil {
			var text string
			if text, err = s.progress(m, waitingFor); err != nil || text == "" {
				return m, err
			}
			if m.Promotion != nil || m.Schemas != nil && m.Schemas.Progress != "" && text != waitingFor {
				waitingFor, deadline = text, time.Now().Add(stopPatience)
			}
			line.Set(text)
			err = cli.RejectedErrorf("the topics are not writable yet (%s): see felixctl cluster status, and repeat the command",
				text)
		}
		if time.Now().After(deadline) || cli.ExitStatusOf(err) == cli.ExitNotFound {
			return nil, err
		}
		if err := await.Sleep(ctx, stopPollInterval); err != nil {
			return nil, err
		}
	}
}

// progress describes what the stop waits for. It returns "" when it has finished.
func (s *mirrorStop) progress(m *apitypes.Mirror, lastReason string) (text string, _ error) {
	ended := false
	for _, t := range s.selected(m) {
		switch t.State {
		case apitypes.MirrorStopped:
		case apitypes.MirrorStopping:
			text = cmp.Or(text, "stopping "+t.Topic+": "+t.Error)
		case apitypes.MirrorPromoting:
			text = cmp.Or(m.Promotion, &apitypes.MirrorPromotion{WaitingFor: "promoting"}).WaitingFor
		case apitypes.MirrorFailed:
			if m.Promotion == nil {
				return "", cli.RejectedErrorf("the promotion has ended, because topic %s has failed: %s", t.Topic, t.Error)
			}
			text = m.Promotion.WaitingFor // it goes on if the source has deleted the topic
		default:
			ended = true
		}
	}
	if ended {
		return "", cli.RejectedErrorf("the promotion timed out or was canceled, and the topics are still mirrored and "+
			"read-only: %s", cmp.Or(lastReason, "see felixctl mirror describe "+s.name))
	}
	copying := slices.ContainsFunc(m.Topics, func(t apitypes.MirroredTopic) bool {
		return t.State != apitypes.MirrorStopped
	})
	if !copying && m.Schemas != nil && m.Schemas.Importing {
		return strings.TrimSuffix("making the schema registry writable: "+m.Schemas.Progress, ": "), nil
	}
	return text, nil
}

// printStopped lists the stopped topics and the transactions that were aborted.
func (s *mirrorStop) printStopped(m *apitypes.Mirror) error {
	topics := s.selected(m)
	var rows, aborted [][]string
	var missed []string
	for _, t := range topics {
		rows = append(rows, []string{t.Topic, "writable", fmt.Sprint(len(t.Partitions))})
		if missed = append(missed, ""); t.MissedOffsets > 0 {
			missed[len(missed)-1] = fmt.Sprint(t.MissedOffsets)
		}
		for _, p := range t.Partitions {
			for _, a := range p.Aborted {
				aborted = append(aborted, []string{
					t.Topic, fmt.Sprint(p.Partition), fmt.Sprint(a.ProducerID), fmt.Sprint(a.FirstOffset),
				})
			}
		}
	}
	header, rows := cli.WithOptionalColumn([]string{"TOPIC", "STATE", "PARTITIONS"}, rows, "MISSED", missed)
	if err := s.PrintResult(topics, header, rows); err != nil || s.WantsJSON() || len(aborted) == 0 {
		return err
	}
	return cmp.Or(s.PrintSeparator(true),
		s.PrintTable([]string{"ABORTED TRANSACTION IN", "PARTITION", "PRODUCER", "FIRST OFFSET"}, aborted))
}
