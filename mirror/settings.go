package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// The settings of queues and the configs of groups are stored as soon as they are read. No state of a queue therefore
// arrives before its order. metadata.SourceSettings.Resolve decides what is copied.

const (
	// groupConfigSource is Kafka's DYNAMIC_GROUP_CONFIG.
	groupConfigSource kmsg.ConfigSource = 8
	// maxGrantedTopics is the number of topics from which a group's configs cover only those that it has used.
	maxGrantedTopics = 60
)

// topicSettings is what the source has reported about the settings of one topic's queues.
type topicSettings struct {
	extent string            // the value of metadata.ConfigQueueSettings; empty if the source's release lacks it
	queues map[string]string // the config's value for each queue
	// ordered and withDeadLetters hold the groups whose configs of that kind apply to the topic.
	ordered, withDeadLetters map[string]string
}

func parseSettings(configs []kmsg.DescribeConfigsResponseResourceConfig) topicSettings {
	return topicSettings{
		extent: valueOf(configs, metadata.ConfigQueueSettings), queues: valuesBelow(configs, metadata.ConfigQueueSettings),
		ordered:         valuesBelow(configs, metadata.ConfigGroupOrder),
		withDeadLetters: valuesBelow(configs, metadata.ConfigGroupDeadLetters),
	}
}

// valuesBelow returns the configs whose names begin with prefix and a dot, by the rest of their names.
func valuesBelow(configs []kmsg.DescribeConfigsResponseResourceConfig, prefix string) map[string]string {
	values := map[string]string{}
	for _, c := range configs {
		if name, ok := strings.CutPrefix(c.Name, prefix+"."); ok {
			values[name] = *cmp.Or(c.Value, new(""))
		}
	}
	return values
}

// decodeSettings decodes an element of topicSettings.queues.
func decodeSettings(text string) (map[string]string, error) {
	query, err := url.ParseQuery(text)
	values := map[string]string{}
	for name := range query {
		values[name] = query.Get(name)
	}
	return values, err
}

// settingsCopy is the work of one round on some of the settings.
type settingsCopy struct {
	m       *metadata.Mirror
	image   *metadata.Image
	changes []metadata.SourceSettings
	omitted []note
	err     error // why the copy may be outdated; it delays a promotion
}

// copySettings stores the settings of snap's queues and groups. allConfigs is as for discover.
func (t *tracker) copySettings(
	ctx context.Context, m *metadata.Mirror, c *client, r *round, snap *sourceSnapshot, found map[string]bool,
	allConfigs bool,
) {
	image := t.opts.Controller.Image()
	topics := m.TopicsIn(image)
	copying := slices.DeleteFunc(slices.Clone(topics), func(t *metadata.Topic) bool {
		return !t.Copying() || !found[t.FullName()]
	})
	if snap.groups == nil || len(copying) == 0 {
		r.queueSettings, r.groupSettings = settingsCopy{}, settingsCopy{}
		return
	}
	r.queueSettings = settingsCopy{m: m, image: image}
	status := t.current()
	for _, topic := range copying {
		queues := snap.queues[topic.FullName()]
		r.queueSettings.addQueues(topic, queues)
		if status.schedulesOf(topic.FullName()).Exist {
			r.queueSettings.checkPauses(topic, queues)
		}
	}
	t.storeSettings(ctx, &r.queueSettings)
	// Most rounds omit many groups, and do not repeat a request that the source has denied and logged.
	if allConfigs || len(snap.groups) <= groupsPerRequest && len(r.groupSettings.omitted) == 0 {
		r.groupSettings = settingsCopy{m: m, image: image}
		r.groupSettings.addGroups(ctx, c, snap, topics, r.foreignSource)
		t.storeSettings(ctx, &r.groupSettings)
	}
}

// addQueues adds the queues of one topic.
func (s *settingsCopy) addQueues(t *metadata.Topic, q topicQueues) {
	name := t.FullName()
	if q.err != nil {
		return // the snapshot does not apply to the topic either
	}
	if q.settings.extent == "" {
		if slices.ContainsFunc(slices.Collect(maps.Keys(q.positions)), s.m.SelectsGroup) {
			s.omitted = append(s.omitted, note{Topic: name, Text: "the settings of the queues of " + name + ", such as their " +
				"order, are not copied from Felix 0.4: upgrade the source, or repeat them here with felixctl queue set"})
		}
		return
	}
	all := map[string]string{}
	for queue := range q.positions {
		all[queue] = ""
	}
	maps.Copy(all, q.settings.queues)
	for _, queue := range slices.Sorted(maps.Keys(all)) {
		change := metadata.SourceSettings{Topic: t.ID, Group: queue}
		var err error
		if change.Values, err = decodeSettings(all[queue]); err != nil {
			s.omit(&change, "its settings, because the source has sent malformed ones")
			continue
		}
		if change.Values[metadata.DeadLettersDenied] != "" {
			delete(change.Values, metadata.DeadLettersDenied)
			s.omit(&change, "its dead-letter topic, because the user who set that has lost the permission on the source")
		}
		s.add(change)
	}
	// The source also omits a queue that the user may not describe.
	if q.extent != "all" || q.settings.extent != "all" {
		return
	}
	for _, queue := range s.copied(t.ID) {
		if _, exists := all[queue]; !exists {
			s.add(metadata.SourceSettings{Topic: t.ID, Group: queue, Absent: true})
		}
	}
}

