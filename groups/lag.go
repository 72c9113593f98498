package groups

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/groups/consumer"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// collector computes the group count, offset count and consumer lag metrics at scrape time.
type collector struct {
	c *Coordinator

	groups, offsets, lag, hidden *prometheus.Desc
}

func newCollector(c *Coordinator) *collector {
	return &collector{
		c: c,
		groups: prometheus.NewDesc("felix_kafka_groups", "Kafka groups that this node coordinates, by state.",
			[]string{"state"}, nil),
		offsets: prometheus.NewDesc("felix_kafka_group_offsets",
			"Committed offsets stored for the Kafka groups that this node coordinates.", nil, nil),
		lag: prometheus.NewDesc("felix_kafka_group_lag",
			"Consumer lag of a Kafka group in records, summed over the topic's partitions whose leader is reachable.",
			[]string{"tenant", "group", "topic"}, nil),
		hidden: prometheus.NewDesc("felix_kafka_group_lag_hidden_groups",
			"Kafka groups whose lag is omitted, fully or partly, because of the series limit.", nil, nil),
	}
}

// Describe implements prometheus.Collector.
func (m *collector) Describe(ch chan<- *prometheus.Desc) {
	ch <- m.groups
	ch <- m.offsets
	ch <- m.lag
	ch <- m.hidden
}

// lagHolder holds the groups with committed offsets of a node, a tenant or a user.
type lagHolder struct {
	parts   map[string]*lagHolder // a node's tenants, or a tenant's users
	groups  []*groupEntry         // of a user
	offsets int
}

// add counts offsets for the named part, and returns that part.
func (h *lagHolder) add(name string, offsets int) *lagHolder {
	if h.parts == nil {
		h.parts = map[string]*lagHolder{}
	}
	if h.parts[name] == nil {
		h.parts[name] = new(lagHolder)
	}
	h.parts[name].offsets += offsets
	return h.parts[name]
}

// divide offers each part an equal share of limit, and returns how much they have used. What a part leaves goes to
// those with more offsets.
func (h *lagHolder) divide(limit int, use func(part *lagHolder, limit int) int) (used int) {
	names := slices.SortedFunc(maps.Keys(h.parts), func(a, b string) int {
		return cmp.Or(cmp.Compare(h.parts[a].offsets, h.parts[b].offsets), cmp.Compare(a, b))
	})
	for i, name := range names {
		used += use(h.parts[name], (limit-used)/(len(names)-i))
	}
	return used
}

// Collect implements prometheus.Collector.
func (m *collector) Collect(ch chan<- prometheus.Metric) {
	states := map[string]int{consumer.Assigning: 0, consumer.Reconciling: 0}
	for _, name := range stateNames[:stateDead] {
		states[name] = 0
	}
	offsets := 0
	img, all := m.c.opts.Image(), new(lagHolder)
	var topics []ids.TopicID
	m.c.eachShard(func(s *shard) {
		topics = s.appendCommittedTopics(topics)
		for _, e := range s.groups {
			states[e.listing().State]++
			offsets += len(e.offsets)
			// The labels of a deleted tenant's group could collide with those of a recreated tenant.
			if len(e.offsets) > 0 && img.HasTenant(e.key.Tenant, e.key.Incarnation) {
				user := all.add(e.key.Tenant, len(e.offsets)).add(e.account.user, len(e.offsets))
				user.groups = append(user.groups, e)
			}
		}
	})
	for name, n := range states {
		ch <- prometheus.MustNewConstMetric(m.groups, prometheus.GaugeValue, float64(n), name)
	}
	ch <- prometheus.MustNewConstMetric(m.offsets, prometheus.GaugeValue, float64(offsets))
	if m.c.opts.HighWatermarks != nil {
		slices.SortFunc(topics, ids.TopicID.Compare)
		m.collectLag(ch, all, slices.Compact(topics))
	}
}

// appendCommittedTopics appends the topics in which a group of s has an offset.
func (s *shard) appendCommittedTopics(topics []ids.TopicID) []ids.TopicID {
	for i, id := range s.topics.list {
		if s.topics.counts[i] > 0 {
			topics = append(topics, id)
		}
	}
	return topics
}

// EachLag calls visit with the lag of each group that this node coordinates on each of its topics, as in
// felix_kafka_group_lag. It may wait a second for the leaders. visit must not block, or call c.
func (c *Coordinator) EachLag(visit func(topic ids.TopicID, group string, records int64)) {
	var topics []ids.TopicID
	c.eachShard(func(s *shard) { topics = s.appendCommittedTopics(topics) })
	if len(topics) == 0 || c.opts.HighWatermarks == nil {
		return
	}
	slices.SortFunc(topics, ids.TopicID.Compare)
	img, marks := c.opts.Image(), c.opts.HighWatermarks(slices.Compact(topics))
	c.eachShard(func(s *shard) {
		for _, e := range s.groups {
			for _, l := range s.lagsLocked(e, img, marks) {
				if !l.isPartial { // the sum of the other partitions would look like progress
					visit(l.topic.ID, e.key.Group, l.records)
				}
			}
		}
	})
}

