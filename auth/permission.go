package auth

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
)

// Limits on the permissions in a token.
const (
	MaxPermissions      = 4096
	MaxPermissionLength = 1024 // in bytes
	maxStreamName       = 249
	maxGroupName        = 255
)

// Action is an operation that can be granted. The zero Action is invalid and is never allowed.
type Action uint8

// The actions of both brokers and the control plane. A token that contains any other action is rejected.
const (
	_ Action = iota
	StreamPublish
	StreamSubscribe
	StreamManage
	CacheRead
	CacheWrite
	CacheManage
	GroupConsume
	GroupManage
	NamespaceManage
	TenantManage
	RBACView
	RBACPolicyManage
	RBACAssignmentManage
	NodeView
	NodeManage
	TokenDelegate
	KafkaRead
	KafkaWrite
	KafkaCreate
	KafkaDelete
	KafkaAlter
	KafkaDescribe
	KafkaDescribeConfigs
	KafkaAlterConfigs
	KafkaClusterAction
	KafkaIdempotentWrite
	KafkaCreateTokens
	KafkaDescribeTokens
	KafkaTwoPhaseCommit
	KafkaAll
	SchemaRead
	SchemaWrite
	SchemaManage
	actionEnd
)

// rbacKinds is the set of object kinds on which the rbac.* actions can be granted. It excludes cache keys, which
// support only reads and writes.
const rbacKinds = kindSet(1<<TenantObject | 1<<NamespaceObject | 1<<StreamObject | 1<<CacheObject | 1<<GroupObject)

// actions lists each action's name and the object kinds on which it can be granted.
var actions = [actionEnd]struct {
	name string
	on   kindSet
}{
	StreamPublish:        {"stream.publish", 1 << StreamObject},
	StreamSubscribe:      {"stream.subscribe", 1 << StreamObject},
	StreamManage:         {"stream.manage", 1 << StreamObject},
	CacheRead:            {"cache.read", 1<<CacheObject | 1<<KeyObject},
	CacheWrite:           {"cache.write", 1<<CacheObject | 1<<KeyObject},
	CacheManage:          {"cache.manage", 1 << CacheObject},
	GroupConsume:         {"group.consume", 1<<StreamObject | 1<<GroupObject},
	GroupManage:          {"group.manage", 1<<StreamObject | 1<<GroupObject},
	NamespaceManage:      {"ns.manage", 1 << NamespaceObject},
	TenantManage:         {"tenant.manage", 1<<TenantObject | 1<<ClusterObject},
	RBACView:             {"rbac.view", rbacKinds},
	RBACPolicyManage:     {"rbac.policy.manage", rbacKinds},
	RBACAssignmentManage: {"rbac.assignment.manage", rbacKinds},
	NodeView:             {"node.view", 1 << ClusterObject},
	NodeManage:           {"node.manage", 1<<ClusterObject | 1<<NodeObject},
	TokenDelegate:        {"token.delegate", 1 << TenantObject},
	KafkaRead:            {"kafka.read", kafkaKinds},
	KafkaWrite:           {"kafka.write", kafkaKinds},
	KafkaCreate:          {"kafka.create", kafkaKinds},
	KafkaDelete:          {"kafka.delete", kafkaKinds},
	KafkaAlter:           {"kafka.alter", kafkaKinds},
	KafkaDescribe:        {"kafka.describe", kafkaKinds},
	KafkaDescribeConfigs: {"kafka.describe_configs", kafkaKinds},
	KafkaAlterConfigs:    {"kafka.alter_configs", kafkaKinds},
	KafkaClusterAction:   {"kafka.cluster_action", kafkaKinds},
	KafkaIdempotentWrite: {"kafka.idempotent_write", kafkaKinds},
	KafkaCreateTokens:    {"kafka.create_tokens", kafkaKinds},
	KafkaDescribeTokens:  {"kafka.describe_tokens", kafkaKinds},
	KafkaTwoPhaseCommit:  {"kafka.two_phase_commit", kafkaKinds},
	KafkaAll:             {"kafka.all", kafkaKinds},
	SchemaRead:           {"schema.read", 1 << SubjectObject},
	SchemaWrite:          {"schema.write", 1 << SubjectObject},
	SchemaManage:         {"schema.manage", 1 << SubjectObject},
}

// String returns the action's name as used in policies and tokens, or "" for an invalid action.
func (a Action) String() string {
	if a >= actionEnd {
		return ""
	}
	return actions[a].name
}

// ParseAction parses an action name. It returns an InvalidRequest error if the name is unknown.
func ParseAction(s string) (Action, error) {
	for a := StreamPublish; a < actionEnd; a++ {
		if actions[a].name == s {
			return a, nil
		}
	}
	return 0, errcode.Newf(errcode.InvalidRequest, "unknown action %q", truncate(s))
}

