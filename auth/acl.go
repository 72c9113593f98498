package auth

import (
	"cmp"
	"net/netip"
	"slices"
	"sort"
	"strings"
	"sync/atomic"
	"unicode"
	"unicode/utf8"

	"github.com/felixlog/felix/internal/errcode"
)

// AllUsers is the subject of the Kafka ACLs that apply to every principal of a tenant.
const AllUsers = "user:*"

// Rule is the content of a policy. A rule on a Kafka object is an ACL, and only an ACL can deny or name a host.
type Rule struct {
	Permission
	Deny bool
	// Host is an IP address or a CIDR block, or "" for all hosts. As in Kafka, any other text matches no client.
	Host string
}

const (
	denyPrefix    = "deny "
	hostSeparator = " from "
	maxHostLength = 255
)

// IsPermission reports whether r allows its action unconditionally, so that a token can carry it.
func (r Rule) IsPermission() bool { return !r.Deny && r.Host == "" }

// ActionText returns the action of r's policy, which has the form "[deny ]ACTION[ from HOST]".
func (r Rule) ActionText() string {
	s := r.Action.String()
	if r.Deny {
		s = denyPrefix + s
	}
	if r.Host != "" {
		s += hostSeparator + r.Host
	}
	return s
}

// ParseRule parses the action and object of a policy. The syntax is canonical. Errors have kind InvalidRequest.
func ParseRule(action, object string) (r Rule, err error) {
	name, host, hasHost := strings.Cut(action, hostSeparator)
	name, r.Deny = strings.CutPrefix(name, denyPrefix)
	r.Host = host
	if _, err = ParseAction(name); err == nil {
		r.Permission, err = ParsePermission(name + ":" + object)
	}
	printable := utf8.ValidString(host) && !strings.ContainsFunc(host, unicode.IsControl)
	switch {
	case err != nil:
	case hasHost && (host == "" || host == Any || len(host) > maxHostLength || !printable):
		err = errcode.Newf(errcode.InvalidRequest, "host %q is not an IP address or a CIDR block", truncate(host))
	case strings.Contains(host, "/") && !parseHost(host).IsValid():
		err = errcode.Newf(errcode.InvalidRequest, "host %q is not a valid CIDR block", truncate(host))
	case !r.IsPermission() && !r.Object.IsKafka():
		err = errcode.New(errcode.InvalidRequest, "only the kafka.* actions can be denied or limited to a host")
	}
	return r, err
}

// parseHost returns the addresses that host matches. The zero Prefix contains none.
func parseHost(host string) netip.Prefix {
	if addr, err := netip.ParseAddr(host); err == nil {
		return netip.PrefixFrom(addr.Unmap(), addr.Unmap().BitLen())
	}
	block, _ := netip.ParsePrefix(host)
	return block
}

// operations returns the Kafka operations that r applies to. As in Kafka, only an ALLOW implies other operations.
func (r Rule) operations() actionSet {
	switch a := r.Action; {
	case a == KafkaAll:
		return 1<<(KafkaAll+1) - 1<<KafkaRead
	case r.Deny:
		return 1 << a
	case a == KafkaRead || a == KafkaWrite || a == KafkaDelete || a == KafkaAlter:
		return 1<<a | 1<<KafkaDescribe
	case a == KafkaAlterConfigs:
		return 1<<a | 1<<KafkaDescribeConfigs
	default:
		return 1 << a
	}
}

// aclEntry is a compiled ACL.
type aclEntry struct {
	name         string
	hosts        *netip.Prefix // nil for all hosts
	operations   actionSet
	parent       int32 // index of the last earlier entry whose name is a prefix of this one's, or -1
	kind         ObjectKind
	prefix, deny bool
}

func (e *aclEntry) appliesTo(op Action, from netip.Addr) bool {
	// Fail closed: a client whose address is unknown could be on any host that is denied.
	return e.operations.has(op) && (e.hosts == nil || e.hosts.Contains(from) || e.deny && !from.IsValid())
}

// aclIndex is a list of ACLs, sorted by kind and name. Every prefix of a name sorts before it, and is also a prefix of
// all names in between. A lookup is therefore one binary search, followed by a walk along the parent links.
type aclIndex []aclEntry

func (x aclIndex) link() {
	slices.SortFunc(x, func(a, b aclEntry) int { return cmp.Or(cmp.Compare(a.kind, b.kind), cmp.Compare(a.name, b.name)) })
	for i := range x {
		p := int32(i - 1)
		for p >= 0 && (x[p].kind != x[i].kind || !strings.HasPrefix(x[i].name, x[p].name)) {
			p = x[p].parent
		}
		x[i].parent = p
	}
}

// contains reports whether f returns true for an entry whose pattern matches the resource.
func (x aclIndex) contains(kind ObjectKind, name []byte, f func(*aclEntry) bool) bool {
	end := sort.Search(len(x), func(i int) bool {
		return x[i].kind > kind || x[i].kind == kind && x[i].name > string(name)
	})
	for i := int32(end - 1); i >= 0 && x[i].kind == kind; i = x[i].parent {
		e, n := &x[i], len(x[i].name)
		if (n == len(name) || e.prefix && n < len(name)) && e.name == string(name[:n]) && f(e) {
			return true
		}
	}
	return false
}

// matches reports whether an ACL in one of the indexes applies to op on a resource.
func (g *Grants) matches(indexes []aclIndex, op Action, kind ObjectKind, name []byte) bool {
	for _, x := range indexes {
		if x.contains(kind, name, func(e *aclEntry) bool { return e.appliesTo(op, g.from) }) {
			return true
		}
	}
	return false
}

