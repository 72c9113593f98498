package topiccmd

import (
	"errors"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/units"
)

// configChanges maps the names of topic configs to new values. A nil value restores the default.
type configChanges = map[string]*string

// configFlags holds the flags that set topic configs.
type configFlags struct {
	set                          topicConfigs
	reset                        []string
	maxAge, maxSize, consistency string

	changes configChanges // set by parse
}

const retentionWordsUsage = `"default" uses the cluster's limit, and "unlimited" none`

// register adds the flags for both new and existing topics.
func (f *configFlags) register(cmd *cobra.Command, contextFile *string) {
	fl := cmd.Flags()
	fl.VarP(&f.set, "set", "c", "set a topic config as `name=value` (repeatable)")
	fl.Var(&configOrFile{&f.set, contextFile}, "config",
		"same as --set if the value is `name=value`; otherwise the path of the context file")
	fl.StringVar(&f.maxAge, "retention-secs", "",
		"maximum record age in `seconds`, or with a unit (12h, 7d, 2w); "+retentionWordsUsage)
	fl.StringVar(&f.maxSize, "retention-bytes", "",
		"maximum partition size in `bytes`, or with a unit (500MB, 1GiB); "+retentionWordsUsage)
}

// registerUpdate adds the flags for an existing topic.
func (f *configFlags) registerUpdate(cmd *cobra.Command, contextFile *string) {
	f.register(cmd, contextFile)
	cli.RegisterLevel(cmd, &f.consistency)
	cmd.Flags().StringArrayVar(&f.reset, "reset", nil,
		"restore the default of the config with this `name` (repeatable; alias --unset)")
	cli.AliasFlags(cmd, map[string]string{"unset": "reset"})
}

// parse validates the flags and sets f.changes. levels lists the valid values of --consistency.
func (f *configFlags) parse(levels cli.Enum) (err error) {
	if f.changes, err = parseConfigs(f.set); err != nil {
		return err
	}
	for name, value := range f.changes {
		if *value, err = kafka.ParseConfig(name, *value); err != nil {
			return cli.UsageErrorf("%s: %w", name, err)
		}
	}
	for _, name := range cli.Unique(f.reset) {
		if strings.Contains(name, "=") {
			return cli.UsageErrorf("invalid --reset %q: expected a config name", name)
		}
		if err := f.add(name, nil); err != nil {
			return err
		}
	}
	err = errors.Join(f.addLimit(kafkaconn.ConfigMaxAge, "retention-secs", f.maxAge, units.Seconds),
		f.addLimit(kafkaconn.ConfigMaxSize, "retention-bytes", f.maxSize, units.Bytes))
	if err != nil || f.consistency == "" {
		return err
	}
	level, err := levels.Parse("consistency", f.consistency)
	if err != nil || level == apitypes.ConsistencyAuto {
		return err
	}
	return f.add(kafkaconn.ConfigConsistency, new(strings.ToLower(level)))
}

// addLimit adds the value of a retention flag, if it was given.
func (f *configFlags) addLimit(config, flag, text string, quantity units.Quantity) error {
	if text == "" {
		return nil
	}
	n, err := quantity.ParseLimit(text, kafka.RetentionWords)
	switch {
	case err != nil:
		return cli.UsageErrorf("--%s: %w", flag, err)
	case n == 0:
		return f.add(config, nil)
	case config == kafkaconn.ConfigMaxAge:
		n = kafka.RetentionMillis(n)
	}
	return f.add(config, new(strconv.FormatInt(n, 10)))
}

func (f *configFlags) add(name string, value *string) error {
	if _, twice := f.changes[name]; twice {
		return cli.UsageErrorf("two flags change the config %s: remove one", name)
	}
	f.changes[name] = value
	return nil
}

func parseConfigs(list []string) (configChanges, error) {
	out := configChanges{}
	for _, kv := range list {
		k, v, ok := strings.Cut(kv, "=")
		if !ok || k == "" {
			return nil, cli.UsageErrorf("invalid config %q: expected name=value", kv)
		}
		out[k] = &v
	}
	return out, nil
}

// topicConfigs is a pflag.Value that collects repeated name=value arguments.
type topicConfigs []string

// Set validates and appends one name=value pair.
func (c *topicConfigs) Set(s string) error {
	if _, err := parseConfigs([]string{s}); err != nil {
		return err
	}
	*c = append(*c, s)
	return nil
}

// String implements pflag.Value.
func (c *topicConfigs) String() string { return strings.Join(*c, ",") }

// Type implements pflag.Value.
func (c *topicConfigs) Type() string { return "name=value" }

// configOrFile is the pflag.Value for "topic create --config". It accepts a name=value topic config, as kafka-topics.sh
// does, or a context file path, as the global flag does. A value with a slash before the "=" is a path.
type configOrFile struct {
	configs *topicConfigs
	file    *string
}

// Set stores s as either a topic config or the context file path.
func (c *configOrFile) Set(s string) error {
	if name, _, ok := strings.Cut(s, "="); ok && !strings.ContainsAny(name, `/\`) {
		return c.configs.Set(s)
	}
	*c.file = s
	return nil
}

// String implements pflag.Value.
func (c *configOrFile) String() string { return "" }

// Type implements pflag.Value.
func (c *configOrFile) Type() string { return "name=value" }
