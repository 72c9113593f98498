package controller

import (
	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/metadata"
)

// addIdentities adds the changed users, logins and revocations to d.
func addIdentities(d *metadatapb.Delta, put, removed *metadata.Resources) {
	d.Users, d.RemovedUsers = convert(put.Users, encodeUser), convert(removed.Users, encodeUser)
	d.Logins, d.RemovedLogins = convert(put.Logins, encodeLogin), convert(removed.Logins, encodeLogin)
	d.Revocations = convert(put.Revocations, encodeRevocation)
	d.RemovedRevocations = convert(removed.Revocations, encodeRevocation)
}

func (a *deltaApplier) updateIdentities(d *metadatapb.Delta) {
	for _, u := range d.RemovedUsers {
		a.b.DeleteUser(a.user(u))
	}
	for _, u := range d.Users {
		a.b.PutUser(a.user(u))
	}
	for _, l := range d.RemovedLogins {
		a.b.DeleteLogin(decodeLogin(l))
	}
	for _, l := range d.Logins {
		a.b.PutLogin(decodeLogin(l))
	}
	for _, r := range d.RemovedRevocations {
		a.b.DeleteRevocation(decodeRevocation(r))
	}
	for _, r := range d.Revocations {
		if !isShelfRevocation(r) {
			a.b.PutRevocation(decodeRevocation(r))
		}
	}
}

func encodeUser(u *metadata.User) *metadatapb.User {
	return &metadatapb.User{
		Tenant: u.Tenant, Name: u.Name, Credentials: convert(u.Credentials, encodeCredential), Owner: u.Owner,
		SessionEpoch: u.SessionEpoch, Retained: u.Retained, Incarnation: u.Incarnation,
	}
}

func (a *deltaApplier) user(u *metadatapb.User) *metadata.User {
	return &metadata.User{
		Tenant: u.Tenant, Name: u.Name, Credentials: convert(u.Credentials, a.credential), Owner: u.Owner,
		SessionEpoch: u.SessionEpoch, Retained: u.Retained, Incarnation: u.Incarnation,
	}
}

func encodeCredential(c metadata.Credential) *metadatapb.Credential {
	return &metadatapb.Credential{
		Id: c.ID, Mechanism: uint32(c.Mechanism), Salt: c.Salt, Iterations: int32(c.Iterations),
		StoredKey: c.StoredKey, ServerKey: c.ServerKey, Created: c.Created,
	}
}

func (a *deltaApplier) credential(c *metadatapb.Credential) metadata.Credential {
	return metadata.Credential{
		ID: c.Id, Mechanism: decodeEnum(a, c.Mechanism, metadata.ScramSHA512), Salt: c.Salt,
		Iterations: int(c.Iterations), StoredKey: c.StoredKey, ServerKey: c.ServerKey, Created: c.Created,
	}
}

func encodeLogin(l *metadata.Login) *metadatapb.Login {
	return &metadatapb.Login{
		Tenant: l.Tenant, Principal: l.Principal, Id: l.ID, Issuer: l.Issuer, Groups: l.Groups,
		Request: l.Request, Digest: l.Digest, Expires: l.Expires, Owner: l.Owner, HasPublicId: l.HasPublicID,
	}
}

func decodeLogin(l *metadatapb.Login) *metadata.Login {
	return &metadata.Login{
		Tenant: l.Tenant, Principal: l.Principal, ID: l.Id, Issuer: l.Issuer, Groups: l.Groups,
		Request: l.Request, Digest: l.Digest, Expires: l.Expires, Owner: l.Owner, HasPublicID: l.HasPublicId,
	}
}

func encodeRevocation(r *metadata.Revocation) *metadatapb.Revocation {
	return &metadatapb.Revocation{
		Tenant: r.Tenant, Principal: r.Principal, At: r.At, Owner: r.Owner, Lead: r.Lead,
		SparesOperators: r.SparesOperators, OperatorsAt: r.Operators.At, OperatorsLead: r.Operators.Lead,
	}
}

func decodeRevocation(r *metadatapb.Revocation) *metadata.Revocation {
	return &metadata.Revocation{
		Tenant: r.Tenant, Principal: r.Principal, At: r.At, Owner: r.Owner, Lead: r.Lead,
		SparesOperators: r.SparesOperators, Operators: metadata.RevocationStamp{At: r.OperatorsAt, Lead: r.OperatorsLead},
	}
}

func encodeIssuer(i metadata.Issuer) *metadatapb.Issuer {
	return &metadatapb.Issuer{
		Url: i.URL, Audiences: i.Audiences, DiscoveryUrl: i.DiscoveryURL, KeysUrl: i.KeysURL,
		SubjectClaim: i.SubjectClaim, GroupsClaim: i.GroupsClaim, UserClaim: i.UserClaim, AudienceClaim: i.AudienceClaim,
		GroupsOptional: i.GroupsOptional,
	}
}

func decodeIssuer(i *metadatapb.Issuer) metadata.Issuer {
	return metadata.Issuer{
		URL: i.Url, Audiences: i.Audiences, DiscoveryURL: i.DiscoveryUrl, KeysURL: i.KeysUrl,
		SubjectClaim: i.SubjectClaim, GroupsClaim: i.GroupsClaim, UserClaim: i.UserClaim, AudienceClaim: i.AudienceClaim,
		GroupsOptional: i.GroupsOptional,
	}
}
