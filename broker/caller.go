package broker

import (
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/metadata"
)

// Action is an operation that requires a permission.
type Action uint8

// The actions that the broker and its front ends authorize.
const (
	StreamPublish Action = iota
	StreamSubscribe
	StreamManage
	NamespaceManage
	TenantManage // describe and alter client quotas
	GroupConsume // list and join a group, and fetch and commit its offsets
	GroupManage  // delete a group or its offsets

	// These are the parts of the actions above that a Kafka ACL can grant separately. See impliedBy.
	TopicCreate
	TopicDelete // delete a topic or its records
	TopicAlter  // add partitions
	TopicDescribe
	TopicDescribeConfigs
	TopicAlterConfigs
	TopicDescribeOffsets // see the offsets that a group has committed for a topic
	GroupDescribe

	// These apply to a transactional ID, which is passed like a group ID.
	TransactionWrite
	TransactionDescribe
)

// impliedBy lists, for each action, the broader actions that include it.
var impliedBy = [...][]Action{
	TopicCreate: {StreamManage}, TopicDelete: {StreamManage}, TopicAlter: {StreamManage},
	TopicDescribe:        {StreamSubscribe, StreamPublish, StreamManage},
	TopicDescribeConfigs: {StreamSubscribe, StreamManage},
	TopicAlterConfigs:    {StreamManage},
	TopicDescribeOffsets: {StreamSubscribe},
	GroupDescribe:        {GroupConsume},
	TransactionDescribe:  {TransactionWrite},
}

var actionNames = [...]string{
	"stream.publish", "stream.subscribe", "stream.manage", "ns.manage", "tenant.manage", "group.consume", "group.manage",
	"kafka.create", "kafka.delete", "kafka.alter", "kafka.describe", "kafka.describe_configs", "kafka.alter_configs",
	"kafka.describe", "kafka.describe", "kafka.write", "kafka.describe",
}

// String returns the action's name as used in policies.
func (a Action) String() string { return actionNames[a] }

// Permissions decides what a caller may do within its tenant. Implementations are immutable and safe for concurrent
// use.
type Permissions interface {
	// Allowed reports whether action is permitted on the stream. For a namespace action, stream is empty. For a
	// tenant action, both names are empty. For a Kafka consumer group, namespace is empty and stream is the group ID.
	Allowed(action Action, namespace, stream string) bool
}

// Caller is an authenticated connection's identity. The zero Caller has no tenant and may do nothing.
type Caller struct {
	Tenant    string // the caller sees only this tenant's namespaces and streams
	Principal string // user name; safe to log
	// Incarnation is the tenant's incarnation number when the caller authenticated. It keeps callers of a deleted
	// tenant out of a new tenant with the same name. See metadata.Tenant.
	Incarnation uint64
	// Permissions restricts the caller within the tenant. Nil allows everything, as for anonymous clients of a single
	// node.
	Permissions Permissions
	// ACLs, if not nil, allows further actions. An action that it allows implies no other.
	ACLs Permissions
	// ManagesCluster allows changes that affect every tenant. Permissions never implies it.
	ManagesCluster bool
	// Credential accompanies the caller's metadata changes. See Replay.
	Credential metadata.ClientCredential
}

// Authenticated reports whether the caller belongs to a tenant.
func (c *Caller) Authenticated() bool { return c != nil && c.Tenant != "" }

// Allowed reports whether the caller may perform action on a stream in its tenant.
func (c *Caller) Allowed(action Action, namespace, stream string) bool {
	if !c.Authenticated() || int(action) >= len(impliedBy) {
		return false
	}
	if c.Permissions == nil {
		return true
	}
	for _, broader := range impliedBy[action] {
		if c.Permissions.Allowed(broader, namespace, stream) {
			return true
		}
	}
	return c.Permissions.Allowed(action, namespace, stream) || c.ACLs != nil && c.ACLs.Allowed(action, namespace, stream)
}

// AllowedGroup reports whether the caller may perform action on a Kafka consumer group in its tenant.
func (c *Caller) AllowedGroup(action Action, group string) bool { return c.Allowed(action, "", group) }

// guard wraps cmd so that the controller rejects it if the caller's tenant has been deleted or recreated since the
// caller authenticated.
func (c *Caller) guard(cmd metadata.Command) metadata.Command {
	return metadata.Guarded{Tenant: c.Tenant, Incarnation: c.Incarnation, Command: cmd, Credential: c.Credential}
}

// CallerOf converts a verified identity to a Caller.
func CallerOf(id *auth.Identity) *Caller {
	return &Caller{
		Tenant: id.Tenant, Incarnation: id.Incarnation, Principal: id.Principal,
		Permissions:    tokenPermissions{tenant: id.Tenant, grants: id.Grants},
		ManagesCluster: id.Grants.AllowedCluster(auth.NodeManage),
		Credential:     metadata.ClientCredential{Token: id.Token},
	}
}

// tokenPermissions adapts a token's grants to the broker's authorization interface.
type tokenPermissions struct {
	tenant string
	grants *auth.Grants
}

// tokenActions maps each broker action to the corresponding token action.
var tokenActions = [...]auth.Action{
	StreamPublish: auth.StreamPublish, StreamSubscribe: auth.StreamSubscribe,
	StreamManage:    auth.StreamManage,
	NamespaceManage: auth.NamespaceManage, TenantManage: auth.TenantManage,
	GroupConsume: auth.GroupConsume, GroupManage: auth.GroupManage,
}

// Allowed reports whether the token permits action on a resource in its own tenant.
func (r tokenPermissions) Allowed(action Action, namespace, stream string) bool {
	if action == TransactionWrite {
		return r.grants.AllowedTransactions(r.tenant)
	}
	if int(action) >= len(tokenActions) {
		return false
	}
	a := tokenActions[action]
	if namespace == "" && (action == GroupConsume || action == GroupManage) {
		return r.grants.AllowedKafkaGroup(a, r.tenant, stream)
	}
	return r.grants.Allowed(a, r.tenant, namespace, stream)
}

// Owner returns the account that the caller's memory is charged to. Anonymous callers share that of their tenant.
func (c *Caller) Owner() budget.Owner {
	switch {
	case c == nil:
		return budget.Owner{}
	case c.Permissions == nil:
		return budget.Owner{Tenant: c.Tenant}
	default:
		return budget.Owner{Tenant: c.Tenant, User: strings.TrimPrefix(c.Principal, metadata.UserPrefix)}
	}
}

// StoredUser returns the user to store with the groups and transactional IDs that the caller is charged for. It is empty
// until every node can read such records.
func (c *Caller) StoredUser(img *metadata.Image) string {
	if img.MetadataVersion() < metadata.MetadataV3 {
		return ""
	}
	return c.Owner().User
}
