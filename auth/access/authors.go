package access

import (
	"encoding/json/v2"
	"net/netip"
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// A dead-letter setting and a schedule keep acting for their author, whose permissions are therefore checked again.
// The short form of an author is "KIND ADDRESS PRINCIPAL". The address, which may be empty, decides which of the ACLs
// that name a host apply. These are the kinds.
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

// parseAuthor decodes the short form.
func parseAuthor(text string) author {
	kind, rest, _ := strings.Cut(text, " ")
	address, principal, _ := strings.Cut(rest, " ")
	from, _ := netip.ParseAddr(address) // an empty address is unknown
	return author{Principal: principal, Address: from, IsUser: kind == userAuthor}
}

// authorGrants returns the current permissions of an author in the short form, or nil if it is a deleted user.
func (a *Authority) authorGrants(m *metadata.Image, tenant, text string) (principal string, _ *auth.Grants) {
	by := parseAuthor(text)
	id := unrestricted(tenant, by.Principal)
	if by.IsUser && storedUserOf(m, id) == nil {
		return by.Principal, nil
	}
	return by.Principal, a.grantsOf(m, id).From(by.Address)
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

// author is the author of a schedule, which is stored as JSON since metadata version 4. See queue/schedule/FORMAT.md.
type author struct {
	Principal string     `json:"principal"`
	Address   netip.Addr `json:"address,omitzero"`
	// IsUser means that the principal was a metadata.User with this Incarnation.
	IsUser      bool   `json:"user,omitzero"`
	Incarnation string `json:"incarnation,omitzero"`
	// HasSecret means that it authenticated with a secret, and must keep one. The secret may change.
	HasSecret bool `json:"secret,omitzero"`
	// Origin has the groups and revocations as of the authentication. It is nil in the short form.
	Origin *auth.Origin `json:"origin,omitzero"`
	// ByToken means that its token listed the permission, so only a DENY can remove that.
	ByToken bool `json:"by_token,omitzero"`
	// Exempt means that no rule or revocation applies, as to an anonymous client.
	Exempt bool `json:"exempt,omitzero"`
}

// ScheduleAuthor returns the author to store when id sets a schedule of a topic. Before metadata version 4, the result
// is empty if id may write only through a provider's groups or the token itself.
func ScheduleAuthor(m *metadata.Image, id *auth.Identity, namespace, topic string) string {
	if m.MetadataVersion() >= metadata.MetadataV4 {
		text, err := json.Marshal(authorOf(m, id))
		if err != nil {
			return "{" // a name is not UTF-8, and an unreadable author pauses the schedule
		}
		return string(text)
	}
	if !hasOnlyOwnRules(m, id) {
		var uncached Authority
		own := uncached.grantsOf(m, unrestricted(id.Tenant, id.Principal)).From(id.Address)
		if !own.AllowedTopic(auth.KafkaWrite, namespace, topic) {
			return ""
		}
	}
	return encodeAuthor(m, id)
}

// authorOf omits what changes with each token or login. A schedule outlasts those, and setting it again should cost no
// write.
func authorOf(m *metadata.Image, id *auth.Identity) author {
	if id.Origin == nil && id.Key == nil { // see Client.FullAccess
		return author{Principal: id.Principal, Exempt: true}
	}
	by := author{Principal: id.Principal, Address: id.Address.WithZone(""), Origin: new(auth.Origin)}
	if o := id.Origin; o != nil {
		by.HasSecret = o.Credential != ""
		by.Origin = &auth.Origin{
			Issuer: o.Issuer, Groups: o.Groups, GroupsClaim: o.GroupsClaim, Alias: o.Alias, Operator: o.Operator,
			RevokedAt: o.RevokedAt, IssuerRevokedAt: o.IssuerRevokedAt, AliasRevokedAt: o.AliasRevokedAt,
		}
	} else {
		by.ByToken = true
		// m may already have a revocation of this token, which must count as a later one.
		if last := m.LastRevocation(id.Tenant, id.Principal, false); last.Time() < id.Issued.Unix() {
			by.Origin.RevokedAt = last.At
		}
	}
	if u := storedUserOf(m, id); u != nil {
		by.IsUser, by.Incarnation = true, u.Incarnation
	}
	return by
}

var errUnreadableAuthor = errcode.New(errcode.UnauthorizedTopic,
	"paused, because its author cannot be read: set the schedule again to take it over")

// CheckScheduleAuthor fails while the author in text, which is a result of ScheduleAuthor, may not write to t.
func (a *Authority) CheckScheduleAuthor(m *metadata.Image, t *metadata.Topic, text string) error {
	var by author
	if !strings.HasPrefix(text, "{") {
		by = parseAuthor(text)
	} else if json.Unmarshal([]byte(text), &by) != nil {
		return errUnreadableAuthor
	}
	if problem := a.problemOf(m, t, &by); problem != "" {
		return errcode.Newf(errcode.UnauthorizedTopic, "paused, because its author %s %s set the schedule again to take "+
			"it over", by.Principal, problem)
	}
	return nil
}

// problemOf returns the part of CheckScheduleAuthor's message that has the cause, or "" if the author may write to t.
func (a *Authority) problemOf(m *metadata.Image, t *metadata.Topic, by *author) string {
	if by.Exempt {
		return ""
	}
	id := unrestricted(t.Tenant, by.Principal)
	if by.Origin != nil {
		id.Origin, by.Origin.Unrestricted = by.Origin, true
	}
	user := a.userOf(m, id)
	switch stored := storedUserOf(m, id); {
	case by.IsUser && (stored == nil || stored.Incarnation != by.Incarnation):
		// The ACLs for all users would still allow a deleted user, and a new user of its name is someone else.
		return "was deleted:"
	case by.HasSecret && (user == nil || len(user.Credentials) == 0):
		return "no longer has a secret:" // that is how Kafka's tools remove a user
	case by.Origin != nil && originWasRevoked(m, user, id):
		// The short form is not checked, because it does not show which revocations preceded it.
		return "was revoked:"
	}
	g := a.grantsOf(m, id).From(by.Address)
	mayWrite := g.AllowedTopic(auth.KafkaWrite, t.Namespace, t.Name)
	if by.ByToken {
		mayWrite = !g.DeniedTopic(auth.KafkaWrite, t.Namespace, t.Name)
	}
	if !mayWrite {
		return "may no longer write to " + t.FullName() + ": allow that again, or"
	}
	return ""
}
