package kafkaproto

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/xdg-go/scram"

	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// DescribeUserScramCredentials and AlterUserScramCredentials, version 0 (KIP-554).
//
// They manage the users of the caller's tenant. Adding a credential creates the user if necessary.
//
// Differences from Kafka: deleting a credential closes the connections that used it or an earlier password. One
// request can change both mechanisms of a user.

var (
	errDescribeUsers = errcode.New(errcode.UnauthorizedCluster, "tenant.manage or rbac.view permission is required")
	errAlterUser     = errcode.New(errcode.UnauthorizedCluster,
		"changing a user requires a user or token with tenant.manage that holds or can grant all of its permissions")
)

func handleDescribeSCRAM(c *call) {
	users := c.req.(*kmsg.DescribeUserSCRAMCredentialsRequest).Users
	resp := c.emptyResponse().(*kmsg.DescribeUserSCRAMCredentialsResponse)
	if !c.caller().AllowedCluster(broker.ClusterDescribe) && !c.conn.identity.Load().source().Grants.MayViewACLs() {
		resp.ErrorCode, resp.ErrorMessage = c.errorFields(errDescribeUsers)
		c.reply(resp)
		return
	}
	image, tenant := c.image(), c.caller().Tenant
	if len(users) == 0 {
		for u := range c.srv.opts.Access.UsersAfter(image, tenant, "") {
			if len(u.Credentials) > 0 {
				users = append(users, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: u.Name})
			}
		}
	}
	seen := keyCounts[string]{}
	for _, u := range users {
		seen.add(u.Name)
	}
	for _, u := range users {
		r := kmsg.DescribeUserSCRAMCredentialsResponseResult{User: u.Name}
		var err error
		if seen.repeated(u.Name) {
			err = errcode.Newf(errcode.DuplicateResource, "duplicate user %.64q", u.Name)
		} else if r.CredentialInfos = credentialInfos(c.srv.opts.Access.User(image, tenant,
			u.Name)); r.CredentialInfos == nil {
			err = errcode.Newf(errcode.ResourceNotFound, "user %.64q has no SCRAM credentials", u.Name)
		}
		if !seen.markHandled(u.Name) {
			r.ErrorCode, r.ErrorMessage = c.errorFields(err)
			resp.Results = append(resp.Results, r)
		}
	}
	c.reply(resp)
}

func credentialInfos(u *metadata.User) (out []kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo) {
	for _, m := range metadata.Mechanisms {
		if list := u.CredentialsFor(m); len(list) > 0 {
			out = append(out, kmsg.DescribeUserSCRAMCredentialsResponseResultCredentialInfo{
				Mechanism: int8(m), Iterations: int32(list[0].Iterations),
			})
		}
	}
	return out
}

// userChange holds a request's changes to one user, which succeed or fail together.
type userChange struct {
	cmd        metadata.AlterCredentials
	mechanisms uint8 // bit set of the mechanisms that cmd changes
	err        error
}

// include records that the change affects m.
func (u *userChange) include(m metadata.Mechanism) {
	switch {
	case u.cmd.Name == "":
		u.err = errcode.New(errcode.UnacceptableCredential, "the user name is empty")
	case m.KeyBytes() == 0:
		u.err = errcode.New(errcode.UnsupportedSASLMechanism, "unknown SCRAM mechanism")
	case u.mechanisms&(1<<m) != 0:
		u.err = errcode.New(errcode.DuplicateResource, "a credential cannot be changed twice in one request")
	}
	u.mechanisms |= 1 << m
}

// userChanges groups the request's deletions and upsertions by user.
func (c *call) userChanges(req *kmsg.AlterUserSCRAMCredentialsRequest) (list []*userChange) {
	byName := map[string]*userChange{}
	find := func(name string, m metadata.Mechanism) *userChange {
		if byName[name] == nil {
			byName[name] = &userChange{cmd: metadata.AlterCredentials{Tenant: c.caller().Tenant, Name: name}}
			list = append(list, byName[name])
		}
		byName[name].include(m)
		return byName[name]
	}
	for _, d := range req.Deletions {
		u := find(d.Name, metadata.Mechanism(d.Mechanism))
		u.cmd.Delete = append(u.cmd.Delete, metadata.Mechanism(d.Mechanism))
	}
	for _, s := range req.Upsertions {
		m := metadata.Mechanism(s.Mechanism)
		u, factors := find(s.Name, m), scram.KeyFactors{Salt: string(s.Salt), Iters: int(s.Iterations)}
		if len(s.SaltedPassword) != m.KeyBytes() {
			u.err = cmp.Or(u.err, errcode.Newf(errcode.UnacceptableCredential, "the salted password has the wrong size"))
		}
		u.cmd.Create = true
		u.cmd.Set = append(u.cmd.Set, access.SaltedCredential(m, factors, s.SaltedPassword, c.srv.opts.Now()))
	}
	return list
}

func handleAlterSCRAM(c *call) {
	resp := c.emptyResponse().(*kmsg.AlterUserSCRAMCredentialsResponse)
	for _, u := range c.userChanges(c.req.(*kmsg.AlterUserSCRAMCredentialsRequest)) {
		r := kmsg.AlterUserSCRAMCredentialsResponseResult{User: u.cmd.Name}
		r.ErrorCode, r.ErrorMessage = c.errorFields(c.alterUser(u))
		resp.Results = append(resp.Results, r)
	}
	c.reply(resp)
}

// authorizeUser checks that id, which may be nil, may apply cmd.
func (id *Identity) authorizeUser(m *metadata.Image, cmd *metadata.AlterCredentials) error {
	source, principal := id.source(), metadata.UserPrefix+cmd.Name
	// A forwarded command can name any tenant, and MayAlterSCRAM does not check the tenant of the caller's ACLs.
	if cmd.Tenant != source.Tenant || !access.MayAlterSCRAM(m, source.Grants, cmd.Tenant, principal) {
		return errAlterUser
	}
	return nil
}

func (c *call) alterUser(u *userChange) error {
	principal := metadata.UserPrefix + u.cmd.Name
	if err := c.conn.identity.Load().authorizeUser(c.image(), &u.cmd); err != nil {
		return err
	}
	if u.err != nil {
		return u.err
	}
	if c.srv.opts.Access.RepeatsPassword(&u.cmd) {
		return nil
	}
	if err := c.srv.opts.Access.CheckChange(u.cmd); err != nil {
		return err
	}
	description := []string{principal}
	for _, m := range u.cmd.Delete {
		description = append(description, fmt.Sprint("delete ", m))
	}
	for _, s := range u.cmd.Set {
		description = append(description, fmt.Sprint("set ", s.Mechanism))
	}
	err := c.changeAccess(u.cmd, strings.Join(description, ", "))
	if errcode.Of(err) == errcode.InvalidRequest {
		return errcode.Newf(errcode.UnacceptableCredential, "%s", errcode.ClientMessage(err))
	}
	return err
}
