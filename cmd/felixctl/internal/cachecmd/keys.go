package cachecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/nativeconn"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

// cacheJSON is the JSON form of an entry or change. A value that is not valid UTF-8 goes in ValueBase64.
type cacheJSON struct {
	Event       client.CacheEventKind `json:"event,omitempty"`
	Shard       *uint32               `json:"partition,omitempty"`
	Key         string                `json:"key"`
	Value       *string               `json:"value,omitempty"`
	ValueBase64 string                `json:"value_base64,omitempty"`
	Version     *int64                `json:"version,omitempty"`
	Expires     time.Time             `json:"expires,omitzero"`
}

func newCacheJSON(key string, value []byte, version int64) cacheJSON {
	out := cacheJSON{Key: key}
	if value != nil {
		out.Value, out.ValueBase64 = recordio.TextOrBase64(value)
		out.Version = &version
	}
	return out
}

// cacheRun is the state of a command whose arguments start with CACHE and an optional KEY.
type cacheRun struct {
	*client.Cache
	conn      *nativeconn.Conn
	name, key string
	args      []string // after KEY
}

func (r *cacheRun) wrap(ctx context.Context, err error) error {
	switch {
	case errors.Is(err, client.ErrCacheMiss):
		return cli.NotFoundErrorf("%q does not exist in cache %s", r.key, r.name)
	case errors.Is(err, client.ErrNotFound):
		return cli.NotFoundErrorf("no cache %s", r.name)
	}
	return r.conn.WrapError(ctx, "cache "+r.name, err)
}

func (a *app) withCache(run func(context.Context, *cacheRun) error) func(*cobra.Command, []string) error {
	return nativeconn.With(a.App, func(ctx context.Context, n *nativeconn.Conn, args []string) error {
		r := &cacheRun{Cache: n.CacheIn(a.Namespace, args[0]), conn: n, name: args[0]}
		if len(args) > 1 {
			r.key, r.args = args[1], args[2:]
		}
		if _, err := r.Shards(ctx); err != nil {
			return r.wrap(ctx, err)
		}
		return run(ctx, r)
	})
}

func (a *app) cacheGetCommand() *cobra.Command {
	var raw bool
	cmd := &cobra.Command{
		Use: "get CACHE KEY...", Short: "Print the values of keys", Args: cli.MinArgs(2),
		Long:    "Print the value of a key, or a table of several keys. The command fails if a key does not exist.",
		Example: "  felixctl cache get sessions anna",
		RunE: a.withCache(func(ctx context.Context, r *cacheRun) error {
			if len(r.args) > 0 && raw {
				return cli.UsageErrorf("--raw requires a single key")
			} else if len(r.args) > 0 {
				return a.printMany(ctx, r)
			}
			value, version, err := r.GetVersioned(ctx, r.key)
			switch {
			case err != nil:
				return r.wrap(ctx, err)
			case a.WantsJSON():
				return a.PrintObject(newCacheJSON(r.key, value, version), nil)
			case !raw:
				value = append(value, '\n')
			}
			_, err = a.Proc.Out.Write(value)
			return err
		}),
	}
	cmd.Flags().BoolVar(&raw, "raw", false, "do not append a newline")
	return cmd
}

// printMany prints the requested keys that exist, and then reports the others.
func (a *app) printMany(ctx context.Context, r *cacheRun) error {
	entries, err := r.GetMany(ctx, append([]string{r.key}, r.args...)...)
	if err != nil {
		return r.wrap(ctx, err)
	}
	var missing []string
	list := a.NewListWriter(entryHeader...)
	for _, e := range entries {
		if !e.Exists {
			missing = append(missing, e.Key)
		} else if err := addEntry(list, &e, false); err != nil {
			return err
		}
	}
	if err := list.Finish(); err != nil || len(missing) == 0 {
		return err
	}
	return cli.NotFoundErrorf("keys that do not exist in cache %s: %q", r.name, missing)
}

var entryHeader = []string{"KEY", "VERSION", "TTL", "VALUE"}

