package auth

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/felixlog/felix/internal/ids"
)

// Kafka ACLs are permissions with actions and objects of their own. No stream permission matches an ACL exactly: a
// topic prefix can span namespaces, stream.manage covers five operations, and stream.subscribe implies groups.

// kafkaKinds is the set of objects that use Kafka's names.
const kafkaKinds = kindSet(1<<KafkaTopicObject | 1<<KafkaGroupObject | 1<<KafkaTxnObject)

// IsKafka reports whether o is a Kafka topic, group or transactional ID pattern.
func (o Object) IsKafka() bool { return kafkaKinds.has(o.Kind) }

// parseKafka parses "TENANT/NAME", where a trailing "*" makes the name a prefix. It returns a description of the
// problem, or "" on success.
func (o *Object) parseKafka(rest string) string {
	tenant, pattern, _ := strings.Cut(rest, "/")
	o.Tenant = tenant
	o.Leaf, o.Prefix = strings.CutSuffix(pattern, Any)
	switch {
	case pattern == "":
		return "expected TENANT/NAME or TENANT/PREFIX*"
	case len(o.Leaf) > maxGroupName:
		return "the name is too long"
	case strings.Contains(o.Leaf, Any):
		return "'*' is allowed only at the end of a name"
	case o.Kind == KafkaTopicObject && !ids.ValidNameChars(o.Leaf):
		return "the name has a character other than letters, digits, '.', '_' and '-'"
	case !utf8.ValidString(o.Leaf) || strings.ContainsFunc(o.Leaf, unicode.IsControl):
		return "the name has a control character or is not UTF-8"
	}
	return checkNames(tenant)
}

// kafkaPattern is the inverse of parseKafka.
func (o Object) kafkaPattern() string {
	if o.Prefix {
		return o.Tenant + "/" + o.Leaf + Any
	}
	return o.Tenant + "/" + o.Leaf
}

// withImplied returns a and the operations that it implies in Kafka.
func withImplied(a Action) actionSet {
	switch a {
	case KafkaAll:
		return 1<<(KafkaAll+1) - 1<<KafkaRead
	case KafkaRead, KafkaWrite, KafkaDelete, KafkaAlter:
		return 1<<a | 1<<KafkaDescribe
	case KafkaAlterConfigs:
		return 1<<a | 1<<KafkaDescribeConfigs
	default:
		return 1 << a
	}
}

// patternIndex holds the actions granted on names and prefixes. A check costs one map lookup per distinct prefix
// length, regardless of the number of rules.
type patternIndex struct {
	names, prefixes map[string]actionSet
	lengths         []int
}

func (x *patternIndex) add(p Permission) {
	if x.names == nil {
		x.names, x.prefixes = map[string]actionSet{}, map[string]actionSet{}
	}
	name := p.Object.Leaf
	if !p.Object.Prefix {
		x.names[name] |= withImplied(p.Action)
		return
	}
	x.prefixes[name] |= withImplied(p.Action)
	if !slices.Contains(x.lengths, len(name)) {
		x.lengths = append(x.lengths, len(name))
	}
}

func (x *patternIndex) allows(a Action, name []byte) bool {
	if x.names[string(name)].has(a) {
		return true
	}
	for _, n := range x.lengths {
		if n <= len(name) && x.prefixes[string(name[:n])].has(a) {
			return true
		}
	}
	return false
}

// AllowedByACL reports whether the Kafka action a is allowed on a name in the principal's tenant. kind is
// KafkaTopicObject, KafkaGroupObject or KafkaTxnObject.
func (g *Grants) AllowedByACL(a Action, kind ObjectKind, name []byte) bool {
	switch {
	case g == nil:
		return false
	case kind == KafkaTxnObject:
		return g.kafkaTxns.allows(a, name)
	case kind == KafkaTopicObject:
		return g.kafkaTopics.allows(a, name)
	default:
		return g.kafkaGroups.allows(a, name)
	}
}
