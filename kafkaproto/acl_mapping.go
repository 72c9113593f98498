package kafkaproto

import (
	"cmp"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// An ACL is stored as one policy, from which it can be restored exactly.

const (
	literal       = kmsg.ACLResourcePatternTypeLiteral
	prefixed      = kmsg.ACLResourcePatternTypePrefixed
	userPrincipal = "User:"
	// subjectPrincipal is the principal type of all other policy subjects, such as roles and OIDC groups.
	subjectPrincipal = "Subject:"
	// foreignSubject starts the subjects of other principal types. No client authenticates as one of them.
	foreignSubject = "kafka-principal:"
)

// subjectOf returns the policy subject for an ACL principal.
func subjectOf(principal string) string {
	if user, ok := strings.CutPrefix(principal, userPrincipal); ok {
		return metadata.UserPrefix + user
	}
	// "Subject:" cannot name a subject that another principal maps to. The ACL would be listed under that principal.
	s, ok := strings.CutPrefix(principal, subjectPrincipal)
	if ok && s != "" && !strings.HasPrefix(s, metadata.UserPrefix) && !strings.HasPrefix(s, foreignSubject) {
		return s
	}
	return foreignSubject + principal
}

// principalOf is the inverse of subjectOf.
func principalOf(subject string) string {
	if user, ok := strings.CutPrefix(subject, metadata.UserPrefix); ok {
		return userPrincipal + user
	}
	if principal, ok := strings.CutPrefix(subject, foreignSubject); ok {
		return principal
	}
	return subjectPrincipal + subject
}

// aclResource is a resource pattern. The literal name "*" matches every resource of its kind.
type aclResource struct {
	kind    kmsg.ACLResourceType
	name    string
	pattern kmsg.ACLResourcePatternType
}

// acl is a policy in Kafka's terms.
type acl struct {
	aclResource
	principal, host string
	operation       kmsg.ACLOperation
	permission      kmsg.ACLPermissionType
	policy          *metadata.Policy
}

// resourceKinds holds the policy objects, indexed by ACL resource type.
var resourceKinds = []auth.ObjectKind{
	kmsg.ACLResourceTypeTopic: auth.KafkaTopicObject, kmsg.ACLResourceTypeGroup: auth.KafkaGroupObject,
	kmsg.ACLResourceTypeCluster: auth.KafkaClusterObject, kmsg.ACLResourceTypeTransactionalId: auth.KafkaTxnObject,
	kmsg.ACLResourceTypeDelegationToken: auth.KafkaTokenObject, kmsg.ACLResourceTypeUser: auth.KafkaUserObject,
}

// operationTwoPhaseCommit is the ACL operation of KIP-939.
const operationTwoPhaseCommit kmsg.ACLOperation = 15

// operationActions holds the policy actions, indexed by ACL operation.
var operationActions = []auth.Action{
	kmsg.ACLOperationAll: auth.KafkaAll, kmsg.ACLOperationRead: auth.KafkaRead, kmsg.ACLOperationWrite: auth.KafkaWrite,
	kmsg.ACLOperationCreate: auth.KafkaCreate, kmsg.ACLOperationDelete: auth.KafkaDelete,
	kmsg.ACLOperationAlter: auth.KafkaAlter, kmsg.ACLOperationDescribe: auth.KafkaDescribe,
	kmsg.ACLOperationDescribeConfigs: auth.KafkaDescribeConfigs, kmsg.ACLOperationAlterConfigs: auth.KafkaAlterConfigs,
	kmsg.ACLOperationClusterAction: auth.KafkaClusterAction, kmsg.ACLOperationIdempotentWrite: auth.KafkaIdempotentWrite,
	kmsg.ACLOperationCreateTokens: auth.KafkaCreateTokens, kmsg.ACLOperationDescribeTokens: auth.KafkaDescribeTokens,
	operationTwoPhaseCommit: auth.KafkaTwoPhaseCommit,
}

// policyOf returns the policy that stores a, or an InvalidRequest error.
func policyOf(tenant string, a *kmsg.CreateACLsRequestCreation) (metadata.Policy, error) {
	if problem := aclProblem(a); problem != "" {
		return metadata.Policy{}, errcode.Newf(errcode.InvalidRequest, "invalid ACL: %s", problem)
	}
	r := auth.Rule{Deny: a.PermissionType == kmsg.ACLPermissionTypeDeny}
	r.Action = operationActions[a.Operation]
	r.Object = auth.Object{
		Kind: resourceKinds[a.ResourceType], Tenant: tenant, Leaf: a.ResourceName,
		Prefix: a.ResourcePatternType == prefixed,
	}
	if a.ResourcePatternType == literal && a.ResourceName == auth.Any {
		r.Object.Leaf, r.Object.Prefix = "", true
	}
	if a.Host != auth.Any {
		r.Host = a.Host
	}
	p := metadata.Policy{
		Tenant: tenant, Subject: subjectOf(a.Principal), Object: r.Object.String(), Action: r.ActionText(),
	}
	_, err := auth.ParseRule(p.Action, p.Object)
	return p, err
}

// aclProblem describes why Kafka would reject a, or returns "".
func aclProblem(a *kmsg.CreateACLsRequestCreation) string {
	switch {
	case a.ResourceType < kmsg.ACLResourceTypeTopic || int(a.ResourceType) >= len(resourceKinds):
		return "unknown resource type"
	case a.ResourcePatternType != literal && a.ResourcePatternType != prefixed:
		return "the pattern type must be LITERAL or PREFIXED"
	case a.Operation < kmsg.ACLOperationAll || int(a.Operation) >= len(operationActions):
		return "unknown operation"
	case a.PermissionType != kmsg.ACLPermissionTypeAllow && a.PermissionType != kmsg.ACLPermissionTypeDeny:
		return "the permission type must be ALLOW or DENY"
	case a.ResourceName == "" || a.Host == "":
		return "the resource name or host is empty"
	case !strings.Contains(a.Principal, ":"):
		return "the principal must have the form User:NAME"
	}
	return ""
}

// aclOf is the inverse of policyOf. It returns false if p is not an ACL.
func aclOf(p *metadata.Policy) (acl, bool) {
	r, err := auth.ParseRule(p.Action, p.Object)
	if err != nil || !r.Object.IsKafka() {
		return acl{}, false
	}
	a := acl{
		aclResource{kmsg.ACLResourceType(slices.Index(resourceKinds, r.Object.Kind)), r.Object.Leaf, literal},
		principalOf(p.Subject), cmp.Or(r.Host, auth.Any),
		kmsg.ACLOperation(slices.Index(operationActions, r.Action)), kmsg.ACLPermissionTypeAllow, p,
	}
	if a.name == "" {
		a.name = auth.Any
	} else if r.Object.Prefix {
		a.pattern = prefixed
	}
	if r.Deny {
		a.permission = kmsg.ACLPermissionTypeDeny
	}
	return a, true
}