// ObjectKind is the type of resource that an Object refers to.
type ObjectKind uint8

// The kinds of objects.
const (
	TenantObject ObjectKind = iota
	NamespaceObject
	StreamObject
	CacheObject
	KeyObject // a cache key or key prefix
	GroupObject
	ClusterObject
	NodeObject
	KafkaTopicObject   // a Kafka topic name or prefix, in Leaf
	KafkaGroupObject   // a Kafka group ID or prefix, in Leaf
	KafkaTxnObject     // a transactional ID or prefix, in Leaf
	KafkaClusterObject // the tenant, as a Kafka cluster
	KafkaTokenObject   // a delegation token; no request depends on it
	KafkaUserObject    // the owner of delegation tokens; likewise
	SubjectObject      // a schema registry's subject or a prefix, in Leaf
)

// kindSet is a bit set of object kinds.
type kindSet uint16

func (s kindSet) has(k ObjectKind) bool { return s&(1<<k) != 0 }

// kindByPrefix maps the text before an object's first colon to its kind. Cache keys also use "cache".
var kindByPrefix = map[string]ObjectKind{
	"tenant": TenantObject, "namespace": NamespaceObject, "stream": StreamObject, "cache": CacheObject,
	"group":   GroupObject,
	"cluster": ClusterObject, "node": NodeObject, "kafka-topic": KafkaTopicObject, "kafka-group": KafkaGroupObject,
	"kafka-txn": KafkaTxnObject, "kafka-cluster": KafkaClusterObject, "kafka-token": KafkaTokenObject,
	"kafka-user": KafkaUserObject, "subject": SubjectObject,
}

// Any is the wildcard that matches every name in one segment of an object. It is not a valid name itself.
const Any = "*"

// Object is the resource that a permission applies to. Fields that its Kind does not use are empty. Objects are
// comparable.
type Object struct {
	Kind      ObjectKind
	Tenant    string // never Any
	Namespace string // Any in namespace:t/*, stream:t/*/* and cache:t/*/* only
	Name      string // stream, cache or node name, or Any
	Leaf      string // group (Any for all groups) or cache key
	Prefix    bool   // Leaf is a prefix
}

// String returns the object in the syntax of policies and tokens.
func (o Object) String() string {
	switch o.Kind {
	case TenantObject:
		return "tenant:" + o.Tenant
	case NamespaceObject:
		return "namespace:" + o.Tenant + "/" + o.Namespace
	case StreamObject:
		return "stream:" + o.Tenant + "/" + o.Namespace + "/" + o.Name
	case CacheObject:
		return "cache:" + o.Tenant + "/" + o.Namespace + "/" + o.Name
	case KeyObject:
		s := "cache:" + o.Tenant + "/" + o.Namespace + "/" + o.Name + "/" + o.Leaf
		if o.Prefix {
			s += Any
		}
		return s
	case GroupObject:
		return "group:" + o.Tenant + "/" + o.Namespace + "/" + o.Name + "/" + o.Leaf
	case ClusterObject:
		return "cluster:" + Any
	case NodeObject:
		return "node:" + o.Name
	case KafkaTopicObject:
		return "kafka-topic:" + o.kafkaPattern()
	case KafkaTxnObject:
		return "kafka-txn:" + o.kafkaPattern()
	case KafkaGroupObject:
		return "kafka-group:" + o.kafkaPattern()
	case KafkaClusterObject:
		return "kafka-cluster:" + o.kafkaPattern()
	case KafkaTokenObject:
		return "kafka-token:" + o.kafkaPattern()
	case KafkaUserObject:
		return "kafka-user:" + o.kafkaPattern()
	case SubjectObject:
		return "subject:" + o.kafkaPattern()
	default:
		return ""
	}
}

