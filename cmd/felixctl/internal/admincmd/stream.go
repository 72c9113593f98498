package admincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

const routingModulo = "modulo"

// Valid values of the enum fields of streams and caches.
var (
	consistencies = enum{"Leader", "Quorum"}
	initialLevels = enum{apitypes.ConsistencyAuto, "Leader", "Quorum"}
	routings      = enum{routingModulo, "jump_hash"}
)

func (a *app) streamCommand() *cobra.Command {
	return cli.ParentCommand("stream", "List, show, create, change and delete streams", []string{"streams"},
		a.streamListCommand(), a.streamInfoCommand(), a.streamCreateCommand(), a.streamSetCommand(),
		a.streamRemoveCommand())
}

// getStream fetches a stream in the configured namespace and fills in the default routing, which the API omits.
func getStream(ctx context.Context, c *cli.ControlClient, name string) (s apitypes.Stream, err error) {
	if err := c.Do(ctx, http.MethodGet, c.NamespacePath("streams", name), nil, &s); err != nil {
		return s, cli.WithNotFoundHint(lookupError("stream", name, err), cli.DottedNameHint(c.App.Namespace, name))
	}
	s.Routing = cmp.Or(s.Routing, routingModulo)
	return s, nil
}

func (a *app) streamListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the streams you can manage in a namespace", Args: cli.NoArgs,
		Example: "  felixctl stream ls -n shop -o json",
		RunE: a.withControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			header := []string{"STREAM", "SHARDS", "REPLICAS", "DURABLE", "CONSISTENCY", "MAX AGE", "MAX SIZE"}
			return printList(a, header, cli.ListItems[apitypes.Stream](ctx, c, cli.StreamsPath(c), nil),
				func(s *apitypes.Stream) []string {
					s.Routing = cmp.Or(s.Routing, routingModulo)
					age, size := formatRetention(s)
					return []string{
						s.Stream, strconv.Itoa(s.Shards), strconv.Itoa(s.ReplicationFactor), cli.YesNo(s.Durable),
						strings.ToLower(s.Consistency), age, size,
					}
				})
		}),
	}
}

// formatRetention formats the effective age and size limits for display.
func formatRetention(s *apitypes.Stream) (age, size string) {
	e := s.EffectiveRetention
	if e == nil { // the stream is in memory
		return "-", "-"
	}
	return units.DescribeLimit(s.Retention.MaxAgeSeconds, e.MaxAgeSeconds, formatSeconds),
		units.DescribeLimit(s.Retention.MaxSizeBytes, e.MaxSizeBytes, cli.FormatBytes)
}

// formatSeconds formats a number of seconds as a duration such as "1d12h".
func formatSeconds(seconds int64) string {
	if seconds <= 0 {
		return "0s"
	}
	var b strings.Builder
	for _, unit := range []struct {
		letter  string
		seconds int64
	}{{"d", 86400}, {"h", 3600}, {"m", 60}, {"s", 1}} {
		if n := seconds / unit.seconds; n > 0 {
			b.WriteString(strconv.FormatInt(n, 10) + unit.letter)
			seconds -= n * unit.seconds
		}
	}
	return b.String()
}

func streamFields(s apitypes.Stream) [][]string {
	age, size := formatRetention(&s)
	return [][]string{
		{"stream", s.Stream},
		{"namespace", s.Namespace},
		{"tenant", s.TenantID},
		{"shards", strconv.Itoa(s.Shards)},
		{"replicas", strconv.Itoa(s.ReplicationFactor)},
		{"durable", cli.YesNo(s.Durable)},
		{"consistency", strings.ToLower(s.Consistency)},
		{"max age", age},
		{"max size", size + perShard(s.Retention)},
		{"routing", s.Routing},
	}
}

// perShard returns the display suffix for a retention size limit, or "" if there is no limit.
func perShard(r apitypes.Retention) string {
	if r.MaxSizeBytes == nil {
		return ""
	}
	return " per shard"
}

// streamFlags holds the flags of "stream create" and "stream set".
type streamFlags struct {
	shards, replication           int
	consistency, routing          string
	durable                       bool
	retentionSecs, retentionBytes string
}

