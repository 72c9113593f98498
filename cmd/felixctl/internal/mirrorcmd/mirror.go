package mirrorcmd

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

// app adds this package's commands to the shared CLI state.
type app struct{ *cli.App }

// Commands returns the package's commands.
func Commands(shared *cli.App) []*cobra.Command {
	a := &app{shared}
	return cli.ForServer(cli.ControlServer, a.mirrorCommand())
}

func mirrorPath(segments ...string) string {
	return cli.JoinPath(append([]string{"v1", "mirrors"}, segments...)...)
}

func (a *app) mirrorCommand() *cobra.Command {
	named := []*cobra.Command{
		a.describeCommand(), a.setCommand(), a.promoteCommand(), a.failoverCommand(), a.removeCommand(),
		a.switchCommand("pause", "Stop copying, and keep the topics readable"),
		a.switchCommand("resume", "Continue copying"),
	}
	for _, cmd := range named {
		cmd.ValidArgsFunction = a.CompleteFrom(func(*cli.ControlClient) string { return mirrorPath() }, "name", false)
	}
	return cli.ParentCommand("mirror", "Copy topics from another Kafka or Felix cluster, with the same offsets",
		[]string{"mirrors"}, append(named, a.WithTargetTenant(a.createCommand())[0], a.listCommand())...)
}

// mirrorFlags registers the flags for the settings of a mirror. The result converts those that were given.
func mirrorFlags(cmd *cobra.Command) func() (apitypes.MirrorSettings, error) {
	f, sourceSettings := cmd.Flags(), cli.AddSourceFlags(cmd)
	f.StringSlice("topics", nil, "copy only topics whose whole name matches one of these regular `expressions`")
	f.StringSlice("exclude-topics", nil, "do not copy topics that match one of these regular `expressions`")
	f.StringSlice("groups", nil, "copy only the offsets of groups that match one of these regular `expressions`")
	f.StringSlice("exclude-groups", nil, "do not copy the offsets of groups that match one of these regular `expressions`")
	f.String("source-registry", "", "`URL` of the source's schema registry, whose schemas are then copied")
	f.String("source-registry-user", "", "user `name` on that registry")
	f.String("source-registry-secret-file", "", "`file` containing the password of that user")
	f.String("rate", "", "limit on the `bytes` per second that each node copies, or \"unlimited\"")
	f.Bool("tiered", false, "use tiered storage for the topics that the mirror creates, unless they are compacted")
	f.String("local-retention-bytes", "", "with --tiered, the `bytes` that each partition keeps on disk (default 1GiB)")
	return func() (apitypes.MirrorSettings, error) {
		s, err := sourceSettings()
		f.Visit(func(flag *pflag.Flag) { err = cmp.Or(err, setMirrorSetting(&s, f, flag.Name, flag.Value.String())) })
		return s, err
	}
}

// setMirrorSetting applies one flag. It ignores those of the connection.
func setMirrorSetting(s *apitypes.MirrorSettings, f *pflag.FlagSet, name, value string) (err error) {
	switch name {
	case "topics":
		s.Include, err = getPatterns(f, name)
	case "exclude-topics":
		s.Exclude, err = getPatterns(f, name)
	case "groups":
		s.IncludeGroups, err = getPatterns(f, name)
	case "exclude-groups":
		s.ExcludeGroups, err = getPatterns(f, name)
	case "source-registry":
		s.RegistryURL = &value
	case "source-registry-user":
		s.RegistryUser = &value
	case "source-registry-secret-file":
		s.RegistryPassword, err = cli.ReadSecret(value)
	case "rate":
		s.BytesPerSecond = new(int64)
		*s.BytesPerSecond, err = units.ByteRate.ParseLimit(value, units.Words{"unlimited": 0})
	case "tiered":
		s.Tiered = new(value == "true")
	case "local-retention-bytes":
		s.LocalRetentionBytes = new(int64)
		*s.LocalRetentionBytes, err = units.Bytes.ParseLimit(value, nil)
	}
	if err != nil {
		return cli.UsageErrorf("--%s: %v", name, err)
	}
	return nil
}

func getPatterns(f *pflag.FlagSet, name string) (*[]string, error) {
	list, err := f.GetStringSlice(name)
	if err == nil && len(list) == 0 {
		return nil, fmt.Errorf("%w, or remove the setting with mirror set --reset", cli.ErrEmptyFlag)
	}
	return &list, err
}

