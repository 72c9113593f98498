package topiccmd

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/units"
)

// TopicRow is one entry in the output of "topic list". Unknown numbers are -1.
type TopicRow struct {
	Name       string `json:"topic"`
	ID         string `json:"id,omitempty"`
	Partitions int    `json:"partitions"`
	Replicas   int    `json:"replicas"`
	Durable    bool   `json:"durable"`
	Records    int64  `json:"records"`
	Bytes      int64  `json:"size_bytes"`
	// RemoteBytes is the size in the object store. It is absent unless the control API lists the topic as tiered.
	RemoteBytes *int64 `json:"remote_bytes,omitempty"`
	MirrorMark

	Failed []FailedPartition `json:"failed,omitempty"`
}

// configMirror is the config with which the server names the mirror that makes a topic read-only.
const configMirror = "felix.mirror"

// MirrorMark identifies a topic that is read-only because a mirror copies it. It is zero for any other topic.
type MirrorMark struct {
	ReadOnly bool   `json:"read_only,omitempty"`
	Mirror   string `json:"mirror,omitempty"`
}

func newMirrorMark(mirror string) MirrorMark {
	return MirrorMark{ReadOnly: mirror != "", Mirror: mirror}
}

func (m MirrorMark) state() string {
	if !m.ReadOnly {
		return ""
	}
	return "read-only (mirror " + m.Mirror + ")"
}

// FailedPartition identifies a partition for which the server returned an error.
type FailedPartition struct {
	Partition int32  `json:"partition"`
	Error     string `json:"error"`
}

func (a *app) topicListCommand() *cobra.Command {
	var internal bool
	list := &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List topics", Args: cli.NoArgs,
		Example: "  felixctl topic list -o json",
		Long: "List topics with their offset count and disk usage. " +
			"A compacted topic may have fewer records than offsets. REMOTE is the size in the object store.",
	}
	list.Flags().BoolVar(&internal, "internal", false, "include internal topics")
	list.RunE = a.withTopicAdmin(func(ctx context.Context, a *topicAdmin, _ []string) error {
		rows, err := a.listKafka(ctx, internal)
		if err != nil {
			return err
		}
		if rows, err = a.appendStreams(ctx, rows); err != nil {
			if a.kafka == nil {
				return err
			}
			a.Warnf("cannot list the topics that Kafka clients do not see: %v", err)
		}
		slices.SortFunc(rows, func(x, y TopicRow) int { return strings.Compare(x.Name, y.Name) })
		return a.printTopics(rows)
	})
	return list
}

func (a *topicAdmin) listKafka(ctx context.Context, internal bool) ([]TopicRow, error) {
	if a.kafka == nil {
		return []TopicRow{}, nil
	}
	listCtx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	details, err := a.kafka.Admin.ListTopicsWithInternal(listCtx)
	if err != nil {
		return nil, kafka.Wrap("list topics", err, "")
	}
	if !internal {
		details.FilterInternal()
	}
	maps.DeleteFunc(details, func(name string, _ kadm.TopicDetail) bool { return kafkaconn.Hidden(a.App, name) })
	rows, err := summarizeTopics(listCtx, a.kafka, details)
	if err == nil && a.control == nil { // otherwise appendStreams does this with less traffic
		ctx, cancel := a.WithKafkaTimeout(ctx) // an unavailable partition may have used up listCtx
		defer cancel()
		markCopies(ctx, a.kafka, rows)
	}
	return rows, err
}

// markCopies marks the read-only topics among those whose configs the caller may describe.
func markCopies(ctx context.Context, c *kafka.Client, rows []TopicRow) {
	const topicsPerRequest = 500
	for chunk := range slices.Chunk(rows, topicsPerRequest) {
		names := make([]string, len(chunk))
		for i := range chunk {
			names[i] = chunk[i].Name
		}
		described, _ := c.Admin.DescribeTopicConfigs(ctx, names...) // the result can be partial
		for _, r := range described {
			if i := slices.Index(names, r.Name); i >= 0 {
				chunk[i].MirrorMark = newMirrorMark(kafkaconn.NewConfigList(r.Configs).Get(configMirror).Value)
			}
		}
	}
}

// appendStreams appends the streams that only the control API lists, and adds the mirrors and the sizes in the object
// store. It returns the rows even if it fails.
func (a *topicAdmin) appendStreams(ctx context.Context, rows []TopicRow) ([]TopicRow, error) {
	if a.control == nil {
		return rows, nil
	}
	listed := map[string]int{}
	for i, r := range rows {
		listed[r.Name] = i
	}
	for s, err := range cli.ListItems[apitypes.Stream](ctx, a.control, cli.StreamsPath(a.control), nil) {
		if err != nil {
			return rows, err
		}
		var remoteBytes *int64
		if s.Tiered {
			remoteBytes = &s.RemoteBytes
		}
		name := ids.StreamName(s.Namespace, s.Stream)
		if i, ok := listed[name]; ok {
			rows[i].RemoteBytes, rows[i].MirrorMark = remoteBytes, newMirrorMark(s.Mirror)
		} else if !kafkaconn.Hidden(a.App, name) {
			rows = append(rows, TopicRow{
				Name: name, Partitions: s.Shards, Replicas: s.ReplicationFactor, Durable: s.Durable,
				Records: -1, Bytes: -1, RemoteBytes: remoteBytes, MirrorMark: newMirrorMark(s.Mirror),
			})
		}
	}
	return rows, nil
}

