package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/pattern"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/metadata/kafkaconfig"
	"github.com/felixlog/felix/mirror/mirrortypes"
)

// topicsPerRequest limits the size of a DescribeConfigs response and of a metadata command.
const topicsPerRequest = 200

// sourceTopic is a topic of the source that a mirror copies or will copy.
type sourceTopic struct {
	name       string
	id         ids.TopicID
	partitions int32
	epoch      ids.LeaderEpoch // the highest of its partitions
	local      *metadata.Topic // nil if the copy does not exist yet

	configs     map[string]string // the mirrored ones; nil if they were not read
	starts      []ids.Offset      // read only for a new topic
	tiered      bool              // on the source; read with the configs
	hasCommits  bool              // likewise; never set before metadata version 4
	partitioner string            // read with the configs; empty unless the source is Felix and does not use murmur2
}

// discovery is the result of reading the source's topics.
type discovery struct {
	version metadata.MetadataVersion // of this cluster
	// copiesSchemas is set if the mirror has a schema registry.
	copiesSchemas bool
	topics        []*sourceTopic
	skipped       []mirrortypes.MirrorSkipped
	// uncopied lists the selected topics that have partitions without a copy. A group's output may be in them.
	uncopied []mirrortypes.MirrorSkipped
	// postponed holds those of them whose copy may begin with the next attempt.
	postponed map[string]bool
	// names holds all topics of the source, and found the copies whose topic is still the same.
	names, found map[string]bool
	// awaited holds the selected topics that have no copy, but get one unless a local topic has their name.
	awaited []string
	// offline is the result of checkCoordinators.
	offline error
}

// postpone lists a topic that cannot be created or updated at present.
func (d *discovery) postpone(t *sourceTopic, reason error) {
	if t.local == nil {
		d.awaited = append(d.awaited, t.name)
	}
	if t.local == nil || int(t.partitions) > len(t.local.Partitions) {
		d.leaveBehind(t.name, reason)
		d.postponed[t.name] = true
	} else {
		d.skip(t.name, reason)
	}
}

// leaveBehind lists a topic that is not copied, although the mirror selects it.
func (d *discovery) leaveBehind(topic string, reason error) {
	d.skip(topic, reason)
	d.uncopied = append(d.uncopied, d.skipped[len(d.skipped)-1])
}

func (d *discovery) skip(topic string, reason error) {
	d.skipped = append(d.skipped, mirrortypes.MirrorSkipped{Topic: topic, Reason: reason.Error()})
}

// discover reads the topics that m selects. It reads the configs of new topics, and with allConfigs those of all.
func discover(
	ctx context.Context, c *client, image *metadata.Image, m *metadata.Mirror, allConfigs bool,
) (*discovery, error) {
	resp, err := c.metadata(ctx, nil)
	if err != nil {
		return nil, err
	}
	d, err := selectTopics(ctx, resp, image, m)
	if err != nil {
		return nil, err
	}
	d.offline = checkCoordinators(resp)
	var describe, created []*sourceTopic
	for _, t := range d.topics {
		if t.local == nil || allConfigs {
			describe = append(describe, t)
		}
	}
	for chunk := range slices.Chunk(describe, topicsPerRequest) {
		if err := d.readConfigs(ctx, c, chunk); err != nil {
			return nil, explain("the source", err)
		}
	}
	for _, t := range d.topics {
		if t.local == nil && t.configs != nil {
			created = append(created, t)
		}
	}
	d.readStarts(ctx, c, created)
	d.topics = slices.DeleteFunc(d.topics, func(t *sourceTopic) bool { return t.local == nil && t.starts == nil })
	return d, nil
}

// matching returns the names that match any of the expressions.
func matching(ctx context.Context, expressions, names []string) (map[string]bool, error) {
	matched := map[string]bool{}
	for _, expr := range expressions {
		found, err := pattern.Filter(ctx, expr, slices.Clone(names), func(name string) string { return name })
		if err != nil {
			return nil, fmt.Errorf("pattern %.64q: %w", expr, err)
		}
		for _, name := range found {
			matched[name] = true
		}
	}
	return matched, nil
}

// selectNames returns the names that match an expression in include, or all if it is empty, but none in exclude.
func selectNames(ctx context.Context, include, exclude, names []string) (map[string]bool, error) {
	included, includeErr := matching(ctx, include, names)
	excluded, excludeErr := matching(ctx, exclude, names)
	selected := map[string]bool{}
	for _, name := range names {
		if (len(include) == 0 || included[name]) && !excluded[name] {
			selected[name] = true
		}
	}
	return selected, cmp.Or(includeErr, excludeErr)
}