// checkPauses reports a topic whose schedules are copied without their pauses.
func (s *settingsCopy) checkPauses(t *metadata.Topic, q topicQueues) {
	var cause string
	switch {
	case q.err == nil && q.settings.extent == "":
		cause = "Felix 0.4 does not report them"
	case s.image.MetadataVersion() < metadata.MetadataV4:
		cause = "this cluster needs " + metadata.MetadataV4.FinalizeCommand()
	default:
		return
	}
	text := fmt.Sprintf("any paused schedules of %s will tick here, because %s: delete them on the source, where "+
		"felixctl schedule ls shows them", t.FullName(), cause)
	s.omitted = append(s.omitted, note{Topic: t.FullName(), Text: text})
}

// copied returns the queues of a topic whose settings the mirror has stored. For the zero ID, it returns the groups.
func (s *settingsCopy) copied(topic ids.TopicID) (names []string) {
	for c := range s.image.GroupConfigsOn(s.m.Tenant, topic) {
		if mirror, _ := c.CopiedBy(); mirror == s.m.Name {
			names = append(names, c.Group)
		}
	}
	return names
}

// add records change, unless it is stored already.
func (s *settingsCopy) add(change metadata.SourceSettings) {
	next, omitted, err := change.Resolve(s.image, s.m)
	for _, text := range omitted {
		s.omit(&change, text)
	}
	switch {
	case err != nil:
		s.omit(&change, "its settings: "+err.Error())
	case next == nil || maps.Equal(next.Values, next.In(s.image).Values):
	case s.image.MetadataVersion() >= metadata.MetadataV4:
		s.changes = append(s.changes, change)
	case !maps.Equal(next.ValuesForMirror(), next.In(s.image).ValuesForMirror()):
		s.omit(&change, "its settings, because this cluster needs "+metadata.MetadataV4.FinalizeCommand())
	}
}

// omit reports a part of change that is not copied.
func (s *settingsCopy) omit(change *metadata.SourceSettings, part string) {
	if !s.m.SelectsGroup(change.Group) {
		return
	}
	risk := note{Text: fmt.Sprintf("group %.200q is copied without %s", change.Group, part)}
	if t := s.image.TopicByID(change.Topic); t != nil {
		risk.Topic = t.FullName()
		risk.Text = fmt.Sprintf("queue %.200q of %s is copied without %s", change.Group, risk.Topic, part)
	}
	s.omitted = append(s.omitted, risk)
}

// addGroups reads and adds the configs of the Kafka groups. topics holds all copies of the mirror.
func (s *settingsCopy) addGroups(
	ctx context.Context, c *client, snap *sourceSnapshot, topics []*metadata.Topic, foreign bool,
) {
	if !foreign && !slices.ContainsFunc(topics, snap.reportsQueues) {
		return // the kind of the source is not known yet
	}
	names, err := configuredGroups(ctx, c, snap, topics)
	// The source's response about a group proves that its configs are gone, whereas a list may be incomplete.
	selected, selectErr := selectNames(ctx, s.m.Groups, s.m.ExcludeGroups, append(names, s.copied(ids.TopicID{})...))
	if s.err = cmp.Or(err, selectErr); s.err != nil {
		return
	}
	var denied []string
	for chunk := range slices.Chunk(slices.Sorted(maps.Keys(selected)), groupsPerRequest) {
		results, err := describeGroupConfigs(ctx, c, chunk)
		for _, name := range chunk {
			switch r := results[name]; {
			case r == nil:
				s.err = fmt.Errorf("group %.200q: %w", name, explain("the source", cmp.Or(err, errNoResult)))
			case r.ErrorCode == kerr.GroupAuthorizationFailed.Code:
				denied = append(denied, name)
			case r.ErrorCode == kerr.InvalidRequest.Code: // Kafka has group configs from 4.0
			case kerr.IsRetriable(kerr.ErrorForCode(r.ErrorCode)):
				s.err = fmt.Errorf("group %.200q: %w", name, sourceError(r.ErrorCode))
			case r.ErrorCode != 0:
				// A service that imitates Kafka may always respond like this, which must not prevent a promotion.
				s.omit(&metadata.SourceSettings{Group: name}, "its configs: "+sourceError(r.ErrorCode).Error())
			default:
				s.addGroup(name, r.Configs, snap, topics, foreign)
			}
		}
	}
	if len(denied) > 0 {
		s.omitted = append(s.omitted, note{Text: fmt.Sprintf("groups whose configs are not copied: %d, such as %.200q; the "+
			"source's user needs the permission DescribeConfigs on them", len(denied), denied[0])})
	}
}

