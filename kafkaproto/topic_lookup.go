package kafkaproto

import (
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// The lookups in this file return the topics that a tenant's Kafka clients see: its durable streams and
// __consumer_offsets. They do not check permissions.

// topicByName returns a topic of the tenant, or nil.
func (s *Server) topicByName(image *metadata.Image, tenant, namespace, stream string) *metadata.Topic {
	if metadata.IsReservedTopic(namespace, stream) {
		if stream == metadata.GroupsKafkaName {
			return s.offsetsTopic(image, tenant)
		}
		return nil
	}
	if t := image.Topic(tenant, namespace, stream); visible(t) {
		return t
	}
	return nil
}

// topicByID returns a topic of the tenant, or nil.
func (s *Server) topicByID(image *metadata.Image, tenant string, id ids.TopicID) *metadata.Topic {
	if t := image.TopicByID(id); visible(t) && t.Tenant == tenant {
		return t
	}
	if id == metadata.GroupsTopicID {
		return s.offsetsTopic(image, tenant)
	}
	return nil
}

// eachTopic calls f for every topic of the tenant that has a Kafka name.
func (s *Server) eachTopic(image *metadata.Image, tenant string, f func(name string, t *metadata.Topic)) {
	image.TopicsOf(tenant, func(t *metadata.Topic) bool {
		if name := topicNameOf(t); name != "" && visible(t) {
			f(name, t)
		}
		return true
	})
	if t := s.offsetsTopic(image, tenant); t != nil {
		f(metadata.GroupsKafkaName, t)
	}
}

// offsetsTopic returns a copy of the groups topic that is named __consumer_offsets in the tenant's default namespace,
// so that the usual permission checks apply. It returns nil if consumer groups are disabled. The copy has Internal
// set and must not be passed to the broker.
func (s *Server) offsetsTopic(image *metadata.Image, tenant string) *metadata.Topic {
	stored := image.TopicByID(metadata.GroupsTopicID)
	if stored == nil || s.opts.Groups == nil {
		return nil
	}
	t := *stored
	t.Tenant, t.Namespace, t.Name = tenant, ids.DefaultNamespace, metadata.GroupsKafkaName
	return &t
}
