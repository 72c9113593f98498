package controller

import (
	"slices"
	"unicode"
	"unicode/utf8"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// putPolicies validates and stores policies. The proposer is responsible for authorization. On error, the caller must
// discard b unless there is only one policy.
func putPolicies(b *metadata.Builder, policies ...metadata.Policy) metadata.Result {
	unchanged := true
	for _, p := range policies {
		m := b.Current()
		if err := checkPolicy(&p); err != nil {
			return metadata.Result{Err: err}
		}
		if _, err := findTenant(m, p.Tenant); err != nil {
			return metadata.Result{Err: err}
		}
		if m.HasPolicy(p) {
			continue
		}
		if m.FootprintOf(p.Tenant, "")[metadata.Policies] >= metadata.MaxPolicies {
			return errorResult(errcode.PolicyViolation, "tenant %s has reached its limit of %d policies",
				p.Tenant, metadata.MaxPolicies)
		}
		if err := checkRuleBytes(m, p.Bytes()); err != nil {
			return metadata.Result{Err: err}
		}
		b.PutPolicy(p)
		unchanged = false
	}
	return metadata.Result{Unchanged: unchanged}
}

// changeACLs applies c to b. On error, the caller must discard b.
func changeACLs(b *metadata.Builder, c metadata.ChangeACLs) metadata.Result {
	// The permission to manage ACLs does not extend to other policies.
	for _, p := range slices.Concat(c.Remove, c.Add) {
		if o, _ := auth.ParseObject(p.Object); !o.IsKafka() {
			return errorResult(errcode.InvalidRequest, "object %.64q is not a Kafka resource", p.Object)
		}
	}
	for _, p := range c.Remove {
		b.DeletePolicy(p)
	}
	return metadata.Result{Err: putPolicies(b, c.Add...).Err}
}

func deletePolicy(b *metadata.Builder, p metadata.Policy) error {
	if !b.Current().HasPolicy(p) {
		return errcode.Newf(errcode.ResourceNotFound, "policy does not exist")
	}
	b.DeletePolicy(p)
	return nil
}

func putGrouping(b *metadata.Builder, g metadata.Grouping) metadata.Result {
	if err := checkGrouping(&g); err != nil {
		return metadata.Result{Err: err}
	}
	m := b.Current()
	if _, err := findTenant(m, g.Tenant); err != nil {
		return metadata.Result{Err: err}
	}
	if m.HasGrouping(g) {
		return metadata.Result{Unchanged: true}
	}
	if m.FootprintOf(g.Tenant, "")[metadata.Groupings] >= metadata.MaxGroupings {
		return errorResult(errcode.PolicyViolation, "tenant %s has reached its limit of %d groupings",
			g.Tenant, metadata.MaxGroupings)
	}
	if err := checkRuleBytes(m, g.Bytes()); err != nil {
		return metadata.Result{Err: err}
	}
	b.PutGrouping(g)
	return metadata.Result{}
}

func deleteGrouping(b *metadata.Builder, g metadata.Grouping) error {
	if !b.Current().HasGrouping(g) {
		return errcode.Newf(errcode.ResourceNotFound, "grouping does not exist")
	}
	b.DeleteGrouping(g)
	return nil
}

// checkRuleBytes checks that the cluster's access rules can grow by more bytes within metadata.MaxRuleBytes.
func checkRuleBytes(m *metadata.Image, more int) error {
	if m.RuleBytes()+more > metadata.MaxRuleBytes {
		return errcode.Newf(errcode.PolicyViolation,
			"the cluster's access rules use %d bytes and have reached their size limit", m.RuleBytes())
	}
	return nil
}

// checkPolicy checks that p is a valid rule and does not refer to another tenant's object.
func checkPolicy(p *metadata.Policy) error {
	if err := checkSubject("subject", p.Subject); err != nil {
		return err
	}
	perm, err := auth.ParseRule(p.Action, p.Object)
	if err != nil {
		return err
	}
	if t := perm.Object.Tenant; t != "" && t != p.Tenant {
		return errcode.Newf(errcode.InvalidRequest, "object %.64q does not belong to tenant %s", p.Object, p.Tenant)
	}
	return nil
}

func checkGrouping(g *metadata.Grouping) error {
	if err := checkSubject("user", g.User); err != nil {
		return err
	}
	if err := checkSubject("role", g.Role); err != nil {
		return err
	}
	if g.User == g.Role {
		return errcode.Newf(errcode.InvalidRequest, "a role cannot be assigned to itself")
	}
	return nil
}

// checkSubject validates the name of a principal, group or role. Names may come from external systems, so any UTF-8
// without control characters is allowed.
func checkSubject(desc, name string) error {
	switch {
	case name == "":
		return errcode.Newf(errcode.InvalidRequest, "%s is empty", desc)
	case len(name) > metadata.MaxSubjectLength:
		return errcode.Newf(errcode.InvalidRequest, "%s has %d bytes, at most %d are allowed",
			desc, len(name), metadata.MaxSubjectLength)
	case !utf8.ValidString(name):
		return errcode.Newf(errcode.InvalidRequest, "%s is not UTF-8", desc)
	}
	for _, c := range name {
		if unicode.IsControl(c) {
			return errcode.Newf(errcode.InvalidRequest, "%s has a control character", desc)
		}
	}
	return nil
}
