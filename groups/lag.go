package groups

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/groups/roster"
	"github.com/felixlog/felix/groups/streams"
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
			"Consumer lag of a Kafka group in records, summed over the topic's partitions. Absent while it is unknown.",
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
	states := map[string]int{roster.Assigning: 0, roster.Reconciling: 0, streams.NotReady: 0}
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
// felix_kafka_group_lag. It may wait two seconds for the leaders. visit must not block, or call c.
func (c *Coordinator) EachLag(visit func(topic ids.TopicID, group string, records int64)) {
	var topics []ids.TopicID
	c.eachShard(func(s *shard) { topics = s.appendCommittedTopics(topics) })
	if len(topics) == 0 || c.opts.HighWatermarks == nil {
		return
	}
	slices.SortFunc(topics, ids.TopicID.Compare)
	img, marks := c.opts.Image(), c.readEnds(slices.Compact(topics))
	c.eachShard(func(s *shard) {
		for _, e := range s.groups {
			for _, l := range s.lagsLocked(e, img, marks) {
				visit(l.topic.ID, e.key.Group, l.records)
			}
		}
	})
}

// collectLag emits up to Options.MaxLagSeries lag series.
func (m *collector) collectLag(ch chan<- prometheus.Metric, all *lagHolder, topics []ids.TopicID) {
	limit, hidden := max(m.c.opts.MaxLagSeries, 0), 0
	var marks logEnds
	if limit > 0 && len(all.parts) > 0 {
		marks = m.c.readEnds(topics)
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
	ch chan<- prometheus.Metric, groups []*groupEntry, marks logEnds, limit int,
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

// maxUncommitted limits the partitions without a committed offset that one scrape inspects. The lag of others is
// unknown.
const maxUncommitted = 100_000

// uncommitted is a partition in which a group has no offset, and the time of the group's first commit in that topic.
type uncommitted struct {
	shard   ids.ShardID
	sinceMs int64
}

// logEnds holds what the leaders have reported. The maps lack what is unknown.
type logEnds struct {
	highWatermarks map[ids.ShardID]ids.Offset
	unread         map[uncommitted]int64 // nil if only committed offsets count
}

// readEnds asks the leaders of topics for all that the lags depend on.
func (c *Coordinator) readEnds(topics []ids.TopicID) logEnds {
	img, ends := c.opts.Image(), logEnds{highWatermarks: c.opts.HighWatermarks(topics)}
	if c.opts.RecordsSince == nil || img.MetadataVersion() < metadata.MetadataV4 {
		return ends
	}
	ends.unread = map[uncommitted]int64{}
	var shards []ids.ShardID
	var timesMs []int64
	c.eachShard(func(s *shard) {
		for _, e := range s.groups {
			s.eachUncommittedLocked(e, img, func(_ *metadata.Topic, u uncommitted) {
				if ends.highWatermarks[u.shard] > 0 && len(shards) < maxUncommitted {
					shards, timesMs = append(shards, u.shard), append(timesMs, u.sinceMs)
				}
			})
		}
	})
	if len(shards) == 0 {
		return ends
	}
	for i, n := range c.opts.RecordsSince(shards, timesMs) {
		if n >= 0 {
			ends.unread[uncommitted{shards[i], timesMs[i]}] = n
		}
	}
	return ends
}

// eachUncommittedLocked visits the partitions that e should read but has no offset for, in the topics where it has one.
// Many clients commit only after a record, and the older records may have been skipped on purpose.
func (s *shard) eachUncommittedLocked(e *groupEntry, img *metadata.Image, visit func(*metadata.Topic, uncommitted)) {
	// A consumer that assigns its partitions itself never joins, and may read only some.
	if e.removed || e.offsetGroup() == nil && e.g.protocolType != consumerType {
		return
	}
	type commits struct {
		firstMs    int64
		partitions int
	}
	byTopic := map[uint32]commits{}
	for at, o := range e.offsets {
		c := byTopic[at.topic()]
		byTopic[at.topic()] = commits{min(cmp.Or(c.firstMs, o.firstAt), o.firstAt), c.partitions + 1}
	}
	subscriptions := sync.OnceValues(e.subscriptions)
	for index, c := range byTopic {
		t := img.TopicByID(s.topics.list[index])
		if t == nil || c.partitions >= len(t.Partitions) {
			continue
		}
		// An empty group is what the alert is for, whereas a group with members may have left the topic.
		if names, ok := subscriptions(); ok && len(names) > 0 && !names[topicName(t)] {
			continue
		}
		for p := range int32(len(t.Partitions)) {
			if _, committed := e.offsets[newOffsetKey(index, p)]; !committed {
				visit(t, uncommitted{t.Shard(p), c.firstMs})
			}
		}
	}
}

// topicLag is a group's consumer lag on one topic.
type topicLag struct {
	topic   *metadata.Topic
	records int64
}

// lagsLocked returns a group's lag per topic, sorted by topic name. It omits a topic if the lag of any partition is
// unknown, because the sum of the others would look like progress.
func (s *shard) lagsLocked(e *groupEntry, img *metadata.Image, ends logEnds) []topicLag {
	if e.removed {
		return nil
	}
	sums, unknown := map[*metadata.Topic]int64{}, map[*metadata.Topic]bool{}
	for at, o := range e.offsets {
		t := img.TopicByID(s.topics.id(at))
		if t == nil {
			continue
		}
		hw, ok := ends.highWatermarks[t.Shard(at.partition())]
		sums[t] += max(int64(hw)-o.offset, 0)
		unknown[t] = unknown[t] || !ok
	}
	if ends.unread != nil {
		s.eachUncommittedLocked(e, img, func(t *metadata.Topic, u uncommitted) {
			hw, hasEnd := ends.highWatermarks[u.shard]
			n, counted := ends.unread[u]
			isEmpty := hasEnd && hw == 0
			sums[t] += n
			unknown[t] = unknown[t] || !counted && !isEmpty
		})
	}
	lags := make([]topicLag, 0, len(sums))
	for t, records := range sums {
		if !unknown[t] {
			lags = append(lags, topicLag{t, records})
		}
	}
	slices.SortFunc(lags, func(a, b topicLag) int {
		return cmp.Or(cmp.Compare(a.topic.Namespace, b.topic.Namespace), cmp.Compare(a.topic.Name, b.topic.Name))
	})
	return lags
}
