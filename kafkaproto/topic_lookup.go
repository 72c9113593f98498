package kafkaproto

import (
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/ids"
)

// The lookups in this file return the topics that a tenant's Kafka clients see: its durable streams and
// __consumer_offsets. They do not check permissions.

// topicByName returns a topic of the tenant, or nil.
func (s *Server) topicByName(image *cluster.Image, tenant, namespace, stream string) *cluster.Topic {
	if s.names.reserved(namespace, stream) {
		if stream == cluster.GroupsKafkaName {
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
func (s *Server) topicByID(image *cluster.Image, tenant string, id ids.TopicID) *cluster.Topic {
	if t := image.TopicByID(id); visible(t) && t.Tenant == tenant {
		return t
	}
	if id == cluster.GroupsTopicID {
		return s.offsetsTopic(image, tenant)
	}
	return nil
}

// eachTopic calls f for every topic of the tenant that has a Kafka name.
func (s *Server) eachTopic(image *cluster.Image, tenant string, f func(name string, t *cluster.Topic)) {
	image.TopicsOf(tenant, func(t *cluster.Topic) bool {
		if name := s.names.nameOf(t); name != "" && visible(t) {
			f(name, t)
		}
		return true
	})
	if t := s.offsetsTopic(image, tenant); t != nil {
		f(cluster.GroupsKafkaName, t)
	}
}

// offsetsTopic returns a copy of the groups topic that is named __consumer_offsets in the tenant's default namespace,
// so that the usual permission checks apply. It returns nil if consumer groups are disabled. The copy has Internal
// set and must not be passed to the broker.
func (s *Server) offsetsTopic(image *cluster.Image, tenant string) *cluster.Topic {
	stored := image.TopicByID(cluster.GroupsTopicID)
	if stored == nil || s.opts.Groups == nil {
		return nil
	}
	t := *stored
	t.Tenant, t.Namespace, t.Name = tenant, s.names.defaultNamespace, cluster.GroupsKafkaName
	return &t
}