// reportsQueues reports whether a Felix source has listed the queues of t.
func (snap *sourceSnapshot) reportsQueues(t *metadata.Topic) bool {
	q := snap.queues[t.FullName()]
	return q.err == nil && q.extent != ""
}

// configuredGroups returns the groups that may have configs on the source.
func configuredGroups(
	ctx context.Context, c *client, snap *sourceSnapshot, topics []*metadata.Topic,
) ([]string, error) {
	i := slices.IndexFunc(topics, func(t *metadata.Topic) bool {
		return snap.reportsQueues(t) && snap.queues[t.FullName()].settings.extent != ""
	})
	if i < 0 {
		// An older broker would log the request for a group's configs as an error.
		versions, err := c.versions(ctx)
		if err != nil || !versions.HasKey(kmsg.ConsumerGroupHeartbeat.Int16()) {
			return nil, err
		}
		return slices.Collect(maps.Keys(snap.groups)), nil
	}
	req := &kmsg.DescribeConfigsRequest{Resources: []kmsg.DescribeConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topics[i].FullName(),
		ConfigNames: []string{metadata.ConfigGroups},
	}}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, explain("the source", err)
	}
	if len(resp.Resources) != 1 || valueOf(resp.Resources[0].Configs, metadata.ConfigGroups) == "" {
		return nil, errors.New("the source has not listed the groups that have configs")
	}
	return slices.Collect(maps.Keys(valuesBelow(resp.Resources[0].Configs, metadata.ConfigGroups))), nil
}

func describeGroupConfigs(
	ctx context.Context, c *client, names []string,
) (map[string]*kmsg.DescribeConfigsResponseResource, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	for _, name := range names {
		req.Resources = append(req.Resources,
			kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: name})
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	return indexResources(resp), nil
}

func indexResources(resp *kmsg.DescribeConfigsResponse) map[string]*kmsg.DescribeConfigsResponseResource {
	results := map[string]*kmsg.DescribeConfigsResponseResource{}
	for i := range resp.Resources {
		results[resp.Resources[i].ResourceName] = &resp.Resources[i]
	}
	return results
}

func (s *settingsCopy) addGroup(
	name string, configs []kmsg.DescribeConfigsResponseResourceConfig, snap *sourceSnapshot, topics []*metadata.Topic,
	foreign bool,
) {
	change := metadata.SourceSettings{Group: name, Values: map[string]string{}}
	for _, c := range configs {
		if c.Source == groupConfigSource && c.Value != nil {
			change.Values[c.Name] = *c.Value
		}
	}
	stored, used := s.image.GroupConfig(s.m.Tenant, name), cmp.Or(snap.groups[name], new(sourceGroup)).topics()
	if len(change.Values) == 0 && !stored.IsSet() {
		return
	}
	for _, t := range topics {
		settings := snap.queues[t.FullName()].settings
		ordered, deadLetters := settings.ordered[name] != "", settings.withDeadLetters[name] != ""
		switch {
		case !foreign && !snap.reportsQueues(t), !followsOffsets(t):
			ordered, deadLetters = stored.OrdersTopic(t), stored.CopiesFrom(t) // nothing newer is known
		case len(topics) > maxGrantedTopics && !used[t.FullName()]:
			continue
		case foreign:
			ordered, deadLetters = true, true // Kafka applies a group's configs to all its topics
		case settings.extent == "":
			// Felix 0.4 does not report what the author of a config may read. Only dead letters would reveal records.
			ordered = true
		}
		if ordered {
			change.OrderTopics = append(change.OrderTopics, t.FullName())
		}
		if deadLetters {
			change.DeadLetterTopics = append(change.DeadLetterTopics, t.FullName())
		}
	}
	s.add(change)
}

// storeSettings proposes the changes of s.
func (t *tracker) storeSettings(ctx context.Context, s *settingsCopy) {
	for chunk := range slices.Chunk(s.changes, groupsPerRequest) {
		results, err := t.sync(ctx, s.m, metadata.SyncMirror{Settings: chunk})
		s.err = cmp.Or(s.err, err)
		for i, res := range results {
			if res.Err != nil {
				s.omit(&chunk[i], "its settings: "+res.Err.Error())
			}
		}
	}
	if s.err != nil {
		s.err = fmt.Errorf("the settings of queues and groups cannot be copied: %w", s.err)
		s.omitted = append(s.omitted, note{Text: s.err.Error()})
	}
}
