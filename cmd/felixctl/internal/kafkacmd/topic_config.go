package kafkacmd

import (
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// configEntry is one topic config value and its source.
type configEntry struct {
	Name       string `json:"name"`
	Value      string `json:"value"`
	Source     string `json:"source"` // topic, broker or default
	SetOnTopic bool   `json:"set_on_topic"`
	Secret     bool   `json:"sensitive,omitempty"`
}

// ConfigChange holds the old and new value of a config changed by "topic config".
type ConfigChange struct {
	Topic string `json:"topic"`
	Name  string `json:"name"`
	Old   string `json:"old"`
	New   string `json:"new"`
}

func (a *app) topicConfigCommand() *cobra.Command {
	var set, unset []string
	var all bool
	config := &cobra.Command{
		Use: "config NAME", Short: "Show or change a topic's configuration", Args: configArgs,
		Long: `Show the configs set on a topic, or all effective configs with --all. With --set or --unset, change the
configs and print their old and new values.`,
		Example: `  felixctl topic config orders --all
  felixctl topic config orders --set retention.ms=3600000 --unset cleanup.policy`,
		ValidArgsFunction: a.completeTopics,
	}
	config.Flags().StringArrayVar(&set, "set", nil, "set a topic config as `name=value` (repeatable)")
	config.Flags().StringArrayVar(&unset, "unset", nil,
		"reset the config with this `name` to the server's default (repeatable)")
	config.Flags().BoolVar(&all, "all", false, "include default values")
	config.RunE = func(cmd *cobra.Command, args []string) error {
		changes, err := parseChanges(set, unset)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), a.Timeout)
		defer cancel()
		c, err := a.connect(ctx)
		if err != nil {
			return err
		}
		defer c.Close()
		if _, err := lookupTopics(ctx, c, args); err != nil {
			return err
		}
		before, err := describeConfigs(ctx, c, args)
		if err != nil {
			return err
		}
		if len(changes) == 0 {
			return a.printConfigs(before[args[0]], all)
		}
		return a.changeConfigs(ctx, c, args[0], changes, before[args[0]])
	}
	return config
}

// configArgs requires exactly one topic name. It suggests --set if name=value is passed as a positional argument.
func configArgs(cmd *cobra.Command, args []string) error {
	for _, arg := range args[min(1, len(args)):] {
		if strings.Contains(arg, "=") {
			return cli.UsageErrorf("unexpected argument %q: use --set %s", arg, arg)
		}
	}
	return cli.OneToNArgs(1)(cmd, args)
}

// parseChanges converts the --set and --unset values to config alterations, sorted by name.
func parseChanges(set, unset []string) ([]kadm.AlterConfig, error) {
	values, err := parseConfigs(set)
	if err != nil {
		return nil, err
	}
	var out []kadm.AlterConfig
	for name, v := range values {
		out = append(out, kadm.AlterConfig{Op: kadm.SetConfig, Name: name, Value: v})
	}
	for _, name := range unset {
		if _, both := values[name]; both || strings.Contains(name, "=") {
			return nil, cli.UsageErrorf("invalid --unset %q: expected a config name that is not also passed to --set",
				name)
		}
		out = append(out, kadm.AlterConfig{Op: kadm.DeleteConfig, Name: name})
	}
	slices.SortFunc(out, func(x, y kadm.AlterConfig) int { return strings.Compare(x.Name, y.Name) })
	return out, nil
}

// describeConfigs returns the configuration of each topic, sorted by name.
func describeConfigs(ctx context.Context, c *kafka.Client, topics []string) (map[string][]configEntry, error) {
	responses, err := c.Admin.DescribeTopicConfigs(ctx, topics...)
	if err != nil {
		return nil, kafka.Wrap("read configuration", err, "")
	}
	out := map[string][]configEntry{}
	for _, r := range responses {
		if r.Err != nil {
			return nil, kafka.Wrap("read configuration of "+r.Name, r.Err, r.ErrMessage)
		}
		for _, e := range r.Configs {
			entry := configEntry{Name: e.Key, Value: e.MaybeValue(), Source: "broker", Secret: e.Sensitive}
			switch e.Source.String() {
			case "DYNAMIC_TOPIC_CONFIG":
				entry.Source, entry.SetOnTopic = "topic", true
			case "DEFAULT_CONFIG":
				entry.Source = "default"
			}
			out[r.Name] = append(out[r.Name], entry)
		}
		slices.SortFunc(out[r.Name], func(x, y configEntry) int { return strings.Compare(x.Name, y.Name) })
	}
	return out, nil
}

// printConfigs prints the configs that are set on the topic. If all is set, it includes the defaults.
func (a *app) printConfigs(entries []configEntry, all bool) error {
	shown := []configEntry{}
	var rows [][]string
	for _, e := range entries {
		if !all && !e.SetOnTopic {
			continue
		}
		shown = append(shown, e)
		rows = append(rows, []string{e.Name, e.Value, e.Source})
	}
	if len(shown) == 0 {
		a.Infof("the topic has no config overrides; use --all to show defaults")
		if !a.WantsJSON() {
			return nil // skip the header of an empty table
		}
	}
	return a.PrintResult(shown, []string{"NAME", "VALUE", "SOURCE"}, rows)
}

func (a *app) changeConfigs(
	ctx context.Context, c *kafka.Client, topic string, changes []kadm.AlterConfig, before []configEntry,
) error {
	responses, err := c.Admin.AlterTopicConfigs(ctx, changes, topic)
	if err != nil {
		return kafka.Wrap("change configuration", err, "")
	}
	for _, r := range responses {
		if r.Err != nil {
			return kafka.Wrap("change configuration of "+topic, r.Err, r.ErrMessage)
		}
	}
	after, err := describeConfigs(ctx, c, []string{topic})
	if err != nil {
		return err
	}
	value := func(list []configEntry, name string) string {
		for _, e := range list {
			if e.Name == name {
				return e.Value
			}
		}
		return ""
	}
	out := make([]ConfigChange, 0, len(changes))
	var rows [][]string
	for _, ch := range changes {
		line := ConfigChange{
			Topic: topic, Name: ch.Name, Old: value(before, ch.Name), New: value(after[topic], ch.Name),
		}
		out = append(out, line)
		rows = append(rows, []string{line.Name, line.Old, line.New})
	}
	return a.PrintResult(out, []string{"NAME", "BEFORE", "AFTER"}, rows)
}
