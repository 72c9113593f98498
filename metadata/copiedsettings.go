package metadata

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// copiedSettings is a hidden key of GroupConfig.Values, from metadata version 4. It has the name of a mirror, and then
// the keys that follow its source, separated by spaces.
const copiedSettings = "copied_settings"

// copiedHiddenKeys lists the hidden keys of a queue that a mirror copies like settings. A key that records a user or
// its permissions must not be listed, because the source has other users.
var copiedHiddenKeys = []GroupSetting{{Name: SQSKey, parse: parseSQSKey}}

// deadLetterSettings are copied together or not at all.
var deadLetterSettings = []string{QueueDeadLetterTopic, ShareDeadLetterTopic, ShareDeadLetterCopy}

// SourceSettings holds the settings of a queue, or the configs of a Kafka group, on a mirror's source.
type SourceSettings struct {
	Topic  ids.TopicID // the copy of a queue's topic; zero for a Kafka group
	Group  string
	Values map[string]string // those that are set
	// Absent means that the source has neither the queue nor settings for it.
	Absent bool
	// OrderTopics and DeadLetterTopics name the copies to which those configs of a Kafka group apply.
	OrderTopics, DeadLetterTopics []string
}

// copyable returns the keys of c that a mirror may copy.
func (c *GroupConfig) copyable() []GroupSetting {
	if c.Topic.IsZero() {
		return c.Settings()
	}
	return slices.Concat(c.Settings(), copiedHiddenKeys)
}

// ValuesForMirror returns the values that a source sends for c.
func (c *GroupConfig) ValuesForMirror() map[string]string {
	values := map[string]string{}
	for _, s := range c.copyable() {
		if value, set := c.Values[s.Name]; set {
			values[s.Name] = value
		}
	}
	return values
}

// CopiedBy returns the mirror that has last stored c, and the keys that it has taken over. The name is empty if there
// is none.
func (c *GroupConfig) CopiedBy() (mirror string, keys []string) {
	mirror, list, _ := strings.Cut(c.Values[copiedSettings], " ")
	return mirror, strings.Fields(list)
}

// follows reports whether mirror, which may be nil, may change c at present.
func (c *GroupConfig) follows(m *Image, mirror *Mirror) bool {
	switch {
	case mirror == nil || mirror.Tenant != c.Tenant || !mirror.SelectsGroup(c.Group):
		return false
	case c.Topic.IsZero():
		return slices.ContainsFunc(mirror.TopicsIn(m), (*Topic).ReadOnly)
	}
	t := m.TopicByID(c.Topic)
	return mirror.owns(t) && t.ReadOnly()
}

// owns reports whether t, which may be nil, is a copy of the mirror.
func (m *Mirror) owns(t *Topic) bool { return t != nil && t.Mirror != nil && t.Mirror.Name == m.Name }

func (m *Mirror) ownsName(image *Image, topic string) bool {
	namespace, stream := ids.ParseStreamName(topic)
	return m.owns(image.Topic(m.Tenant, namespace, stream))
}

// keepCopied rejects a client's change that results in c, if a mirror would undo it.
func (c *GroupConfig) keepCopied(m *Image) error {
	old := c.In(m)
	mirror, keys := old.CopiedBy()
	if !c.follows(m, m.Mirror(mirror)) {
		delete(c.Values, copiedSettings)
		return nil
	}
	for _, key := range keys {
		// Setting the same value succeeds, so that one script can configure both clusters.
		if c.Values[key] != old.Values[key] {
			return errcode.Newf(errcode.PolicyViolation, "mirror %s copies %s of %.128q: change it on the source",
				mirror, key, c.Group)
		}
	}
	c.Values[copiedSettings] = old.Values[copiedSettings]
	return nil
}