// collectLag emits up to Options.MaxLagSeries lag series.
func (m *collector) collectLag(ch chan<- prometheus.Metric, all *lagHolder, topics []ids.TopicID) {
	limit, hidden := max(m.c.opts.MaxLagSeries, 0), 0
	var marks map[ids.ShardID]ids.Offset
	if limit > 0 && len(all.parts) > 0 {
		marks = m.c.opts.HighWatermarks(topics)
	}
	all.divide(limit, func(tenant *lagHolder, limit int) int {
		return tenant.divide(limit, func(user *lagHolder, limit int) int {
			emitted, omitted := m.collectUserLag(ch, user.groups, marks, limit)
			hidden += omitted
			return emitted
		})
	})
	ch <- prometheus.MustNewConstMetric(m.hidden, prometheus.GaugeValue, float64(hidden))
}

// collectUserLag emits the limit series of one user that have the most lag. Names break ties, so that the series change
// only with the lag. A partly reported group counts as hidden.
func (m *collector) collectUserLag(
	ch chan<- prometheus.Metric, groups []*groupEntry, marks map[ids.ShardID]ids.Offset, limit int,
) (emitted, hidden int) {
	if limit == 0 {
		return 0, len(groups)
	}
	type series struct {
		group *groupEntry
		topicLag
	}
	var kept []series
	omitted := map[*groupEntry]bool{}
	keepLargest := func() {
		slices.SortStableFunc(kept, func(a, b series) int { return cmp.Compare(b.records, a.records) })
		for _, s := range kept[min(limit, len(kept)):] {
			omitted[s.group] = true
		}
		kept = kept[:min(limit, len(kept))]
	}
	slices.SortFunc(groups, func(a, b *groupEntry) int { return cmp.Compare(a.key.Group, b.key.Group) })
	img := m.c.opts.Image()
	for _, e := range groups {
		var lags []topicLag
		_ = m.c.visit(shardOf(e.key), func(s *shard) { lags = s.lagsLocked(e, img, marks) }) // none if it was unloaded
		for _, l := range lags {
			kept = append(kept, series{e, l})
		}
		if len(kept) > 2*limit { // limits the memory of a scrape
			keepLargest()
		}
	}
	keepLargest()
	for _, s := range kept {
		ch <- prometheus.MustNewConstMetric(m.lag, prometheus.GaugeValue, float64(s.records), s.group.key.Tenant,
			groupLabel(s.group.key.Group), s.topic.FullName())
	}
	return len(kept), len(omitted)
}

// maxGroupLabelBytes limits how much of a group ID appears in a label. An ID can have 32,767 bytes.
const maxGroupLabelBytes = 255

// groupLabel returns a group ID as a label value. A scrape fails if a value is not UTF-8 or two series have the same
// labels, so an unusual ID becomes a Go string literal, and so does any ID that could be mistaken for one.
func groupLabel(id string) string {
	switch {
	case len(id) > maxGroupLabelBytes:
		return fmt.Sprintf("%q...%x", id[:maxGroupLabelBytes], sha256.Sum256([]byte(id)))
	case !utf8.ValidString(id) || strings.HasPrefix(id, `"`):
		return strconv.Quote(id)
	}
	return id
}

// topicLag is a group's consumer lag on one topic.
type topicLag struct {
	topic     *metadata.Topic
	records   int64
	isPartial bool // the high watermark of a partition is unknown
}

// lagsLocked returns a group's lag per topic, sorted by topic name.
func (s *shard) lagsLocked(e *groupEntry, img *metadata.Image, marks map[ids.ShardID]ids.Offset) []topicLag {
	if e.removed {
		return nil
	}
	sums, partial := map[*metadata.Topic]int64{}, map[*metadata.Topic]bool{}
	for at, o := range e.offsets {
		t := img.TopicByID(s.topics.id(at))
		if t == nil {
			continue
		}
		if hw, ok := marks[t.Shard(at.partition())]; ok {
			sums[t] += max(int64(hw)-o.offset, 0)
		} else {
			partial[t] = true
		}
	}
	lags := make([]topicLag, 0, len(sums))
	for t, records := range sums {
		lags = append(lags, topicLag{t, records, partial[t]})
	}
	slices.SortFunc(lags, func(a, b topicLag) int {
		return cmp.Or(cmp.Compare(a.topic.Namespace, b.topic.Namespace), cmp.Compare(a.topic.Name, b.topic.Name))
	})
	return lags
}
