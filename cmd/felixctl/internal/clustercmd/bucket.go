package clustercmd

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/await"
)

const takeoverPath = "/v1/tier/takeover"

func (a *app) takeOverBucketCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "take-over-bucket", Short: "Make this cluster the owner of the bucket of tiered storage", Args: cli.NoArgs,
		Long: `A cluster that runs from a snapshot, or from older metadata, changes nothing in its bucket once the original
has gone on without it. This command makes it the owner, so that uploads and retention continue. Use it only if this
cluster replaces the original, or has its own copy of the bucket.

The command states what it gives up and asks for confirmation. It then watches the bucket for up to 25 seconds, and
fails if the other cluster is running. Until then, Ctrl-C cancels it.`,
		Example: "  felixctl cluster take-over-bucket --dry-run",
	}
	dryRun := cmd.Flags().Bool("dry-run", false, "only state what would be given up")
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
		var state apitypes.TierTakeover
		if err := c.Do(ctx, http.MethodGet, takeoverPath, nil, &state); err != nil {
			return cli.WithOp("check the bucket", err)
		}
		if state.State == apitypes.TierOwner {
			return a.PrintDone(state, "this cluster already owns the bucket")
		}
		if *dryRun {
			return a.PrintDone(state, "%s", describeTakeover(&state))
		}
		a.Warnf("%s", describeTakeover(&state))
		if err := a.Confirm("take over the bucket"); err != nil {
			return err
		}
		if err := a.awaitTakeover(ctx, c, &state); err != nil {
			return cli.WithOp("take over the bucket", err)
		}
		return a.PrintDone(state, "this cluster now owns the bucket; felixctl topic verify lists any records that it lacks")
	})
	return cmd
}

func describeTakeover(s *apitypes.TierTakeover) string {
	format := func(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
	if s.State == apitypes.TierStoreIsOutdated {
		since := "all records that were uploaded"
		if s.OtherClaimAt > 0 {
			since = "the records that were uploaded after " + format(s.OtherClaimAt)
		}
		return "the bucket may lack " + since + ". A takeover gives up those that it lacks and that are no longer on disk."
	}
	since := "this cluster's data was copied"
	if s.OwnClaimAt > 0 {
		since += ", at about " + format(s.OwnClaimAt)
	}
	return fmt.Sprintf("another copy of this cluster used the bucket until %s. A takeover gives up the records that it "+
		"wrote after %s. Their objects are deleted as soon as they are seven days old. This cluster also deletes, at once, "+
		"the objects of the topics and records that have been deleted in it or have expired. If the other cluster starts "+
		"again, it lacks all of those, and uploads nothing.", format(s.OtherClaimAt), since)
}

// awaitTakeover repeats the request until the cluster is the owner, and updates state.
func (a *app) awaitTakeover(ctx context.Context, c *cli.ControlClient, state *apitypes.TierTakeover) error {
	line := a.NewStatusLine()
	defer line.Close()
	for req := (apitypes.TierTakeoverRequest{Claim: state.Claim}); ; {
		if err := c.Do(ctx, http.MethodPost, takeoverPath, req, state); err != nil || state.State == apitypes.TierOwner {
			return err
		}
		remaining := time.Duration(state.RemainingMillis) * time.Millisecond
		line.Set(fmt.Sprintf("checking that no other cluster uses the bucket: %s left", remaining.Round(time.Second)))
		if err := await.Sleep(ctx, time.Second); err != nil {
			return err
		}
	}
}