// resetMirrorSetting removes the setting of the named flag.
func resetMirrorSetting(s *apitypes.MirrorSettings, f *pflag.FlagSet, name string) error {
	if f.Changed(name) {
		return cli.UsageErrorf("--%[1]s and --reset %[1]s are mutually exclusive", name)
	}
	texts := map[string]**string{
		"source-ca-file": &s.CA, "source-cert-file": &s.Certificate, "source-key-file": &s.Key,
		"source-mechanism": &s.Mechanism, "source-user": &s.User, "source-secret-file": &s.Password,
		"source-token-url": &s.TokenURL, "source-scope": &s.Scope, "source-registry": &s.RegistryURL,
		"source-registry-user": &s.RegistryUser, "source-registry-secret-file": &s.RegistryPassword,
	}
	switch name {
	case "topics":
		s.Include = &[]string{".*"}
	case "groups":
		s.IncludeGroups = &[]string{".*"}
	case "exclude-topics":
		s.Exclude = &[]string{}
	case "exclude-groups":
		s.ExcludeGroups = &[]string{}
	case "source-extension":
		s.Extensions = &[]string{}
	case "rate":
		s.BytesPerSecond = new(int64)
	case "tiered":
		s.Tiered = new(false)
	case "local-retention-bytes":
		s.LocalRetentionBytes = new(int64)
	default:
		if texts[name] == nil {
			return cli.UsageErrorf("--reset: %q cannot be removed: name a setting's flag, as in --reset groups", name)
		}
		*texts[name] = new("")
	}
	return nil
}

func (a *app) createCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "create NAME", Short: "Start copying the topics of another cluster", Args: cli.ExactArgs(1),
		Long: `Check the connection to the source, list what will be copied, and start copying. The mirror follows new
topics, partitions, configs and the offsets of groups. Its topics are read-only here until they are promoted, and
nothing is written to the source. The source's user needs the permissions Read and DescribeConfigs on the
topics, and Describe on the groups.`,
		Example: "  felixctl mirror create old --from kafka-1.example.com:9092,kafka-2.example.com:9092\n" +
			"  felixctl mirror create old --from kafka.example.com:9093 --topics 'orders,shop\\..*' --source-tls " +
			"--source-mechanism SCRAM-SHA-512 --source-user reader --source-secret-file reader.secret",
	}
	settings := mirrorFlags(cmd)
	dryRun := cmd.Flags().Bool("dry-run", false, "only check the connection and list what would be copied")
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) (err error) {
		req := apitypes.MirrorRequest{Name: args[0], TenantID: a.TargetTenant}
		if req.MirrorSettings, err = settings(); err != nil {
			return err
		}
		if req.Addresses == nil {
			return cli.UsageErrorf("--from is required, as in --from kafka.example.com:9092")
		}
		allowForSourceCheck(cmd, c)
		var plan apitypes.MirrorPlan
		if err := c.Do(ctx, http.MethodPost, fmt.Sprint(mirrorPath(), "?dry_run=", *dryRun), req, &plan); err != nil {
			return cli.WithOp("create mirror "+args[0], err)
		}
		return a.printMirrorPlan(&plan, *dryRun)
	})
	return cmd
}

func (a *app) printMirrorPlan(plan *apitypes.MirrorPlan, dryRun bool) error {
	var rows [][]string
	var problems []string
	healthy, storage := 0, make([]string, len(plan.Topics))
	for i, t := range plan.Topics {
		rows, problems = append(rows, []string{t.Topic, fmt.Sprint(t.Partitions)}), append(problems, t.Problem)
		if t.Problem == "" {
			healthy++
		}
		if t.Tiered {
			storage[i] = "tiered"
		}
	}
	header, rows := cli.WithOptionalColumn([]string{"TOPIC", "PARTITIONS"}, rows, "STORAGE", storage)
	header, rows = cli.WithOptionalColumn(header, rows, "PROBLEM", problems)
	if err := a.PrintResult(plan, header, rows); err != nil || a.WantsJSON() {
		return err
	}
	if err := a.printSkipped(plan.Skipped); err != nil {
		return err
	}
	for _, warning := range plan.Warnings {
		a.Warnf("%s", warning)
	}
	if n := len(plan.Topics) - healthy; n > 0 {
		a.Warnf("copying may fail for %s: see the column PROBLEM", units.CountNoun(n, "topic"))
	}
	switch count := units.CountNoun(healthy, "topic"); {
	case dryRun:
		a.Infof("the connection works, and the mirror would copy %s; nothing was created", count)
	case len(plan.Topics) == 0:
		a.Warnf("created mirror %s, but it has nothing to copy yet: check its patterns and its user's permissions", plan.Name)
	default:
		a.Infof("created mirror %[1]s, which copies %[2]s: see felixctl mirror describe %[1]s", plan.Name, count)
	}
	return nil
}

