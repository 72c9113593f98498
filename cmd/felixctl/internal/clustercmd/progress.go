package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/await"
)

const (
	// progressPatience is how long a command keeps polling a server that does not respond.
	progressPatience = 30 * time.Second
)

// progress is the state of an operation that the cluster performs in the background.
type progress struct {
	left int // shards; 0 once the operation is complete
	note string
}

// progressOf describes the moves that are in flight or waiting.
func progressOf(v *apitypes.Moves) progress {
	var lag int64
	var problem string
	for _, m := range v.Items {
		lag += *cmp.Or(m.LagRecords, new(int64))
		problem = cmp.Or(problem, m.Problem)
	}
	p := progress{len(v.Items) + v.Waiting, fmt.Sprintf("%d moving, %d records to copy", len(v.Items), lag)}
	switch {
	case v.CopiesPaused || v.Paused && len(v.Items) == 0:
		p.note = "paused: see felixctl placement resume"
	case problem != "":
		p.note = problem
	case p.left == 0:
		p.note = "waiting for the cluster"
	}
	return p
}

// followMoves shows a progress bar until poll reports that nothing is left.
func (a *app) followMoves(
	ctx context.Context, c *cli.ControlClient, poll func(*apitypes.Moves) (progress, error),
) error {
	line := a.NewStatusLine()
	defer line.Close()
	for total, responded := 1, time.Now(); ; {
		var p progress
		moves, err := listMoves(ctx, c)
		if err == nil {
			p, err = poll(&moves)
		}
		switch {
		case err == nil && p.left == 0:
			line.Set(progressBar(total, total))
			return nil
		case err == nil:
			total, responded = max(total, p.left), time.Now()
			line.Set(progressBar(total-p.left, total) + ", " + p.note)
		case cli.ExitStatusOf(err) == cli.ExitRejected || time.Since(responded) > progressPatience:
			return err
		}
		if err := awaitNextPoll(ctx); err != nil {
			return err
		}
	}
}

func progressBar(done, total int) string {
	return fmt.Sprintf("%s %d of %d partitions", cli.ProgressBar(done, total), done, total)
}

func awaitNextPoll(ctx context.Context) error {
	if await.Sleep(ctx, cli.ReplicationPollInterval) != nil {
		return cli.InterruptedErrorf("stopped waiting; moves that were requested continue: see felixctl placement moves")
	}
	return nil
}

// followAllMoves waits until no shard is moving or about to move.
func (a *app) followAllMoves(ctx context.Context, c *cli.ControlClient) error {
	return a.followMoves(ctx, c, func(v *apitypes.Moves) (progress, error) {
		p := progressOf(v)
		if v.Rebalance == "running" {
			p.left = max(p.left, 1)
		}
		return p, nil
	})
}
