package queuecmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/queue/queuetypes"
)

// withControlAPI completes a queue command that uses the control API instead of the native protocol.
func (a *app) withControlAPI(
	cmd *cobra.Command, work func(context.Context, *cli.ControlClient, []string) error,
) *cobra.Command {
	cli.ForServer(cli.ControlServer, cmd)
	cmd.GroupID, cmd.ValidArgsFunction = "", a.CompleteStreams(false)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		c, err := a.NewControlClient()
		if err != nil {
			return err
		}
		defer c.Close()
		return work(cmd.Context(), c, args)
	}
	return cmd
}

// limitFlag is a pflag.Value for a queue's setting: a number or duration, or "default".
type limitFlag struct {
	patch      *apitypes.LimitPatch
	isDuration bool
	mayBeZero  bool // 0 is a value of its own
	isAttempts bool
}

// Set implements pflag.Value.
func (f limitFlag) Set(text string) (err error) {
	if d, err := units.ParseDuration(text); err == nil && d == 0 && f.mayBeZero {
		*f.patch = apitypes.LimitPatch{Present: true, Value: new(int64(0))}
		return nil
	}
	var n int64
	switch {
	case f.isDuration:
		n, err = parseMillis(text)
	case f.isAttempts:
		n, err = units.Count.ParseLimit(text, units.Words{"default": 0, queuetypes.Unlimited: queuetypes.UnlimitedAttempts})
	default:
		n, err = units.Count.ParseLimit(text, defaultWord)
	}
	*f.patch = apitypes.LimitPatch{Present: true}
	if n != 0 {
		f.patch.Value = &n
	}
	return err
}

var defaultWord = units.Words{"default": 0}

// parseMillis requires a unit, because the names of the flags have none.
func parseMillis(text string) (int64, error) {
	n, err := units.Milliseconds.ParseLimit(text, defaultWord)
	if n > 0 {
		_, err = units.ParseDuration(text)
	}
	return n, err
}

// String implements pflag.Value.
func (limitFlag) String() string { return "" }

// Type implements pflag.Value.
func (f limitFlag) Type() string {
	if f.isDuration {
		return "duration"
	}
	return "number"
}

// orderFlag is a pflag.Value for a queue's order.
type orderFlag struct{ patch *apitypes.NamePatch }

// Set implements pflag.Value.
func (f orderFlag) Set(text string) error {
	switch order := strings.ToLower(text); order {
	case "default":
		*f.patch = apitypes.NamePatch{Present: true}
	case "none", "key":
		*f.patch = apitypes.NamePatch{Present: true, Value: &order}
	default:
		return errors.New("--order must be key, none or default")
	}
	return nil
}

// String implements pflag.Value.
func (orderFlag) String() string { return "" }

// Type implements pflag.Value.
func (orderFlag) Type() string { return "string" }

func (a *app) queueSetCommand() *cobra.Command {
	var patch apitypes.QueueSettingsPatch
	var deadLetterTopic string
	cmd := a.withControlAPI(&cobra.Command{
		Use: "set TOPIC GROUP", Aliases: []string{"config"}, Short: "Show or change a queue's settings",
		Long: `Change a queue's settings, or show them if no flag is given. The value "default" removes a setting. Setting
a value also creates the queue, which then keeps its jobs. The settings apply to every kind of worker.
Changing them requires group.manage on the queue.
Setting a dead-letter topic also requires stream.publish on that topic and stream.subscribe on TOPIC. That
topic must have errors.deadletterqueue.group.enable=true, which this command sets if you may change the topic.`,
		Args: cli.ExactArgs(2), Example: "  felixctl queue set emails senders --max-attempts 10 --backoff 30s\n" +
			"  felixctl queue set orders billing --order key",
	}, func(ctx context.Context, c *cli.ControlClient, args []string) error {
		name, err := a.ResolveStream(ctx, args[0])
		if err != nil {
			return err
		}
		if patch.DeadLetterTopic, err = a.deadLetterTopicPatch(ctx, deadLetterTopic); err != nil {
			return err
		}
		method, body := http.MethodGet, any(nil)
		if patch != (apitypes.QueueSettingsPatch{}) {
			method, body = http.MethodPatch, patch
		}
		var s apitypes.QueueSettings
		path := c.StreamPath(name) + cli.JoinPath("queue-groups", args[1], "settings")
		var before apitypes.QueueSettings
		if patch.VisibilityMs.Present {
			// The former settings only select warnings, and a user may be allowed to change but not read them.
			_ = c.Do(ctx, http.MethodGet, path, nil, &before)
		}
		if err := c.Do(ctx, method, path, body, &s); err != nil {
			return err
		}
		a.warnAboutQueue(ctx, c, name, args[1], s.Effective.VisibilityMs < before.Effective.VisibilityMs)
		if s.Warning != "" {
			a.Warnf("%s", cli.EscapeUnprintable(s.Warning))
		}
		if s.Effective == (apitypes.QueueLimits{}) { // an ACL hides the settings
			return a.PrintDone(s, "changed the settings of queue %s", args[1])
		}
		var fields [][]string
		for _, row := range s.Rows() {
			fields = append(fields, []string{row.Name, fmt.Sprintf("%s, %s", row.Value, row.Source)})
		}
		return a.PrintObject(s, fields)
	})
	f := cmd.Flags()
	f.Var(limitFlag{patch: &patch.MaxAttempts, isAttempts: true}, "max-attempts",
		"deliveries before a job becomes a dead letter, or unlimited")
	f.Var(limitFlag{patch: &patch.MaxInFlight}, "max-in-flight", "claimed jobs in each partition")
	f.Var(limitFlag{patch: &patch.VisibilityMs, isDuration: true}, "visibility",
		"how long a job stays claimed, such as 90s")
	f.Var(limitFlag{patch: &patch.BackoffMs, isDuration: true, mayBeZero: true}, "backoff",
		"delay after a job's first failure; it doubles with each attempt, and 0 turns it off")
	f.StringVar(&deadLetterTopic, "dead-letter-topic", "", "`name` of the topic that dead letters are copied to")
	f.Var(orderFlag{&patch.Order}, "order",
		"`mode`: key runs the jobs of each key one at a time and in order; none does not")
	return cmd
}

// warnAboutQueue warns if a queue does not exist, or if its visibility timeout was shortened while it had claimed jobs.
func (a *app) warnAboutQueue(
	ctx context.Context, c *cli.ControlClient, name cli.StreamName, group string, shortened bool,
) {
	queues, err := queuesOf(ctx, c, name)
	switch q := queues[group]; {
	case err != nil: // the user may lack the permission to list queues
	case q.Group == "":
		a.Warnf("%s has no queue group %q yet, so its first worker decides where it starts: choose that with "+
			"felixctl queue seek, or check the name with felixctl queue ls %[1]s", name, group)
	case shortened && q.InFlight > 0:
		a.Warnf("the queue has %s: a worker that relies on the longer visibility timeout can overlap with another",
			units.CountNoun(q.InFlight, "claimed job"))
	}
}

// deadLetterTopicPatch converts the value of --dead-letter-topic.
func (a *app) deadLetterTopicPatch(ctx context.Context, flag string) (apitypes.NamePatch, error) {
	if flag == "" || flag == "default" {
		return apitypes.NamePatch{Present: flag != ""}, nil
	}
	name, err := a.ResolveStream(ctx, flag)
	if err != nil {
		return apitypes.NamePatch{}, err
	}
	return apitypes.NamePatch{Present: true, Value: new(name.String())}, nil
}