func (a *app) setCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "set NAME", Short: "Change the connection, patterns or rate of a mirror", Args: cli.ExactArgs(1),
		Long: `Change the given settings, or remove them with --reset. A new address or credential is checked first. The
patterns select only which topics to start copying: to stop one, exclude it and then delete it. Likewise, --tiered
applies only to new copies.`,
		Example: "  felixctl mirror set old --rate 20MB\n  felixctl mirror set old --source-secret-file new.secret\n" +
			"  felixctl mirror set old --reset exclude-topics",
	}
	settings := mirrorFlags(cmd)
	reset := cmd.Flags().StringSlice("reset", nil, "remove the settings of the flags with these `names`")
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		req, err := settings()
		if err != nil {
			return err
		}
		for _, name := range *reset {
			if err := resetMirrorSetting(&req, cmd.Flags(), name); err != nil {
				return err
			}
		}
		if req == (apitypes.MirrorSettings{}) {
			return cli.UsageErrorf("nothing to change: specify a setting, such as --rate 20MB")
		}
		allowForSourceCheck(cmd, c)
		if err := c.Do(ctx, http.MethodPatch, mirrorPath(args[0]), req, nil); err != nil {
			return cli.LookupError("mirror", args[0], err)
		}
		return a.PrintDone(map[string]string{"name": args[0]}, "changed mirror %s", args[0])
	})
	return cmd
}

func (a *app) switchCommand(verb, short string) *cobra.Command {
	return &cobra.Command{
		Use: verb + " NAME", Short: short, Args: cli.ExactArgs(1), Example: "  felixctl mirror " + verb + " old",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			if err := c.Do(ctx, http.MethodPost, mirrorPath(args[0], verb), nil, nil); err != nil {
				return cli.LookupError("mirror", args[0], err)
			}
			return a.PrintDone(map[string]any{"name": args[0], "paused": verb == "pause"}, "%sd mirror %s", verb, args[0])
		}),
	}
}

func (a *app) removeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "rm NAME", Aliases: []string{"remove", "delete"}, Short: "Delete a mirror that has no read-only topics",
		Args: cli.ExactArgs(1), Example: "  felixctl mirror rm old --delete-topics --yes",
	}
	deleteTopics := cmd.Flags().Bool("delete-topics", false,
		"also delete its read-only topics, but not those of the source")
	cmd.RunE = cli.DeleteSpec{
		Kind: "mirror",
		Path: func(_ *cli.ControlClient, name string) string {
			return fmt.Sprint(mirrorPath(name), "?delete_topics=", *deleteTopics)
		},
		Describe: func(ctx context.Context, c *cli.ControlClient, name string) (string, error) {
			var m apitypes.Mirror
			if err := c.Do(ctx, http.MethodGet, mirrorPath(name), nil, &m); err != nil {
				return "", err
			}
			for _, finding := range removalFindings(&m) {
				a.Warnf("%s", finding)
			}
			if !*deleteTopics {
				return "", nil
			}
			readOnly := slices.DeleteFunc(m.Topics, func(t apitypes.MirroredTopic) bool {
				return t.State == apitypes.MirrorStopped
			})
			return "and the records of its " + units.CountNoun(len(readOnly), "read-only topic"), nil
		},
	}.Run(a.App)
	return cmd
}

// removalFindings describes what was left on the source when it was last read. Nothing reports that after a removal.
func removalFindings(m *apitypes.Mirror) (findings []string) {
	if m.FailedOver || !slices.ContainsFunc(m.Topics, hasStopped) {
		return nil // the source is lost, or it still has everything
	}
	add := func(format string, args ...any) { findings = append(findings, fmt.Sprintf(format, args...)) }
	for _, t := range m.Topics {
		if hasStopped(t) && t.Error != "" {
			add("topic %s: %s", t.Topic, t.Error)
		}
	}
	for _, s := range m.Skipped {
		if s.Config == "" && s.Reason != apitypes.ReasonInternalTopic {
			add("topic %s of the source is not copied: %s", s.Topic, s.Reason)
		}
	}
	for _, group := range m.Offsets.OnSource {
		add("group %.200q still runs on the source, and its offsets will no longer be copied", group)
	}
	for _, group := range m.Offsets.Waiting {
		add("group %.200q waits for its offsets, and will start without them", group)
	}
	for _, problem := range m.Offsets.Errors {
		add("offsets are missing for %s", problem)
	}
	if problem := cmp.Or(m.Error, m.Offsets.DelayedBy); problem != "" {
		add("the source may have newer records and offsets than are known here: %s", problem)
	} else if m.Offsets.AgeMillis == nil {
		add("the source has not been read since the controllers' last election: repeat the command in a few seconds")
	}
	return findings
}

// allowForSourceCheck raises the default timeout for a request that makes the server connect to a mirror's source. The
// server reports a silent source within seconds, but keeps going on a slow link or with slow lookups.
func allowForSourceCheck(cmd *cobra.Command, c *cli.ControlClient) {
	if !cmd.Flags().Changed("timeout") {
		c.App.Timeout = time.Minute
	}
}