// ParseObject parses an object such as "stream:t1/payments/*". The result's String method returns s exactly. Errors
// have kind InvalidRequest and describe the problem.
func ParseObject(s string) (Object, error) {
	if len(s) > MaxPermissionLength {
		return Object{}, errcode.Newf(errcode.InvalidRequest, "object of %d bytes, at most %d are allowed", len(s),
			MaxPermissionLength)
	}
	bad := func(problem string) (Object, error) {
		return Object{}, errcode.Newf(errcode.InvalidRequest, "object %q: %s", truncate(s), problem)
	}
	word, rest, ok := strings.Cut(s, ":")
	kind, known := kindByPrefix[word]
	if !ok || !known {
		return bad("must start with tenant:, namespace:, stream:, cache:, group:, subject:, kafka-TYPE:, cluster: or node:")
	}
	o, problem := Object{Kind: kind}, ""
	switch kind {
	case TenantObject:
		o.Tenant = rest
		problem = checkNames(rest)
	case NamespaceObject:
		problem = o.parseNamespace(rest)
	case StreamObject:
		problem = o.parseStreamOrCache(rest)
	case CacheObject:
		problem = o.parseCache(rest)
	case GroupObject:
		problem = o.parseGroup(rest)
	case ClusterObject:
		if rest != Any {
			problem = "expected cluster:*"
		}
	case NodeObject:
		o.Name = rest
		problem = checkNames(rest)
	case KafkaTopicObject, KafkaGroupObject, KafkaTxnObject, KafkaClusterObject, KafkaTokenObject, KafkaUserObject,
		SubjectObject:
		problem = o.parseKafka(rest)
	case KeyObject: // has no prefix of its own; see parseCache
	}
	if problem != "" {
		return bad(problem)
	}
	return o, nil
}

// parseNamespace fills in o from "TENANT/NAMESPACE". It returns a description of the problem, or "" if rest is valid.
func (o *Object) parseNamespace(rest string) string {
	parts := strings.Split(rest, "/")
	if len(parts) != 2 {
		return "expected namespace:TENANT/NAMESPACE"
	}
	o.Tenant, o.Namespace = parts[0], parts[1]
	if o.Namespace == Any {
		return checkNames(o.Tenant)
	}
	return checkNames(o.Tenant, o.Namespace)
}

// parseStreamOrCache parses tenant/namespace/name, where the name or both namespace and name may be "*". It returns a
// description of the problem, or "" on success.
func (o *Object) parseStreamOrCache(rest string) string {
	parts := strings.Split(rest, "/")
	if len(parts) != 3 {
		return "expected TENANT/NAMESPACE/NAME"
	}
	o.Tenant, o.Namespace, o.Name = parts[0], parts[1], parts[2]
	if o.Namespace == Any {
		if o.Name != Any {
			// This would look like a grant on one object but apply across namespaces.
			return "a wildcard cannot be followed by a specific name"
		}
		return checkNames(o.Tenant)
	}
	if o.Name == Any {
		return checkNames(o.Tenant, o.Namespace)
	}
	return checkNames(o.Tenant, o.Namespace, o.Name)
}

// parseCache parses a cache or cache key. The key is everything after the third slash, and a trailing "*" makes it a
// prefix. It returns a description of the problem, or "" on success.
func (o *Object) parseCache(rest string) string {
	parts := strings.SplitN(rest, "/", 4)
	if len(parts) < 4 {
		return o.parseStreamOrCache(rest)
	}
	o.Kind = KeyObject
	o.Tenant, o.Namespace, o.Name, o.Leaf = parts[0], parts[1], parts[2], parts[3]
	if problem := checkNames(o.Tenant, o.Namespace, o.Name); problem != "" {
		return "in the path before the key: " + problem
	}
	if key, ok := strings.CutSuffix(o.Leaf, Any); ok {
		o.Leaf, o.Prefix = key, true
	}
	switch {
	case o.Leaf == "":
		return "the key is empty; name the cache itself to match all keys"
	case strings.Contains(o.Leaf, Any):
		return "'*' is allowed only at the end of a key"
	case !utf8.ValidString(o.Leaf):
		return "the key is not UTF-8"
	}
	return ""
}

// parseGroup parses tenant/namespace/stream/group, where the group or both stream and group may be "*". It returns a
// description of the problem, or "" on success.
func (o *Object) parseGroup(rest string) string {
	parts := strings.Split(rest, "/")
	if len(parts) != 4 {
		return "expected group:TENANT/NAMESPACE/STREAM/GROUP"
	}
	o.Tenant, o.Namespace, o.Name, o.Leaf = parts[0], parts[1], parts[2], parts[3]
	if problem := checkNames(o.Tenant, o.Namespace); problem != "" {
		return problem
	}
	if o.Name == Any {
		if o.Leaf != Any {
			return "a wildcard cannot be followed by a specific name"
		}
		return ""
	}
	if problem := checkNames(o.Name); problem != "" {
		return problem
	}
	if o.Leaf == Any {
		return ""
	}
	return checkGroup(o.Leaf)
}

// checkNames describes the problem with the first invalid name, or returns "" if all are valid.
func checkNames(names ...string) string {
	for _, n := range names {
		switch {
		case n == "":
			return "a name is empty"
		case len(n) > maxStreamName:
			return "a name is too long"
		case n == "." || n == "..":
			return "a name cannot be '.' or '..'"
		case !ids.ValidNameChars(n):
			return "a name has a character other than letters, digits, '.', '_' and '-'"
		}
	}
	return ""
}

