package kafka

import (
	"fmt"
	"maps"
	"math"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"unicode"
)

// Access is what one cluster allows its clients.
type Access struct {
	ACLs   []ACL
	Quotas []ClientQuota
	// Users holds the names of the users that have a password.
	Users []string
	// Topics holds the names of the topics that are not internal.
	Topics []string
	// MatchesHostBlocks is the result of Client.MatchesHostBlocks.
	MatchesHostBlocks bool
	// NamesSubjects is set if the user of a client certificate is its whole subject, and not its common name.
	NamesSubjects bool
}

// AccessCopy is the plan for copying the ACLs and client quotas of a source to a Felix tenant. It removes nothing from
// the target.
type AccessCopy struct {
	Add      []ACL `json:"add"`
	Existing int   `json:"existing"` // ACLs of the source that the target has already
	// Skipped lists the ALLOW rules and quotas that have no meaning in the target.
	Skipped []Skipped `json:"skipped"`
	// Blockers lists the DENY rules that cannot be copied. If there is one, no ACL may be copied.
	Blockers []Skipped `json:"blockers"`
	// TargetOnly lists the target's ACLs that the source lacks. They stay.
	TargetOnly []ACL         `json:"target_only"`
	Quotas     []ClientQuota `json:"quotas"` // the limits to set
	// NeedPassword and HavePassword divide the source's users by whether they have a password in the target.
	NeedPassword []string `json:"need_password"`
	HavePassword []string `json:"have_password"`
	// UsersWithoutACL and TopicsWithoutACL may depend on access that the source grants without an ACL.
	UsersWithoutACL  []string `json:"users_without_acl"`
	TopicsWithoutACL []string `json:"topics_without_acl"`
	Warnings         []string `json:"warnings"`
}

// Skipped is a rule or quota that is not copied.
type Skipped struct {
	Item   string `json:"item"`
	Reason string `json:"reason"`
}

// anonymous is Kafka's principal for a client that has not authenticated.
const anonymous = UserPrefix + "ANONYMOUS"

// subjectSyntax matches the start of a distinguished name (RFC 2253).
var subjectSyntax = regexp.MustCompile(`^(CN|C|L|ST|O|OU|STREET|DC|UID|[0-9]+(\.[0-9]+)+)=`)

// IsCertificateSubject reports whether the name of a user is a distinguished name.
func IsCertificateSubject(name string) bool { return subjectSyntax.MatchString(name) }

// IsUserName reports whether a principal of the type User can match a client if it has this name.
func IsUserName(name string) bool {
	if strings.ContainsFunc(name, unicode.IsControl) {
		return false
	}
	return name == Wildcard || IsCertificateSubject(name) || !strings.ContainsAny(name, `/\:*`)
}

// PlanAccessCopy returns the changes that give target the access rules of source, without allowing more than source
// does.
func PlanAccessCopy(source, target *Access) *AccessCopy {
	p := &AccessCopy{}
	onlyInTarget, users := map[ACL]bool{}, map[string]bool{}
	for _, a := range target.ACLs {
		onlyInTarget[a] = true
	}
	var allowsEveryone, allowsBrokerConfigs bool
	for _, a := range source.ACLs {
		existing := onlyInTarget[a]
		delete(onlyInTarget, a)
		// A permission that is not known could be a kind of denial.
		if a.Permission != Allow {
			if reason := denialObstacle(a, target); reason != "" {
				p.Blockers = append(p.Blockers, Skipped{a.String(), reason})
				continue
			}
		} else if reason := allowanceObstacle(a, source, target); reason != "" && !existing {
			p.Skipped = append(p.Skipped, Skipped{a.String(), reason})
			continue
		} else if name, isUser := strings.CutPrefix(a.Principal, UserPrefix); isUser {
			users[name] = true
		}
		if existing {
			p.Existing++
			continue
		}
		p.Add = append(p.Add, a)
		if a.Permission == Allow {
			allowsEveryone = allowsEveryone || a.Principal == AllUsers
			allowsBrokerConfigs = allowsBrokerConfigs ||
				a.ResourceType == ClusterResource && slices.Contains([]string{"all", "alter_configs"}, a.Operation)
		}
	}
	p.TargetOnly = SortACLs(slices.Collect(maps.Keys(onlyInTarget)))
	if allowsEveryone {
		p.Warnings = append(p.Warnings,
			"an ALLOW for "+AllUsers+" also applies to the users of this tenant that the source does not have")
	}
	if allowsBrokerConfigs {
		p.Warnings = append(p.Warnings,
			"no ACL allows changing broker configs here: that requires the permission node.manage")
	}
	for _, name := range source.Users {
		users[name] = true
	}
	p.planUsers(users, target)
	p.findMissingACLs(source)
	p.planQuotas(source.Quotas, target.Quotas)
	return p
}