// printTopics prints the topic list. It marks topics with failed partitions and prints their errors to standard error.
func (a *app) printTopics(rows []TopicRow) error {
	header := []string{"NAME", "PARTITIONS", "REPLICAS", "OFFSETS", "SIZE"}
	states, remote := make([]string, len(rows)), make([]string, len(rows))
	table := make([][]string, len(rows))
	for i, r := range rows {
		table[i] = []string{
			r.Name, fmt.Sprint(r.Partitions), fmt.Sprint(r.Replicas), cli.IntOrDash(r.Records),
			units.FormatBytes(r.Bytes),
		}
		if r.RemoteBytes != nil {
			remote[i] = units.FormatBytes(*r.RemoteBytes)
		}
		var parts []string
		if !r.Durable {
			parts = append(parts, "in memory")
		}
		if r.ReadOnly {
			parts = append(parts, r.state())
		}
		if len(r.Failed) > 0 {
			parts = append(parts, fmt.Sprintf("%d of %d failed", len(r.Failed), r.Partitions))
		}
		states[i] = strings.Join(parts, ", ")
	}
	header, table = cli.WithOptionalColumn(header, table, "REMOTE", remote)
	header, table = cli.WithOptionalColumn(header, table, "STATE", states)
	err := a.PrintResult(rows, header, table)
	for _, r := range rows {
		for _, f := range r.Failed {
			a.Infof("%s partition %d: %s", r.Name, f.Partition, f.Error)
		}
	}
	return err
}

// summarizeTopics fetches the offsets and disk usage of the topics and returns one row per topic, sorted by name.
func summarizeTopics(ctx context.Context, c *kafka.Client, details kadm.TopicDetails) ([]TopicRow, error) {
	rows := make([]TopicRow, 0, len(details))
	if len(details) == 0 {
		return rows, nil
	}
	ranges, sizes, err := measurePartitions(ctx, c, details)
	if err != nil {
		return nil, err
	}
	for _, t := range details.Sorted() {
		row := TopicRow{
			Name: t.Topic, ID: ids.TopicID(t.ID).String(), Partitions: len(t.Partitions),
			Replicas: t.Partitions.NumReplicas(), Durable: true,
		}
		for _, p := range t.Partitions.Numbers() {
			key := kafka.Partition{Topic: t.Topic, Index: p}
			if size, ok := sizes[key]; ok && row.Bytes >= 0 {
				row.Bytes += size
			} else {
				row.Bytes = -1
			}
			s := kafka.LookupLogRange(ranges, key)
			if s.Err != nil {
				row.Failed = append(row.Failed, FailedPartition{Partition: p, Error: s.Err.Error()})
			}
			row.Records += s.End - s.Start
		}
		if len(row.Failed) > 0 || t.Err != nil {
			row.Records, row.Bytes = -1, -1 // a partial sum would be misleading
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// measurePartitions returns the log range of each partition, and its size in bytes on its leader. A size is absent if
// DescribeLogDirs has failed. All requests are concurrent, so that a silent broker affects only its own partitions.
func measurePartitions(
	ctx context.Context, c *kafka.Client, details kadm.TopicDetails,
) (map[kafka.Partition]kafka.LogRange, map[kafka.Partition]int64, error) {
	sets := map[int32]kadm.TopicsSet{}
	details.EachPartition(func(p kadm.PartitionDetail) {
		if set := sets[p.Leader]; p.Leader >= 0 {
			set.Add(p.Topic, p.Partition)
			sets[p.Leader] = set
		}
	})
	sizes := map[kafka.Partition]int64{}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for leader, set := range sets {
		wg.Go(func() {
			dirs, err := c.Admin.DescribeBrokerLogDirs(ctx, leader, set)
			if err != nil || dirs.Error() != nil {
				return
			}
			mu.Lock()
			defer mu.Unlock()
			set.Each(func(topic string, p int32) { sizes[kafka.Partition{Topic: topic, Index: p}] = 0 })
			dirs.EachPartition(func(p kadm.DescribedLogDirPartition) {
				sizes[kafka.Partition{Topic: p.Topic, Index: p.Partition}] += p.Size
			})
		})
	}
	ranges, err := c.LogRanges(ctx, details.Names())
	wg.Wait()
	return ranges, sizes, err
}
