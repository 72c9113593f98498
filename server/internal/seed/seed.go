package seed

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/devmode"
)

const proposeRetryDelay = 100 * time.Millisecond

// Seeder proposes a node's own metadata commands. It is safe for concurrent use.
type Seeder struct {
	Controller *controller.Controller
	Config     *config.Config
	Logger     *zap.Logger
}

// Image implements access.Proposer.
func (s *Seeder) Image() *metadata.Image { return s.Controller.Image() }

// Propose applies a metadata command. It returns an error if the proposal fails or the command is rejected. In a
// cluster it retries until the controllers have a leader, so cmd must be idempotent.
func (s *Seeder) Propose(ctx context.Context, cmd metadata.Command) (res metadata.Result, err error) {
	err = s.awaitLeader(ctx, func(ctx context.Context) (err error) {
		res, err = s.Controller.Propose(ctx, cmd)
		return err
	})
	if err == nil {
		err = res.Err
	}
	return res, err
}

// sync is Controller.Sync with the retries of Propose.
func (s *Seeder) sync(ctx context.Context) error { return s.awaitLeader(ctx, s.Controller.Sync) }

// awaitLeader repeats call while the controllers have no leader. On a busy machine, an election can take longer than
// the timeout of one call, and a starting node must not exit because of that.
func (s *Seeder) awaitLeader(ctx context.Context, call func(context.Context) error) error {
	err := call(ctx)
	for s.Config.Cluster.Enabled() &&
		(errors.Is(err, controller.ErrNotController) || errors.Is(err, controller.ErrUnknownOutcome)) {
		if await.Sleep(ctx, proposeRetryDelay) != nil {
			return ctx.Err()
		}
		s.Logger.Warn("waiting for a majority of the controllers", zap.Error(err))
		err = call(ctx)
	}
	return err
}

// EnsureTenants creates the anonymous tenant and the tenants of static SASL users, each with the default namespace.
func (s *Seeder) EnsureTenants(ctx context.Context) error {
	names := make([]string, 0, len(s.Config.Kafka.PlainUsers)+1)
	if t := s.Config.Kafka.AnonymousTenant; t != "" {
		names = append(names, t)
	}
	for _, u := range s.Config.Kafka.PlainUsers {
		names = append(names, u.Tenant)
	}
	for _, name := range names {
		if err := s.ensureTenant(ctx, name); errors.Is(err, controller.ErrControllersOnly) {
			s.Logger.Warn("a broker cannot create a tenant: give the controllers the same Kafka authentication settings",
				zap.String("tenant", name))
		} else if err != nil {
			return err
		}
	}
	return nil
}

// ensureTenant creates a tenant and its default namespace, unless they exist.
func (s *Seeder) ensureTenant(ctx context.Context, name string) error {
	if s.Image().Tenant(name) == nil {
		if _, err := s.Propose(ctx, metadata.CreateTenant{Name: name}); err != nil {
			return fmt.Errorf("create tenant %s: %w", name, err)
		}
	}
	if s.Image().Namespace(name, ids.DefaultNamespace) == nil {
		cmd := metadata.CreateNamespace{Tenant: name, Name: ids.DefaultNamespace}
		if _, err := s.Propose(ctx, cmd); err != nil {
			return fmt.Errorf("create namespace %s of tenant %s: %w", cmd.Name, name, err)
		}
	}
	return nil
}

// EnsureGroupsTopic creates the internal topic for consumer group state if it does not exist.
func (s *Seeder) EnsureGroupsTopic(ctx context.Context) error {
	if s.Image().TopicByID(metadata.GroupsTopicID) != nil {
		return nil
	}
	topic := metadata.GroupsTopic()
	topic.ReplicationFactor = int16(s.awaitFoundingBrokers(ctx))
	return s.createInternalTopic(ctx, topic)
}

func (s *Seeder) createInternalTopic(ctx context.Context, topic metadata.NewTopic) error {
	res, err := s.Propose(ctx, metadata.CreateTopics{Topics: []metadata.NewTopic{topic}})
	if err == nil && len(res.Items) == 1 {
		err = res.Items[0].Err
	}
	if err != nil && s.Image().TopicByID(topic.ID) == nil { // another node may have created it
		return fmt.Errorf("create %s topic: %w", topic.Name, err)
	}
	return nil
}

// awaitFoundingBrokers waits briefly for the other brokers of a new cluster, and returns how many replicas the groups
// topic can start with. The controller adds missing replicas later, but until then one failure would stop all groups.
func (s *Seeder) awaitFoundingBrokers(ctx context.Context) int {
	const maxWait, maxReplicas = 2 * time.Second, 3
	ctx, cancel := context.WithTimeout(ctx, maxWait)
	defer cancel()
	for {
		changed, brokers := s.Controller.Changed(), 0
		for _, node := range s.Image().Nodes() {
			if node.Live && node.KafkaHost != "" {
				brokers++
			}
		}
		if brokers >= min(len(s.Config.Cluster.Controllers), maxReplicas) || ctx.Err() != nil {
			return min(max(brokers, 1), maxReplicas)
		}
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// EnsureTransactionsTopic creates the internal topic for transaction state if it does not exist. The controller
// adds any missing replicas later.
func (s *Seeder) EnsureTransactionsTopic(ctx context.Context) error {
	return s.ensureTopic(ctx, metadata.TransactionsTopic())
}

// EnsureSchemasTopic is like EnsureTransactionsTopic for the schema registry.
func (s *Seeder) EnsureSchemasTopic(ctx context.Context) error {
	return s.ensureTopic(ctx, metadata.SchemasTopic())
}

func (s *Seeder) ensureTopic(ctx context.Context, topic metadata.NewTopic) error {
	image := s.Image()
	if image.TopicByID(topic.ID) != nil {
		return nil
	}
	brokers := 0
	for _, node := range image.Nodes() {
		if node.Eligible() && node.KafkaHost != "" {
			brokers++
		}
	}
	topic.ReplicationFactor = int16(min(max(brokers, 1), metadata.GroupsReplicationFactor))
	return s.createInternalTopic(ctx, topic)
}

// DefaultReplicationFactor returns the replication factor of topics that are created without one.
func (s *Seeder) DefaultReplicationFactor() int { return defaultReplicas(&s.Config.Cluster, s.Image()) }

// defaultReplicas returns the default replication factor. Unless it is configured, it is 3 if the cluster is meant to
// have three brokers, and otherwise 1. Brokers that are down count, so that an outage cannot lower it.
func defaultReplicas(c *config.ClusterConfig, m *metadata.Image) int {
	brokers, registeredControllers := 0, 0
	for _, n := range m.Nodes() {
		if !n.Removed {
			brokers++
		}
		if slices.ContainsFunc(c.Controllers, func(c config.Controller) bool { return c.ID == string(n.ID) }) {
			registeredControllers++
		}
	}
	// If one controller is also a broker, expect the same of those that have not started yet.
	if registeredControllers > 0 {
		brokers += len(c.Controllers) - registeredControllers
	}
	if brokers >= 3 {
		return cmp.Or(c.DefaultReplicationFactor, 3)
	}
	return cmp.Or(c.DefaultReplicationFactor, 1)
}

// DevKeyring returns the manager of the development signing key.
func (s *Seeder) DevKeyring() devmode.Keyring {
	return devmode.Keyring{Image: s.Image, Propose: s.Propose, Sync: s.sync, Logger: s.Logger}
}
