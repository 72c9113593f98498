package topiccmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/ids"
)

const serverDefault = -1 // for --partitions and --replicas

var routings = cli.Enum{kafkaconn.RoutingModulo, kafkaconn.RoutingJumpHash, kafkaconn.RoutingMurmur2}

// createFlags holds the flags of "topic create".
type createFlags struct {
	configFlags
	partitions           int32
	replicas             int16
	routing              string
	durable, ifNotExists bool
}

// CreateResult is the output of "topic create" for one topic.
type CreateResult struct {
	Name       string `json:"topic"`
	ID         string `json:"id,omitempty"`
	Partitions int    `json:"partitions,omitempty"`
	Replicas   int    `json:"replicas,omitempty"`
	Created    bool   `json:"created"`
	Error      string `json:"error,omitempty"`
}

func (a *app) topicCreateCommand() *cobra.Command {
	var f createFlags
	cmd := &cobra.Command{
		Use: "create NAME...", Short: "Create topics", Args: cli.OneToNArgs(0),
		Long: `Create topics, and their namespaces if necessary. If a topic exists, the command succeeds only if it has
the requested settings.`,
		Example: "  felixctl topic create orders --partitions 4 --retention-secs 1d\n" +
			"  felixctl topic create shop.profiles -c cleanup.policy=compact\n" +
			"  felixctl topic create positions --durable=false",
	}
	cli.AliasFlags(cmd, map[string]string{"shards": "partitions"})
	cli.AliasReplicas(cmd)
	fl := cmd.Flags()
	fl.Int32VarP(&f.partitions, "partitions", "p", serverDefault,
		"number of partitions (alias --shards); -1 uses the server's default")
	fl.Int16VarP(&f.replicas, "replicas", "r", serverDefault,
		"number of replicas (alias --replication); -1 uses the server's default")
	fl.BoolVar(&f.durable, "durable", true,
		"store records on disk; --durable=false keeps only recent records, in memory, for native clients")
	fl.StringVar(&f.routing, "routing", "",
		"partitioner for keys: murmur2 (the default), or modulo or jump-hash, which fix the number of partitions")
	fl.BoolVar(&f.ifNotExists, "if-not-exists", false, "succeed even if the topic exists with other settings")
	f.register(cmd, &a.ConfigPath)
	cli.RegisterInitialLevel(cmd, &f.consistency)
	routings.RegisterCompletion(cmd, "routing")
	var names []cli.StreamName
	cmd.PreRunE = func(_ *cobra.Command, args []string) (err error) {
		if fl.Changed("durable") && (slices.Contains(args, "false") || slices.Contains(args, "true")) {
			return cli.UsageErrorf("set --durable with =, as in --durable=false")
		}
		if f.routing != "" {
			if f.routing, err = routings.Parse("routing", f.routing); err != nil {
				return err
			}
		}
		if names, err = a.parseNewNames(args); err != nil {
			return err
		}
		err = f.parse(cli.InitialLevels)
		maps.DeleteFunc(f.changes, func(_ string, value *string) bool { return value == nil })
		return err
	}
	cmd.RunE = a.withTopicAdmin(func(ctx context.Context, a *topicAdmin, _ []string) error {
		if err := a.confirmPartitions(int(f.partitions)); err != nil {
			return err
		}
		return a.createAll(ctx, names, &f)
	})
	return cmd
}

func (a *app) parseNewNames(args []string) (names []cli.StreamName, _ error) {
	for _, arg := range args {
		name, err := cli.ParseStream(a.Namespace, arg)
		if err != nil {
			return nil, err
		}
		if name.Topic() == "" && !name.Explicit {
			return nil, cli.UsageErrorf("Kafka clients could not name this topic: to create it anyway, write %s", name)
		}
		names = append(names, name)
	}
	return names, nil
}

func (a *topicAdmin) createAll(ctx context.Context, names []cli.StreamName, f *createFlags) error {
	var out cli.Results[CreateResult]
	for _, name := range names {
		r, err := a.create(ctx, name, f)
		r.Created = err == nil
		result := "created"
		if errors.Is(err, kerr.TopicAlreadyExists) {
			result, err = "exists", nil
			if !f.ifNotExists {
				r, err = a.compareExisting(ctx, name, f)
			}
		}
		r.Name, r.Error = name.String(), cli.ErrorText(err)
		count := func(n int) string { return cli.IntOrDash(int64(cmp.Or(n, -1))) }
		out.Add(r, result, err, r.Name, count(r.Partitions), count(r.Replicas))
	}
	return out.Print(a.App, "NAME", "PARTITIONS", "REPLICAS")
}

func (a *topicAdmin) create(ctx context.Context, name cli.StreamName, f *createFlags) (CreateResult, error) {
	if !f.durable || cmp.Or(f.routing, kafkaconn.RoutingMurmur2) != kafkaconn.RoutingMurmur2 || name.Topic() == "" {
		return a.createStream(ctx, name, f)
	}
	if a.kafka == nil {
		return a.createTopicByAPI(ctx, name, f)
	}
	ctx, cancel := a.WithKafkaTimeout(ctx)
	defer cancel()
	r, err := a.kafka.Admin.CreateTopic(ctx, f.partitions, f.replicas, f.changes, name.Topic())
	if err != nil {
		return CreateResult{}, kafka.Wrap("create topic "+name.Topic(), err, r.ErrMessage)
	}
	a.warnIfCompacted(name, kafkaconn.NewConfigList(slices.Collect(maps.Values(r.Configs))))
	return CreateResult{
		ID:         ids.TopicID(r.ID).String(),
		Partitions: max(int(r.NumPartitions), 0), Replicas: max(int(r.ReplicationFactor), 0),
	}, nil
}

// compareExisting describes an existing topic. It fails if the topic lacks one of the requested settings.
func (a *topicAdmin) compareExisting(
	ctx context.Context, name cli.StreamName, f *createFlags,
) (r CreateResult, _ error) {
	t, err := a.lookup(ctx, name)
	if cli.ExitStatusOf(err) == cli.ExitNotFound {
		return r, cli.RejectedErrorf("%s already exists, but is not visible: it may be an in-memory topic", name)
	} else if err != nil {
		return r, err
	}
	a.addStream(ctx, t)
	configs, err := a.configs(ctx, t)
	if err != nil {
		return r, err
	}
	var differences []string
	compare := func(setting string, requested bool, have, want any) {
		if requested && have != want {
			differences = append(differences, fmt.Sprintf("%s is %v (requested %v)", setting, have, want))
		}
	}
	r.Partitions, r.Replicas = t.counts()
	compare("partitions", f.partitions != serverDefault, r.Partitions, int(f.partitions))
	compare("replicas", f.replicas != serverDefault, r.Replicas, int(f.replicas))
	compare("durable", true, t.durable(), f.durable)
	compare("routing", f.routing != "" && t.stream != nil, t.routing(), f.routing)
	for _, name := range slices.Sorted(maps.Keys(f.changes)) {
		compare(name, true, configs.Get(name).Value, *f.changes[name])
	}
	if len(differences) > 0 {
		return r, cli.RejectedErrorf("topic %s exists with other settings: %s: "+
			"see felixctl topic set and add-partitions, or pass --if-not-exists", name, strings.Join(differences, "; "))
	}
	return r, nil
}
