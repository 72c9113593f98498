package access

import (
	"net/netip"
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// A dead-letter setting and a schedule keep acting for their author, whose permissions are therefore checked again.
// The author is stored as "KIND ADDRESS PRINCIPAL". The address, which may be empty, decides which of the ACLs that
// name a host apply. These are the kinds.
const (
	userAuthor  = "user"  // a metadata.User, which can be deleted
	otherAuthor = "other" // known only from a certificate or a token
)

func encodeAuthor(m *metadata.Image, id *auth.Identity) string {
	kind, address := otherAuthor, ""
	if storedUserOf(m, id) != nil {
		kind = userAuthor
	}
	if id.Address.IsValid() {
		address = id.Address.WithZone("").String()
	}
	return kind + " " + address + " " + id.Principal
}

// authorGrants returns the current permissions of a stored author, or nil if it is a user that was deleted.
func (a *Authority) authorGrants(m *metadata.Image, tenant, author string) (principal string, _ *auth.Grants) {
	kind, rest, _ := strings.Cut(author, " ")
	address, principal, _ := strings.Cut(rest, " ")
	id := unrestricted(tenant, principal)
	if kind == userAuthor && storedUserOf(m, id) == nil {
		return principal, nil
	}
	from, _ := netip.ParseAddr(address) // an empty address is unknown
	return principal, a.grantsOf(m, id).From(from)
}

// hasOnlyOwnRules reports whether none of id's permissions can come from a provider's groups or from the token itself.
func hasOnlyOwnRules(m *metadata.Image, id *auth.Identity) bool {
	o := id.Origin
	return o != nil && len(GroupsWithRules(m, id.Tenant, o.Issuer, o.Groups)) == 0
}

// unrestricted returns an identity that has all permissions of a principal and its roles.
func unrestricted(tenant, principal string) *auth.Identity {
	return &auth.Identity{Tenant: tenant, Principal: principal, Origin: &auth.Origin{Unrestricted: true}}
}

// ScheduleAuthor returns the author to store when id sets a schedule of a topic. The result is empty if id's permission
// to write cannot be checked later, because it comes from a provider's groups or from the token itself.
func ScheduleAuthor(m *metadata.Image, id *auth.Identity, namespace, topic string) string {
	if !hasOnlyOwnRules(m, id) {
		var uncached Authority
		own := uncached.grantsOf(m, unrestricted(id.Tenant, id.Principal)).From(id.Address)
		if !own.AllowedTopic(auth.KafkaWrite, namespace, topic) {
			return ""
		}
	}
	return encodeAuthor(m, id)
}

// CheckScheduleAuthor fails while author, which is a result of ScheduleAuthor, may not write to t.
func (a *Authority) CheckScheduleAuthor(m *metadata.Image, t *metadata.Topic, author string) error {
	switch principal, g := a.authorGrants(m, t.Tenant, author); {
	case g == nil:
		// The deletion has removed the rules that show whether the user could still write. If it could, the schedule
		// stops naming it; see KeepsSchedule.
		return errcode.Newf(errcode.UnauthorizedTopic, "paused, because its author %s was deleted: "+
			"take the schedule over by setting it as another user", principal)
	case !g.AllowedTopic(auth.KafkaWrite, t.Namespace, t.Name):
		return errcode.Newf(errcode.UnauthorizedTopic, "paused, because its author %s may no longer write to %s: "+
			"grant that again, or take the schedule over by setting it as another user", principal, t.FullName())
	}
	return nil
}

// KeepsSchedule reports whether author is the given user, and could write to t in the metadata before the user's
// deletion. Such a schedule must continue, so that nightly jobs do not stop when someone leaves.
func (a *Authority) KeepsSchedule(before *metadata.Image, user string, t *metadata.Topic, author string) bool {
	principal, g := a.authorGrants(before, t.Tenant, author)
	return strings.TrimPrefix(principal, metadata.UserPrefix) == user &&
		g != nil && g.AllowedTopic(auth.KafkaWrite, t.Namespace, t.Name)
}