// registerInitialLevel registers the --consistency flag of a create command.
func registerInitialLevel(create *cobra.Command, level *string) {
	create.Flags().StringVar(level, "consistency", "auto",
		"acknowledgement `level` for writes: leader, quorum, or auto for quorum with three or more replicas")
	initialLevels.registerCompletion(create, "consistency")
}

// registerLevel registers the --consistency flag of a set command.
func registerLevel(set *cobra.Command, level *string) {
	set.Flags().StringVar(level, "consistency", "", "acknowledgement `level` for writes: leader or quorum")
	consistencies.registerCompletion(set, "consistency")
}

// registerMutable registers the flags that "stream create" and "stream set" share.
func (f *streamFlags) registerMutable(cmd *cobra.Command) {
	fl := cmd.Flags()
	fl.StringVar(&f.retentionSecs, "retention-secs", "",
		"maximum record age in `seconds`, or with a unit (12h, 7d, 2w); \"default\" uses the broker's limit")
	fl.StringVar(&f.retentionBytes, "retention-bytes", "",
		"maximum shard size in `bytes`, or with a unit (500MB, 1GiB); \"default\" uses the broker's limit")
}

// parseLimit parses the value of a flag with units.ParseLimit.
func parseLimit(flag, s string, accepted []units.Unit) (*int64, error) {
	n, err := units.ParseLimit(s, accepted)
	if err != nil {
		return nil, cli.UsageErrorf("invalid --%s %q: %w", flag, s, err)
	}
	return n, nil
}

func (a *app) streamCreateCommand() *cobra.Command {
	var f streamFlags
	create := &cobra.Command{
		Use: "create NAME", Short: "Create a stream", Args: cli.ExactArgs(1),
		Long: `Create a stream. If it already exists, the command succeeds only if its settings match. Only retention,
consistency and the number of replicas can be changed later, with felixctl stream set.`,
		Example: "  felixctl stream create orders --shards 4 --retention-secs 604800\n  felixctl stream create " +
			"positions --durable=false",
	}
	fl := create.Flags()
	fl.IntVar(&f.shards, "shards", 1, "number of shards, 1 to 1024")
	fl.IntVar(&f.replication, "replication", 0, "number of replicas, 1 to 7; chosen by the server if unset")
	fl.BoolVar(&f.durable, "durable", true,
		"store records on disk; --durable=false keeps only recent records, in memory")
	fl.StringVar(&f.routing, "routing", "",
		"how keys map to shards: modulo or jump-hash; chosen by the server if unset")
	f.registerMutable(create)
	registerInitialLevel(create, &f.consistency)
	routings.registerCompletion(create, "routing")
	create.RunE = a.withControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		in, err := f.newStream(args[0])
		if err != nil {
			return err
		}
		var result struct {
			apitypes.Stream
			Result string `json:"result"`
		}
		req := newStreamRequest(in)
		if fl.Changed("replication") {
			req.ReplicationFactor = new(int64(in.ReplicationFactor))
		}
		status, err := c.DoWithStatus(ctx, http.MethodPost, cli.StreamsPath(c), &req, &result.Stream)
		if err != nil {
			return cli.WithOp("create stream "+args[0], explainStreamConflict(ctx, c, err, in))
		}
		result.Routing, result.Result = cmp.Or(result.Routing, routingModulo), "created"
		text := "created stream %s with %s"
		if status == http.StatusOK {
			result.Result, text = "unchanged", "stream %s already exists with the same settings (%s)"
		}
		if hint := cli.DottedNameHint(a.Namespace, in.Stream); hint != "" && result.Durable {
			a.Warnf("this stream is not visible to Kafka clients because its name contains a dot: %s", hint)
		}
		return a.PrintDone(result, text, in.Stream, cli.CountNoun(result.Shards, "shard"))
	})
	return create
}

// resolveLevel returns the consistency level that a create request results in.
func resolveLevel(level string, replicas int) string {
	switch {
	case level != apitypes.ConsistencyAuto:
		return level
	case replicas >= 3:
		return "Quorum"
	default:
		return "Leader"
	}
}

