package kafkaproto

import (
	"slices"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// authorizeTopic returns the named topic if the caller may perform one of the actions, or any action if none is
// given. It checks permission (errForbidden) before existence (errNoTopic). An internal topic cannot be managed.
func (c *call) authorizeTopic(image *metadata.Image, name string, actions ...broker.Action) (*metadata.Topic, error) {
	namespace, stream, err := c.srv.names.split(name)
	if err != nil {
		return nil, errNoTopic
	}
	if !allowedAny(c.caller(), namespace, stream, actions) {
		return nil, errForbidden
	}
	t := c.srv.topicByName(image, c.caller().Tenant, namespace, stream)
	if t == nil && c.syncMetadata() {
		t = c.srv.topicByName(c.image(), c.caller().Tenant, namespace, stream)
	}
	if t == nil {
		return nil, errNoTopic
	}
	if t.Internal && slices.ContainsFunc(actions, changesTopic) {
		return nil, errInternalTopic
	}
	return t, nil
}

func changesTopic(a broker.Action) bool {
	return a == broker.StreamManage || a == broker.TopicAlter || a == broker.TopicAlterConfigs || a == broker.TopicDelete
}

// allowedAny reports whether the caller may perform one of the actions on a stream, or any action if none is given.
func allowedAny(caller *Caller, namespace, stream string, actions []broker.Action) bool {
	if len(actions) == 0 {
		return mayDescribe(caller, namespace, stream)
	}
	for _, a := range actions {
		if caller.Allowed(a, namespace, stream) {
			return true
		}
	}
	return false
}

// errForbiddenGroup is returned for a group that the caller may not access, whether or not it exists.
var errForbiddenGroup = errcode.New(errcode.UnauthorizedGroup, "the principal is not authorized to access this group")

// authorizeGroup returns the key of the named group, or errForbiddenGroup if the caller may perform none of the
// actions.
func (c *call) authorizeGroup(name string, actions ...broker.Action) (groups.Key, error) {
	c.group = name
	for _, a := range actions {
		if c.caller().AllowedGroup(a, name) {
			return groups.Key{Tenant: c.caller().Tenant, Incarnation: c.caller().Incarnation, Group: name}, nil
		}
	}
	return groups.Key{}, errForbiddenGroup
}

// noOperations is the value of an authorized operations field that was not requested.
const noOperations int32 = -1 << 31

// mayDescribe reports whether the caller may see a stream.
func mayDescribe(caller *Caller, namespace, stream string) bool {
	return caller.Allowed(broker.TopicDescribe, namespace, stream)
}

// Bits of an authorized operations field (KIP-430). The positions are Kafka's AclOperation codes.
const (
	opRead            = 1 << 3
	opWrite           = 1 << 4
	opCreate          = 1 << 5
	opDelete          = 1 << 6
	opAlter           = 1 << 7
	opDescribe        = 1 << 8
	opDescribeConfigs = 1 << 10
	opAlterConfigs    = 1 << 11
	opIdempotentWrite = 1 << 12
)

// topicOperations returns the bit set of the caller's authorized operations on a topic.
func topicOperations(caller *Caller, namespace, stream string) int32 {
	var ops int32
	for action, bit := range topicOperationBits {
		if caller.Allowed(action, namespace, stream) {
			ops |= bit
		}
	}
	return ops
}

var topicOperationBits = map[broker.Action]int32{
	broker.StreamSubscribe: opRead, broker.StreamPublish: opWrite, broker.TopicCreate: opCreate,
	broker.TopicDelete: opDelete, broker.TopicAlter: opAlter, broker.TopicDescribe: opDescribe,
	broker.TopicDescribeConfigs: opDescribeConfigs, broker.TopicAlterConfigs: opAlterConfigs,
}

// clusterOperations returns the bit set of the caller's authorized operations on the cluster.
func clusterOperations(caller *Caller) int32 {
	if !caller.Authenticated() {
		return 0
	}
	ops := int32(opDescribe | opDescribeConfigs | opIdempotentWrite)
	if caller.Allowed(broker.StreamManage, "*", "*") {
		ops |= opCreate | opAlter // create any topic; elect leaders and reassign replicas
	}
	if caller.Allowed(broker.TenantManage, "", "") {
		ops |= opAlterConfigs // alter client quotas
	}
	return ops
}

// groupOperations returns the bit set of the caller's authorized operations on a group.
func groupOperations(caller *Caller, name string) int32 {
	var ops int32
	if caller.AllowedGroup(broker.GroupDescribe, name) {
		ops |= opDescribe
	}
	if caller.AllowedGroup(broker.GroupConsume, name) {
		ops |= opRead | opDescribe
	}
	if caller.AllowedGroup(broker.GroupManage, name) {
		ops |= opDelete | opDescribe
	}
	return ops
}

// lastAllowed caches a connection's latest successful check, which most Produce and Fetch requests repeat. A change of
// permissions replaces the Caller and so invalidates it.
type lastAllowed struct {
	caller            *Caller
	action            broker.Action
	namespace, stream []byte // copies, because the names may point into a request
}

// allowed is like caller.Allowed.
func (l *lastAllowed) allowed(caller *Caller, action broker.Action, namespace, stream string) bool {
	if l.caller == caller && l.action == action && string(l.stream) == stream && string(l.namespace) == namespace {
		return true
	}
	if !caller.Allowed(action, namespace, stream) {
		return false
	}
	*l = lastAllowed{caller, action, append(l.namespace[:0], namespace...), append(l.stream[:0], stream...)}
	return true
}
