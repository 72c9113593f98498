package cachecmd

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/units"
)

const noExpiry = "never"

func formatTTL(ttl time.Duration) string {
	if ttl == 0 {
		return noExpiry
	}
	return ttl.String()
}

// parseTTL rejects 0, which could mean either now or never.
func parseTTL(s string) (time.Duration, error) {
	if s == noExpiry {
		return 0, nil
	}
	ttl, err := units.ParseDuration(s)
	if err != nil || ttl <= 0 {
		return 0, cli.UsageErrorf("a TTL must be a positive duration such as 30m, or never; got %q", s)
	}
	return ttl, nil
}

func (a *app) ttlCommand(
	parent, noun string, read func(*client.Cache, context.Context, string) (time.Duration, error),
) *cobra.Command {
	return &cobra.Command{
		Use: "ttl CACHE KEY", Short: "Print the time until a " + noun + " expires", Args: cli.ExactArgs(2),
		Example: "  felixctl " + parent + " ttl sessions anna",
		RunE: a.withCache(func(ctx context.Context, r *cacheRun) error {
			ttl, err := read(r.Cache, ctx, r.key)
			if err != nil {
				return r.wrap(ctx, err)
			}
			return a.PrintDone(ttlJSON{r.key, ttl.Milliseconds()}, "%s", formatTTL(ttl))
		}),
	}
}

func (a *app) expireCommand(
	parent, noun string, expire func(*client.Cache, context.Context, string, time.Duration) error,
) *cobra.Command {
	return &cobra.Command{
		Use: "expire CACHE KEY DURATION", Short: "Make a " + noun + " expire after a duration, or never",
		Args: cli.ExactArgs(3),
		Example: "  felixctl " + parent + " expire sessions anna 1h\n" +
			"  felixctl " + parent + " expire sessions anna never",
		RunE: a.withCache(func(ctx context.Context, r *cacheRun) error {
			ttl, err := parseTTL(r.args[0])
			if err != nil {
				return err
			}
			if err := expire(r.Cache, ctx, r.key, ttl); err != nil {
				return r.wrap(ctx, err)
			}
			return a.PrintDone(ttlJSON{r.key, ttl.Milliseconds()}, "set the TTL of %q to %s", r.key, formatTTL(ttl))
		}),
	}
}

type ttlJSON struct {
	Key       string `json:"key"`
	TTLMillis int64  `json:"ttl_ms"` // 0 if it never expires
}
