package auth

import (
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/felixlog/felix/internal/ids"
)

// Kafka's operations and resources are actions and objects of their own. No stream permission matches one exactly: a
// topic prefix can span namespaces, and stream.manage covers five operations.

// kafkaKinds is the set of objects that use Kafka's names.
const kafkaKinds = kindSet(1<<(KafkaUserObject+1) - 1<<KafkaTopicObject)

// KafkaClusterName is the name of the only cluster resource. It stands for the principal's tenant.
const KafkaClusterName = "kafka-cluster"

// IsKafka reports whether o is a Kafka resource or a pattern of them.
func (o Object) IsKafka() bool { return kafkaKinds.has(o.Kind) }

// parseKafka parses "TENANT/NAME", where a trailing "*" makes the name a prefix. It returns a description of the
// problem, or "" on success.
func (o *Object) parseKafka(rest string) string {
	tenant, pattern, _ := strings.Cut(rest, "/")
	o.Tenant = tenant
	o.Leaf, o.Prefix = strings.CutSuffix(pattern, Any)
	if quoted, ok := strings.CutPrefix(o.Leaf, Any); ok {
		o.Leaf, _ = strconv.Unquote(quoted) // an error fails the comparison below
	}
	switch {
	case pattern == "":
		return "expected TENANT/NAME or TENANT/PREFIX*"
	case o.kafkaPattern() != rest:
		return `'*' is allowed only at the end; write a name that contains '*' or a control character as *"NAME"`
	case o.Kind == KafkaClusterObject && o.Leaf != KafkaClusterName:
		return "the only valid name of a cluster is " + KafkaClusterName
	}
	return checkNames(tenant)
}

// kafkaPattern is the inverse of parseKafka. Kafka accepts any name, so one that would be ambiguous or unprintable is
// written as "*" followed by a Go string literal.
func (o Object) kafkaPattern() string {
	name := o.Leaf
	if strings.Contains(name, Any) || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) {
		name = Any + strconv.QuoteToASCII(name)
	}
	if o.Prefix {
		name += Any
	}
	return o.Tenant + "/" + name
}

// streamActions lists the stream actions that allow each Kafka operation on the stream's topic.
var streamActions = [actionEnd][]Action{
	KafkaRead: {StreamSubscribe}, KafkaWrite: {StreamPublish},
	KafkaCreate: {StreamManage}, KafkaDelete: {StreamManage}, KafkaAlter: {StreamManage},
	KafkaDescribe:        {StreamSubscribe, StreamPublish, StreamManage},
	KafkaDescribeConfigs: {StreamSubscribe, StreamManage},
	KafkaAlterConfigs:    {StreamManage},
}

// maxTopicName is the length of the longest valid Kafka topic name. Buffers of this size stay on the stack.
const maxTopicName = 249

// appendTopicName appends the Kafka name of a stream to b.
func appendTopicName(b []byte, namespace, stream string) []byte {
	if namespace != ids.DefaultNamespace {
		b = append(append(b, namespace...), '.')
	}
	return append(b, stream...)
}

// hasTopicName reports whether the result of appendTopicName refers to this stream and not to another one.
func hasTopicName(namespace, stream string) bool {
	if namespace != ids.DefaultNamespace {
		return !strings.Contains(namespace, ".")
	}
	_, _, taken := ids.CutNamespace(stream)
	return !taken
}

// DeniedTopic reports whether an ACL denies the Kafka operation op on a stream. This binds every protocol. A stream
// that Kafka clients cannot name is subject to the denials of the name that it would have.
func (g *Grants) DeniedTopic(op Action, namespace, stream string) bool {
	return g != nil && len(g.deny)+len(g.closed) > 0 &&
		g.denies(op, KafkaTopicObject, appendTopicName(make([]byte, 0, maxTopicName), namespace, stream))
}

// Denied reports whether an ACL denies op on a Kafka resource.
func (g *Grants) Denied(op Action, kind ObjectKind, name string) bool {
	return g != nil && g.denies(op, kind, []byte(name))
}

// AllowedByACL reports whether ACLs alone allow op on a Kafka resource, as Kafka's StandardAuthorizer would.
func (g *Grants) AllowedByACL(op Action, kind ObjectKind, name string) bool {
	return g != nil && !g.Denied(op, kind, name) && (g.open || g.matches(g.allow, op, kind, []byte(name)))
}

// AllowedTopic reports whether a Kafka client may perform op on a stream. It does not allocate.
func (g *Grants) AllowedTopic(op Action, namespace, stream string) bool {
	if g == nil || op >= actionEnd || g.DeniedTopic(op, namespace, stream) {
		return false
	}
	for _, a := range streamActions[op] {
		if g.streams[a].covers(namespace, stream) {
			return true
		}
	}
	return hasTopicName(namespace, stream) &&
		g.matches(g.allow, op, KafkaTopicObject, appendTopicName(make([]byte, 0, maxTopicName), namespace, stream))
}

