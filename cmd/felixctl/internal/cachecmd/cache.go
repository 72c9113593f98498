package cachecmd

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
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

// app adds this package's commands to the shared CLI state.
type app struct{ *cli.App }

// Commands returns the package's commands.
func Commands(shared *cli.App) []*cobra.Command {
	a := &app{shared}
	cache := cli.ForServer(cli.ControlServer, a.WithNamespaceFlag(a.cacheCommand())...)
	cli.Nest(cache[0], cli.NativeServer,
		a.cacheGetCommand(), a.cachePutCommand(), a.cacheDelCommand(), a.cacheKeysCommand(), a.cacheScanCommand(),
		a.ttlCommand("cache", "key", (*client.Cache).TTL), a.expireCommand("cache", "key", (*client.Cache).Expire),
		a.cacheTxnCommand(), a.cacheWatchCommand())
	counter := cli.ParentCommand("counter", "Read and change the counters of a cache", nil,
		a.counterAddCommand(), a.counterGetCommand(), a.counterDelCommand(), a.counterListCommand(),
		a.ttlCommand("counter", "counter", (*client.Cache).CounterTTL),
		a.expireCommand("counter", "counter", (*client.Cache).ExpireCounter))
	return append(cache, cli.ForServer(cli.NativeServer, a.WithNamespaceFlag(counter)...)...)
}

func (a *app) cacheCommand() *cobra.Command {
	return cli.ParentCommand("cache", "Manage caches, and read, write and watch their keys", []string{"caches"},
		a.cacheListCommand(), a.cacheDescribeCommand(), a.cacheCreateCommand(), a.cacheSetCommand(), a.cacheRemoveCommand())
}

func cachesPath(c *cli.ControlClient) string { return c.NamespacePath("caches") }

func (a *app) completeCaches(many bool) cobra.CompletionFunc {
	return a.CompleteFrom(cachesPath, "cache", many)
}

func getCache(ctx context.Context, c *cli.ControlClient, name string) (row apitypes.Cache, err error) {
	return row, cli.LookupError("cache", name, c.Do(ctx, http.MethodGet, c.NamespacePath("caches", name), nil, &row))
}

func (a *app) cacheListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the caches you can manage in a namespace", Args: cli.NoArgs,
		Example: "  felixctl cache ls",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
			header := []string{"CACHE", "PARTITIONS", "REPLICAS", "CONSISTENCY", "DISPLAY NAME"}
			return cli.PrintList(a.App, header, cli.ListItems[apitypes.Cache](ctx, c, cachesPath(c), nil),
				func(r *apitypes.Cache) []string {
					return []string{
						r.Cache, strconv.Itoa(r.Shards), strconv.Itoa(r.ReplicationFactor), strings.ToLower(r.Consistency),
						cli.OrDash(r.DisplayName),
					}
				})
		}),
	}
}

func (a *app) cacheDescribeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "describe NAME", Aliases: []string{"info", "show"}, Short: "Show a cache", Args: cli.ExactArgs(1),
		ValidArgsFunction: a.completeCaches(false),
		Example:           "  felixctl cache describe sessions",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			r, err := getCache(ctx, c, args[0])
			if err != nil {
				return err
			}
			r.Routing = r.RoutingName()
			return a.PrintObject(r, [][]string{
				{"cache", r.Cache},
				{"namespace", r.Namespace},
				{"tenant", r.TenantID},
				{"display name", cli.OrDash(r.DisplayName)},
				{"partitions", strconv.Itoa(r.Shards)},
				{"replicas", strconv.Itoa(r.ReplicationFactor)},
				{"consistency", strings.ToLower(r.Consistency)},
				{"durable", strconv.FormatBool(r.Durable)},
				{"routing", r.Routing},
			})
		}),
	}
}

