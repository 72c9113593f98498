package kafkaconn

import (
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/ids"
)

// Values of a topic's felix.partitioner.
const (
	RoutingModulo   = "modulo"
	RoutingJumpHash = "jump_hash"
	RoutingMurmur2  = "murmur2"
)

// ResolveTopic returns the Kafka topic that an argument names.
func ResolveTopic(ctx context.Context, a *cli.App, arg string) (string, error) {
	name, err := a.ResolveStream(ctx, arg)
	if err == nil && name.Topic() == "" {
		err = cli.UsageErrorf("Kafka clients cannot name the topic %s", name)
	}
	return name.Topic(), err
}

// LookupTopics returns the metadata of the named topics. It fails if any of them does not exist.
func LookupTopics(ctx context.Context, c *kafka.Client, names []string) (kadm.TopicDetails, error) {
	details, err := c.Admin.ListTopicsWithInternal(ctx, names...)
	if err != nil {
		return nil, kafka.Wrap("look up topics", err, "")
	}
	for _, name := range names {
		t, ok := details[name]
		switch {
		case !ok || errors.Is(t.Err, kerr.UnknownTopicOrPartition):
			namespace, stream := ids.ParseStreamName(name)
			return nil, cli.StreamName{Namespace: namespace, Stream: stream}.NotFound()
		case t.Err != nil:
			return nil, kafka.Wrap("look up topic "+name, t.Err, "")
		}
	}
	return details, nil
}

// SelectRanges returns the offset ranges of the given partitions, or of all partitions if none is given.
func SelectRanges(
	ctx context.Context, c *kafka.Client, t kadm.TopicDetail, partitions []int32,
) (map[kafka.Partition]kafka.LogRange, error) {
	for _, p := range partitions {
		if _, ok := t.Partitions[p]; !ok {
			return nil, cli.NotFoundErrorf("topic %s has no partition %d (partition count: %d)", t.Topic, p,
				len(t.Partitions))
		}
	}
	var keys []kafka.Partition
	for p := range t.Partitions {
		if len(partitions) == 0 || slices.Contains(partitions, p) {
			keys = append(keys, kafka.Partition{Topic: t.Topic, Index: p})
		}
	}
	return c.PartitionRanges(ctx, keys), nil
}

// Hidden reports whether --namespace excludes a topic from lists.
func Hidden(a *cli.App, name string) bool {
	namespace, _ := ids.ParseStreamName(name)
	return !a.Selects(namespace)
}

// CompleteTopics returns the shell completion of topic names, which queries the server.
func CompleteTopics(a *cli.App) cobra.CompletionFunc {
	return func(cmd *cobra.Command, given []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if a.ResolveSettings(cmd) == nil && a.Control != nil {
			if names, directive := a.CompleteStreams(true)(cmd, given, prefix); len(names) > 0 || a.ControlOnly {
				return names, directive
			}
		}
		return Complete(a, cmd, given, prefix, func(ctx context.Context, c *kafka.Client) ([]string, error) {
			details, err := c.Admin.ListTopics(ctx)
			return slices.DeleteFunc(details.Names(), func(name string) bool { return Hidden(a, name) }), err
		})
	}
}

// CompleteTopic is like CompleteTopics for commands that take a single topic.
func CompleteTopic(a *cli.App) cobra.CompletionFunc {
	return func(cmd *cobra.Command, given []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(given) > 0 {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		return CompleteTopics(a)(cmd, given, prefix)
	}
}