// AllowedKafka reports whether a Kafka client may perform op on a resource in the principal's tenant. A denial always
// wins. Otherwise an ACL or a permission that implies op must allow it.
func (g *Grants) AllowedKafka(op Action, kind ObjectKind, name string) bool {
	switch {
	case g == nil || g.Denied(op, kind, name):
		return false
	case kind == KafkaTopicObject:
		if namespace, stream, ok := ids.CutNamespace(name); ok {
			return g.AllowedTopic(op, namespace, stream)
		}
		return g.AllowedTopic(op, ids.DefaultNamespace, name)
	case g.open, g.onTenant.has(TenantManage), g.matches(g.allow, op, kind, []byte(name)):
		return true
	case kind == KafkaClusterObject:
		manages, describes := g.onCluster.has(NodeManage), op == KafkaDescribe || op == KafkaDescribeConfigs
		return manages && op == KafkaAlter || describes && (manages || g.onCluster.has(NodeView))
	default:
		// Groups and transactional IDs have no namespace, so a permission on streams would reach those of other teams.
		return false
	}
}

// AllowedToWriteAnyTopic reports whether there is a topic that a Kafka client may write to (KIP-679). It need not
// exist.
func (g *Grants) AllowedToWriteAnyTopic() bool {
	if g == nil {
		return false
	}
	// No set of exact names covers a prefix, so only the denial of a shorter or equal prefix counts against one.
	usable := func(name []byte, prefix bool) bool {
		return !slices.ContainsFunc(g.deny, func(x aclIndex) bool {
			return x.contains(KafkaTopicObject, name, func(e *aclEntry) bool {
				return (e.prefix || !prefix) && e.appliesTo(KafkaWrite, g.from)
			})
		})
	}
	for _, x := range g.allow {
		for i := range x {
			if e := &x[i]; e.kind == KafkaTopicObject && e.appliesTo(KafkaWrite, g.from) && usable([]byte(e.name), e.prefix) {
				return true
			}
		}
	}
	if g.isClosed(KafkaTopicObject, nil) { // only an ACL on all topics matches the empty name
		return false
	}
	return slices.ContainsFunc(g.list, func(p Permission) bool {
		switch o := p.Object; {
		case p.Action != StreamPublish || o.Tenant != g.tenant:
			return false
		case o.Namespace == Any:
			return usable(nil, true)
		default:
			return usable(appendTopicName(nil, o.Namespace, strings.TrimSuffix(o.Name, Any)), o.Name == Any)
		}
	})
}

// ReadableTopics returns sorted patterns that describe the topics, existing or not, that a Kafka client may read. A
// pattern is a topic name or "NAMESPACE/STREAM". A trailing "*" makes it a prefix. A leading "!" makes it a denial,
// which overrides the other patterns.
func (g *Grants) ReadableTopics() []string {
	if g == nil {
		return nil
	}
	patterns := append(g.streams[StreamSubscribe].patterns(), g.readPatterns(g.allow)...)
	if slices.Contains(patterns, Any) {
		patterns = []string{Any}
	}
	for _, p := range append(g.readPatterns(g.deny), g.closedPatterns()...) {
		patterns = append(patterns, "!"+p)
	}
	slices.Sort(patterns)
	return slices.Compact(patterns)
}

// closedPatterns returns the patterns of the closed topics, unless the holder may read all that a pattern matches.
func (g *Grants) closedPatterns() []string {
	var unreadable aclIndex
	for _, e := range g.closed {
		covers := func(own *aclEntry) bool { return (own.prefix || !e.prefix) && own.appliesTo(KafkaRead, g.from) }
		if !slices.ContainsFunc(g.allow, func(x aclIndex) bool { return x.contains(e.kind, []byte(e.name), covers) }) {
			unreadable = append(unreadable, aclEntry{name: e.name, kind: e.kind, prefix: e.prefix, operations: 1 << KafkaRead})
		}
	}
	return g.readPatterns([]aclIndex{unreadable})
}

// readPatterns returns the patterns of the ACLs that apply to reading a topic.
func (g *Grants) readPatterns(indexes []aclIndex) (patterns []string) {
	for _, x := range indexes {
		for i := range x {
			switch e := &x[i]; {
			case e.kind != KafkaTopicObject || !e.appliesTo(KafkaRead, g.from):
			case e.name != "" && !ids.ValidNameChars(e.name):
			// It matches no topic, and its characters could be mistaken for the syntax of a pattern.
			case e.prefix:
				patterns = append(patterns, e.name+Any)
			default:
				patterns = append(patterns, e.name)
			}
		}
	}
	return patterns
}

// MayManageACLs reports whether the holder may add and remove every ACL of its tenant. A denial does not bind a manager
// of the tenant's rules, who must be able to remove it.
func (g *Grants) MayManageACLs() bool {
	return g != nil && g.onTenant.has(RBACPolicyManage) || g.AllowedByACL(KafkaAlter, KafkaClusterObject, KafkaClusterName)
}

// MayViewACLs is like MayManageACLs, but for listing them.
func (g *Grants) MayViewACLs() bool {
	return g != nil && g.onTenant.has(RBACView) || g.AllowedByACL(KafkaDescribe, KafkaClusterObject, KafkaClusterName)
}
