package controller

import (
	"fmt"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// Command kinds of legacyEntryFormat.
const (
	kindBootstrap           = 1
	kindRegisterNode        = 2
	kindCreateTenant        = 3
	kindCreateNamespace     = 4
	kindCreateTopics        = 5
	kindDeleteTopics        = 6
	kindCreatePartitions    = 7
	kindSetTopicConfigs     = 8
	kindAllocateProducerIDs = 9
	kindSetClientQuotas     = 10
	kindCreateTenantWithKey = 11 // kind 3 plus a signing key
	kindCreateNamespaceV2   = 12 // kind 4 plus a display name
	kindCreateStreams       = 13
	kindUpdateStream        = 14
	kindDeleteNamespace     = 15
	kindPutSigningKey       = 17
	kindActivateSigningKey  = 18
	kindRetireSigningKey    = 19
	kindInitializeTenant    = 20
	kindDeleteTenant        = 21
	kindGuarded             = 22 // followed by the wrapped command
	kindCreateResources     = 40
	kindUpdateCache         = 41
	kindDeleteCache         = 42
	kindPutPolicy           = 43
	kindDeletePolicy        = 44
	kindPutGrouping         = 45
	kindDeleteGrouping      = 46
	kindPausePlacement      = 47
)

// decodeLegacyCommand decodes the body of a log entry in legacyEntryFormat.
func decodeLegacyCommand(body []byte) (metadata.Command, error) {
	r := &reader{b: body}
	kind := r.byte()
	var g metadata.Guarded
	guarded := kind == kindGuarded
	if guarded {
		g.Tenant, g.Incarnation = r.text(), r.uint()
		kind = r.byte()
	}
	cmd := r.command(kind)
	if cmd == nil && r.err == nil {
		return nil, fmt.Errorf("unknown command kind %d", kind)
	}
	if guarded {
		g.Command = cmd
		cmd = g
	}
	return cmd, r.end()
}

// command reads the fields of an unguarded command. It returns nil if kind is unknown.
func (r *reader) command(kind byte) metadata.Command {
	var cmd metadata.Command
	switch kind {
	case kindBootstrap:
		cmd = metadata.Bootstrap{ClusterID: r.text(), Tenant: r.text(), Namespace: r.text()}
	case kindRegisterNode:
		cmd = metadata.RegisterNode{
			ID: ids.NodeID(r.text()), KafkaHost: r.text(), KafkaPort: r.int32(), Rack: r.text(), Clean: r.bool(),
		}
	case kindCreateTenant:
		cmd = metadata.CreateTenant{Name: r.text(), DisplayName: r.text()}
	case kindCreateNamespace:
		cmd = metadata.CreateNamespace{Tenant: r.text(), Name: r.text()}
	case kindCreateTopics:
		c := metadata.CreateTopics{Topics: make([]metadata.NewTopic, r.count(minNewTopicBytes))}
		for i := range c.Topics {
			c.Topics[i] = r.newTopic()
		}
		cmd = c
	case kindDeleteTopics:
		c := metadata.DeleteTopics{Topics: make([]metadata.TopicRef, r.count(minTopicRefBytes))}
		for i := range c.Topics {
			c.Topics[i] = r.topicRef()
		}
		cmd = c
	case kindCreatePartitions:
		c := metadata.CreatePartitions{Topics: make([]metadata.NewPartitions, r.count(minTopicRefBytes+2))}
		for i := range c.Topics {
			c.Topics[i] = metadata.NewPartitions{Topic: r.topicRef(), Count: r.int32(), Assignment: r.assignment()}
		}
		cmd = c
	case kindSetTopicConfigs:
		c := metadata.SetTopicConfigs{Topics: make([]metadata.TopicConfigChange, r.count(minTopicRefBytes+2))}
		for i := range c.Topics {
			c.Topics[i] = r.configChange()
		}
		cmd = c
	case kindAllocateProducerIDs:
		cmd = metadata.AllocateProducerIDs{Count: r.int32()}
	case kindSetClientQuotas:
		c := metadata.SetClientQuotas{Changes: make([]metadata.QuotaChange, r.count(minQuotaEntityBytes+1))}
		for i := range c.Changes {
			c.Changes[i] = r.quotaChange()
		}
		cmd = c
	default:
		if cmd = r.streamCommand(kind); cmd == nil {
			cmd = r.resourceCommand(kind)
		}
	}
	return cmd
}

// Minimum encoded sizes, used to validate list lengths before allocating.
const (
	minNewTopicBytes = 16 + 3 + 1 + 1 + 1 + 1 + 1
	minTopicRefBytes = 16 + 3
)

// Flag bits of an encoded metadata.NewTopic.
const (
	flagCreateNamespace = 1 << iota
	flagDurable
	flagCreatedByKafka
	flagInternal
	topicFlags = 1<<iota - 1
)

func (r *reader) newTopic() metadata.NewTopic {
	t := metadata.NewTopic{ID: r.id(), Tenant: r.text(), Namespace: r.text(), Name: r.text()}
	f := r.flags(topicFlags)
	t.CreateNamespace, t.Durable = f&flagCreateNamespace != 0, f&flagDurable != 0
	t.CreatedByKafka, t.Internal = f&flagCreatedByKafka != 0, f&flagInternal != 0
	t.Partitions, t.ReplicationFactor = r.int32(), r.int16()
	t.Assignment, t.Overrides = r.assignment(), r.overrides()
	return t
}

// flags reads a flag byte and fails if any bit outside known is set.
func (r *reader) flags(known byte) byte {
	f := r.byte()
	if f&^known != 0 {
		r.fail("unknown flags")
		return 0
	}
	return f
}

func (r *reader) topicRef() metadata.TopicRef {
	return metadata.TopicRef{ID: r.id(), Tenant: r.text(), Namespace: r.text(), Name: r.text()}
}

func (r *reader) assignment() [][]ids.BrokerID {
	n := r.count(1)
	if n == 0 {
		return nil
	}
	a := make([][]ids.BrokerID, n)
	for i := range a {
		a[i] = make([]ids.BrokerID, r.count(1))
		for j := range a[i] {
			a[i][j] = ids.BrokerID(r.int32())
		}
	}
	return a
}

func (r *reader) overrides() map[string]string {
	n := r.count(2)
	if n == 0 {
		return nil
	}
	m := make(map[string]string, n)
	for range n {
		name := r.text()
		m[name] = r.text()
	}
	if r.err == nil && len(m) != n {
		r.fail("duplicate config name")
	}
	return m
}

func (r *reader) configChange() metadata.TopicConfigChange {
	c := metadata.TopicConfigChange{Topic: r.topicRef(), Replace: r.bool()}
	if n := r.count(3); n > 0 {
		c.Changes = make([]kafkaconfig.ConfigChange, n)
	}
	for i := range c.Changes {
		c.Changes[i] = kafkaconfig.ConfigChange{Name: r.text(), Op: kafkaconfig.ConfigOp(r.byte()), Value: r.text()}
	}
	return c
}
