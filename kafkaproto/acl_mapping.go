package kafkaproto

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

const (
	literal       = kmsg.ACLResourcePatternTypeLiteral
	prefixed      = kmsg.ACLResourcePatternTypePrefixed
	userPrincipal = "User:"
	// subjectPrincipal is the principal type of all other policy subjects, such as roles and OIDC groups.
	subjectPrincipal = "Subject:"
)

// subjectOf returns the policy subject for an ACL principal, or "" if there is none.
func subjectOf(principal string) string {
	if s, ok := strings.CutPrefix(principal, subjectPrincipal); ok && !strings.HasPrefix(s, metadata.UserPrefix) {
		return s
	}
	user, ok := strings.CutPrefix(principal, userPrincipal)
	if !ok || user == "" || user == auth.Any || user == "ANONYMOUS" {
		return ""
	}
	return metadata.UserPrefix + user
}

// principalOf is the inverse of subjectOf.
func principalOf(subject string) string {
	if user, ok := strings.CutPrefix(subject, metadata.UserPrefix); ok {
		return userPrincipal + user
	}
	return subjectPrincipal + subject
}

// aclResource is a resource pattern. The literal name "*" matches every resource of its kind.
type aclResource struct {
	kind    kmsg.ACLResourceType
	name    string
	pattern kmsg.ACLResourcePatternType
}

// acl is a policy in Kafka's terms. It always allows, and applies to every host.
type acl struct {
	aclResource
	principal string
	operation kmsg.ACLOperation
	policy    *metadata.Policy
}

// resourceKinds maps ACL resource types to policy objects.
var resourceKinds = map[kmsg.ACLResourceType]auth.ObjectKind{
	kmsg.ACLResourceTypeTopic: auth.KafkaTopicObject, kmsg.ACLResourceTypeGroup: auth.KafkaGroupObject,
	kmsg.ACLResourceTypeTransactionalId: auth.KafkaTxnObject,
}

// operationActions maps ACL operations to policy actions.
var operationActions = map[kmsg.ACLOperation]auth.Action{
	kmsg.ACLOperationAll: auth.KafkaAll, kmsg.ACLOperationRead: auth.KafkaRead, kmsg.ACLOperationWrite: auth.KafkaWrite,
	kmsg.ACLOperationCreate: auth.KafkaCreate, kmsg.ACLOperationDelete: auth.KafkaDelete,
	kmsg.ACLOperationAlter: auth.KafkaAlter, kmsg.ACLOperationDescribe: auth.KafkaDescribe,
	kmsg.ACLOperationDescribeConfigs: auth.KafkaDescribeConfigs, kmsg.ACLOperationAlterConfigs: auth.KafkaAlterConfigs,
}

// actionOperations is the inverse of operationActions, plus the stream actions that are listed as ACLs.
var actionOperations = func() map[auth.Action]kmsg.ACLOperation {
	m := map[auth.Action]kmsg.ACLOperation{
		auth.StreamPublish: kmsg.ACLOperationWrite, auth.StreamSubscribe: kmsg.ACLOperationRead,
	}
	for operation, action := range operationActions {
		m[action] = operation
	}
	return m
}()

// policyOf returns the policy that enforces a, or an InvalidRequest error if no policy has exactly that effect.
func policyOf(tenant string, a *kmsg.CreateACLsRequestCreation) (metadata.Policy, error) {
	if problem := aclProblem(a); problem != "" {
		return metadata.Policy{}, errcode.Newf(errcode.InvalidRequest, "this ACL cannot be enforced: %s", problem)
	}
	o := auth.Object{
		Kind: resourceKinds[a.ResourceType], Tenant: tenant, Leaf: a.ResourceName,
		Prefix: a.ResourcePatternType == prefixed,
	}
	p := metadata.Policy{
		Tenant: tenant, Subject: subjectOf(a.Principal), Object: o.String(), Action: operationActions[a.Operation].String(),
	}
	_, err := auth.ParsePermission(p.Action + ":" + p.Object)
	return p, err
}

