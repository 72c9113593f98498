package metadata

import (
	"cmp"
	"slices"
	"strings"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata/kafkaconfig"
)

// GroupOrder is the Kafka group config that sets QueueOrder for the group's queues.
const GroupOrder = "felix.order"

// The values of QueueOrder and GroupOrder. See docs/guides/queues.md.
const (
	OrderNone = "none"
	OrderKey  = "key"
)

const (
	orderDoc = "With key, the jobs of one key run one at a time and in order."
	// orderSources is like deadLetterSources, for the user who set GroupOrder.
	orderSources = "order_sources"
)

// QueueOrderOf returns OrderKey or OrderNone for a group's queue on t. The queue's own setting takes precedence. The
// Kafka group's config applies only to the topics that its author could read.
func QueueOrderOf(m *Image, t *Topic, group string) string {
	order := QueueConfig(m, t, group).Order()
	if c := m.GroupConfig(t.Tenant, group); order == "" && c.OrdersTopic(t) {
		order = c.Order()
	}
	return cmp.Or(order, OrderNone)
}

// OrdersTopic is like CopiesFrom, for the GroupOrder of c.
func (c *GroupConfig) OrdersTopic(t *Topic) bool { return coversTopic(c.Values[orderSources], t) }

// Order returns the order that c sets, or "".
func (c *GroupConfig) Order() string { return cmp.Or(c.Values[QueueOrder], c.Values[GroupOrder]) }

// SetsOrder reports whether s sets the order. For a Kafka group, it then requires the sources in Grant.
func (s SetGroupConfig) SetsOrder() bool {
	return slices.ContainsFunc(s.Changes, func(ch kafkaconfig.ConfigChange) bool {
		return (ch.Name == QueueOrder || ch.Name == GroupOrder) && ch.Op == kafkaconfig.ConfigSet
	})
}

// resolveOrder stores the grant's sources in c, the result of s, if it has an order.
func (s SetGroupConfig) resolveOrder(c *GroupConfig) error {
	if c.Order() == "" {
		delete(c.Values, orderSources)
		return nil
	}
	switch sources := strings.Join(s.Grant.Sources, " "); {
	case !s.SetsOrder() || !s.Topic.IsZero():
		// The earlier grant stays in force, and a queue's own setting needs none.
	case len(sources) > maxDeadLetterSourcesBytes:
		return errcode.New(errcode.InvalidConfig,
			"your permissions name too many topics; set "+GroupOrder+" as a user with fewer rules")
	default:
		c.Values[orderSources] = sources
	}
	return nil
}
