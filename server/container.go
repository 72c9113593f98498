package server

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"go.uber.org/zap"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/config/kafkaimage"
	"github.com/felixlog/felix/server/internal/seed"
)

// createInitialTopics creates the topics of KAFKA_CREATE_TOPICS. It runs before the Kafka listener serves, so that no
// client can auto-create one of them with other settings.
func createInitialTopics(ctx context.Context, b *broker.Broker, c *config.Config) error {
	for _, t := range c.InitialTopics {
		topic := broker.NewTopic{Partitions: t.Partitions, ReplicationFactor: 1}
		topic.Namespace, topic.Stream = ids.ParseStreamName(t.Name)
		if metadata.IsReservedTopic(topic.Namespace, topic.Stream) {
			continue // Felix manages its internal topics itself
		}
		if t.CleanupPolicy != "" {
			topic.Configs = map[string]string{"cleanup.policy": t.CleanupPolicy}
		}
		err := b.Admin().CreateTopics(ctx, anonymousCaller(&c.Kafka), []broker.NewTopic{topic}, false)[0].Err
		if err != nil && errcode.Of(err) != errcode.TopicExists {
			return fmt.Errorf("KAFKA_CREATE_TOPICS: %s: %w", t.Name, err)
		}
	}
	return nil
}

// advertiser changes the Kafka addresses of a development container, whose host ports are known only after its start.
// The change lasts until the node stops.
type advertiser struct {
	seeder *seed.Seeder
	logger *zap.Logger

	mu        sync.Mutex // orders the changes
	listeners listeners  // a copy, because the node's own is read without a lock
}

// advertise implements api.Options.AdvertiseKafka.
func (a *advertiser) advertise(ctx context.Context, text string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	next := a.listeners
	next.kafka = slices.Clone(next.kafka)
	var names []string
	for _, l := range next.kafka {
		if l.Name != kafkaimage.ToolsListener { // felixctl needs its address in order to correct a mistake
			names = append(names, l.Name)
		}
	}
	if len(names) > 1 && !strings.Contains(text, "://") {
		return errcode.Newf(errcode.InvalidRequest, "advertised listeners: write NAME://HOST:PORT, with one of the names %s",
			strings.Join(names, ", "))
	}
	addrs, err := kafkaimage.ParseAdvertised(text, next.kafka[0].Name)
	if err != nil {
		return errcode.Newf(errcode.InvalidRequest, "advertised listeners: %v", err)
	}
	changed := false
	for i, l := range next.kafka {
		if addr, ok := addrs[l.Name]; ok && slices.Contains(names, l.Name) {
			changed = changed || addr != l.Advertise
			next.kafka[i].Advertise = addr
			delete(addrs, l.Name)
		}
	}
	if len(addrs) > 0 {
		return errcode.Newf(errcode.InvalidRequest, "advertised listeners: there is no listener %.64q, only %s",
			slices.Sorted(maps.Keys(addrs))[0], strings.Join(names, ", "))
	}
	if !changed {
		return nil
	}
	// This has the effect of a clean restart: each partition gets a new leader epoch, in-memory topics and caches become
	// empty, and clients refresh their metadata.
	cmd := registration(&next, true)
	if _, err := a.seeder.Propose(ctx, cmd); err != nil {
		return err
	}
	a.listeners = next
	next.advertised.store(next.kafka)
	a.logger.Info("advertising new Kafka addresses", zap.String("listeners", string(cmd.KafkaListeners)))
	return nil
}

// advertisedHosts holds the host names of the advertiser's latest change, which the HTTP listeners accept too.
type advertisedHosts struct{ names atomic.Value }

func (h *advertisedHosts) load() []string {
	names, _ := h.names.Load().([]string)
	return names
}

func (h *advertisedHosts) store(kafka []kafkaListener) {
	names := make([]string, len(kafka))
	for i, l := range kafka {
		names[i] = (&url.URL{Host: l.Advertise}).Hostname()
	}
	h.names.Store(names)
}
