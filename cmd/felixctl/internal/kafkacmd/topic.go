package kafkacmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/ids"
)

func (a *app) topicCommand() *cobra.Command {
	return cli.ParentCommand("topic", "List, create, describe, delete and configure topics", []string{"topics"},
		a.topicListCommand(), a.topicCreateCommand(), a.topicDescribeCommand(), a.topicDeleteCommand(),
		a.topicConfigCommand())
}

// TopicRow is one entry in the output of "topic list". Unknown numbers are -1.
type TopicRow struct {
	Name       string `json:"name"`
	ID         string `json:"id"`
	Partitions int    `json:"partitions"`
	Replicas   int    `json:"replicas"`
	Records    int64  `json:"records"`
	Bytes      int64  `json:"bytes"`

	Failed []FailedPartition `json:"failed,omitempty"`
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
		Long:    "List topics with their offset count and disk usage. A compacted topic may have fewer records than offsets.",
	}
	list.Flags().BoolVar(&internal, "internal", false, "include internal topics")
	list.RunE = func(cmd *cobra.Command, _ []string) error {
		ctx, cancel := context.WithTimeout(cmd.Context(), a.Timeout)
		defer cancel()
		c, err := a.connect(ctx)
		if err != nil {
			return err
		}
		defer c.Close()
		details, err := c.Admin.ListTopicsWithInternal(ctx)
		if err != nil {
			return kafka.Wrap("list topics", err, "")
		}
		if !internal {
			details.FilterInternal()
		}
		rows, err := summarizeTopics(ctx, c, details)
		if err != nil {
			return err
		}
		return a.printTopics(rows)
	}
	return list
}

