package kafkaproto

import (
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// authorizeTopic returns the named topic if the caller may perform action on it. It checks permission (errForbidden,
// or UnauthorizedCluster for ClusterAlter) before existence (errNoTopic). An internal topic cannot be managed.
func (c *call) authorizeTopic(image *metadata.Image, name string, action broker.Action) (*metadata.Topic, error) {
	if action == broker.ClusterAlter {
		if err := c.authorizeCluster(action); err != nil {
			return nil, err
		}
	}
	namespace, stream, err := splitTopicName(name)
	if err != nil {
		return nil, errNoTopic
	}
	if !c.caller().Allowed(action, namespace, stream) {
		return nil, errForbidden
	}
	t := c.srv.topicByName(image, c.caller().Tenant, namespace, stream)
	if t == nil && c.syncMetadata() {
		t = c.srv.topicByName(c.image(), c.caller().Tenant, namespace, stream)
	}
	if t == nil {
		return nil, errNoTopic
	}
	if t.Internal && changesTopic(action) { // all tenants share it, so one tenant's permission is not enough
		return nil, errInternalTopic
	}
	return t, nil
}

func changesTopic(a broker.Action) bool {
	return a == broker.ClusterAlter || a == broker.TopicAlter || a == broker.TopicAlterConfigs || a == broker.TopicDelete
}

// authorizeCluster checks that the caller may perform action on its tenant as a Kafka cluster.
func (c *call) authorizeCluster(action broker.Action) error {
	if c.caller().AllowedCluster(action) {
		return nil
	}
	return errcode.Newf(errcode.UnauthorizedCluster, "tenant.manage permission, or %s on the cluster, is required", action)
}

// logDir returns the node's data directory, or a placeholder unless the caller operates the cluster.
func (c *call) logDir() string {
	if c.caller().ManagesCluster {
		return c.admin().LogDir()
	}
	return "/felix"
}

// authorizeGroup returns the key of the named group. If the caller may not perform action, the error is the same
// whether or not the group exists.
func (c *call) authorizeGroup(name string, action broker.Action) (groups.Key, error) {
	c.group = name
	if !c.caller().AllowedGroup(action, name) {
		return groups.Key{}, errcode.Newf(errcode.UnauthorizedGroup, "%s permission is required on the group", action)
	}
	return groups.Key{Tenant: c.caller().Tenant, Incarnation: c.caller().Incarnation, Group: name}, nil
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
	opClusterAction   = 1 << 9
	opDescribeConfigs = 1 << 10
	opAlterConfigs    = 1 << 11
	opIdempotentWrite = 1 << 12
)

var (
	topicOperationBits = map[broker.Action]int32{
		broker.StreamSubscribe: opRead, broker.StreamPublish: opWrite, broker.TopicCreate: opCreate,
		broker.TopicDelete: opDelete, broker.TopicAlter: opAlter, broker.TopicDescribe: opDescribe,
		broker.TopicDescribeConfigs: opDescribeConfigs, broker.TopicAlterConfigs: opAlterConfigs,
	}
	groupOperationBits = map[broker.Action]int32{
		broker.GroupConsume: opRead, broker.GroupManage: opDelete, broker.GroupDescribe: opDescribe,
		broker.GroupDescribeConfigs: opDescribeConfigs, broker.GroupAlterConfigs: opAlterConfigs,
	}
	clusterOperationBits = map[broker.Action]int32{
		broker.ImpliedClusterCreate: opCreate, broker.ClusterAlter: opAlter, broker.ClusterDescribe: opDescribe,
		broker.ClusterAction: opClusterAction, broker.ClusterDescribeConfigs: opDescribeConfigs,
		broker.ClusterAlterConfigs: opAlterConfigs, broker.IdempotentWrite: opIdempotentWrite,
	}
)

// authorizedOperations returns the union of the bits whose actions the caller may perform on a resource.
func authorizedOperations(caller *Caller, bits map[broker.Action]int32, namespace, name string) (ops int32) {
	for action, bit := range bits {
		if caller.Allowed(action, namespace, name) {
			ops |= bit
		}
	}
	return ops
}

func topicOperations(caller *Caller, namespace, stream string) int32 {
	return authorizedOperations(caller, topicOperationBits, namespace, stream)
}

func groupOperations(caller *Caller, name string) int32 {
	return authorizedOperations(caller, groupOperationBits, "", name)
}

func clusterOperations(caller *Caller) int32 {
	if !caller.AllowedCluster(broker.ClusterDescribe) {
		return 0
	}
	return authorizedOperations(caller, clusterOperationBits, "", "")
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
