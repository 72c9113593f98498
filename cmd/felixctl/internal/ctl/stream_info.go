package ctl

import (
	"context"
	"strconv"
	"time"

	"github.com/spf13/cobra"
)

// @ is the output of "stream info".
type streamInfo struct {
	streamRow
	ShardList []shardRow `json:"shard_list,omitzero"` // with --shards
}

func (a *app) streamInfo() *cobra.Command {
	var shards bool
	info := &cobra.Command{
		Use: "info NAME", Aliases: []string{"show", "describe"}, Short: "Show a stream's settings and, optionally, its shards", Args: exactArgs(1),
		ValidArgsFunction: a.completeStreams(false), Example: "  felixctl stream info orders --shards",
	}
	info.Flags().BoolVar(&shards, "shards", false,
		"show each shard's leader, replicas and offsets; requires node.view on the cluster, and a broker token for offsets (see topic describe for disk usage)")
	info.RunE = a.withControl(func(ctx context.Context, c *controlClient, args []string) error {
		s, err := c.getStream(ctx, args[0])
		if err != nil {
			return err
		}
		out := streamInfo{streamRow: s}
		if shards {
			if out.ShardList, err = c.streamShards(ctx, s.TenantID, s.Namespace, s.Stream); err != nil {
				return withOp("shards of "+args[0], err)
			}
			a.addOffsets(ctx, &out)
		}
		if a.wantsJSON() {
			return a.printResult(out, nil, nil)
		}
		if err := a.printFields(s.streamFields()); err != nil || !shards {
			return err
		}
		rows := make([][]string, len(out.ShardList))
		for i, r := range out.ShardList {
			rows[i] = []string{
				strconv.Itoa(r.Shard), orDash(r.Leader), joinCommas(r.Replicas), strconv.FormatInt(r.Generation, 10), r.State, ptrOrDash(r.First), ptrOrDash(r.Next),
			}
		}
		if err := a.printSeparator(true); err != nil {
			return err
		}
		return a.printTable([]string{"SHARD", "LEADER", "REPLICAS", "GENERATION", "STATE", "FIRST OFFSET", "NEXT OFFSET"}, rows)
	})
	return info
}

// @ prints v in JSON mode, and one name-value pair per line otherwise.
func (a *app) printObject(v any, facts [][]string) error {
	if a.wantsJSON() {
		return a.printResult(v, nil, nil)
	}
	return a.printFields(facts)
}

// @ fetches each shard's offset range from the brokers and stores it in info. It does nothing for in-memory streams
// or without a broker token. Failures are printed as warnings.
func (a *app) addOffsets(ctx context.Context, info *streamInfo) {
	if !info.Durable || a.token == "" && a.tokenFile == "" {
		return
	}
	n, err := a.dialNative(ctx)
	if err != nil {
		a.warnf("cannot show offsets: %v", err)
		return
	}
	defer n.disconnect()
	lastProgress := time.Now()
	for i := range info.ShardList {
		shard := &info.ShardList[i]
		b, err := n.Bounds(ctx, a.streamRef(info.Stream), uint32(shard.Shard))
		if err != nil {
			a.warnf("cannot show all offsets: %v", n.wrapError(ctx, "shard "+strconv.Itoa(shard.Shard), err))
			return
		}
		shard.First, shard.Next = &b.Start, &b.End
		a.progressf(&lastProgress, "%d of %d shards", i+1, len(info.ShardList))
	}
}
