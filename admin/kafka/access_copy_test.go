package kafka

import (
	"maps"
	"slices"
	"strings"
	"testing"
)

func TestCopyNeverAllowsMoreThanTheSource(t *testing.T) {
	const copied, skipped, blocks = "copied", "skipped", "blocks"
	const subject = "User:CN=shop,O=Acme"
	for name, c := range map[string]struct {
		change              func(*ACL)
		source, target      Access
		wantAllow, wantDeny string
	}{
		"ordinary rule":          {change: func(*ACL) {}, wantAllow: copied, wantDeny: copied},
		"group of the source":    {change: func(a *ACL) { a.Principal = "Group:admins" }, wantAllow: skipped, wantDeny: blocks},
		"role of the target":     {change: func(a *ACL) { a.Principal = "Subject:role:admin" }, wantAllow: skipped, wantDeny: blocks},
		"anonymous":              {change: func(a *ACL) { a.Principal = "User:ANONYMOUS" }, wantAllow: skipped, wantDeny: copied},
		"Kerberos name":          {change: func(a *ACL) { a.Principal = "User:svc/host@REALM" }, wantAllow: skipped, wantDeny: blocks},
		"subject, common names":  {change: func(a *ACL) { a.Principal = subject }, wantAllow: skipped, wantDeny: blocks},
		"subject":                {change: func(a *ACL) { a.Principal = subject }, target: Access{NamesSubjects: true}, wantAllow: copied, wantDeny: copied},
		"unknown resource":       {change: func(a *ACL) { a.ResourceType = "unknown_99" }, wantAllow: skipped, wantDeny: blocks},
		"unknown pattern":        {change: func(a *ACL) { a.PatternType = "unknown_99" }, wantAllow: skipped, wantDeny: blocks},
		"operation of brokers":   {change: func(a *ACL) { a.Operation = "cluster_action" }, wantAllow: skipped, wantDeny: copied},
		"IPv4 host":              {change: func(a *ACL) { a.Host = "10.0.0.1" }, wantAllow: copied, wantDeny: copied},
		"IPv6 host":              {change: func(a *ACL) { a.Host = "0:0:0:0:0:0:0:1" }, wantAllow: copied, wantDeny: copied},
		"short IPv6 host":        {change: func(a *ACL) { a.Host = "::1" }, wantAllow: skipped, wantDeny: copied},
		"host name":              {change: func(a *ACL) { a.Host = "app.example.com" }, wantAllow: skipped, wantDeny: copied},
		"block, older source":    {change: func(a *ACL) { a.Host = "10.0.0.0/8" }, wantAllow: skipped, wantDeny: copied},
		"block":                  {change: func(a *ACL) { a.Host = "10.0.0.0/8" }, source: Access{MatchesHostBlocks: true}, wantAllow: copied, wantDeny: copied},
		"block that is invalid":  {change: func(a *ACL) { a.Host = "10.0.0.0/99" }, wantAllow: skipped, wantDeny: blocks},
		"permission of a vendor": {change: func(a *ACL) { a.Permission = "unknown_9" }, wantAllow: blocks, wantDeny: blocks},
	} {
		for permission, want := range map[string]string{Allow: c.wantAllow, Deny: c.wantDeny} {
			a := ACL{"User:a", permission, "read", TopicResource, Literal, "t", Wildcard}
			c.change(&a)
			c.source.ACLs = []ACL{a}
			p := PlanAccessCopy(&c.source, &c.target)
			got := map[string]int{copied: len(p.Add), skipped: len(p.Skipped), blocks: len(p.Blockers)}
			if got[want] != 1 || got[copied]+got[skipped]+got[blocks] != 1 {
				t.Errorf("%s, %s: got %v, want %s", name, permission, got, want)
			}
		}
	}
}

func TestCopyTakesOnlyTheQuotasThatFelixEnforces(t *testing.T) {
	user, everyone := QuotaEntity{UserEntity: new("a")}, QuotaEntity{ClientEntity: nil}
	p := PlanAccessCopy(&Access{Quotas: []ClientQuota{
		{user, map[string]float64{ProducerByteRate: 10.9, ConsumerByteRate: 5, "request_percentage": 1}},
		{everyone, map[string]float64{ProducerByteRate: 7}},
		{QuotaEntity{"ip": nil}, map[string]float64{"connection_creation_rate": 1}},
	}}, &Access{Quotas: []ClientQuota{
		{user, map[string]float64{ConsumerByteRate: 5}}, {everyone, map[string]float64{ProducerByteRate: 7}},
	}})
	want := []ClientQuota{{user, map[string]float64{ProducerByteRate: 10}}}
	same := func(a, b ClientQuota) bool {
		return a.Entity.String() == b.Entity.String() && maps.Equal(a.Limits, b.Limits)
	}
	if !slices.EqualFunc(p.Quotas, want, same) || len(p.Skipped) != 2 {
		t.Errorf("got %+v", p)
	}
}

func TestCopyNamesUsersAndTopicsWithoutACL(t *testing.T) {
	for name, c := range map[string]struct {
		acl           ACL
		users, topics string
	}{
		"literal":          {ACL{"User:a", Allow, "read", TopicResource, Literal, "pay", Wildcard}, "b", "logs pay.eu"},
		"prefixed":         {ACL{"User:a", Allow, "read", TopicResource, Prefixed, "pay", Wildcard}, "b", "logs"},
		"denial":           {ACL{"User:a", Deny, "read", TopicResource, Prefixed, "pay", Wildcard}, "a b", "logs"},
		"all groups":       {ACL{"User:a", Allow, "read", GroupResource, Literal, Wildcard, Wildcard}, "b", "logs pay pay.eu"},
		"everyone, prefix": {ACL{AllUsers, Allow, "read", TopicResource, Prefixed, "pay", Wildcard}, "a b", "logs"},
		"everyone, all":    {ACL{AllUsers, Allow, "read", TopicResource, Literal, Wildcard, Wildcard}, "", ""},
	} {
		source := &Access{ACLs: []ACL{c.acl}, Users: []string{"a", "b"}, Topics: []string{"logs", "pay", "pay.eu"}}
		p := PlanAccessCopy(source, &Access{})
		if strings.Join(p.UsersWithoutACL, " ") != c.users || strings.Join(p.TopicsWithoutACL, " ") != c.topics {
			t.Errorf("%s: got the users %q and the topics %q", name, p.UsersWithoutACL, p.TopicsWithoutACL)
		}
	}
}

func TestWarningAboutMissingACLsIsShort(t *testing.T) {
	p := PlanAccessCopy(&Access{Topics: slices.Repeat([]string{"t"}, maxNamesInWarning+7)}, &Access{})
	if len(p.Warnings) != 1 || !strings.Contains(p.Warnings[0], "t and 7 more") {
		t.Errorf("got %q", p.Warnings)
	}
}

func TestReadersWithoutAGroupRuleAreNamed(t *testing.T) {
	got := readersWithoutGroup([]ACL{
		{"User:a", Allow, "read", TopicResource, Literal, "t", Wildcard},
		{"User:b", Allow, "read", TopicResource, Literal, "t", Wildcard},
		{"User:b", Allow, "read", GroupResource, Literal, "g", Wildcard},
		{"User:c", Allow, "write", TopicResource, Literal, "t", Wildcard},
	})
	if len(got) != 1 || got[0] != "User:a" {
		t.Errorf("got %v", got)
	}
}