// checkGroup describes the problem with a group name, or returns "" if it is valid. Groups whose names contain '/',
// '*' or ':' can exist but cannot be named in a permission.
func checkGroup(n string) string {
	switch {
	case n == "":
		return "the group name is empty"
	case len(n) > maxGroupName:
		return "the group's name is too long"
	case strings.ContainsAny(n, "/*:"):
		return "the group name cannot contain '/', '*' or ':'; grant the permission on the stream instead"
	case !utf8.ValidString(n) || strings.ContainsFunc(n, unicode.IsControl):
		return "the group's name has a control character or is not UTF-8"
	}
	return ""
}

// Permission allows one action on one object. Permissions are comparable.
type Permission struct {
	Action Action
	Object Object
}

// String returns the permission as "action:object", the form used in tokens.
func (p Permission) String() string { return p.Action.String() + ":" + p.Object.String() }

// ParsePermission parses "action:object". It returns an InvalidRequest error if either part is invalid or the action
// does not apply to that kind of object.
func ParsePermission(s string) (Permission, error) {
	if len(s) > MaxPermissionLength {
		return Permission{}, errcode.Newf(errcode.InvalidRequest, "permission of %d bytes, at most %d are allowed",
			len(s), MaxPermissionLength)
	}
	word, rest, ok := strings.Cut(s, ":")
	if !ok {
		return Permission{}, errcode.Newf(errcode.InvalidRequest, "permission %q is not action:object", truncate(s))
	}
	a, err := ParseAction(word)
	if err != nil {
		return Permission{}, err
	}
	o, err := ParseObject(rest)
	if err != nil {
		return Permission{}, err
	}
	p := Permission{a, o}
	return p, p.validate()
}

// validate checks that the action can be granted on the object's kind.
func (p Permission) validate() error {
	if p.Action == 0 || p.Action >= actionEnd || !actions[p.Action].on.has(p.Object.Kind) {
		return errcode.Newf(errcode.InvalidRequest, "%s cannot be granted on %q", p.Action, truncate(p.Object.String()))
	}
	return nil
}

// ParsePermissions parses a list of permissions. An error includes the index of the first invalid one.
func ParsePermissions(list []string) ([]Permission, error) {
	if len(list) > MaxPermissions {
		return nil, errcode.Newf(errcode.InvalidRequest, "%d permissions, at most %d are allowed", len(list),
			MaxPermissions)
	}
	out := make([]Permission, len(list))
	for i, s := range list {
		p, err := ParsePermission(s)
		if err != nil {
			return nil, errcode.Newf(errcode.InvalidRequest, "permission %d: %w", i, err)
		}
		out[i] = p
	}
	return out, nil
}

// Expand returns list followed by the permissions that it implies, without duplicates. tenant.manage implies full
// access to the tenant's namespaces, streams and caches. ns.manage implies full access to the namespace's streams and
// caches.
//
// Group permissions implied by stream permissions are not added. Grants derives them during each check, so they also
// apply to tokens already issued.
func Expand(list []Permission) []Permission {
	out := make([]Permission, 0, len(list))
	seen := make(map[Permission]bool, len(list))
	add := func(p Permission) {
		if !seen[p] {
			seen[p] = true
			out = append(out, p)
		}
	}
	for _, p := range list {
		add(p)
	}
	for _, p := range list {
		o := p.Object
		switch {
		case p.Action == TenantManage && o.Kind == TenantObject:
			add(Permission{NamespaceManage, Object{Kind: NamespaceObject, Tenant: o.Tenant, Namespace: Any}})
			expandNamespace(o.Tenant, Any, add)
		case p.Action == NamespaceManage:
			expandNamespace(o.Tenant, o.Namespace, add)
		}
	}
	return out
}

// expandNamespace adds every stream and cache permission in namespace, which may be Any.
func expandNamespace(tenant, namespace string, add func(Permission)) {
	for _, a := range []Action{StreamManage, StreamPublish, StreamSubscribe} {
		add(Permission{a, Object{Kind: StreamObject, Tenant: tenant, Namespace: namespace, Name: Any}})
	}
	for _, a := range []Action{CacheManage, CacheRead, CacheWrite} {
		add(Permission{a, Object{Kind: CacheObject, Tenant: tenant, Namespace: namespace, Name: Any}})
	}
}

// truncate shortens untrusted input for use in an error message.
func truncate(s string) string {
	const limit = 64
	if len(s) <= limit {
		return s
	}
	return strings.ToValidUTF8(s[:limit], "") + "…"
}