// principalObstacle returns why no client of target can be the principal, or "".
func principalObstacle(principal string, target *Access) string {
	name, isUser := strings.CutPrefix(principal, UserPrefix)
	switch {
	case !isUser:
		// Felix's own type Subject names a role or group, which may have other members in the target.
		return "only principals of the type User can be copied"
	case IsCertificateSubject(name) && !target.NamesSubjects:
		return "this cluster names a certificate's user by its common name: set kafka.certificate_user to dn"
	case !IsUserName(name):
		return `the name of a user cannot contain / \ : * or a control character`
	}
	return ""
}

// denialObstacle returns why a DENY would not stop the same clients in target, or "". One that has no effect is copied.
func denialObstacle(a ACL, target *Access) string {
	if e := a.creation(); e.PermissionType == 0 || e.Operation == 0 || e.ResourceType == 0 || e.ResourcePatternType == 0 {
		return "Felix does not have this kind of rule"
	}
	if _, err := netip.ParsePrefix(a.Host); err != nil && strings.Contains(a.Host, "/") {
		return "the host is not a valid CIDR block"
	}
	return principalObstacle(a.Principal, target)
}

// allowanceObstacle returns why an ALLOW would have no effect in target, or more than in source, or "".
func allowanceObstacle(a ACL, source, target *Access) string {
	if reason := denialObstacle(a, target); reason != "" {
		return reason
	}
	addr, addrErr := netip.ParseAddr(a.Host)
	_, blockErr := netip.ParsePrefix(a.Host)
	switch {
	case a.Principal == anonymous:
		return "ACLs do not apply to anonymous clients"
	case a.ResourceType == "delegation_token" || a.ResourceType == "user" || strings.HasSuffix(a.Operation, "_tokens"):
		return "Felix has no delegation tokens"
	case a.Operation == "cluster_action":
		return "Felix's nodes do not use the Kafka protocol among themselves"
	case a.Operation == "two_phase_commit":
		return "Felix has no two-phase commit for clients"
	case a.Host == Wildcard, addrErr == nil && a.Host == javaSpelling(addr), blockErr == nil && source.MatchesHostBlocks:
		return ""
	}
	// Felix compares addresses, so it would match clients that the source does not.
	return "the source matches no client with this host; if it should, use felixctl acl add"
}

// javaSpelling returns an address as InetAddress.getHostAddress does. Kafka compares that text with the host of an ACL.
func javaSpelling(addr netip.Addr) string {
	if addr = addr.Unmap(); addr.Is4() {
		return addr.String()
	}
	var groups []string
	for pair := range slices.Chunk(addr.AsSlice(), 2) {
		groups = append(groups, fmt.Sprintf("%x", int(pair[0])<<8|int(pair[1])))
	}
	return strings.Join(groups, ":")
}

func (p *AccessCopy) planUsers(users map[string]bool, target *Access) {
	for _, name := range slices.Sorted(maps.Keys(users)) {
		switch {
		case name == Wildcard || IsCertificateSubject(name):
		case slices.Contains(target.Users, name):
			p.HavePassword = append(p.HavePassword, name)
		default:
			p.NeedPassword = append(p.NeedPassword, name)
		}
	}
}

