package admincmd

import (
	"context"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/nativecmd"
)

// StreamInfo is the output of "stream info".
type StreamInfo struct {
	apitypes.Stream
	ShardList []ShardInfo `json:"shard_list,omitzero"`
}

// ShardInfo is a shard's assignment and its offset range [First, Next). The offsets are nil if they are unknown.
type ShardInfo struct {
	apitypes.Assignment
	First *int64 `json:"first_offset,omitempty"`
	Next  *int64 `json:"next_offset,omitempty"`
}

func (a *app) streamInfoCommand() *cobra.Command {
	var shards bool
	info := &cobra.Command{
		Use: "info NAME", Aliases: []string{"show", "describe"},
		Short: "Show a stream's settings and, optionally, its shards", Args: cli.ExactArgs(1),
		ValidArgsFunction: a.CompleteStreams(false), Example: "  felixctl stream info orders --shards",
	}
	info.Flags().BoolVar(&shards, "shards", false,
		"show each shard's leader, replicas and offsets; requires node.view on the cluster, "+
			"and a broker token for offsets (see topic describe for disk usage)")
	info.RunE = a.withControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		s, err := getStream(ctx, c, args[0])
		if err != nil {
			return err
		}
		out := StreamInfo{Stream: s}
		// The shards of a replicated stream are shown by default, if the caller may see them.
		if shards || s.ReplicationFactor > 1 && !info.Flags().Changed("shards") {
			assignments, err := c.StreamShards(ctx, s.TenantID, s.Namespace, s.Stream)
			if err != nil && shards {
				return cli.WithOp("shards of "+args[0], err)
			}
			out.ShardList = make([]ShardInfo, len(assignments))
			for i := range assignments {
				out.ShardList[i].Assignment = assignments[i]
			}
		}
		if shards {
			a.addOffsets(ctx, &out)
		}
		if a.WantsJSON() {
			return a.PrintResult(out, nil, nil)
		}
		if err := a.PrintFields(streamFields(s)); err != nil || len(out.ShardList) == 0 {
			return err
		}
		rows := make([][]string, len(out.ShardList))
		for i, r := range out.ShardList {
			rows[i] = []string{
				strconv.Itoa(r.Shard), cli.OrDash(r.Leader), cli.JoinCommas(r.Replicas),
				strconv.FormatInt(r.Generation, 10), shardState(&r.Assignment), cli.PtrOrDash(r.First), cli.PtrOrDash(r.Next),
				cli.OrDash(cli.JoinCommas(r.InSync)),
			}
		}
		if err := a.PrintSeparator(true); err != nil {
			return err
		}
		return a.PrintTable([]string{
			"SHARD", "LEADER", "REPLICAS", "GENERATION", "STATE", "FIRST OFFSET", "NEXT OFFSET", "IN SYNC",
		}, rows)
	})
	return info
}

// addOffsets fetches each shard's offset range from the brokers and stores it in info. It does nothing for in-memory
// streams or without a broker token. Failures are printed as warnings.
func (a *app) addOffsets(ctx context.Context, info *StreamInfo) {
	if !info.Durable || !a.HasCredential(auth.AudienceBroker) {
		return
	}
	n, err := nativecmd.Dial(ctx, a.App)
	if err != nil {
		a.Warnf("cannot show offsets: %v", err)
		return
	}
	defer n.Disconnect()
	lastProgress := time.Now()
	for i := range info.ShardList {
		shard := &info.ShardList[i]
		b, err := n.Bounds(ctx, n.StreamRef(info.Stream.Stream), uint32(shard.Shard))
		if err != nil {
			a.Warnf("cannot show all offsets: %v", n.WrapError(ctx, "shard "+strconv.Itoa(shard.Shard), err))
			return
		}
		shard.First, shard.Next = &b.Start, &b.End
		a.Progressf(&lastProgress, "%d of %d shards", i+1, len(info.ShardList))
	}
}
