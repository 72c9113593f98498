package controller

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

// commandVersion is the first byte of every encoded command. Other versions are rejected.
const commandVersion = 1

// Command kinds, stored in the second byte. Never reuse a value.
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
	kindDeleteTenantLegacy  = 16
	kindPutSigningKey       = 17
	kindActivateSigningKey  = 18
	kindRetireSigningKey    = 19
	kindInitializeTenant    = 20
	kindDeleteTenant        = 21 // replaces kind 16, which predates tenant incarnations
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

var errNoEncoding = errors.New("controller: command cannot be encoded")

// EncodeCommand encodes cmd deterministically, as described in FORMAT.md. ValidateOnly commands are never logged and
// cannot be encoded.
func EncodeCommand(cmd cluster.Command) ([]byte, error) {
	w := &writer{b: make([]byte, 0, 64)}
	w.byte(commandVersion)
	if g, ok := cmd.(cluster.Guarded); ok {
		w.byte(kindGuarded)
		w.text(g.Tenant)
		w.uint(g.Incarnation)
		cmd = g.Command
	}
	if err := w.command(cmd); err != nil {
		return nil, err
	}
	return w.finish(), nil
}

// command writes the kind and fields of cmd, which must not be a cluster.Guarded.
func (w *writer) command(cmd cluster.Command) error {
	switch c := cmd.(type) {
	case cluster.Bootstrap:
		w.byte(kindBootstrap)
		w.text(c.ClusterID)
		w.text(c.Tenant)
		w.text(c.Namespace)
	case cluster.RegisterNode:
		w.byte(kindRegisterNode)
		w.text(string(c.ID))
		w.text(c.KafkaHost)
		w.int(int64(c.KafkaPort))
		w.text(c.Rack)
		w.bool(c.Clean)
	case cluster.CreateTenant:
		if c.Key.IsZero() {
			w.byte(kindCreateTenant)
		} else {
			w.byte(kindCreateTenantWithKey)
			w.newKey(c.Key)
		}
		w.text(c.Name)
		w.text(c.DisplayName)
	case cluster.CreateNamespace:
		if c.DisplayName == "" {
			w.byte(kindCreateNamespace)
		} else {
			w.byte(kindCreateNamespaceV2)
			w.text(c.DisplayName)
		}
		w.text(c.Tenant)
		w.text(c.Name)
	case cluster.CreateTopics:
		if c.ValidateOnly {
			return errNoEncoding
		}
		w.byte(kindCreateTopics)
		w.count(len(c.Topics))
		for i := range c.Topics {
			w.newTopic(&c.Topics[i])
		}
	case cluster.DeleteTopics:
		w.byte(kindDeleteTopics)
		w.count(len(c.Topics))
		for i := range c.Topics {
			w.topicRef(&c.Topics[i])
		}
	case cluster.CreatePartitions:
		if c.ValidateOnly {
			return errNoEncoding
		}
		w.byte(kindCreatePartitions)
		w.count(len(c.Topics))
		for i := range c.Topics {
			w.topicRef(&c.Topics[i].Topic)
			w.int(int64(c.Topics[i].Count))
			w.assignment(c.Topics[i].Assignment)
		}
	case cluster.SetTopicConfigs:
		if c.ValidateOnly {
			return errNoEncoding
		}
		w.byte(kindSetTopicConfigs)
		w.count(len(c.Topics))
		for i := range c.Topics {
			w.configChange(&c.Topics[i])
		}
	case cluster.AllocateProducerIDs:
		w.byte(kindAllocateProducerIDs)
		w.int(int64(c.Count))
	case cluster.SetClientQuotas:
		if c.ValidateOnly {
			return errNoEncoding
		}
		w.byte(kindSetClientQuotas)
		w.count(len(c.Changes))
		for i := range c.Changes {
			w.quotaChange(&c.Changes[i])
		}
	default:
		if !w.streamCommand(cmd) && !w.resourceCommand(cmd) {
			return fmt.Errorf("%w: %T", errNoEncoding, cmd)
		}
	}
	return nil
}

