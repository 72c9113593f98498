package console

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/units"
)

// streamPage is the data of every tab of a stream.
type streamPage struct {
	apitypes.Stream
	Tab  string
	Body any // depends on Tab

	Name, Link                     string
	Topic                          string // empty if Kafka clients cannot use the stream
	MayPublish, MayManage          bool
	MayConfigure, MayGrow, MayTrim bool // false without a topic
	TailCommand                    string

	EffectiveAge, EffectiveSize string
	Queues                      []string // only on the page of a record

	Rejections *apitypes.SchemaRejections // nil unless the topic validates schema IDs and the count is known
}

// LastRejection returns the time of the last of p.Rejections.
func (p *streamPage) LastRejection() time.Time { return time.UnixMilli(p.Rejections.LastUnixMs) }

func (r *request) loadStream(tab string) (*streamPage, error) {
	namespace, name := r.namespace(), r.path("stream")
	p := &streamPage{
		Tab: tab, Name: streamName(r), Link: link("streams", namespace, name),
		MayPublish: r.grants().Allowed(auth.StreamPublish, r.tenant(), namespace, name),
		MayManage:  r.grants().Allowed(auth.StreamManage, r.tenant(), namespace, name),
	}
	if err := r.get(r.namespacePath("streams", name)+"?visible=true", &p.Stream); err != nil {
		return nil, err
	}
	if r.hasTopic(p.Stream) {
		p.Topic = p.Name
		p.MayConfigure = r.grants().AllowedTopic(auth.KafkaAlterConfigs, namespace, name)
		p.MayGrow = r.grants().AllowedTopic(auth.KafkaAlter, namespace, name)
		p.MayTrim = r.grants().AllowedTopic(auth.KafkaDelete, namespace, name)
	}
	if p.Mirror != "" {
		p.MayPublish, p.MayGrow, p.MayTrim = false, false, false
	}
	if p.SchemaValidation != nil {
		// The page is useful without the count.
		_ = r.get(r.namespacePath("streams", name, "schema-rejections")+"?visible=true", &p.Rejections)
	}
	p.EffectiveAge, p.EffectiveSize = effectiveLimits(p.Stream)
	p.TailCommand = tailCommand(r).String()
	return p, nil
}

// checkWritable returns an error if only a mirror may change the stream's records.
func (p *streamPage) checkWritable() error {
	if p.Mirror != "" {
		return invalid("This topic is read-only, because a mirror copies it from another cluster.")
	}
	return nil
}

// MayEdit reports whether the user can change a topic config.
func (p *streamPage) MayEdit(c topicConfig) bool {
	return p.MayConfigure && (p.Mirror == "" || c.isLocal())
}

// loadTopic is like loadStream, for an operation that requires the Kafka protocol.
func loadTopic(r *request, tab string) (*streamPage, error) {
	page, err := r.loadStream(tab)
	if err == nil && page.Topic == "" {
		return nil, invalid("This operation requires a topic that Kafka clients can use.")
	}
	return page, err
}

func topicCommand(r *request, name string) command { return felixctl("topic", name).arg(streamName(r)) }

func loadTab(tab string) func(*request) (any, error) {
	return func(r *request) (any, error) { return r.loadStream(tab) }
}

// MaxAge returns the age limit as the settings form accepts it.
func (p *streamPage) MaxAge() string {
	if p.Retention == nil {
		return ""
	}
	return formatLimit(units.Seconds, p.Retention.MaxAgeSeconds)
}

// MaxSize returns the size limit as the settings form accepts it.
func (p *streamPage) MaxSize() string {
	if p.Retention == nil {
		return ""
	}
	return formatLimit(units.Bytes, p.Retention.MaxSizeBytes)
}

// formatLimit is the inverse of parseRetention.
func formatLimit(q units.Quantity, limit *int64) string {
	if limit == nil {
		return ""
	}
	return q.Format(*limit)
}

// Size returns the number of readable offsets.
func (s shardState) Size() int64 { return s.End - s.Start }

// Problem returns why the shard cannot be read, or "".
func (s shardState) Problem() string { return messageOf(s.Err) }

// IsLagging reports whether the replica on node is out of sync.
func (s shardState) IsLagging(node string) bool { return slices.Contains(s.Lagging, node) }

type shardList struct {
	Shards     []shardState
	Usage      topicUsage
	Remote     []apitypes.ShardTier // empty unless the topic is tiered
	NextCursor string
}

// RemoteOf returns what a shard has in the object store.
func (l shardList) RemoteOf(shard int32) apitypes.ShardTier {
	if int(shard) >= len(l.Remote) {
		return apitypes.ShardTier{End: unknown, Bytes: unknown}
	}
	return l.Remote[shard]
}

func loadShards(r *request) (any, error) {
	const shardsPerPage = 256
	page, err := r.loadStream("shards")
	if err != nil {
		return nil, err
	}
	src, err := r.source(page.Stream)
	if err != nil {
		return nil, err
	}
	shards, err := src.describe(r.ctx)
	if err != nil {
		return nil, err
	}
	first, err := parseShard(cmp.Or(r.value("cursor"), "0"), len(shards))
	list := shardList{Shards: shards[first:]}
	if page.Topic != "" {
		list.Usage = measureTopics(r, page.Topic)[page.Topic]
	}
	if page.Tiered {
		var tier apitypes.StreamTier
		if err := r.get(r.namespacePath("streams", page.Stream.Stream, "tier")+"?visible=true", &tier); err != nil {
			return nil, err
		}
		list.Remote = tier.Items
	}
	if len(list.Shards) > shardsPerPage {
		list.Shards, list.NextCursor = list.Shards[:shardsPerPage], strconv.Itoa(int(first)+shardsPerPage)
	}
	page.Body = list
	return page, err
}

type consumerList struct {
	Groups  []consumerRow
	Omitted int    // groups that were not examined
	Problem string // why groups may be missing
}

type consumerRow struct {
	Group, State string
	Lag          kafka.Lag
}

// loadConsumers finds the Kafka groups that read the stream, or have committed offsets for it.
func loadConsumers(r *request) (any, error) {
	const maxGroups = 1000
	page, err := r.loadStream("consumers")
	if err != nil || page.Topic == "" {
		return page, err
	}
	c, err := r.groupAdmin()
	if err != nil {
		return nil, err
	}
	groups, err := c.FindGroups(r.ctx)
	if err != nil && len(groups) == 0 {
		return nil, err
	}
	names := groups.Groups()
	list := consumerList{Omitted: max(0, len(names)-maxGroups)}
	names = names[:len(names)-list.Omitted]
	lags, lagErr := c.GroupLags(r.ctx, groups, names, page.Topic)
	for _, name := range names {
		if lag, ok := lags[name]; !ok {
			err = cmp.Or(err, lagErr)
		} else if lag.Partitions > 0 {
			list.Groups = append(list.Groups, consumerRow{name, groups[name].State, lag})
		}
	}
	if err != nil {
		list.Problem = "Some groups may be missing. " + messageOf(err)
	}
	page.Body = list
	return page, nil
}
