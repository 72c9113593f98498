package nativecmd

import (
	"context"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/await"
)

// workerPause is a little more than the time for which a server counts a worker after its last request.
const workerPause = 5200 * time.Millisecond

// unusedCheck is like idleCheck, but also fails if a worker without a job is running. It waits once, so that a script
// can delete a queue right after its last poll.
func (a *app) unusedCheck(cmd *cobra.Command, hooks QueueHooks) func(context.Context, *queueTarget) error {
	checkIdle := a.idleCheck(cmd, hooks)
	cmd.Flags().Lookup("force").Usage = "proceed although jobs are claimed or a worker is running"
	return func(ctx context.Context, q *queueTarget) error {
		if err := checkIdle(ctx, q); err != nil || !q.hasWorkers {
			return err
		}
		a.Infof("the queue was just used: waiting five seconds to see whether its workers have stopped")
		if err := await.Sleep(ctx, workerPause); err != nil {
			return err
		}
		if err := checkIdle(ctx, q); err != nil || !q.hasWorkers {
			return err
		}
		return cli.RejectedErrorf("%s has workers, which would create it again and repeat its finished jobs: "+
			"stop them and wait a few seconds, or pass --force", q.name)
	}
}