func (a *app) cacheCreateCommand() *cobra.Command {
	var in apitypes.Cache
	var consistency string
	create := &cobra.Command{
		Use: "create NAME", Short: "Create a cache", Args: cli.ExactArgs(1),
		Example: "  felixctl cache create sessions --partitions 4",
		Long:    "Create a cache. If it already exists, the command succeeds only if its settings match.",
	}
	cli.AliasFlags(create, map[string]string{"shards": "partitions"})
	cli.AliasReplicas(create)
	fl := create.Flags()
	fl.IntVar(&in.Shards, "partitions", 1, "number of partitions; cannot be changed later")
	fl.IntVar(&in.ReplicationFactor, "replicas", 0,
		"number of replicas (alias --replication-factor), chosen by the server if unset")
	fl.BoolVar(&in.Durable, "durable", true, "store the cache on disk; false keeps it in memory, with eviction")
	fl.StringVar(&in.DisplayName, "display-name", "", "human-readable name")
	fl.StringVar(&in.Routing, "routing", "",
		"hash-tag (the default) keeps keys with the same {tag} in one partition; modulo hashes whole keys")
	cacheRoutings.RegisterCompletion(create, "routing")
	cli.RegisterInitialLevel(create, &consistency)
	create.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		var err error
		if in.Consistency, err = cli.InitialLevels.Parse("consistency", consistency); err != nil {
			return err
		}
		in.Cache = args[0]
		if in.Routing, err = chooseCacheRouting(ctx, c, in.Cache, in.Routing); err != nil {
			return err
		}
		var result struct {
			apitypes.Cache
			Result string `json:"result"`
		}
		req := apitypes.CacheRequest{
			Cache: in.Cache, DisplayName: in.DisplayName, Consistency: &in.Consistency, Durable: &in.Durable,
			Shards: new(int64(in.Shards)), Routing: &in.Routing,
		}
		if fl.Changed("replicas") {
			req.ReplicationFactor = new(int64(in.ReplicationFactor))
		}
		status, err := c.DoWithStatus(ctx, http.MethodPost, cachesPath(c), &req, &result.Cache)
		if err != nil {
			return cli.WithOp("create cache "+args[0], explainCacheConflict(ctx, c, err, in))
		}
		result.Result = "created"
		text := "created cache %s with %s"
		if status == http.StatusOK {
			result.Result, text = "unchanged", "cache %s already exists with the same settings (%s)"
		}
		return a.PrintDone(result, text, in.Cache, units.CountNoun(result.Shards, "partition"))
	})
	return create
}

var cacheRoutings = cli.Enum{apitypes.RoutingHashTag, apitypes.RoutingModulo}

// chooseCacheRouting parses --routing. Without it, an existing cache keeps its routing instead of causing a conflict.
func chooseCacheRouting(ctx context.Context, c *cli.ControlClient, name, flag string) (string, error) {
	if flag != "" {
		return cacheRoutings.Parse("routing", flag)
	}
	if existing, err := getCache(ctx, c, name); err == nil {
		return existing.RoutingName(), nil
	}
	return apitypes.RoutingHashTag, nil
}

// explainCacheConflict extends an HTTP 409 error with the settings in which the existing cache differs from the
// requested one. It returns other errors unchanged.
func explainCacheConflict(ctx context.Context, c *cli.ControlClient, err error, requested apitypes.Cache) error {
	var serverErr *cli.APIError
	if !errors.As(err, &serverErr) || serverErr.Status != http.StatusConflict {
		return err
	}
	existing, lookupErr := getCache(ctx, c, requested.Cache)
	if lookupErr != nil {
		return err
	}
	fields := func(r apitypes.Cache) [][]string {
		return [][]string{
			{"partitions", strconv.Itoa(r.Shards)},
			{"replicas", strconv.Itoa(r.ReplicationFactor)},
			{"consistency", strings.ToLower(r.Consistency)},
			{"durable", strconv.FormatBool(r.Durable)},
			{"routing", r.RoutingName()},
			{"display name", cli.OrDash(r.DisplayName)},
		}
	}
	requested.ReplicationFactor = cmp.Or(requested.ReplicationFactor, existing.ReplicationFactor)
	requested.Consistency = cli.ResolveLevel(requested.Consistency, requested.ReplicationFactor)
	return withDifferences(err, diffFields(fields(existing), fields(requested)))
}

