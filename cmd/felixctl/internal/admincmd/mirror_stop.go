package admincmd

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
)

const (
	stopPollInterval = 500 * time.Millisecond
	// stopPatience is how long a stop may go without a response, or take after its last copy.
	stopPatience = 2 * time.Minute
)

// hasStopped reports whether nothing more will be copied to t.
func hasStopped(t apitypes.MirroredTopic) bool {
	return t.State == apitypes.MirrorStopping || t.State == apitypes.MirrorStopped
}

// mirrorStop is one run of promote or failover.
type mirrorStop struct {
	*app
	client *cli.ControlClient
	name   string
	topics []string // empty for all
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

func (a mirrorCommands) promoteCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "promote NAME", Short: "Make mirrored topics writable once everything is copied", Args: cli.ExactArgs(1),
		Long: `Wait until the source's producers have stopped for 10 seconds, and until all records, transactions, group
offsets and schemas have been copied. Then make the topics writable. This cannot be undone.

Producers that already use this cluster retry meanwhile. After --max-wait the topics return to mirroring.
Interrupting the command does not end the promotion, and you can repeat it.`,
		Example: "  felixctl mirror promote old\n  felixctl mirror promote old --topics orders,payments",
	}
	topics := stopTopicsFlag(cmd)
	maxWait := cmd.Flags().Duration("max-wait", apitypes.DefaultPromotionMillis*time.Millisecond,
		"how long to wait for the source before the topics return to mirroring")
	cmd.RunE = a.withControl(func(ctx context.Context, c *cli.ControlClient, args []string) (err error) {
		s := mirrorStop{app: a.app, client: c, name: args[0]}
		if s.topics, err = topics(); err != nil {
			return err
		}
		if m, err := s.read(ctx); err != nil {
			return lookupError("mirror", s.name, err)
		} else if len(m.Topics) == 0 {
			return cli.RejectedErrorf("mirror %[1]s has no topics yet: see felixctl mirror describe %[1]s", s.name)
		}
		req := apitypes.MirrorPromoteRequest{TimeoutMillis: max(maxWait.Milliseconds(), 1)}
		req.Topics = s.topics
		if err := c.Do(ctx, http.MethodPost, mirrorPath(s.name, "promote"), req, nil); err != nil {
			return lookupError("mirror", s.name, err)
		}
		m, err := s.wait(ctx)
		if err != nil {
			return err
		}
		if err := s.printStopped(m); err != nil || m.FailedOver {
			return err
		}
		if o := &m.Offsets; o.Groups > 0 {
			a.Infof("the offsets of %s follow the source until each first runs here", cli.CountNoun(o.Groups, "group"))
		} else if len(o.Local) == 0 && o.AgeMillis != nil {
			a.Warnf("no group's offsets were copied: if the source has groups, its user needs the permission Describe on them")
		}
		s.warnAboutOmissions(m)
		a.Infof("restart the clients with this cluster's address; when none uses the source, run felixctl mirror rm %s", s.name)
		return nil
	})
	return cmd
}

func (a mirrorCommands) failoverCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "failover NAME", Short: "Make mirrored topics writable now, without the source", Args: cli.ExactArgs(1),
		Long: `Make the topics writable with the records that they have. The source is not contacted, so whatever has not
been copied is missing. Open transactions are aborted. This cannot be undone. If the source works, use
felixctl mirror promote instead. You can repeat the command.`,
		Example: "  felixctl mirror failover primary\n  felixctl mirror failover primary --topics orders --yes",
	}
	topics := stopTopicsFlag(cmd)
	cmd.RunE = a.withControl(func(ctx context.Context, c *cli.ControlClient, args []string) (err error) {
		s := mirrorStop{app: a.app, client: c, name: args[0]}
		if s.topics, err = topics(); err != nil {
			return err
		}
		before, err := s.read(ctx)
		if err != nil {
			return lookupError("mirror", s.name, err)
		}
		if err := s.confirmFailover(before); err != nil {
			return err
		}
		req := apitypes.MirrorFailoverRequest{Topics: s.topics}
		if err := c.Do(ctx, http.MethodPost, mirrorPath(s.name, "failover"), req, nil); err != nil {
			return lookupError("mirror", s.name, err)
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
		return len(s.topics) > 0 && !slices.Contains(s.topics, t.Topic)
	})
}

// warnAboutOmissions names the groups and topics that do not follow the source, although the mirror selects them.
func (s *mirrorStop) warnAboutOmissions(m *apitypes.Mirror) {
	if local := m.Offsets.Local; len(local) > 0 {
		s.Warnf("these groups have run here, and keep their own offsets unless you delete them: %s", strings.Join(local, ", "))
	}
	for _, skipped := range m.Skipped {
		if len(s.topics) == 0 && skipped.Config == "" && skipped.Reason != apitypes.ReasonInternalTopic {
			s.Warnf("topic %s was not copied: %s", skipped.Topic, skipped.Reason)
		}
	}
}

// confirmFailover says what may be missing, and asks.
func (s *mirrorStop) confirmFailover(m *apitypes.Mirror) error {
	topics := slices.DeleteFunc(s.selected(m), hasStopped)
	if len(topics) == 0 && len(m.Topics) > 0 {
		return nil // the command is being repeated, or the server rejects its topics
	}
	for _, t := range topics {
		lag := "unknown"
		if t.LagRecords != nil {
			lag = cli.CountNoun(int(*t.LagRecords), "offset")
		}
		s.Warnf("%s: the last known lag is %s and %s; later records are missing too", t.Topic, lag, formatLag(t.LagMillis))
	}
	if age := m.Offsets.AgeMillis; age != nil {
		s.Warnf("the offsets of groups are %s old, so consumers repeat what they have read since", formatLag(*age))
	} else {
		s.Warnf("the offsets of groups have an unknown age, and may never have been copied")
	}
	s.Warnf("a group without a copied offset starts at its auto.offset.reset, and skips records unless that is earliest")
	s.warnAboutOmissions(m)
	return s.Confirm("stop copying " + cli.CountNoun(len(topics), "topic") + " for good, without the missing records")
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
			if m.Promotion != nil {
				waitingFor, deadline = text, time.Now().Add(stopPatience)
			}
			line.Set(text)
			err = cli.RejectedErrorf("the topics are not writable yet (%s): see felixctl cluster status, and repeat the command", text)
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
	for _, t := range s.selected(m) {
		switch t.State {
		case apitypes.MirrorStopped:
		case apitypes.MirrorStopping:
			text = cmp.Or(text, "stopping "+t.Topic+": "+t.Error)
		case apitypes.MirrorPromoting:
			text = cmp.Or(m.Promotion, &apitypes.MirrorPromotion{WaitingFor: "promoting"}).WaitingFor
		case apitypes.MirrorFailed:
			return "", cli.RejectedErrorf("topic %s has failed: %s", t.Topic, t.Error)
		default:
			return "", cli.RejectedErrorf("the promotion timed out, and the topics are still mirrored and read-only: %s",
				cmp.Or(lastReason, "see felixctl mirror describe "+s.name))
		}
	}
	copying := slices.ContainsFunc(m.Topics, func(t apitypes.MirroredTopic) bool { return t.State != apitypes.MirrorStopped })
	if !copying && m.Schemas != nil && m.Schemas.Importing {
		return "making the schema registry writable", nil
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
				aborted = append(aborted, []string{t.Topic, fmt.Sprint(p.Partition), fmt.Sprint(a.ProducerID), fmt.Sprint(a.FirstOffset)})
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
