package kafkaproto

import (
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// Metadata, versions 0 to 13.
//
//	0      an empty list means all topics; no controller, no rack
//	1      null means all topics, empty means none; controller id, rack, internal flag
//	2      cluster id
//	4      allow_auto_topic_creation
//	5      offline replicas
//	7      leader epoch
//	8      authorized operations of topics; of the cluster in 8 to 10
//	10     topic ids in the response
//	12     topics requested by id; the name is then ignored, and Java's client sends an empty one
//	13     top-level error, never set here: REBOOTSTRAP_REQUIRED is for clusters that moved
//
// A missing topic is created if the server's settings, the request and the caller's permissions allow it. The whole
// response is built from one metadata image, so its leaders and brokers are consistent.
//
// Differences from Kafka: an auto-created topic appears in the same response, whereas KRaft first returns
// UNKNOWN_TOPIC_OR_PARTITION. In-memory streams and streams whose namespace contains a dot are hidden.

var errStranded = errors.New("this node is cut off from its cluster")

func handleMetadata(c *call) {
	if c.srv.backend.Stranded() {
		// Any response would name outdated leaders, and clients keep asking a broker that responds.
		reset(c.conn.nc)
		c.conn.close(errStranded)
		c.skipResponse()
		return
	}
	c.srv.backend.AwaitFailover(c.srv.serving)
	req := c.req.(*kmsg.MetadataRequest)
	resp := c.emptyResponse().(*kmsg.MetadataResponse)
	m := metadataBuilder{c: c, resp: resp, operations: req.IncludeTopicAuthorizedOperations}
	if requestsAllTopics(req) {
		m.image = c.image()
		m.addAllTopics()
	} else {
		req.Topics = distinctTopics(req.Topics)
		m.autoCreateTopics(req)
		m.image = c.image()
		resp.Topics = make([]kmsg.MetadataResponseTopic, 0, len(req.Topics))
		for i := range req.Topics {
			resp.Topics = append(resp.Topics, m.lookup(&req.Topics[i]))
		}
	}
	m.addClusterInfo()
	if req.IncludeClusterAuthorizedOperations {
		resp.AuthorizedOperations = clusterOperations(c.caller())
	}
	c.reply(resp)
}

// distinctTopics removes repeated topics, as Kafka does.
func distinctTopics(topics []kmsg.MetadataRequestTopic) []kmsg.MetadataRequestTopic {
	type key struct {
		name string
		id   ids.TopicID
	}
	seen := keyCounts[key]{}
	return slices.DeleteFunc(topics, func(t kmsg.MetadataRequestTopic) bool {
		if !requestsName(&t) {
			return seen.markHandled(key{id: t.TopicID})
		}
		return seen.markHandled(key{name: *t.Topic})
	})
}

// requestsName reports whether t selects a topic by its name. As in Kafka, an ID takes precedence.
func requestsName(t *kmsg.MetadataRequestTopic) bool {
	return t.Topic != nil && ids.TopicID(t.TopicID).IsZero()
}

func requestsAllTopics(req *kmsg.MetadataRequest) bool {
	return req.Topics == nil || req.Version == 0 && len(req.Topics) == 0
}

// requestsOnlyKnownTopics reports whether this node's image has every topic of a Metadata request, and lets the caller
// describe it. An outdated leader in the response is harmless, because that broker redirects the client.
func (c *call) requestsOnlyKnownTopics() bool {
	req := c.req.(*kmsg.MetadataRequest)
	if requestsAllTopics(req) || req.IncludeTopicAuthorizedOperations || req.IncludeClusterAuthorizedOperations {
		return false
	}
	image, caller := c.image(), c.caller()
	for _, requested := range req.Topics {
		var t *metadata.Topic
		if !requestsName(&requested) {
			t = c.srv.topicByID(image, caller.Tenant, requested.TopicID)
		} else if namespace, stream, err := splitTopicName(*requested.Topic); err == nil {
			t = c.srv.topicByName(image, caller.Tenant, namespace, stream)
		}
		if t == nil || !mayDescribe(caller, t.Namespace, t.Name) {
			return false
		}
	}
	return true
}

// metadataBuilder builds a Metadata response from one metadata image.
type metadataBuilder struct {
	c          *call
	resp       *kmsg.MetadataResponse
	image      *metadata.Image
	operations bool // include each topic's authorized operations
	createErrs map[string]error
}

// addClusterInfo sets the brokers, cluster ID and controller ID.
func (m *metadataBuilder) addClusterInfo() {
	nodes := m.c.conn.listener.nodes(m.image)
	controller := m.c.srv.controllerID(m.image, nodes)
	m.resp.Brokers = make([]kmsg.MetadataResponseBroker, 0, len(nodes))
	for i := range nodes {
		n := &nodes[i]
		if !advertised(m.image, n) && n.Broker != controller && !m.listsFailed(n) {
			continue
		}
		b := kmsg.NewMetadataResponseBroker()
		b.NodeID, b.Host, b.Port, b.Rack = int32(n.Broker), n.KafkaHost, n.KafkaPort, nullable(n.Rack)
		m.resp.Brokers = append(m.resp.Brokers, b)
	}
	id := m.image.ClusterID()
	m.resp.ClusterID = &id
	m.resp.ControllerID = int32(controller)
}

// failedBrokerTime is about as long as Kafka lists a crashed broker, whose session expires after nine seconds.
const failedBrokerTime = 10 * time.Second

// listsFailed reports whether the response should still list n, which has just failed or stopped.
//
// Since version 2.10, librdkafka discards a broker that a response omits, but keeps it in its cache of coordinators.
// rd_kafka_send_offsets_to_transaction then waits forever (librdkafka issue 5511). While the broker is listed, the
// client looks for a new coordinator. Other clients would only waste attempts on it.
func (m *metadataBuilder) listsFailed(n *metadata.Node) bool {
	return m.c.conn.library() == librdkafka && n.KafkaHost != "" &&
		m.c.srv.backend.SeenWithin(n.Broker, failedBrokerTime)
}

// addAllTopics adds every topic that the caller may describe.
func (m *metadataBuilder) addAllTopics() {
	caller := m.c.caller()
	m.resp.Topics = []kmsg.MetadataResponseTopic{}
	if !caller.Authenticated() {
		return
	}
	m.c.srv.eachTopic(m.image, caller.Tenant, func(name string, t *metadata.Topic) {
		if mayDescribe(caller, t.Namespace, t.Name) {
			m.resp.Topics = append(m.resp.Topics, m.describeTopic(name, t))
		}
	})
}

// autoCreateTopics creates the requested topics that do not exist, if allowed. It records failures in m.createErrs.
func (m *metadataBuilder) autoCreateTopics(req *kmsg.MetadataRequest) {
	srv, caller := m.c.srv, m.c.caller()
	if !srv.opts.AutoCreate || m.c.version >= 4 && !req.AllowAutoTopicCreation {
		return
	}
	image, deadline := m.c.image(), time.Now().Add(defaultAdminTimeout)
	for i := range req.Topics {
		if !requestsName(&req.Topics[i]) {
			continue
		}
		name := *req.Topics[i].Topic
		namespace, stream, err := splitTopicName(name)
		if err != nil || metadata.IsReservedTopic(namespace, stream) || image.Topic(caller.Tenant, namespace, stream) != nil {
			continue
		}
		if !mayDescribe(caller, namespace, stream) || !caller.MayCreateTopic(namespace, stream) {
			m.fail(name, errForbidden)
			continue
		}
		if m.c.context().Err() != nil || time.Now().After(deadline) {
			m.fail(name, errRequestTime) // each topic is a round trip to the controller, and the client retries the rest
			continue
		}
		if err := srv.autoCreateTopic(caller, namespace, stream); err != nil {
			m.fail(name, err)
			continue
		}
		srv.opts.Audit.Changed(m.c.conn.actor(), "AutoCreateTopic", "topic:"+name)
	}
}

// fail records that auto-creating the named topic failed.
func (m *metadataBuilder) fail(name string, err error) {
	if m.createErrs == nil {
		m.createErrs = map[string]error{}
	}
	m.createErrs[name] = err
}

// lookup returns the response entry for a topic requested by name or ID.
func (m *metadataBuilder) lookup(t *kmsg.MetadataRequestTopic) kmsg.MetadataResponseTopic {
	switch {
	case requestsName(t):
		return m.byName(*t.Topic)
	case m.c.version >= 12:
		return m.byID(t.TopicID)
	default: // versions 10 and 11 have the field for an ID, but Kafka does not support it
		out := m.errorResult(errcode.InvalidRequest)
		out.Topic = new(orEmpty(t.Topic)) // the name is not nullable before version 12
		out.TopicID = t.TopicID
		return out
	}
}

// byName returns the response entry for a topic requested by name.
func (m *metadataBuilder) byName(name string) kmsg.MetadataResponseTopic {
	caller := m.c.caller()
	namespace, stream, err := splitTopicName(name)
	var kind errcode.Kind
	switch {
	case err != nil:
		kind = errcode.Of(err)
	case !mayDescribe(caller, namespace, stream):
		kind = errcode.UnauthorizedTopic
	default:
		if t := m.c.srv.topicByName(m.image, caller.Tenant, namespace, stream); t != nil {
			return m.describeTopic(name, t)
		}
		kind = errcode.UnknownShard
		if err := m.createErrs[name]; err != nil {
			kind = autoCreateErrorKind(err)
		}
	}
	out := m.errorResult(kind)
	out.Topic = &name
	if m.operations && err == nil && kind != errcode.UnauthorizedTopic { // as in Kafka, also for a missing topic
		out.AuthorizedOperations = topicOperations(caller, namespace, stream)
	}
	return out
}

// autoCreateErrorKind returns the error to report for a failed auto-creation. Errors that the client cannot fix
// become the retriable LEADER_NOT_AVAILABLE.
func autoCreateErrorKind(err error) errcode.Kind {
	switch k := errcode.Of(err); k {
	case errcode.UnauthorizedTopic, errcode.InvalidTopic, errcode.PolicyViolation, errcode.InvalidConfig,
		errcode.InvalidPartitions, errcode.InvalidReplicationFactor:
		return k
	default:
		return errcode.NoLeader
	}
}

// byID returns the response entry for a topic requested by ID.
func (m *metadataBuilder) byID(id ids.TopicID) kmsg.MetadataResponseTopic {
	caller := m.c.caller()
	t := m.c.srv.topicByID(m.image, caller.Tenant, id)
	if t != nil && mayDescribe(caller, t.Namespace, t.Name) {
		if name := topicNameOf(t); name != "" {
			return m.describeTopic(name, t)
		}
	}
	// Report an unauthorized ID as unknown, so that the response does not reveal that the topic exists.
	out := m.errorResult(errcode.UnknownTopicID)
	out.TopicID = id
	return out
}

func (m *metadataBuilder) errorResult(k errcode.Kind) kmsg.MetadataResponseTopic {
	out := kmsg.NewMetadataResponseTopic()
	out.ErrorCode = m.c.kindCode(k)
	out.Partitions = []kmsg.MetadataResponseTopicPartition{}
	return out
}

// describedPartitionBytes estimates the memory of a partition in a response. A topic needs twice as much.
const describedPartitionBytes = 192

// describeTopic returns the response entry for t. It does not check authorization.
func (m *metadataBuilder) describeTopic(name string, t *metadata.Topic) kmsg.MetadataResponseTopic {
	out := kmsg.NewMetadataResponseTopic()
	out.Topic, out.TopicID, out.IsInternal = &name, t.ID, t.Internal
	if err := m.c.reserve(int64(2+len(t.Partitions)) * describedPartitionBytes); err != nil {
		out.ErrorCode = m.c.errorCode(err)
		return out
	}
	if m.operations {
		out.AuthorizedOperations = topicOperations(m.c.caller(), t.Namespace, t.Name)
	}
	out.Partitions = make([]kmsg.MetadataResponseTopicPartition, len(t.Partitions))
	for i := range t.Partitions {
		m.fillPartition(&out.Partitions[i], t, int32(i))
	}
	return out
}

func (m *metadataBuilder) fillPartition(out *kmsg.MetadataResponseTopicPartition, t *metadata.Topic, index int32) {
	p := m.c.partitionState(m.image, t, index)
	out.Partition, out.ErrorCode, out.Leader, out.LeaderEpoch = index, m.c.kindCode(p.failure), p.leader, p.epoch
	out.Replicas, out.ISR, out.OfflineReplicas = p.replicas, p.isr, p.offline
}

// autoCreateTopic creates a topic and returns once it is in this node's metadata. Concurrent calls for the same topic
// share one attempt.
func (s *Server) autoCreateTopic(caller *Caller, namespace, stream string) error {
	_, err, _ := s.autoCreates.Do(caller.Tenant+"/"+namespace+"/"+stream, func() (any, error) {
		if s.backend.Image().Topic(caller.Tenant, namespace, stream) != nil {
			return nil, nil // another attempt finished after the caller checked
		}
		err := s.backend.CreateTopic(s.ctx, caller, namespace, stream)
		if err == nil {
			s.metrics.topicsCreated.Inc()
		}
		return nil, err
	})
	return err
}
