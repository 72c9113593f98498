package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// DeleteTopics, versions 0 to 6.
//
//	1  throttle_time_ms
//	5  error messages
//	6  by name or by id; both are returned in the response
//
// Deletion takes effect immediately, and a new topic with the same name gets a new ID. A result includes the topic name
// if the caller may describe the topic. A duplicate topic gets one INVALID_REQUEST result.
//
// Differences from Kafka: version 0 is still supported. The ID of a topic that the caller may not describe gets
// UNKNOWN_TOPIC_ID.

var (
	errNameAndID        = errcode.New(errcode.InvalidRequest, "specify a topic name or a topic id, not both")
	errNameOrID         = errcode.New(errcode.InvalidRequest, "a topic name or a topic id is required")
	errDuplicateTopicID = errcode.New(errcode.InvalidRequest, "duplicate topic id")
)

// deleteTarget identifies a topic in a DeleteTopics request, by name or by ID.
type deleteTarget struct {
	name *string
	id   ids.TopicID
}

// key returns a map key for detecting duplicate targets.
func (d deleteTarget) key() string {
	if d.name != nil {
		return "n" + *d.name
	}
	return "i" + string(d.id[:])
}

func handleDeleteTopics(c *call) {
	req := c.req.(*kmsg.DeleteTopicsRequest)
	resp := c.emptyResponse().(*kmsg.DeleteTopicsResponse)
	list := make([]deleteTarget, 0, len(req.TopicNames)+len(req.Topics))
	for i := range req.TopicNames {
		list = append(list, deleteTarget{name: &req.TopicNames[i]})
	}
	for i := range req.Topics {
		list = append(list, deleteTarget{req.Topics[i].Topic, req.Topics[i].TopicID})
	}
	seen := keyCounts[string]{}
	for _, d := range list {
		seen.add(d.key())
	}
	resp.Topics = make([]kmsg.DeleteTopicsResponseTopic, 0, len(list))
	var wanted []broker.TopicName
	var indexes []int
	for _, d := range list {
		empty := d.name == nil && d.id.IsZero() // entries without a name or ID are not deduplicated
		duplicate := seen.repeated(d.key()) && !empty
		if !empty && seen.markHandled(d.key()) {
			continue
		}
		out := kmsg.NewDeleteTopicsResponseTopic()
		out.Topic, out.TopicID = d.name, d.id
		want, err := c.resolveDeleteTarget(d, duplicate)
		if err != nil {
			out.ErrorCode, out.ErrorMessage = c.errorFields(err)
		} else {
			wanted, indexes = append(wanted, want), append(indexes, len(resp.Topics))
		}
		resp.Topics = append(resp.Topics, out)
	}
	ctx, cancel := c.adminContext(req.TimeoutMillis)
	defer cancel()
	for k, res := range c.admin().DeleteTopics(ctx, c.caller(), wanted) {
		c.fillDeleteResult(&resp.Topics[indexes[k]], res)
	}
	c.reply(resp)
}

func (c *call) resolveDeleteTarget(d deleteTarget, duplicate bool) (broker.TopicName, error) {
	switch {
	case d.name != nil && !d.id.IsZero():
		return broker.TopicName{}, errNameAndID
	case d.name == nil && d.id.IsZero():
		return broker.TopicName{}, errNameOrID
	case duplicate && d.name != nil:
		return broker.TopicName{}, errDuplicateTopic
	case duplicate:
		return broker.TopicName{}, errDuplicateTopicID
	case d.name == nil:
		// A stream without a Kafka topic name cannot be reached by ID either.
		if t := c.image().TopicByID(d.id); !visible(t) || topicNameOf(t) == "" {
			return broker.TopicName{}, errNoTopicID
		}
		return broker.TopicName{ID: d.id}, nil
	default:
		namespace, stream, err := splitTopicName(*d.name)
		if err != nil {
			return broker.TopicName{}, errNoTopic
		}
		if metadata.IsReservedTopic(namespace, stream) {
			return broker.TopicName{}, errInternalTopic
		}
		// As in Kafka, a caller that may describe the topic learns that it is missing, even if it may not delete it.
		if !c.caller().AllowedCluster(broker.ClusterDelete) {
			if _, err := c.authorizeTopic(c.image(), *d.name, broker.TopicDescribe); err != nil {
				return broker.TopicName{}, err
			}
		} else if t := c.image().Topic(c.caller().Tenant, namespace, stream); t != nil && !visible(t) {
			return broker.TopicName{}, errNoTopic
		}
		return broker.TopicName{Namespace: namespace, Stream: stream}, nil
	}
}

// fillDeleteResult copies res to out. For a deletion by ID, it includes the name only if the caller may describe the
// topic.
func (c *call) fillDeleteResult(out *kmsg.DeleteTopicsResponseTopic, res broker.TopicResult) {
	t := res.Topic
	if res.Err != nil {
		out.ErrorCode, out.ErrorMessage = c.errorFields(res.Err)
		t = c.image().TopicByID(out.TopicID)
		if out.Topic != nil || t == nil || errcode.Of(res.Err) == errcode.UnknownTopicID {
			return
		}
	}
	name := topicNameOf(t)
	out.Topic, out.TopicID = &name, t.ID
}