// DecodeCommand is the inverse of EncodeCommand. It returns ErrCorrupt for invalid data, and a different error for an
// unknown version or kind.
func DecodeCommand(b []byte) (cluster.Command, error) {
	r, err := newReader(b)
	if err != nil {
		return nil, err
	}
	if v := r.byte(); v != commandVersion {
		return nil, fmt.Errorf("unsupported command version %d; this server supports version %d", v, commandVersion)
	}
	kind := r.byte()
	var g cluster.Guarded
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
func (r *reader) command(kind byte) cluster.Command {
	var cmd cluster.Command
	switch kind {
	case kindBootstrap:
		cmd = cluster.Bootstrap{ClusterID: r.text(), Tenant: r.text(), Namespace: r.text()}
	case kindRegisterNode:
		cmd = cluster.RegisterNode{
			ID: ids.NodeID(r.text()), KafkaHost: r.text(), KafkaPort: r.int32(), Rack: r.text(), Clean: r.bool(),
		}
	case kindCreateTenant:
		cmd = cluster.CreateTenant{Name: r.text(), DisplayName: r.text()}
	case kindCreateNamespace:
		cmd = cluster.CreateNamespace{Tenant: r.text(), Name: r.text()}
	case kindCreateTopics:
		c := cluster.CreateTopics{Topics: make([]cluster.NewTopic, r.count(minNewTopicBytes))}
		for i := range c.Topics {
			c.Topics[i] = r.newTopic()
		}
		cmd = c
	case kindDeleteTopics:
		c := cluster.DeleteTopics{Topics: make([]cluster.TopicRef, r.count(minTopicRefBytes))}
		for i := range c.Topics {
			c.Topics[i] = r.topicRef()
		}
		cmd = c
	case kindCreatePartitions:
		c := cluster.CreatePartitions{Topics: make([]cluster.NewPartitions, r.count(minTopicRefBytes+2))}
		for i := range c.Topics {
			c.Topics[i] = cluster.NewPartitions{Topic: r.topicRef(), Count: r.int32(), Assignment: r.assignment()}
		}
		cmd = c
	case kindSetTopicConfigs:
		c := cluster.SetTopicConfigs{Topics: make([]cluster.TopicConfigChange, r.count(minTopicRefBytes+2))}
		for i := range c.Topics {
			c.Topics[i] = r.configChange()
		}
		cmd = c
	case kindAllocateProducerIDs:
		cmd = cluster.AllocateProducerIDs{Count: r.int32()}
	case kindSetClientQuotas:
		c := cluster.SetClientQuotas{Changes: make([]cluster.QuotaChange, r.count(minQuotaEntityBytes+1))}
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

// Flag bits of an encoded cluster.NewTopic.
const (
	flagCreateNamespace = 1 << iota
	flagDurable
	flagCreatedByKafka
	flagInternal
	topicFlags = 1<<iota - 1
)

func (w *writer) newTopic(t *cluster.NewTopic) {
	w.id(t.ID)
	w.text(t.Tenant)
	w.text(t.Namespace)
	w.text(t.Name)
	w.byte(flagIf(t.CreateNamespace, flagCreateNamespace) | flagIf(t.Durable, flagDurable) |
		flagIf(t.CreatedByKafka, flagCreatedByKafka) | flagIf(t.Internal, flagInternal))
	w.int(int64(t.Partitions))
	w.int(int64(t.ReplicationFactor))
	w.assignment(t.Assignment)
	w.overrides(t.Overrides)
}

func (r *reader) newTopic() cluster.NewTopic {
	t := cluster.NewTopic{ID: r.id(), Tenant: r.text(), Namespace: r.text(), Name: r.text()}
	f := r.flags(topicFlags)
	t.CreateNamespace, t.Durable = f&flagCreateNamespace != 0, f&flagDurable != 0
	t.CreatedByKafka, t.Internal = f&flagCreatedByKafka != 0, f&flagInternal != 0
	t.Partitions, t.ReplicationFactor = r.int32(), r.int16()
	t.Assignment, t.Overrides = r.assignment(), r.overrides()
	return t
}

func flagIf(set bool, bit byte) byte {
	if set {
		return bit
	}
	return 0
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

func (w *writer) topicRef(t *cluster.TopicRef) {
	w.id(t.ID)
	w.text(t.Tenant)
	w.text(t.Namespace)
	w.text(t.Name)
}

func (r *reader) topicRef() cluster.TopicRef {
	return cluster.TopicRef{ID: r.id(), Tenant: r.text(), Namespace: r.text(), Name: r.text()}
}

// assignment writes a replica assignment. Nil and empty assignments have the same encoding.
func (w *writer) assignment(a [][]ids.BrokerID) {
	w.count(len(a))
	for _, replicas := range a {
		w.count(len(replicas))
		for _, b := range replicas {
			w.int(int64(b))
		}
	}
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

// overrides writes topic configs sorted by name, so that the encoding is deterministic.
func (w *writer) overrides(m map[string]string) {
	w.count(len(m))
	for _, name := range slices.Sorted(maps.Keys(m)) {
		w.text(name)
		w.text(m[name])
	}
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

func (w *writer) configChange(c *cluster.TopicConfigChange) {
	w.topicRef(&c.Topic)
	w.bool(c.Replace)
	w.count(len(c.Changes))
	for _, ch := range c.Changes {
		w.text(ch.Name)
		w.byte(byte(ch.Op))
		w.text(ch.Value)
	}
}

func (r *reader) configChange() cluster.TopicConfigChange {
	c := cluster.TopicConfigChange{Topic: r.topicRef(), Replace: r.bool()}
	if n := r.count(3); n > 0 {
		c.Changes = make([]cluster.ConfigChange, n)
	}
	for i := range c.Changes {
		c.Changes[i] = cluster.ConfigChange{Name: r.text(), Op: cluster.ConfigOp(r.byte()), Value: r.text()}
	}
	return c
}