// Resolve returns the config that results from copying s into m, and describes the values that it omits. The config is
// nil if mirror may not change it.
//
// A queue takes over all settings, whether or not they are set. A Kafka group takes over only those that are set,
// because its source may not know the others. A dead-letter topic is taken over only if it is copied.
func (s *SourceSettings) Resolve(m *Image, mirror *Mirror) (_ *GroupConfig, omitted []string, _ error) {
	c, err := SetGroupConfig{Tenant: mirror.Tenant, Topic: s.Topic, Group: s.Group}.applyChanges(m)
	if err != nil || !c.follows(m, mirror) {
		return nil, nil, err
	}
	owner, previous := c.CopiedBy()
	if owner != mirror.Name && c.follows(m, m.Mirror(owner)) {
		return nil, nil, fmt.Errorf("mirror %s copies those of its own source", owner)
	}
	values, omitted := s.accepted(m, mirror, c)
	keys := slices.Collect(maps.Keys(values))
	if !s.Topic.IsZero() && !s.Absent {
		for _, setting := range c.copyable() {
			if setting.Name != QueueDeadLetterTopic {
				keys = append(keys, setting.Name)
			}
		}
	}
	if values[ShareDeadLetterTopic] != "" {
		keys = append(keys, ShareDeadLetterCopy) // a local "true" must not add contents that the source leaves out
	}
	if owner != mirror.Name {
		previous = nil // those values have become local ones
	}
	target := c.DeadLetterTopic()
	for _, key := range slices.Concat(previous, keys, []string{copiedSettings}) {
		delete(c.Values, key)
	}
	maps.Copy(c.Values, values)
	if len(keys) > 0 {
		slices.Sort(keys)
		c.Values[copiedSettings] = mirror.Name + " " + strings.Join(slices.Compact(keys), " ")
	}
	// A local author has chosen another topic. A copied setting has no author.
	if c.DeadLetterTopic() != target {
		delete(c.Values, deadLetterAuthor)
	}
	if c.DeadLetterTopic() == "" {
		delete(c.Values, deadLetterSources)
	}
	if c.Order() == "" {
		delete(c.Values, orderSources)
	}
	return c, omitted, c.checkIntervals()
}

// accepted returns the values of s that c can have, with their grants, and describes the others.
func (s *SourceSettings) accepted(
	m *Image, mirror *Mirror, c *GroupConfig,
) (values map[string]string, omitted []string) {
	values = map[string]string{}
	known := c.copyable()
	for _, name := range slices.Sorted(maps.Keys(s.Values)) {
		i := slices.IndexFunc(known, func(setting GroupSetting) bool { return setting.Name == name })
		if i < 0 {
			omitted = append(omitted, fmt.Sprintf("%.128s, which this cluster does not have", name))
		} else if value, err := known[i].parse(s.Values[name]); err != nil {
			omitted = append(omitted, fmt.Sprintf("%s=%.64q, which this cluster does not accept", name, s.Values[name]))
		} else if value != "" {
			values[name] = value
		}
	}
	if values[GroupOrder] != "" {
		if err := grantCopies(m, mirror, values, orderSources, s.OrderTopics); err != nil {
			delete(values, GroupOrder)
			omitted = append(omitted, fmt.Sprintf("%s, because %v", GroupOrder, err))
		}
	}
	target := (&GroupConfig{Values: values}).DeadLetterTopic()
	var err error
	switch {
	case target == "":
	case !mirror.ownsName(m, target):
		// A local topic of that name may have other readers, and the source must not choose it.
		err = errors.New("the mirror does not copy that topic")
	case s.Topic.IsZero():
		err = grantCopies(m, mirror, values, deadLetterSources, s.DeadLetterTopics)
	}
	if err != nil {
		omitted = append(omitted, fmt.Sprintf("the dead-letter topic %s, because %v", target, err))
	}
	if target == "" || err != nil {
		maps.DeleteFunc(values, func(name, _ string) bool { return slices.Contains(deadLetterSettings, name) })
	}
	return values, omitted
}

// grantCopies stores topics under key, in the form of DeadLetterGrant.Sources. It omits all but the mirror's copies,
// because the source's users have no permission on other topics here.
func grantCopies(m *Image, mirror *Mirror, values map[string]string, key string, topics []string) error {
	topics = slices.DeleteFunc(slices.Clone(topics), func(name string) bool { return !mirror.ownsName(m, name) })
	switch sources := strings.Join(topics, " "); {
	case sources == "":
		return errors.New("it is not known to apply to a mirrored topic")
	case len(sources) > maxDeadLetterSourcesBytes:
		return errors.New("it applies to too many topics")
	default:
		values[key] = sources
		return nil
	}
}