// addEntry adds a value or a counter to a list that has entryHeader.
func addEntry(list *cli.ListWriter, e *client.CacheEntry, isCounter bool) error {
	out, text := map[string]any{"key": e.Key, "exists": e.Exists}, string(e.Value)
	if !e.Exists {
		return list.Add(out, e.Key, "absent", "-", "-")
	}
	out["version"], out["ttl_ms"] = e.Version, e.TTL.Milliseconds()
	switch value, encoded := recordio.TextOrBase64(e.Value); {
	case isCounter:
		out["value"], text = e.Counter, strconv.FormatInt(e.Counter, 10)
	case e.Value == nil: // the result of a write or check
		text = "-"
	case value != nil:
		out["value"] = value
	default:
		out["value_base64"] = encoded
	}
	return list.Add(out, e.Key, strconv.FormatInt(e.Version, 10), formatTTL(e.TTL), text)
}

func (a *app) cachePutCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "put CACHE KEY VALUE", Short: "Set the value of a key", Args: cli.ExactArgs(3),
		Long:    "Set the value of a key. If VALUE is -, read it from standard input.",
		Example: "  felixctl cache put sessions anna online --ttl 30m",
	}
	var ttl time.Duration
	cli.DurationVar(cmd.Flags(), &ttl, "ttl", 0, "time after which the key expires; 0 means never")
	cmd.RunE = a.withCache(func(ctx context.Context, r *cacheRun) (err error) {
		value := []byte(r.args[0])
		if r.args[0] == "-" {
			if value, err = io.ReadAll(a.Proc.In); err != nil {
				return err
			}
		}
		if err := r.Put(ctx, r.key, value, ttl); err != nil {
			return r.wrap(ctx, err)
		}
		return a.PrintDone(cacheJSON{Key: r.key}, "stored %q", r.key)
	})
	return cmd
}

func (a *app) cacheDelCommand() *cobra.Command {
	return &cobra.Command{
		Use: "del CACHE KEY", Short: "Delete a key", Args: cli.ExactArgs(2),
		Example: "  felixctl cache del sessions anna",
		RunE: a.withCache(func(ctx context.Context, r *cacheRun) error {
			old, err := r.Delete(ctx, r.key)
			return a.printDeleted(r.key, old != nil, r.wrap(ctx, err))
		}),
	}
}

func (a *app) printDeleted(key string, existed bool, err error) error {
	if err != nil {
		return err
	}
	text := "deleted %q"
	if !existed {
		text = "%q did not exist"
	}
	return a.PrintDone(map[string]any{"key": key, "deleted": existed}, text, key)
}

func (a *app) cacheKeysCommand() *cobra.Command {
	return &cobra.Command{
		Use: "keys CACHE [PREFIX]", Short: "List the keys of a cache in order", Args: cli.OneToNArgs(2),
		Example: "  felixctl cache keys sessions user:",
		RunE: a.withCache(func(ctx context.Context, r *cacheRun) error {
			var keys []string
			for e, err := range r.Scan(ctx, r.key, client.ScanOptions{KeysOnly: true}) {
				if err != nil {
					return r.wrap(ctx, err)
				}
				keys = append(keys, e.Key)
			}
			slices.Sort(keys)
			list := a.NewListWriter("KEY")
			for _, key := range keys {
				if err := list.Add(cacheJSON{Key: key}, key); err != nil {
					return err
				}
			}
			return list.Finish()
		}),
	}
}

func (a *app) cacheScanCommand() *cobra.Command {
	return &cobra.Command{
		Use: "scan CACHE [PREFIX]", Short: "List keys with their values, partition by partition", Args: cli.OneToNArgs(2),
		Example: "  felixctl cache scan sessions user:", RunE: a.runScan(client.ScanOptions{}),
	}
}

func (a *app) runScan(opts client.ScanOptions) func(*cobra.Command, []string) error {
	return a.withCache(func(ctx context.Context, r *cacheRun) error {
		list := a.NewListWriter(entryHeader...)
		for e, err := range r.Scan(ctx, r.key, opts) {
			if err != nil {
				return r.wrap(ctx, err)
			}
			if err := addEntry(list, &e, opts.Counters); err != nil {
				return err
			}
		}
		return list.Finish()
	})
}