// explainStreamConflict extends an HTTP 409 error with the settings in which the existing stream differs from the
// requested one. It returns other errors unchanged.
func explainStreamConflict(ctx context.Context, c *cli.ControlClient, err error, requested apitypes.Stream) error {
	var serverErr *cli.APIError
	if !errors.As(err, &serverErr) || serverErr.Status != http.StatusConflict {
		return err
	}
	existing, lookupErr := getStream(ctx, c, requested.Stream)
	if lookupErr != nil {
		return err
	}
	requested.TenantID, requested.Namespace, requested.Routing = existing.TenantID, existing.Namespace,
		cmp.Or(requested.Routing, existing.Routing)
	requested.ReplicationFactor = cmp.Or(requested.ReplicationFactor, existing.ReplicationFactor)
	requested.Consistency = resolveLevel(requested.Consistency, requested.ReplicationFactor)
	return withDifferences(err, diffFields(comparableFields(existing), comparableFields(requested)))
}

// comparableFields returns a stream's settings for diffFields. Unlike streamFields, it does not round the retention
// limits.
func comparableFields(s apitypes.Stream) [][]string {
	s.EffectiveRetention = nil // a request has none
	base := s
	base.Retention = apitypes.Retention{}
	return append(streamFields(base), mutableFields(s)[:2]...)
}

// withDifferences appends the existing and requested value of each differing field to err.
func withDifferences(err error, changes []FieldChange) error {
	var parts []string
	for _, ch := range changes {
		parts = append(parts, fmt.Sprintf("%s is %s (requested %s)", ch.Field, ch.Before, ch.After))
	}
	if len(parts) == 0 {
		return err
	}
	return cli.WithMessage(cli.ExitStatusOf(err), err, err.Error()+": "+strings.Join(parts, "; "))
}

// newStream validates the flags and returns the stream that they describe.
func (f *streamFlags) newStream(name string) (s apitypes.Stream, err error) {
	s = apitypes.Stream{
		Stream: name, Shards: f.shards, ReplicationFactor: f.replication, Durable: f.durable,
	}
	if s.Consistency, err = initialLevels.parse("consistency", f.consistency); err != nil {
		return s, err
	}
	if f.routing != "" {
		if s.Routing, err = routings.parse("routing", f.routing); err != nil {
			return s, err
		}
	}
	if s.Retention.MaxAgeSeconds, err = parseLimit("retention-secs", f.retentionSecs, units.Seconds); err != nil {
		return s, err
	}
	s.Retention.MaxSizeBytes, err = parseLimit("retention-bytes", f.retentionBytes, units.Bytes)
	return s, err
}

func (a *app) streamRemoveCommand() *cobra.Command {
	r := deleteSpec{
		kind: "stream", path: func(c *cli.ControlClient,
			name string,
		) string {
			return c.NamespacePath("streams", name)
		},
		describe: func(ctx context.Context, c *cli.ControlClient, name string) (string, error) {
			var s apitypes.Stream // getStream is not used because the caller wraps the error
			err := c.Do(ctx, http.MethodGet, c.NamespacePath("streams", name), nil, &s)
			return "and its records (" + cli.CountNoun(s.Shards, "shard") + ")", err
		},
	}
	return &cobra.Command{
		Use: "rm NAME...", Aliases: []string{"remove", "delete"}, Short: "Delete streams and their records",
		Args:              cli.OneToNArgs(0),
		Long:              "Delete streams and all their records. Nothing is deleted if any stream does not exist.",
		ValidArgsFunction: a.CompleteStreams(true), RunE: r.run(a), Example: "  felixctl stream rm orders --yes",
	}
}

// newStreamRequest returns the request that creates s. An empty routing is left for the server to choose.
func newStreamRequest(s apitypes.Stream) apitypes.StreamRequest {
	return apitypes.StreamRequest{
		Stream: s.Stream, Shards: new(int64(s.Shards)),
		Retention: &s.Retention, Consistency: &s.Consistency, Durable: s.Durable,
		Routing: nilIfEmpty(s.Routing),
	}
}

func nilIfEmpty(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}