// aclProblem describes why a cannot be enforced, or returns "".
func aclProblem(a *kmsg.CreateACLsRequestCreation) string {
	switch {
	case a.PermissionType != kmsg.ACLPermissionTypeAllow:
		return "only ALLOW is supported; everything that is not allowed is denied"
	case a.Host != auth.Any:
		return "the host must be *"
	case subjectOf(a.Principal) == "":
		return "the principal must be User:NAME for one authenticated user, or Subject:NAME for a role"
	case !auth.Object{Kind: resourceKinds[a.ResourceType]}.IsKafka():
		return "the resource must be a topic, a group or a transactional ID; idempotent writes need no ACL, and " +
			"felixctl grants administrative permissions"
	case a.ResourcePatternType != literal && a.ResourcePatternType != prefixed:
		return "the pattern type must be LITERAL or PREFIXED"
	case a.ResourceName == "":
		return "the resource name is empty"
	case strings.Contains(a.ResourceName, auth.Any) && (a.ResourceName != auth.Any || a.ResourcePatternType != literal):
		return "* is allowed only as a whole literal name; use a PREFIXED pattern to match a prefix"
	case operationActions[a.Operation] == 0:
		return "the operation does not apply to this resource"
	}
	return ""
}

// aclOf returns p as an ACL, or false if it has no such form.
func (n topicNamer) aclOf(p *metadata.Policy) (acl, bool) {
	perm, err := auth.ParsePermission(p.Action + ":" + p.Object)
	operation, listed := actionOperations[perm.Action]
	if err != nil || !listed {
		return acl{}, false
	}
	o := perm.Object
	r := aclResource{kmsg.ACLResourceTypeTopic, o.Leaf, literal}
	for resource, kind := range resourceKinds {
		if o.Kind == kind {
			r.kind = resource
		}
	}
	switch {
	case o.Prefix && o.Leaf == "", o.Namespace == auth.Any:
		r.name = auth.Any
	case o.Prefix:
		r.pattern = prefixed
	case o.Name == auth.Any: // the default namespace has no prefix, so its name stays empty
		r.name, r.pattern = n.join(o.Namespace, ""), prefixed
	case o.Kind == auth.StreamObject:
		r.name = n.join(o.Namespace, o.Name)
	}
	return acl{r, principalOf(p.Subject), operation, p}, r.name != ""
}

// aclActions maps broker actions to the ACL operations that allow them.
var aclActions = [...]auth.Action{
	broker.StreamPublish: auth.KafkaWrite, broker.StreamSubscribe: auth.KafkaRead,
	broker.TopicCreate: auth.KafkaCreate, broker.TopicDelete: auth.KafkaDelete, broker.TopicAlter: auth.KafkaAlter,
	broker.TopicDescribe: auth.KafkaDescribe, broker.TopicDescribeOffsets: auth.KafkaDescribe,
	broker.TopicDescribeConfigs: auth.KafkaDescribeConfigs, broker.TopicAlterConfigs: auth.KafkaAlterConfigs,
	broker.GroupConsume: auth.KafkaRead, broker.GroupManage: auth.KafkaDelete, broker.GroupDescribe: auth.KafkaDescribe,
	broker.TransactionWrite: auth.KafkaWrite, broker.TransactionDescribe: auth.KafkaDescribe,
}

// aclPermissions evaluates a principal's ACLs.
type aclPermissions struct {
	grants *auth.Grants
	names  topicNamer
}

// Allowed implements broker.Permissions. It does not allocate.
func (p *aclPermissions) Allowed(action broker.Action, namespace, stream string) bool {
	if int(action) >= len(aclActions) {
		return false
	}
	kind, name := auth.KafkaTopicObject, make([]byte, 0, metadata.MaxTopicLength)
	switch {
	case action == broker.GroupConsume || action == broker.GroupManage || action == broker.GroupDescribe:
		kind = auth.KafkaGroupObject
	case action == broker.TransactionWrite || action == broker.TransactionDescribe:
		kind = auth.KafkaTxnObject
	case namespace == p.names.defaultNamespace:
		if _, _, taken := ids.CutNamespace(stream, namespace); taken {
			return false // the name belongs to a stream in another namespace
		}
	case strings.Contains(namespace, "."):
		return false // likewise
	default:
		name = append(append(name, namespace...), '.')
	}
	return p.grants.AllowedByACL(aclActions[action], kind, append(name, stream...))
}