// findMissingACLs lists the source's topics that no rule matches, and its users that no ALLOW names.
func (p *AccessCopy) findMissingACLs(source *Access) {
	allowed, literals, prefixes := map[string]bool{}, map[string]bool{}, map[string]bool{}
	for _, a := range source.ACLs {
		allowed[a.Principal] = allowed[a.Principal] || a.Permission == Allow
		// In Kafka, a DENY also ends the effect of allow.everyone.if.no.acl.found on a topic.
		if a.ResourceType == TopicResource && a.PatternType == Prefixed {
			prefixes[a.ResourceName] = true
		} else if a.ResourceType == TopicResource {
			literals[a.ResourceName] = true
		}
	}
	for _, topic := range source.Topics {
		matched := literals[Wildcard] || literals[topic]
		for i := range len(topic) {
			matched = matched || prefixes[topic[:i+1]]
		}
		if !matched {
			p.TopicsWithoutACL = append(p.TopicsWithoutACL, topic)
		}
	}
	// An ALLOW for everyone does not help the users of a topic that has no rule.
	coversAll := allowed[AllUsers] && len(p.TopicsWithoutACL) == 0
	for _, name := range source.Users {
		if !coversAll && !allowed[UserPrefix+name] {
			p.UsersWithoutACL = append(p.UsersWithoutACL, name)
		}
	}
	p.warnOfMissingACLs("no ACL that allows these users by name", p.UsersWithoutACL)
	p.warnOfMissingACLs("no ACL for these topics", p.TopicsWithoutACL)
	p.warnOfMissingACLs("no ACL on any group for these readers", readersWithoutGroup(source.ACLs))
}

// readersWithoutGroup returns the principals that may read a topic, but that no rule allows to use a group.
func readersWithoutGroup(acls []ACL) (readers []string) {
	hasGroup := map[string]bool{}
	for _, a := range acls {
		switch {
		case a.Permission != Allow:
		case a.ResourceType == GroupResource:
			hasGroup[a.Principal] = true
		case a.ResourceType == TopicResource && (a.Operation == "read" || a.Operation == "all"):
			readers = append(readers, a.Principal)
		}
	}
	slices.Sort(readers)
	return slices.DeleteFunc(slices.Compact(readers), func(name string) bool {
		return hasGroup[name] || hasGroup[AllUsers]
	})
}

const maxNamesInWarning = 20

func (p *AccessCopy) warnOfMissingACLs(missing string, names []string) {
	if len(names) == 0 {
		return
	}
	list := strings.Join(names[:min(len(names), maxNamesInWarning)], ", ")
	if more := len(names) - maxNamesInWarning; more > 0 {
		list += fmt.Sprintf(" and %d more", more)
	}
	p.Warnings = append(p.Warnings, fmt.Sprintf("the source has %s: %s; access without an ACL, as through "+
		"allow.everyone.if.no.acl.found, is denied here: allow it with felixctl acl add", missing, list))
}

func (p *AccessCopy) planQuotas(source, target []ClientQuota) {
	existing := map[string]map[string]float64{}
	for _, q := range target {
		existing[q.Entity.String()] = q.Limits
	}
	for _, q := range source {
		entity, limits := q.Entity.String(), map[string]float64{}
		supported := true
		for kind, name := range q.Entity {
			supported = supported && (kind == UserEntity || kind == ClientEntity) && (name == nil || *name != "")
		}
		for _, key := range slices.Sorted(maps.Keys(q.Limits)) {
			item := fmt.Sprintf("quota %s=%s of %s", key, FormatQuota(q.Limits[key]), entity)
			// Felix stores positive integers, and 2^62 is as good as unlimited.
			switch value := min(max(math.Floor(q.Limits[key]), 1), 1<<62); {
			case !supported:
				p.Skipped = append(p.Skipped, Skipped{item, "Felix has quotas only for named or default users and client IDs"})
			case key != ProducerByteRate && key != ConsumerByteRate:
				p.Skipped = append(p.Skipped, Skipped{item, "Felix has only quotas for the byte rates of producers and consumers"})
			case existing[entity][key] != value:
				limits[key] = value
				if old, isSet := existing[entity][key]; isSet {
					p.Warnings = append(p.Warnings, fmt.Sprintf("the %s replaces this cluster's value %s", item, FormatQuota(old)))
				}
			}
		}
		if len(limits) > 0 {
			p.Quotas = append(p.Quotas, ClientQuota{q.Entity, limits})
		}
	}
}