// printTopics prints the topic list. It marks topics with failed partitions and prints their errors to standard error.
func (a *app) printTopics(rows []TopicRow) error {
	header := []string{"NAME", "PARTITIONS", "REPLICAS", "OFFSETS", "SIZE"}
	states := make([]string, len(rows))
	table := make([][]string, len(rows))
	for i, r := range rows {
		table[i] = []string{
			r.Name, fmt.Sprint(r.Partitions), fmt.Sprint(r.Replicas), cli.IntOrDash(r.Records),
			cli.FormatBytes(r.Bytes),
		}
		if len(r.Failed) > 0 {
			states[i] = fmt.Sprintf("%d of %d failed", len(r.Failed), r.Partitions)
		}
	}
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
	ranges, err := c.LogRanges(ctx, details.Names())
	if err != nil {
		return nil, err
	}
	sizes := partitionSizes(ctx, c, details)
	for _, t := range details.Sorted() {
		row := TopicRow{
			Name: t.Topic, ID: ids.TopicID(t.ID).String(), Partitions: len(t.Partitions),
			Replicas: t.Partitions.NumReplicas(), Bytes: -1,
		}
		for _, p := range t.Partitions.Numbers() {
			s := ranges[kafka.Partition{Topic: t.Topic, Index: p}]
			if s.Err != nil {
				row.Failed = append(row.Failed, FailedPartition{Partition: p, Error: s.Err.Error()})
			}
			row.Records += s.End - s.Start
		}
		if len(row.Failed) > 0 {
			row.Records = -1 // a partial sum would be misleading
		} else if sizes != nil {
			row.Bytes = 0
			for p := range t.Partitions {
				row.Bytes += sizes[kafka.Partition{Topic: t.Topic, Index: p}]
			}
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// partitionSizes returns the size in bytes of each partition on its leader, or nil if DescribeLogDirs is unsupported or
// denied, or if a partition's leader did not respond.
func partitionSizes(
	ctx context.Context, c *kafka.Client, details kadm.TopicDetails,
) map[kafka.Partition]int64 {
	sets := map[int32]kadm.TopicsSet{}
	details.EachPartition(func(p kadm.PartitionDetail) {
		if set := sets[p.Leader]; p.Leader >= 0 {
			set.Add(p.Topic, p.Partition)
			sets[p.Leader] = set
		}
	})
	out := map[kafka.Partition]int64{}
	for leader, set := range sets {
		dirs, err := c.Admin.DescribeBrokerLogDirs(ctx, leader, set)
		if err != nil || dirs.Error() != nil {
			return nil
		}
		dirs.EachPartition(func(p kadm.DescribedLogDirPartition) {
			out[kafka.Partition{Topic: p.Topic, Index: p.Partition}] += p.Size
		})
	}
	return out
}

func (a *app) topicCreateCommand() *cobra.Command {
	var partitions int32
	var replicas int16
	var configs topicConfigs
	var ifNotExists bool
	create := &cobra.Command{
		Use: "create NAME...", Short: "Create topics", Args: cli.OneToNArgs(0),
		Example: "  felixctl topic create orders --partitions 4 --config retention.ms=86400000",
	}
	create.Flags().Int32VarP(&partitions, "partitions", "p", -1, "number of partitions; -1 uses the server's default")
	create.Flags().Int16VarP(&replicas, "replicas", "r", -1, "replication factor; -1 uses the server's default")
	create.Flags().VarP(&configs, "set", "c", "set a topic config as `name=value` (repeatable)")
	create.Flags().Var(&configOrFile{&configs, &a.ConfigPath}, "config",
		"same as --set if the value is `name=value`; otherwise the path of the context file")
	create.Flags().BoolVar(&ifNotExists, "if-not-exists", false, "succeed if the topic already exists")
	create.RunE = func(cmd *cobra.Command, names []string) error {
		values, err := parseConfigs(configs)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), a.Timeout)
		defer cancel()
		c, err := a.connect(ctx)
		if err != nil {
			return err
		}
		defer c.Close()
		result, err := c.Admin.CreateTopics(ctx, partitions, replicas, values, names...)
		if err != nil {
			return kafka.Wrap("create topics", err, "")
		}
		return a.reportCreated(result, names, ifNotExists)
	}
	return create
}

// topicConfigs is a pflag.Value that collects repeated name=value arguments.
type topicConfigs []string

// Set validates and appends one name=value pair.
func (c *topicConfigs) Set(s string) error {
	if _, err := parseConfigs([]string{s}); err != nil {
		return err
	}
	*c = append(*c, s)
	return nil
}

// String implements pflag.Value.
func (c *topicConfigs) String() string { return strings.Join(*c, ",") }

// Type implements pflag.Value.
func (c *topicConfigs) Type() string { return "name=value" }

// configOrFile is the pflag.Value for "topic create --config". It accepts a name=value topic config, as kafka-topics.sh
// does, or a context file path, as the global flag does. A value with a slash before the "=" is a path.
type configOrFile struct {
	configs *topicConfigs
	file    *string
}

// Set stores s as either a topic config or the context file path.
func (c *configOrFile) Set(s string) error {
	if name, _, ok := strings.Cut(s, "="); ok && !strings.ContainsAny(name, `/\`) {
		return c.configs.Set(s)
	}
	*c.file = s
	return nil
}

// String implements pflag.Value.
func (c *configOrFile) String() string { return "" }

// Type implements pflag.Value.
func (c *configOrFile) Type() string { return "name=value" }

// CreateResult is the output of "topic create" for one topic.
type CreateResult struct {
	Name       string `json:"name"`
	ID         string `json:"id,omitempty"`
	Partitions int32  `json:"partitions,omitempty"`
	Replicas   int16  `json:"replicas,omitempty"`
	Created    bool   `json:"created"`
	Error      string `json:"error,omitempty"`
}

func (a *app) reportCreated(result kadm.CreateTopicResponses, names []string, ifNotExists bool) error {
	var out cli.Results[CreateResult]
	for _, name := range names {
		r, ok := result[name]
		if !ok {
			r.Err = errors.New("the topic is missing from the server's response")
		}
		line := CreateResult{Name: name}
		result, counts := "created", []string{"-", "-"}
		var err error
		switch {
		case r.Err == nil:
			line.ID, line.Created = ids.TopicID(r.ID).String(), true
			line.Partitions, line.Replicas = max(r.NumPartitions, 0), max(r.ReplicationFactor, 0)
			counts = []string{fmt.Sprint(line.Partitions), fmt.Sprint(line.Replicas)}
		case ifNotExists && errors.Is(r.Err, kerr.TopicAlreadyExists):
			result = "exists"
		default:
			err = kafka.Wrap("create topic "+name, r.Err, r.ErrMessage)
			line.Error = err.Error()
		}
		out.Add(line, result, err, name, counts[0], counts[1])
	}
	return out.Print(a.App, "NAME", "PARTITIONS", "REPLICAS")
}

func parseConfigs(list []string) (map[string]*string, error) {
	out := map[string]*string{}
	for _, kv := range list {
		k, v, ok := strings.Cut(kv, "=")
		if !ok || k == "" {
			return nil, cli.UsageErrorf("invalid config %q: expected name=value", kv)
		}
		out[k] = &v
	}
	return out, nil
}

func (a *app) topicDeleteCommand() *cobra.Command {
	return &cobra.Command{
		Use: "delete NAME...", Aliases: []string{"rm"}, Short: "Delete topics and their records",
		Args:              cli.OneToNArgs(0),
		Example:           "  felixctl topic delete orders --yes",
		Long:              "Delete topics and all their records. Nothing is deleted if any topic does not exist.",
		ValidArgsFunction: a.completeTopics,
		RunE: func(cmd *cobra.Command, names []string) error {
			ctx := cmd.Context()
			c, err := a.connect(ctx)
			if err != nil {
				return err
			}
			defer c.Close()
			details, err := lookupTopics(ctx, c, names)
			if err != nil {
				if len(names) > 1 {
					a.Infof("nothing was deleted")
				}
				return err
			}
			rows, err := summarizeTopics(ctx, c, details)
			if err != nil {
				return err
			}
			if err := a.Confirm(fmt.Sprintf("permanently delete %s (%s)", cli.EscapeUnprintable(strings.Join(names, ", ")), formatRecordCount(rows))); err != nil {
				return err
			}
			ctx, cancel := context.WithTimeout(ctx, a.Timeout)
			defer cancel()
			responses, err := c.Admin.DeleteTopics(ctx, names...)
			if err != nil {
				return kafka.Wrap("delete topics", err, "")
			}
			return a.reportDeleted(responses, names)
		},
	}
}

// formatRecordCount formats the total number of records in the topics for the confirmation prompt.
func formatRecordCount(rows []TopicRow) string {
	var n int64
	for _, r := range rows {
		if r.Records < 0 {
			return "record count unknown because a partition has failed"
		}
		n += r.Records
	}
	return fmt.Sprintf("%d record%s", n, cli.Plural(n))
}

func (a *app) reportDeleted(responses kadm.DeleteTopicResponses, names []string) error {
	var out cli.Results[cli.DeleteResult]
	for _, name := range names {
		r, ok := responses[name]
		if !ok {
			r.Err = errors.New("the topic is missing from the server's response")
		}
		err := kafka.Wrap("delete topic "+name, r.Err, r.ErrMessage)
		out.Add(cli.DeleteResult{Name: name, Deleted: err == nil, Error: cli.ErrorText(err)}, "deleted", err, name)
	}
	return out.Print(a.App, "NAME")
}

// lookupTopics returns the metadata of the named topics. It fails if any of them does not exist.
func lookupTopics(ctx context.Context, c *kafka.Client, names []string) (kadm.TopicDetails, error) {
	details, err := c.Admin.ListTopicsWithInternal(ctx, names...)
	if err != nil {
		return nil, kafka.Wrap("look up topics", err, "")
	}
	for _, name := range names {
		t, ok := details[name]
		switch {
		case !ok || errors.Is(t.Err, kerr.UnknownTopicOrPartition):
			return nil, cli.NotFoundErrorf("topic %q does not exist: see felixctl topic list, "+
				"or create it with felixctl topic create %s", name, name)
		case t.Err != nil:
			return nil, kafka.Wrap("look up topic "+name, t.Err, "")
		}
	}
	return details, nil
}

// completeTopics provides shell completion of topic names by querying the server.
func (a *app) completeTopics(cmd *cobra.Command, given []string, prefix string) ([]string, cobra.ShellCompDirective) {
	return a.completeKafka(cmd, given, prefix, func(ctx context.Context, c *kafka.Client) ([]string, error) {
		details, err := c.Admin.ListTopics(ctx)
		return details.Names(), err
	})
}

// completeTopic is like completeTopics for commands that take a single topic.
func (a *app) completeTopic(cmd *cobra.Command, given []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(given) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.completeTopics(cmd, given, prefix)
}