func (a *app) cacheSetCommand() *cobra.Command {
	var display, consistency string
	var factor cli.FactorFlags
	set := &cobra.Command{
		Use: "set NAME", Short: "Change a cache's display name, consistency or replication factor",
		Args:              cli.ExactArgs(1),
		ValidArgsFunction: a.completeCaches(false),
		Example:           "  felixctl cache set sessions --display-name 'Shop sessions'",
	}
	set.Flags().StringVar(&display, "display-name", "", "human-readable name")
	cli.RegisterLevel(set, &consistency)
	factor.Register(set)
	set.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		patch := apitypes.CachePatch{ReplicationFactor: factor.Requested(set)}
		if set.Flags().Changed("display-name") {
			patch.DisplayName = &display
		}
		if set.Flags().Changed("consistency") {
			level, err := cli.Consistencies.Parse("consistency", consistency)
			if err != nil {
				return err
			}
			patch.Consistency = &level
		}
		if patch == (apitypes.CachePatch{}) {
			return cli.UsageErrorf("nothing to change: specify --display-name, --consistency or --replicas")
		}
		before, err := getCache(ctx, c, args[0])
		if err != nil {
			return err
		}
		var after apitypes.Cache
		err = c.Do(ctx, http.MethodPatch, c.NamespacePath("caches", args[0]), patch, &after)
		if err != nil {
			return cli.WithOp("change cache "+args[0], err)
		}
		if err := a.printChanges(diffFields(mutableCacheFields(before), mutableCacheFields(after))); err != nil {
			return err
		}
		of := apitypes.ShardName{TenantID: after.TenantID, Namespace: after.Namespace, Kind: "cache", Stream: args[0]}
		return factor.Follow(ctx, c, of, after.Consistency)
	})
	return set
}

func mutableCacheFields(c apitypes.Cache) [][]string {
	return [][]string{
		{"display_name", c.DisplayName},
		{"consistency", c.Consistency},
		{"replicas", strconv.Itoa(c.ReplicationFactor)},
	}
}

func (a *app) cacheRemoveCommand() *cobra.Command {
	r := cli.DeleteSpec{
		Kind: "cache", Path: func(c *cli.ControlClient, name string) string { return c.NamespacePath("caches", name) },
		HasData: true,
	}
	return &cobra.Command{
		Use: "rm NAME...", Aliases: []string{"remove", "delete"},
		Short: "Delete caches, including their keys and counters", Args: cli.OneToNArgs(0),
		ValidArgsFunction: a.completeCaches(true), RunE: r.Run(a.App), Example: "  felixctl cache rm sessions --yes",
	}
}

// FieldChange holds the old and new value of one field.
type FieldChange struct {
	Field  string `json:"name"`
	Before string `json:"before"`
	After  string `json:"after"`
}

// printChanges prints the changed fields, with a notice if there are none.
func (a *app) printChanges(changes []FieldChange) error {
	rows := make([][]string, len(changes))
	for i, ch := range changes {
		rows[i] = []string{ch.Field, ch.Before, ch.After}
	}
	if len(changes) == 0 {
		a.Infof("no changes: the settings already have these values")
	}
	return a.PrintResult(changes, []string{"NAME", "BEFORE", "AFTER"}, rows)
}

// diffFields returns the fields whose values differ. before and after must hold name-value pairs in the same order.
func diffFields(before, after [][]string) []FieldChange {
	out := []FieldChange{}
	for i, row := range before {
		if i < len(after) && row[1] != after[i][1] {
			out = append(out, FieldChange{row[0], row[1], after[i][1]})
		}
	}
	return out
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
