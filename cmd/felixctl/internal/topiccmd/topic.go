package topiccmd

import (
	"cmp"
	"context"
	"errors"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/network"
)

// app adds this package's commands to the shared CLI state.
type app struct{ *cli.App }

// Commands returns the package's commands.
func Commands(shared *cli.App) []*cobra.Command {
	a := &app{shared}
	native := cli.ForServer(cli.NativeServer, a.topologyCommand(), a.inspectCommand(), a.benchCommand())
	return a.WithNamespaceFlag(append(native, cli.ForServer(cli.KafkaServer, a.topicCommand())...)...)
}

// DefaultsCommand returns "cluster config", which changes the configs that topics inherit.
func DefaultsCommand(shared *cli.App) *cobra.Command { return (&app{shared}).clusterConfigCommand() }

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
	return cmp.Or(t.stream.Partitioner, t.stream.Routing, kafkaconn.RoutingModulo)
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
			admin.kafka, err = kafkaconn.Connect(cmd.Context(), a.App)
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
		details, err := kafkaconn.LookupTopics(ctx, a.kafka, []string{name.Topic()})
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
