package auth

import (
	"strings"

	"github.com/felixlog/felix/internal/ids"
)

// The functions in this file describe ACLs to people. No authorization decision depends on them.

// ACLs returns the ACLs that apply to the holder at its address, without their hosts. It may contain duplicates.
func (g *Grants) ACLs() (rules []Rule) {
	if g == nil {
		return nil
	}
	for _, indexes := range [][]aclIndex{g.allow, g.deny} {
		for _, x := range indexes {
			for i := range x {
				if r := x[i].rule(g.tenant); x[i].appliesTo(r.Action, g.from) {
					rules = append(rules, r)
				}
			}
		}
	}
	return rules
}

// rule returns the rule from which e was compiled, without its host.
func (e *aclEntry) rule(tenant string) Rule {
	r := Rule{Deny: e.deny}
	r.Object = Object{Kind: e.kind, Tenant: tenant, Leaf: e.name, Prefix: e.prefix}
	for r.Action = KafkaRead; r.Action < KafkaAll && r.operations() != e.operations; {
		r.Action++
	}
	return r
}

// OverriddenBy returns the denials among rules that take something away from p. wholly reports that one of them applies
// to every host, and leaves nothing of p. It ignores the permissions that Expand adds for p.
func (p Permission) OverriddenBy(rules []Rule) (denials []Rule, wholly bool) {
	uses := p.kafkaUses()
	for _, r := range rules {
		if !r.Deny || r.Object.Tenant != p.Object.Tenant {
			continue
		}
		overrides, denied := false, r.operations()
		for _, u := range uses {
			if denied&(u.essential|u.others) != 0 && u.overlaps(r.Object) {
				overrides = true
				endsUse := u.essential != 0 && denied&u.essential == u.essential
				wholly = wholly || endsUse && r.Host == "" && u.within(r.Object)
			}
		}
		if overrides {
			denials = append(denials, r)
		}
	}
	return denials, wholly
}

// kafkaUse is a set of Kafka resources and the operations on them that a permission depends on.
type kafkaUse struct {
	kind   ObjectKind
	name   string
	prefix bool
	// inDefaultNamespace excludes the topics whose names have a namespace.
	inDefaultNamespace bool
	essential          actionSet // a denial of all of these leaves nothing of the permission
	others             actionSet
}

func (u kafkaUse) overlaps(o Object) bool {
	if _, _, inOtherNamespace := ids.CutNamespace(o.Leaf + "x"); inOtherNamespace && u.inDefaultNamespace {
		return false // the suffix makes a prefix such as "shop." count too
	}
	return u.within(o) || u.kind == o.Kind && u.prefix && strings.HasPrefix(o.Leaf, u.name)
}

func (u kafkaUse) within(o Object) bool {
	if o.Prefix {
		return u.kind == o.Kind && strings.HasPrefix(u.name, o.Leaf)
	}
	return u.kind == o.Kind && !u.prefix && u.name == o.Leaf
}

func (p Permission) kafkaUses() []kafkaUse {
	o := p.Object
	topic := kafkaUse{kind: KafkaTopicObject, prefix: o.Name == Any}
	if o.Namespace != Any {
		topic.name = string(appendTopicName(nil, o.Namespace, strings.TrimSuffix(o.Name, Any)))
		topic.inDefaultNamespace = o.Namespace == ids.DefaultNamespace && topic.prefix
	}
	for op, implying := range streamActions {
		for _, a := range implying {
			if a == p.Action {
				topic.others |= 1 << op
			}
		}
	}
	switch {
	case o.IsKafka():
		own := Rule{Permission: p, Deny: true}.operations()
		return []kafkaUse{{kind: o.Kind, name: o.Leaf, prefix: o.Prefix, essential: own}}
	case p.Action == StreamPublish:
		topic.essential = 1 << KafkaWrite
	case p.Action == StreamSubscribe:
		topic.essential = 1 << KafkaRead
	case p.Action == StreamManage:
		topic.essential = topic.others
	case p.Action == GroupConsume || p.Action == GroupManage:
		topic.essential = 1 << KafkaRead
		group := kafkaUse{kind: KafkaGroupObject, prefix: true, essential: 1 << KafkaRead}
		if o.Kind == GroupObject && o.Leaf != Any {
			group.name, group.prefix = o.Leaf, false
		}
		if p.Action == GroupManage {
			group.others = 1 << KafkaDelete
		}
		return []kafkaUse{topic, group}
	case p.Action == TenantManage:
		var uses []kafkaUse
		for _, kind := range []ObjectKind{KafkaGroupObject, KafkaTxnObject, KafkaClusterObject} {
			uses = append(uses, kafkaUse{kind: kind, prefix: true, others: ^actionSet(0)})
		}
		return uses
	default:
		return nil
	}
	return []kafkaUse{topic}
}