func (a *app) cacheWatchCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "watch CACHE [KEY]", Short: "Print the changes to a key, a prefix or a whole cache", Args: cli.OneToNArgs(2),
		Example: "  felixctl cache watch settings shop/ --prefix --current",
	}
	var opts client.WatchOptions
	cmd.Flags().BoolVar(&opts.Prefix, "prefix", false, "treat KEY as a prefix")
	cmd.Flags().BoolVar(&opts.Current, "current", false, "print the current values first")
	count := cmd.Flags().Uint("count", 0, "exit after this many events; 0 means no limit")
	cmd.RunE = a.withCache(func(ctx context.Context, r *cacheRun) error {
		opts.Prefix = opts.Prefix || r.key == ""
		r.conn.Monitor.SetReporting(true)
		var printed uint
		for e, err := range r.Watch(ctx, r.key, opts) {
			if errors.Is(err, client.ErrNotFound) { // it existed when the command started
				return cli.NotFoundErrorf("cache %s was deleted or recreated while this command was running", r.name)
			}
			if err != nil {
				return r.wrap(ctx, err)
			}
			if e.Kind == client.CacheReady {
				a.Infof("watching cache %s", r.name)
				continue
			}
			printed++
			if _, err := a.Proc.Out.Write(a.formatCacheEvent(&e)); err != nil || printed == *count {
				return err
			}
		}
		return nil
	})
	return cmd
}

func (a *app) formatCacheEvent(e *client.CacheEvent) []byte {
	switch {
	case a.WantsJSON():
		out := newCacheJSON(e.Key, e.Value, e.Version)
		out.Event, out.Shard, out.Expires = e.Kind, &e.Shard, e.Expires
		line, _ := cli.EncodeJSON(out, "", "") // these types always encode
		return line
	case e.Kind == client.CachePut:
		return fmt.Appendf(nil, "put %q %q\n", e.Key, e.Value)
	case e.Kind == client.CacheDelete:
		return fmt.Appendf(nil, "delete %q\n", e.Key)
	}
	return fmt.Appendf(nil, "reset partition %d\n", e.Shard)
}

func (a *app) counterAddCommand() *cobra.Command {
	var ttl time.Duration
	cmd := &cobra.Command{
		Use: "add CACHE KEY DELTA", Short: "Add to a counter and print the sum", Args: cli.ExactArgs(3),
		Example: "  felixctl counter add stats visits 1\n  felixctl counter add stats stock -- -5",
		RunE: a.withCache(func(ctx context.Context, r *cacheRun) error {
			delta, err := parseDelta(r.args[0])
			if err != nil {
				return err
			}
			sum, err := r.AddExpiring(ctx, r.key, delta, ttl)
			return a.printCounter(r.key, sum, r.wrap(ctx, err))
		}),
	}
	cli.DurationVar(cmd.Flags(), &ttl, "ttl", 0,
		"time after which the counter expires, if this creates it; 0 means never")
	return cmd
}

func (a *app) counterDelCommand() *cobra.Command {
	return &cobra.Command{
		Use: "del CACHE KEY", Short: "Delete a counter", Args: cli.ExactArgs(2),
		Example: "  felixctl counter del stats visits",
		RunE: a.withCache(func(ctx context.Context, r *cacheRun) error {
			existed, err := r.DeleteCounter(ctx, r.key)
			return a.printDeleted(r.key, existed, r.wrap(ctx, err))
		}),
	}
}

func (a *app) counterListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ls CACHE [PREFIX]", Aliases: []string{"list"}, Short: "List counters with their sums, partition by partition",
		Args: cli.OneToNArgs(2), Example: "  felixctl counter ls stats",
		RunE: a.runScan(client.ScanOptions{Counters: true}),
	}
}

func (a *app) counterGetCommand() *cobra.Command {
	return &cobra.Command{
		Use: "get CACHE KEY", Short: "Print the sum of a counter", Args: cli.ExactArgs(2),
		Example: "  felixctl counter get stats visits",
		RunE: a.withCache(func(ctx context.Context, r *cacheRun) error {
			sum, err := r.Counter(ctx, r.key)
			return a.printCounter(r.key, sum, r.wrap(ctx, err))
		}),
	}
}

func (a *app) printCounter(key string, sum int64, err error) error {
	if err != nil {
		return err
	}
	return a.PrintDone(map[string]any{"key": key, "value": sum}, "%d", sum)
}

func parseDelta(s string) (int64, error) {
	delta, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		return 0, cli.UsageErrorf("DELTA must be a 64-bit integer, got %q", s)
	}
	return delta, nil
}