// internalPrefixes begin the names of topics that a hosted service or Redpanda writes by itself, such as health checks
// and audit logs. Those writes never stop, so a promotion that included such a topic could not complete.
var internalPrefixes = []string{"__", "_redpanda.", `_redpanda\.`} // the last is for patterns

func hasInternalPrefix(name string) bool {
	return slices.ContainsFunc(internalPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

// internalPatterns returns the expressions that may select a name with one of the internalPrefixes.
func internalPatterns(include []string) []string {
	return slices.DeleteFunc(slices.Clone(include), func(expr string) bool {
		return !hasInternalPrefix(strings.TrimPrefix(expr, "^"))
	})
}

// selectTopics returns the topics that are being copied, and those that the patterns of m add.
func selectTopics(
	ctx context.Context, resp *kmsg.MetadataResponse, image *metadata.Image, m *metadata.Mirror,
) (*discovery, error) {
	all := newLeaderTable(resp).topics
	names := slices.Sorted(maps.Keys(all))
	selected, err := selectNames(ctx, m.Topics, m.ExcludeTopics, names)
	if err != nil {
		return nil, err
	}
	requested, err := matching(ctx, internalPatterns(m.Topics), names)
	if err != nil {
		return nil, err
	}
	d := &discovery{
		postponed: map[string]bool{}, names: map[string]bool{}, found: map[string]bool{}, version: image.MetadataVersion(),
		copiesSchemas: m.Registry.URL != "",
	}
	for _, name := range names {
		remote := all[name]
		namespace, stream := ids.ParseStreamName(name)
		t := &sourceTopic{
			name: name, id: remote.TopicID, partitions: int32(len(remote.Partitions)),
			local: image.Topic(m.Tenant, namespace, stream),
		}
		for i := range remote.Partitions {
			t.epoch = max(t.epoch, ids.LeaderEpoch(remote.Partitions[i].LeaderEpoch))
		}
		isCopy := t.local != nil && t.local.Mirror != nil && t.local.Mirror.Name == m.Name
		invalid := cmp.Or(metadata.ValidateTopicName(name), sourceError(remote.ErrorCode))
		d.names[name] = true
		// The copier detects a topic that was created again. Its partitions, configs and offsets must not be adopted.
		d.found[name] = isCopy && invalid == nil && !isRecreated(t.local.Mirror.SourceID, t.id)
		switch {
		case isCopy && (!t.local.Copying() || !d.found[name]):
		case isCopy:
			d.topics = append(d.topics, t)
		case !selected[name]:
		case remote.IsInternal || metadata.IsReservedTopic(namespace, stream) || name == "__remote_log_metadata",
			hasInternalPrefix(name) && !requested[name]:
			d.skip(name, errors.New(mirrortypes.ReasonInternalTopic))
		case t.local != nil:
			d.leaveBehind(name, errors.New("a topic with this name exists here: delete it to have it copied"))
			d.awaited = append(d.awaited, name)
		case m.Cutover.Closed:
			d.leaveBehind(name, errors.New("all topics have been promoted, so the mirror copies no further ones"))
		case remote.ErrorCode != 0:
			d.postpone(t, sourceError(remote.ErrorCode))
		case invalid != nil:
			d.leaveBehind(name[:min(len(name), metadata.MaxTopicLength)], invalid)
		default:
			d.topics = append(d.topics, t)
		}
	}
	return d, nil
}

// readConfigs sets the configs of each topic, or lists the topic as skipped.
func (d *discovery) readConfigs(ctx context.Context, c *client, topics []*sourceTopic) error {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, t := range topics {
		req.Resources = append(req.Resources,
			kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: t.name})
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return err
	}
	results := indexResources(resp)
	for _, t := range topics {
		switch r := results[t.name]; {
		case r == nil:
			d.postpone(t, errors.New("the source did not describe its configs"))
		case r.ErrorCode != 0:
			d.postpone(t, fmt.Errorf("its configs cannot be read: %w", sourceError(r.ErrorCode)))
		default:
			t.configs, t.partitioner = d.selectConfigs(t.name, r.Configs), valueOf(r.Configs, metadata.ConfigPartitioner)
			t.hasCommits = valueOf(r.Configs, metadata.ConfigCommits) == "true" && d.version >= metadata.MetadataV4
			t.tiered = isTiered(r.Configs)
		}
	}
	return nil
}

// tieringConfigs switch tiered storage on in Apache Kafka, Confluent Platform and Redpanda.
var tieringConfigs = []string{"remote.storage.enable", "confluent.tier.enable", "redpanda.remote.write"}

// redpandaStorageMode replaces Redpanda's other tiering configs, unless it is "unset".
const redpandaStorageMode = "redpanda.storage.mode"

func isTiered(configs []kmsg.DescribeConfigsResponseResourceConfig) bool {
	if mode := valueOf(configs, redpandaStorageMode); mode != "" && mode != "unset" {
		return mode != "local"
	}
	return slices.ContainsFunc(tieringConfigs, func(name string) bool { return valueOf(configs, name) == "true" })
}

func valueOf(configs []kmsg.DescribeConfigsResponseResourceConfig, name string) string {
	for _, c := range configs {
		if c.Name == name && c.Value != nil {
			return *c.Value
		}
	}
	return ""
}

// retentionConfigs are copied even if they have the source's built-in default, because another default on this cluster
// could delete records that the source keeps.
var retentionConfigs = []string{"cleanup.policy", "delete.retention.ms", "retention.bytes", "retention.ms"}

// selectConfigs returns the mirrored configs that are set on the source's topic or brokers, and the retentionConfigs.
// This cluster's defaults apply to the rest. It lists the configs that are set but cannot be copied as skipped.
func (d *discovery) selectConfigs(topic string, list []kmsg.DescribeConfigsResponseResourceConfig) map[string]string {
	configs := map[string]string{}
	for _, c := range list {
		isBuiltIn := c.Source == kmsg.ConfigSourceDefaultConfig
		if c.Value == nil || isBuiltIn && !slices.Contains(retentionConfigs, c.Name) {
			continue
		}
		if c.Name == "delete.retention.ms" && *c.Value == "-1" {
			c.Value = new(strconv.FormatInt(math.MaxInt64, 10)) // Redpanda then keeps tombstones for ever
		}
		var reason string
		switch def := kafkaconfig.TopicConfigByName(c.Name); {
		case c.Name == redpandaStorageMode, def != nil && def.ConfiguresTiering():
			reason = "tiered storage is configured on each cluster"
		case def == nil:
			reason = "Felix does not have this config"
		case def.Inapplicable() != "":
			reason = "it has no effect in Felix"
		case !metadata.IsMirroredConfig(c.Name):
			reason = "replication is configured on each cluster"
		case def.ConfiguresSchemas() && !d.copiesSchemas:
			// After the cutover, the topic would reject the IDs that its producers have from the source's registry.
			reason = "the mirror does not copy the source's schema registry"
		case metadata.MetadataVersion(def.Since) > d.version:
			reason = "this cluster needs " + metadata.MetadataVersion(def.Since).FinalizeCommand()
		default:
			value, err := def.Check(*c.Value)
			if err == nil {
				configs[c.Name] = value
				continue
			}
			reason = fmt.Sprintf("Felix does not accept the value %.64q", *c.Value)
		}
		d.skipped = append(d.skipped, mirrortypes.MirrorSkipped{Topic: topic, Config: c.Name, Reason: reason})
	}
	// On a copy, seven days count as built-in, so this config must carry the source's choice.
	_, set := configs[kafkaconfig.RetentionJobsBytes]
	if !set && choseSevenDays(list) {
		configs[kafkaconfig.RetentionJobsBytes] = "0"
	}
	return configs
}

// choseSevenDays reports whether someone has set the retention time of a source's topic to the built-in value.
func choseSevenDays(list []kmsg.DescribeConfigsResponseResourceConfig) bool {
	if valueOf(list, "retention.ms") != strconv.Itoa(kafkaconfig.BuiltInRetentionMs) {
		return false
	}
	// Felix reports the effect, which is the better evidence: the source may be a promoted copy itself.
	if kept := valueOf(list, kafkaconfig.RetentionJobsBytes); kept != "" {
		return kept == "0"
	}
	return slices.ContainsFunc(list, func(c kmsg.DescribeConfigsResponseResourceConfig) bool {
		return c.Name == "retention.ms" && c.Source != kmsg.ConfigSourceDefaultConfig
	})
}

// readStarts sets the log start offsets of each topic, or lists the topic as skipped. They distinguish the offsets that
// were deleted before the mirror began from those that it has missed.
func (d *discovery) readStarts(ctx context.Context, c *client, topics []*sourceTopic) {
	var partitions []topicPartition
	for _, t := range topics {
		for p := range t.partitions {
			partitions = append(partitions, topicPartition{t.name, p})
		}
	}
	offsets, err := listOffsets(ctx, c, earliestOffset, partitions)
	for _, t := range topics {
		for p := range t.partitions {
			start, ok := offsets[topicPartition{t.name, p}]
			if !ok {
				t.starts = nil
				d.postpone(t, fmt.Errorf("partition %d is unavailable: %w", p, explain("the source", cmp.Or(err, errNoResult))))
				break
			}
			t.starts = append(t.starts, start)
		}
	}
}
