package kafkacmd

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/ids"
)

// TopicInfo is the output of "topic describe" for one topic.
type TopicInfo struct {
	Name       string            `json:"name"`
	ID         string            `json:"id"`
	IDBase64   string            `json:"id_base64"` // the encoding used by Kafka's tools
	Internal   bool              `json:"internal"`
	Config     map[string]string `json:"config"` // topic-level overrides only
	Partitions []PartitionInfo   `json:"partitions"`
}

// PartitionInfo describes one partition in the output of "topic describe". Unknown numbers are -1.
type PartitionInfo struct {
	Partition int32   `json:"partition"`
	Leader    int32   `json:"leader"`
	Epoch     int32   `json:"leader_epoch"`
	Replicas  []int32 `json:"replicas"`
	InSync    []int32 `json:"in_sync"`
	Start     int64   `json:"log_start_offset"`
	End       int64   `json:"high_watermark"`
	Bytes     int64   `json:"bytes"`
	Error     string  `json:"error,omitempty"`
}

func (a *app) topicDescribeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "describe NAME...", Aliases: []string{"info"},
		Short: "Show a topic's partitions, offsets and configuration", Args: cli.OneToNArgs(0),
		Example:           "  felixctl topic describe orders",
		ValidArgsFunction: a.completeTopics,
		RunE: func(cmd *cobra.Command, names []string) error {
			ctx, cancel := context.WithTimeout(cmd.Context(), a.Timeout)
			defer cancel()
			c, err := a.connect(ctx)
			if err != nil {
				return err
			}
			defer c.Close()
			infos, err := describeTopics(ctx, c, names)
			if err != nil {
				return err
			}
			if a.WantsJSON() {
				return a.PrintResult(infos, nil, nil)
			}
			for i, info := range infos {
				if err := a.printTopic(info, i > 0); err != nil {
					return err
				}
			}
			return nil
		},
	}
}

func describeTopics(ctx context.Context, c *kafka.Client, names []string) ([]TopicInfo, error) {
	details, err := lookupTopics(ctx, c, names)
	if err != nil {
		return nil, err
	}
	ranges, err := c.LogRanges(ctx, names)
	if err != nil {
		return nil, err
	}
	sizes := partitionSizes(ctx, c, details)
	configs, err := describeConfigs(ctx, c, names)
	if err != nil {
		return nil, err
	}
	infos := make([]TopicInfo, 0, len(names))
	for _, t := range details.Sorted() {
		id := ids.TopicID(t.ID)
		info := TopicInfo{
			Name: t.Topic, ID: id.String(), IDBase64: id.Base64(), Internal: t.IsInternal, Config: map[string]string{},
			Partitions: []PartitionInfo{},
		}
		for _, e := range configs[t.Topic] {
			if e.SetOnTopic {
				info.Config[e.Name] = e.Value
			}
		}
		for _, p := range t.Partitions.Sorted() {
			info.Partitions = append(info.Partitions, describePartition(p, ranges, sizes))
		}
		infos = append(infos, info)
	}
	return infos, nil
}

func describePartition(
	p kadm.PartitionDetail, ranges map[kafka.Partition]kafka.LogRange, sizes map[kafka.Partition]int64,
) PartitionInfo {
	key := kafka.Partition{Topic: p.Topic, Index: p.Partition}
	info := PartitionInfo{
		Partition: p.Partition, Leader: p.Leader, Epoch: p.LeaderEpoch, Replicas: p.Replicas, InSync: p.ISR, Start: -1,
		End: -1, Bytes: -1,
	}
	if s := ranges[key]; s.Err == nil {
		info.Start, info.End = s.Start, s.End
	} else {
		info.Error = s.Err.Error()
	}
	if p.Err != nil {
		info.Error = p.Err.Error()
	}
	if sizes != nil {
		info.Bytes = sizes[key]
	}
	return info
}

func (a *app) printTopic(info TopicInfo, separator bool) error {
	fields := [][]string{{"topic", info.Name}, {"id", info.ID}}
	for _, k := range slices.Sorted(maps.Keys(info.Config)) {
		fields = append(fields, []string{"config", k + "=" + info.Config[k]})
	}
	if err := errors.Join(a.PrintSeparator(separator), a.PrintFields(fields), a.PrintSeparator(true)); err != nil {
		return err
	}
	header := []string{"PARTITION", "LEADER", "EPOCH", "REPLICAS", "IN SYNC", "START", "HIGH WATERMARK", "SIZE"}
	rows, failures := make([][]string, len(info.Partitions)), make([]string, len(info.Partitions))
	for i, p := range info.Partitions {
		rows[i] = []string{
			fmt.Sprint(p.Partition), cli.IntOrDash(int64(p.Leader)), cli.IntOrDash(int64(p.Epoch)),
			cli.JoinCommas(p.Replicas), cli.JoinCommas(p.InSync),
			cli.IntOrDash(p.Start), cli.IntOrDash(p.End), cli.FormatBytes(p.Bytes),
		}
		failures[i] = p.Error
	}
	header, rows = cli.WithOptionalColumn(header, rows, "ERROR", failures)
	return a.PrintTable(header, rows)
}