// ACLs is a compiled, immutable set of ACLs that several Grants can share.
type ACLs struct {
	allow, deny aclIndex
	namesHosts  bool
	openRule
}

// openRule is Kafka's allow.everyone.if.no.acl.found. It is zero outside the development container.
type openRule struct {
	closed aclIndex // the ACLs of all principals; on their resources, whatever no ACL allows is denied
	open   bool     // everything is allowed on the other resources
}

// OpenExcept returns s with the rule that a resource is open to everyone unless one of all names it. all must have the
// rules of every principal of the tenant.
func (s ACLs) OpenExcept(tenant string, all []Rule) ACLs {
	named := NewACLs(tenant, all)
	s.closed, s.open = slices.Concat(named.allow, named.deny), true
	s.closed.link()
	return s
}

// OnlyACLsNote explains why a rule that is not an ACL would have no effect beside OpenPermissions.
const OnlyACLsNote = "this container allows everyone, so only ACLs have an effect: use felixctl acl add, or remove " +
	"KAFKA_ALLOW_EVERYONE_IF_NO_ACL_FOUND"

// OpenPermissions returns the permissions that accompany ACLs.OpenExcept: the use of all streams, caches and schemas.
// Unlike an administrator's, they include no way around a denial, such as a backup or another user's secret.
func OpenPermissions(tenant string) []Permission {
	subjects := Object{Kind: SubjectObject, Tenant: tenant, Prefix: true}
	return []Permission{
		{NamespaceManage, Object{Kind: NamespaceObject, Tenant: tenant, Namespace: Any}},
		{SchemaRead, subjects},
		{SchemaWrite, subjects},
		{SchemaManage, subjects},
	}
}

// OpenByDefault reports whether the holder may use every Kafka resource that has no ACL.
func (g *Grants) OpenByDefault() bool { return g != nil && g.open }

// denies reports whether an ACL denies op on a resource, or has closed the resource to the holder.
func (g *Grants) denies(op Action, kind ObjectKind, name []byte) bool {
	return g.matches(g.deny, op, kind, name) || g.isClosed(kind, name) && !g.matches(g.allow, op, kind, name)
}

func (g *Grants) isClosed(kind ObjectKind, name []byte) bool {
	return g.closed.contains(kind, name, func(*aclEntry) bool { return true })
}

// NewACLs compiles those rules that are ACLs of tenant.
func NewACLs(tenant string, rules []Rule) (s ACLs) {
	for _, r := range rules {
		o := r.Object
		if !o.IsKafka() || o.Tenant != tenant {
			continue
		}
		e := aclEntry{kind: o.Kind, name: o.Leaf, prefix: o.Prefix, deny: r.Deny, operations: r.operations()}
		if r.Host != "" {
			e.hosts, s.namesHosts = new(parseHost(r.Host)), true
		}
		if r.Deny {
			s.deny = append(s.deny, e)
		} else {
			s.allow = append(s.allow, e)
		}
	}
	s.allow.link()
	s.deny.link()
	return s
}

// Denials returns the ACLs of s that deny.
func (s ACLs) Denials() ACLs {
	s.allow, s.open = nil, false
	return s
}

func (g *Grants) addACLs(s ACLs) {
	if len(s.allow) > 0 {
		g.allow = append(slices.Clip(g.allow), s.allow)
	}
	if len(s.deny) > 0 {
		g.deny = append(slices.Clip(g.deny), s.deny)
	}
	if s.open || len(s.closed) > 0 {
		g.openRule = s.openRule
	}
	g.namesHosts = g.namesHosts || s.namesHosts
}

// WithACLs returns a copy of g that also applies the stored ACLs, which a token does not carry.
func (g *Grants) WithACLs(acls ...ACLs) *Grants {
	out := *g
	for _, s := range acls {
		out.addACLs(s)
	}
	return &out
}

// WithNote returns a copy of g with an explanation of denials that the principal would not expect.
func (g *Grants) WithNote(note string) *Grants {
	out := *g
	out.note = note
	return &out
}

// Note returns the argument of WithNote, or "". The principal may see it.
func (g *Grants) Note() string {
	if g == nil {
		return ""
	}
	return g.note
}

// HasACLs reports whether any ACL allows something, including those that Permissions does not list.
func (g *Grants) HasACLs() bool { return g != nil && len(g.allow) > 0 }

// From returns the grants of a client at addr. Without an address, every denial that names a host applies, and no
// other ACL that names one does.
func (g *Grants) From(addr netip.Addr) *Grants {
	if g == nil || !g.namesHosts {
		return g
	}
	out := *g
	out.from = addr.Unmap().WithZone("")
	return &out
}

// From returns the identity of a client at addr. Its Current method keeps the address.
func (i *Identity) From(addr netip.Addr) *Identity {
	return (&addressSession{addr: addr}).bind(i)
}

// addressSession implements Session for Identity.From.
type addressSession struct {
	addr netip.Addr
	last atomic.Pointer[boundIdentity]
}

type boundIdentity struct {
	Identity
	source *Identity
}

func (s *addressSession) bind(source *Identity) *Identity {
	b := &boundIdentity{*source, source}
	b.Address, b.Grants, b.Session = s.addr, source.Grants.From(s.addr), s
	s.last.Store(b) // if a concurrent call stores an older source, the next call of Current replaces it
	return &b.Identity
}

// Current implements Session.
func (s *addressSession) Current() (*Identity, error) {
	last := s.last.Load()
	switch source, err := last.source.Current(); {
	case err != nil:
		return nil, err
	case source != last.source:
		return s.bind(source), nil
	}
	return &last.Identity, nil
}
