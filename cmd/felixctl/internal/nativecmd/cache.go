package nativecmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
)

// AddCacheCommands adds the data commands to root's cache command, and the counter command to root.
func AddCacheCommands(shared *cli.App, root *cobra.Command) {
	a := &app{shared}
	parent, _, err := root.Find([]string{"cache"})
	cli.Must(err)
	for _, cmd := range cli.ForServer(cli.NativeServer,
		a.cacheGetCommand(), a.cachePutCommand(), a.cacheDelCommand(), a.cacheKeysCommand(), a.cacheWatchCommand()) {
		cmd.GroupID = "" // only the root command has help groups
		parent.AddCommand(cmd)
	}
	root.AddCommand(cli.ForServer(cli.NativeServer, a.WithNamespaceFlag(cli.ParentCommand("counter",
		"Add to and read the counters of a cache", nil, a.counterAddCommand(), a.counterGetCommand()))...)...)
}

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
	conn      *Conn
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
	return a.withConn(func(ctx context.Context, n *Conn, args []string) error {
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
		Use: "get CACHE KEY", Short: "Print the value of a key", Args: cli.ExactArgs(2),
		Example: "  felixctl cache get sessions anna",
		RunE: a.withCache(func(ctx context.Context, r *cacheRun) error {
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

func (a *app) cachePutCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "put CACHE KEY VALUE", Short: "Set the value of a key", Args: cli.ExactArgs(3),
		Long:    "Set the value of a key. If VALUE is -, read it from standard input.",
		Example: "  felixctl cache put sessions anna online --ttl 30m",
	}
	ttl := cmd.Flags().Duration("ttl", 0, "time after which the key expires; 0 means never")
	cmd.RunE = a.withCache(func(ctx context.Context, r *cacheRun) (err error) {
		value := []byte(r.args[0])
		if r.args[0] == "-" {
			if value, err = io.ReadAll(a.Proc.In); err != nil {
				return err
			}
		}
		if err := r.Put(ctx, r.key, value, *ttl); err != nil {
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
			if err != nil {
				return r.wrap(ctx, err)
			}
			text := "deleted %q"
			if old == nil {
				text = "%q did not exist"
			}
			return a.PrintDone(map[string]any{"key": r.key, "deleted": old != nil}, text, r.key)
		}),
	}
}

func (a *app) cacheKeysCommand() *cobra.Command {
	return &cobra.Command{
		Use: "keys CACHE [PREFIX]", Short: "List the keys of a durable cache", Args: cli.OneToNArgs(2),
		Long:    "List the keys of a durable cache. This also transfers their values, so use a prefix on a large cache.",
		Example: "  felixctl cache keys sessions user:",
		RunE: a.withCache(func(ctx context.Context, r *cacheRun) error {
			shards, err := r.listKeys(ctx)
			if err != nil {
				return r.wrap(ctx, err)
			}
			list := a.NewListWriter("KEY")
			for _, key := range slices.Sorted(maps.Keys(shards)) {
				if err := list.Add(cacheJSON{Key: key, Shard: new(shards[key])}, key); err != nil {
					return err
				}
			}
			return list.Finish()
		}),
	}
}

// listKeys returns the shard of each key that starts with r.key.
func (r *cacheRun) listKeys(ctx context.Context) (map[string]uint32, error) {
	keys := map[string]uint32{}
	for e, err := range r.Watch(ctx, r.key, client.WatchOptions{Prefix: true, Current: true}) {
		switch {
		case err != nil || e.Kind == client.CacheReady:
			return keys, err
		case e.Kind == client.CachePut:
			keys[e.Key] = e.Shard
		case e.Kind == client.CacheDelete:
			delete(keys, e.Key)
		default:
			maps.DeleteFunc(keys, func(_ string, shard uint32) bool { return shard == e.Shard })
		}
	}
	return keys, nil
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
		var printed uint
		for e, err := range r.Watch(ctx, r.key, opts) {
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
	return fmt.Appendf(nil, "reset shard %d\n", e.Shard)
}

func (a *app) counterAddCommand() *cobra.Command {
	return &cobra.Command{
		Use: "add CACHE KEY DELTA", Short: "Add to a counter and print the sum", Args: cli.ExactArgs(3),
		Example: "  felixctl counter add stats visits 1\n  felixctl counter add stats stock -- -5",
		RunE: a.withCache(func(ctx context.Context, r *cacheRun) error {
			delta, err := strconv.ParseInt(r.args[0], 10, 64)
			if err != nil {
				return cli.UsageErrorf("DELTA must be a 64-bit integer, got %q", r.args[0])
			}
			sum, err := r.Add(ctx, r.key, delta)
			return a.printCounter(r.key, sum, r.wrap(ctx, err))
		}),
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
