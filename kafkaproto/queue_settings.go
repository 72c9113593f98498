package kafkaproto

import (
	"net/url"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// describeQueueSettings returns the configs of metadata.ConfigQueueSettings and metadata.ConfigGroups that names
// selects. It omits the groups that the caller may not describe.
func (d *configDescriber) describeQueueSettings(
	t *metadata.Topic, names []string,
) (configs []kmsg.DescribeConfigsResponseResourceConfig) {
	extent := "all"
	add := func(prefix, group, value string) {
		if d.c.caller().AllowedGroup(broker.GroupDescribe, group) {
			configs = append(configs, topicProperty(prefix+"."+group, value))
		} else {
			extent = "some"
		}
	}
	if slices.Contains(names, metadata.ConfigGroups) {
		for c := range d.image.GroupConfigsOn(t.Tenant, ids.TopicID{}) {
			add(metadata.ConfigGroups, c.Group, "true")
		}
		configs = append(configs, topicProperty(metadata.ConfigGroups, extent))
	}
	if !slices.Contains(names, metadata.ConfigQueueSettings) {
		return configs
	}
	for c := range d.image.GroupConfigsOn(t.Tenant, t.ID) {
		values := url.Values{}
		for name, value := range c.ValuesForMirror() {
			values.Set(name, value)
		}
		if values.Has(metadata.QueueDeadLetterTopic) && d.deniesDeadLetters(t, c.Group) {
			values.Del(metadata.QueueDeadLetterTopic)
			values.Set(metadata.DeadLettersDenied, "true")
		}
		add(metadata.ConfigQueueSettings, c.Group, values.Encode())
	}
	configs = append(configs, topicProperty(metadata.ConfigQueueSettings, extent))
	for c := range d.image.GroupConfigsOn(t.Tenant, ids.TopicID{}) {
		if c.OrdersTopic(t) {
			add(metadata.ConfigGroupOrder, c.Group, "true")
		}
		if c.CopiesFrom(t) && !d.deniesDeadLetters(t, c.Group) {
			add(metadata.ConfigGroupDeadLetters, c.Group, "true")
		}
	}
	return configs
}

// deniesDeadLetters reports whether the author of a queue's dead-letter topic has lost the permission for it. A standby
// does not know the author, and would resume the copying.
func (d *configDescriber) deniesDeadLetters(t *metadata.Topic, group string) bool {
	_, err := d.c.srv.opts.Access.DeadLetterTarget(d.image, t, group)
	return errcode.Of(err) == errcode.UnauthorizedTopic
}
