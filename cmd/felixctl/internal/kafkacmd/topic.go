package kafkacmd

import (
	"cmp"
	"context"
	"errors"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network"
)

func (a *app) topicCommand() *cobra.Command {
	return cli.WithControlFallback(cli.ParentCommand("topic", "Manage topics (alias stream)",
		[]string{"topics", "stream", "streams"},
		a.topicListCommand(), a.topicCreateCommand(), a.topicDescribeCommand(), a.topicDeleteCommand(),
		a.topicSetCommand(), a.topicConfigCommand(), a.topicAddPartitionsCommand(), a.topicTrimCommand(),
		a.topicVerifyCommand(), a.topicAcceptLossCommand()))
}

// topicAdmin holds the clients of a topic command. One of them may be nil. Kafka is used wherever it suffices.
type topicAdmin struct {
	*app
	kafka   *kafka.Client
	control *cli.ControlClient
}

// topic is an existing topic. At least one of detail and stream is set.
type topic struct {
	name   cli.StreamName
	detail *kadm.TopicDetail // nil if the topic is not reachable through Kafka
	stream *apitypes.Stream
}

func (t *topic) counts() (partitions, replicas int) {
	if t.stream != nil {
		return t.stream.Shards, t.stream.ReplicationFactor
	}
	return len(t.detail.Partitions), t.detail.Partitions.NumReplicas()
}

func (t *topic) durable() bool { return t.detail != nil || t.stream.Durable }

// routing returns the stored partitioner, or "" if it is unknown.
func (t *topic) routing() string {
	if t.stream == nil {
		return ""
	}
	return cmp.Or(t.stream.Partitioner, t.stream.Routing, routingModulo)
}

type runFunc = func(*cobra.Command, []string) error

// withTopicAdmin returns a cobra RunE function that connects, calls work and disconnects.
func (a *app) withTopicAdmin(work func(context.Context, *topicAdmin, []string) error) runFunc {
	return func(cmd *cobra.Command, args []string) (err error) {
		admin := &topicAdmin{app: a}
		if a.Control != nil {
			if admin.control, err = a.Control.NewControlClient(); err != nil {
				return err
			}
			defer admin.control.Close()
		}
		// Without SASL the listener chooses the tenant, which may have another topic of the same name.
		otherTenant := admin.control != nil && admin.control.Tenant != cmp.Or(a.Tenant, cli.DevelopmentTenant)
		if !a.ControlOnly && !otherTenant {
			admin.kafka, err = a.connect(cmd.Context())
			switch {
			case err == nil:
				defer admin.kafka.Close()
			case admin.control != nil && errors.Is(err, network.ErrRefused):
				a.Warnf("there is no Kafka listener at %s: using only the control API", a.Brokers)
			default:
				return err
			}
		}
		return work(cmd.Context(), admin, args)
	}
}

// withTopic is like withTopicAdmin for a command whose argument is an existing topic.
func (a *app) withTopic(work func(context.Context, *topicAdmin, *topic) error) runFunc {
	return a.withTopicAdmin(func(ctx context.Context, a *topicAdmin, args []string) error {
		topics, err := a.find(ctx, args)
		if err != nil {
			return err
		}
		return work(ctx, a, topics[0])
	})
}

// find returns the distinct topics that args name. It fails if any of them does not exist.
func (a *topicAdmin) find(ctx context.Context, args []string) (topics []*topic, _ error) {
	seen := map[string]bool{}
	for _, arg := range args {
		name, err := a.ResolveStream(ctx, arg)
		if err != nil {
			return nil, err
		}
		t, err := a.lookup(ctx, name)
		if err != nil {
			return nil, err
		}
		if !seen[name.String()] {
			seen[name.String()], topics = true, append(topics, t)
		}
	}
	return topics, nil
}

func (a *topicAdmin) lookup(ctx context.Context, name cli.StreamName) (*topic, error) {
	if a.kafka != nil && name.Topic() != "" {
		ctx, cancel := a.WithKafkaTimeout(ctx)
		defer cancel()
		details, err := lookupTopics(ctx, a.kafka, []string{name.Topic()})
		if err == nil {
			return &topic{name: name, detail: new(details[name.Topic()])}, nil
		}
		if a.control == nil || cli.ExitStatusOf(err) != cli.ExitNotFound {
			return nil, err
		}
	}
	if err := a.requireControl("the topic " + name.String()); err != nil {
		return nil, err
	}
	s, err := a.control.Stream(ctx, name)
	if cli.ExitStatusOf(err) == cli.ExitNotFound {
		return nil, name.NotFound()
	}
	return &topic{name: name, stream: s}, cli.WithOp("look up topic "+name.String(), err)
}

// addStream sets t.stream if possible. Kafka reports neither the routing nor replicas that have yet to be placed.
func (a *topicAdmin) addStream(ctx context.Context, t *topic) {
	if t.stream == nil && a.control != nil {
		t.stream, _ = a.control.Stream(ctx, t.name) // the caller may have only Kafka permissions
	}
}

func kafkaRequiredError(feature string) error {
	return cli.UsageErrorf("%s requires the Kafka listener, with credentials for the same tenant, "+
		"and a durable topic that Kafka clients can name", feature)
}

// resolveTopic returns the Kafka topic that an argument names.
func (a *app) resolveTopic(ctx context.Context, arg string) (string, error) {
	name, err := a.ResolveStream(ctx, arg)
	if err == nil && name.Topic() == "" {
		err = cli.UsageErrorf("Kafka clients cannot name the topic %s", name)
	}
	return name.Topic(), err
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
			namespace, stream := ids.ParseStreamName(name)
			return nil, cli.StreamName{Namespace: namespace, Stream: stream}.NotFound()
		case t.Err != nil:
			return nil, kafka.Wrap("look up topic "+name, t.Err, "")
		}
	}
	return details, nil
}

// completeTopics provides shell completion of topic names by querying the server.
func (a *app) completeTopics(cmd *cobra.Command, given []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if a.ResolveSettings(cmd) == nil && a.Control != nil {
		if names, directive := a.CompleteStreams(true)(cmd, given, prefix); len(names) > 0 || a.ControlOnly {
			return names, directive
		}
	}
	return a.completeKafka(cmd, given, prefix, func(ctx context.Context, c *kafka.Client) ([]string, error) {
		details, err := c.Admin.ListTopics(ctx)
		return slices.DeleteFunc(details.Names(), a.hides), err
	})
}

// completeTopic is like completeTopics for commands that take a single topic.
func (a *app) completeTopic(cmd *cobra.Command, given []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(given) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.completeTopics(cmd, given, prefix)
}
