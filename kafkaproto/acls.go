package kafkaproto

import (
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// DescribeAcls, CreateAcls and DeleteAcls, versions 0 to 3.
//
//	1  pattern types; version 0 creates and matches only literal names
//	2  flexible
//	3  the resource type of users (delegation tokens)
//
// Each ACL is one RBAC policy of the caller's tenant; see docs/reference/security.md. Anonymous connections are not
// subject to policies, so they get SECURITY_DISABLED, as from Kafka without an authorizer.

var (
	errNoAuthorizer = errcode.New(errcode.SecurityDisabled,
		"ACLs do not apply to anonymous connections: authenticate as an administrator to manage them; "+
			"felixctl does that on a development node if you omit --brokers")
	errACLFilter      = errcode.New(errcode.InvalidRequest, "the filter has an UNKNOWN element")
	errTooManyMatches = errcode.New(errcode.InvalidRequest,
		"the filters overlap too much, so nothing was deleted: send fewer filters in one request")
)

// maxDeleteMatches limits a DeleteAcls response, which repeats an ACL for each filter that matches it.
const maxDeleteMatches = 2 * metadata.MaxPolicies

// authorizeACLs checks that the caller may list (RBACView) or change (RBACPolicyManage) all ACLs of its tenant. A
// narrower scope is not enough, because a topic prefix or a group can span namespaces.
func (c *call) authorizeACLs(a auth.Action) error {
	if err := c.srv.opts.Access.CheckAuthorizer(c.caller().Tenant); err != nil {
		return err
	}
	return c.conn.identity.Load().authorizeACLs(a)
}

func (id *Identity) authorizeACLs(a auth.Action) error {
	if id == nil {
		return errNoAuthorizer
	}
	if g := id.source().Grants; a == auth.RBACView && g.MayViewACLs() || a == auth.RBACPolicyManage && g.MayManageACLs() {
		return nil
	}
	return errcode.Newf(errcode.UnauthorizedCluster, "%s permission on tenant:%s, or an ACL on the cluster, is required",
		a, id.Caller.Tenant)
}

// acls returns the ACLs of the caller's tenant.
func (c *call) acls() (list []acl) {
	for p := range c.image().PoliciesAfter(metadata.Policy{Tenant: c.caller().Tenant}) {
		if a, ok := aclOf(p); ok {
			list = append(list, a)
		}
	}
	return list
}

type aclFilter kmsg.DeleteACLsRequestFilter

func (f *aclFilter) valid() bool {
	return f.ResourceType > 0 && f.ResourcePatternType > 0 && f.Operation > 0 && f.PermissionType > 0
}

func (f *aclFilter) matches(a acl) bool {
	return (f.ResourceType == kmsg.ACLResourceTypeAny || f.ResourceType == a.kind) &&
		(f.Operation == kmsg.ACLOperationAny || f.Operation == a.operation) &&
		(f.PermissionType == kmsg.ACLPermissionTypeAny || f.PermissionType == a.permission) &&
		(f.Principal == nil || *f.Principal == a.principal) && (f.Host == nil || *f.Host == a.host) &&
		f.matchesName(a.aclResource)
}

// matchesName implements the pattern types of KIP-290. MATCH selects every pattern that applies to the named resource.
func (f *aclFilter) matchesName(r aclResource) bool {
	same := f.ResourceName == nil || *f.ResourceName == r.name
	if f.ResourcePatternType == kmsg.ACLResourcePatternTypeMatch {
		return same || r.pattern == literal && r.name == auth.Any ||
			r.pattern == prefixed && strings.HasPrefix(*f.ResourceName, r.name)
	}
	return same && (f.ResourcePatternType == kmsg.ACLResourcePatternTypeAny || f.ResourcePatternType == r.pattern)
}

func handleDescribeACLs(c *call) {
	req := c.req.(*kmsg.DescribeACLsRequest)
	resp := c.emptyResponse().(*kmsg.DescribeACLsResponse)
	filter := aclFilter{
		ResourceType: req.ResourceType, ResourceName: req.ResourceName, ResourcePatternType: req.ResourcePatternType,
		Principal: req.Principal, Host: req.Host, Operation: req.Operation, PermissionType: req.PermissionType,
	}
	err := c.authorizeACLs(auth.RBACView)
	if err == nil && !filter.valid() {
		err = errACLFilter
	}
	if resp.ErrorCode, resp.ErrorMessage = c.errorFields(err); err != nil {
		c.reply(resp)
		return
	}
	index := map[aclResource]int{}
	for _, a := range c.acls() {
		if !filter.matches(a) {
			continue
		}
		if _, seen := index[a.aclResource]; !seen {
			index[a.aclResource] = len(resp.Resources)
			resp.Resources = append(resp.Resources, kmsg.DescribeACLsResponseResource{
				ResourceType: a.kind, ResourceName: a.name, ResourcePatternType: a.pattern,
			})
		}
		r := &resp.Resources[index[a.aclResource]]
		r.ACLs = append(r.ACLs, kmsg.DescribeACLsResponseResourceACL{
			Principal: a.principal, Host: a.host, Operation: a.operation, PermissionType: a.permission,
		})
	}
	c.reply(resp)
}

func handleCreateACLs(c *call) {
	req := c.req.(*kmsg.CreateACLsRequest)
	resp := c.emptyResponse().(*kmsg.CreateACLsResponse)
	resp.Results = make([]kmsg.CreateACLsResponseResult, len(req.Creations))
	policies, err := c.policiesOf(req.Creations)
	if err == nil {
		err = c.changeACLs(metadata.ChangeACLs{Add: policies})
	}
	code, message := c.errorFields(err)
	for i := range resp.Results {
		resp.Results[i].ErrorCode, resp.Results[i].ErrorMessage = code, message
	}
	c.reply(resp)
}

// policiesOf authorizes and converts a request's ACLs. One invalid ACL fails them all, because storing an ALLOW
// without its accompanying DENY would grant more than was intended.
func (c *call) policiesOf(creations []kmsg.CreateACLsRequestCreation) ([]metadata.Policy, error) {
	if err := c.authorizeACLs(auth.RBACPolicyManage); err != nil {
		return nil, err
	}
	var policies []metadata.Policy
	for i := range creations {
		p, err := policyOf(c.caller().Tenant, &creations[i])
		if err != nil {
			return nil, err
		}
		policies = append(policies, p)
	}
	return policies, nil
}

// changeACLs applies cmd, and audits each of its ACLs.
func (c *call) changeACLs(cmd metadata.ChangeACLs) error {
	var descriptions []string
	for _, p := range slices.Concat(cmd.Remove, cmd.Add) {
		descriptions = append(descriptions, p.Action+" on "+p.Object+" for "+p.Subject)
	}
	if len(descriptions) == 0 { // this includes a denied DeleteAcls, which must not reach the controller
		return nil
	}
	return c.changeAccess(cmd, descriptions...)
}

func handleDeleteACLs(c *call) {
	req := c.req.(*kmsg.DeleteACLsRequest)
	resp := c.emptyResponse().(*kmsg.DeleteACLsResponse)
	resp.Results = make([]kmsg.DeleteACLsResponseResult, len(req.Filters))
	var stored []acl
	var cmd metadata.ChangeACLs
	denied := c.authorizeACLs(auth.RBACPolicyManage)
	if denied == nil {
		stored = c.acls()
	}
	removed, matches := make([]bool, len(stored)), 0
	for i := range resp.Results {
		r, filter, err := &resp.Results[i], (*aclFilter)(&req.Filters[i]), denied
		if err == nil && !filter.valid() {
			err = errACLFilter
		}
		if r.ErrorCode, r.ErrorMessage = c.errorFields(err); err != nil {
			continue
		}
		for j := 0; j < len(stored) && matches <= maxDeleteMatches; j++ {
			if !filter.matches(stored[j]) {
				continue
			}
			matches++
			r.MatchingACLs = append(r.MatchingACLs, stored[j].asMatch())
			if !removed[j] {
				removed[j], cmd.Remove = true, append(cmd.Remove, *stored[j].policy)
			}
		}
	}
	var err error = errTooManyMatches
	if matches <= maxDeleteMatches {
		// One command removes them all, so that a failure cannot leave an ALLOW without its accompanying DENY.
		err = c.changeACLs(cmd)
	}
	if err != nil {
		code, message := c.errorFields(err)
		for i := range resp.Results {
			resp.Results[i] = kmsg.DeleteACLsResponseResult{ErrorCode: code, ErrorMessage: message}
		}
	}
	c.reply(resp)
}

func (a *acl) asMatch() kmsg.DeleteACLsResponseResultMatchingACL {
	return kmsg.DeleteACLsResponseResultMatchingACL{
		ResourceType: a.kind, ResourceName: a.name, ResourcePatternType: a.pattern,
		Principal: a.principal, Host: a.host, Operation: a.operation, PermissionType: a.permission,
	}
}
