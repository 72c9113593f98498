package ctl

import (
	"context"
	"errors"
	"net/http"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
)

// cacheRow is a cache of the control API.
type cacheRow struct {
	TenantID          string `json:"tenant_id,omitempty"`
	Namespace         string `json:"namespace,omitempty"`
	Cache             string `json:"cache"`
	DisplayName       string `json:"display_name"`
	Shards            int    `json:"shards"`
	ReplicationFactor int    `json:"replication_factor"`
	Consistency       string `json:"consistency"`
}

func (a *app) cacheCommand() *cobra.Command {
	return parentCommand("cache", "List, show, create, change and delete caches", []string{"caches"},
		a.cacheList(), a.cacheInfo(), a.cacheCreate(), a.cacheSet(), a.cacheRemove())
}

func cachesPath(c *controlClient) string { return c.namespacePath("caches") }

func (a *app) completeCaches(many bool) cobra.CompletionFunc {
	return a.completeFrom(cachesPath, "cache", many)
}

func (c *controlClient) getCache(ctx context.Context, name string) (row cacheRow, err error) {
	return row, lookupError("cache", name, c.do(ctx, http.MethodGet, c.namespacePath("caches", name), nil, &row))
}

func (a *app) cacheList() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the caches you can manage in a namespace", Args: noArgs,
		Example: "  felixctl cache ls",
		RunE: a.withControl(func(ctx context.Context, c *controlClient, _ []string) error {
			l := a.newListWriter("CACHE", "SHARDS", "REPLICAS", "CONSISTENCY", "DISPLAY NAME")
			for r, err := range listItems[cacheRow](ctx, c, cachesPath(c), nil) {
				if err != nil {
					return err
				}
				err := l.add(r, r.Cache, strconv.Itoa(r.Shards), strconv.Itoa(r.ReplicationFactor), kebabCase(r.Consistency), orDash(r.DisplayName))
				if err != nil {
					return err
				}
			}
			return l.finish()
		}),
	}
}

func (a *app) cacheInfo() *cobra.Command {
	return &cobra.Command{
		Use: "info NAME", Aliases: []string{"show"}, Short: "Show a cache", Args: exactArgs(1), ValidArgsFunction: a.completeCaches(false),
		Example: "  felixctl cache info sessions",
		RunE: a.withControl(func(ctx context.Context, c *controlClient, args []string) error {
			r, err := c.getCache(ctx, args[0])
			if err != nil {
				return err
			}
			return a.printObject(r, [][]string{
				{"cache", r.Cache},
				{"namespace", r.Namespace},
				{"tenant", r.TenantID},
				{"display name", orDash(r.DisplayName)},
				{"shards", strconv.Itoa(r.Shards)},
				{"replicas", strconv.Itoa(r.ReplicationFactor)},
				{"consistency", kebabCase(r.Consistency)},
			})
		}),
	}
}

func (a *app) cacheCreate() *cobra.Command {
	var in cacheRow
	var consistency string
	create := &cobra.Command{
		Use: "create NAME", Short: "Create a cache", Args: exactArgs(1), Example: "  felixctl cache create sessions --shards 4",
		Long: "Create a cache. If it already exists, the command succeeds only if its settings match.",
	}
	fl := create.Flags()
	fl.IntVar(&in.Shards, "shards", 1, "number of shards; cannot be changed later")
	fl.IntVar(&in.ReplicationFactor, "replication", 1, "number of replicas; cannot be changed later")
	fl.StringVar(&consistency, "consistency", "leader", "acknowledgement `level` for writes: "+strings.Join(consistencies.flagValues(), " or "))
	fl.StringVar(&in.DisplayName, "display-name", "", "human-readable name")
	consistencies.registerCompletion(create, "consistency")
	create.RunE = a.withControl(func(ctx context.Context, c *controlClient, args []string) error {
		var err error
		if in.Consistency, err = consistencies.parse("consistency", consistency); err != nil {
			return err
		}
		in.Cache = args[0]
		var result struct {
			cacheRow
			Result string `json:"result"`
		}
		status, err := c.doWithStatus(ctx, http.MethodPost, cachesPath(c), in, &result.cacheRow)
		if err != nil {
			return withOp("create cache "+args[0], c.explainCacheConflict(ctx, err, in))
		}
		result.Result = "created"
		text := "created cache %s with %s"
		if status == http.StatusOK {
			result.Result, text = "unchanged", "cache %s already exists with the same settings (%s)"
		}
		return a.printDone(result, text, result.Cache, countNoun(result.Shards, "shard"))
	})
	return create
}

// @ extends an HTTP 409 error with the settings in which the existing cache differs from the requested one. It
// returns other errors unchanged.
func (c *controlClient) explainCacheConflict(ctx context.Context, err error, asked cacheRow) error {
	var serverErr *APIError
	if !errors.As(err, &serverErr) || serverErr.Status != http.StatusConflict {
		return err
	}
	existing, lookupErr := c.getCache(ctx, asked.Cache)
	if lookupErr != nil {
		return err
	}
	facts := func(r cacheRow) [][]string {
		return [][]string{
			{"shards", strconv.Itoa(r.Shards)},
			{"replicas", strconv.Itoa(r.ReplicationFactor)},
			{"consistency", kebabCase(r.Consistency)},
			{"display name", orDash(r.DisplayName)},
		}
	}
	return withDifferences(err, diffFields(facts(existing), facts(asked)))
}

func (a *app) cacheSet() *cobra.Command {
	var display string
	set := &cobra.Command{
		Use: "set NAME", Short: "Change the display name of a cache", Args: exactArgs(1), ValidArgsFunction: a.completeCaches(false),
		Example: "  felixctl cache set sessions --display-name 'Sessions of the shop'",
	}
	set.Flags().StringVar(&display, "display-name", "", "human-readable name")
	set.RunE = a.withControl(func(ctx context.Context, c *controlClient, args []string) error {
		if !set.Flags().Changed("display-name") {
			return usageErrorf("nothing to change: specify --display-name")
		}
		before, err := c.getCache(ctx, args[0])
		if err != nil {
			return err
		}
		var after cacheRow
		err = c.do(ctx, http.MethodPatch, c.namespacePath("caches", args[0]), map[string]string{"display_name": display}, &after)
		if err != nil {
			return withOp("change cache "+args[0], err)
		}
		return a.printChanges(diffFields([][]string{{"display_name", before.DisplayName}}, [][]string{{"display_name", after.DisplayName}}))
	})
	return set
}

func (a *app) cacheRemove() *cobra.Command {
	r := deleteSpec{
		kind: "cache", path: func(c *controlClient, name string) string { return c.namespacePath("caches", name) },
		describe: func(ctx context.Context, c *controlClient, name string) (string, error) {
			return "and its keys and counters", c.do(ctx, http.MethodGet, c.namespacePath("caches", name), nil, nil)
		},
	}
	return &cobra.Command{
		Use: "rm NAME...", Aliases: []string{"remove", "delete"}, Short: "Delete caches, including their keys and counters", Args: oneToNArgs(0),
		ValidArgsFunction: a.completeCaches(true), RunE: r.run(a), Example: "  felixctl cache rm sessions --yes",
	}
}
