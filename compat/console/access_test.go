package console

import (
	"strings"
	"testing"
)

func TestUsersGetPermissionsThroughRoles(t *testing.T) {
	p := shared.admin(t)
	p.click("Access")
	p.click("Roles")
	p.click("Create role")
	p.fill("subject", "role:developer", "allow", "ns.manage", "object", "nonsense")
	p.submit()
	p.seeIn("dialog[open] [role=alert]", "must start with")
	p.expectValue("allow", "ns.manage")
	p.fill("object", "namespace:default/staging")
	p.submit()

	p.click("Access")
	p.click("Create user")
	p.fill("name", "dana", "roles", "role:developer")
	p.submit()
	first := p.secret()
	p.click("Add rule")
	p.fill("allow", "node.view", "object", "cluster:*")
	p.submit()
	p.seeRow("cluster:* node.view own rule")
	p.seeRow("stream:default/staging/* stream.publish role:developer implied by ns.manage")
	p.screenshot("user")
	dana := signIn(t, shared.url(0), "dana", first)
	dana.open("/access/me")
	dana.seeRow("stream:default/staging/*", "stream.publish")
	dana.screenshot("own-permissions")

	p.click("role:developer")
	p.screenshot("role")
	p.click("Roles")
	p.screenshot("roles")
	p.click("role:developer")
	p.clickInRow("user:dana", "Remove")
	p.fill("confirm", "role:developer")
	p.submit()
	p.see("Nobody has this role")
	dana.open("/access/me")
	dana.seeRow("cluster:*", "node.view")
	dana.seeNo("tr", "staging")

	p.click("Access")
	p.screenshot("users")
	p.click("dana")
	p.click("New password")
	p.submit()
	second := p.secret()
	p.confirm("Revoke old", "dana")
	eventually(t, "the session ends", func() bool { return strings.Contains(dana.fetch("/access/me"), "<h1>Sign in") })
	// Leave the overview, whose next refresh would redirect to the sign-in page while the tab is being cleared.
	signIn(t, shared.url(0), "dana", second).open("/access/me")
	p.confirm("Delete", "dana")
	p.see("Deleted user dana")
	p.seeNo("tr", "dana")
}

func TestRuleFormSuggestsObjectsForItsAction(t *testing.T) {
	secret := shared.createUser(t, "gus", "--grant 'stream.subscribe:*'")
	p := shared.admin(t)
	p.open("/access/users/gus")
	p.click("Add rule")
	p.fill("allow", "kafka.read")
	suggested := p.eval(`document.querySelector("#objects option:not([disabled])").value`)
	p.fill("object", suggested)
	p.screenshot("rule")
	p.submit()
	p.see("Granted kafka.read on kafka-group:default/*")

	shared.run(t, "felixctl rbac policy add user:gus 'kafka-group:default/*' 'deny kafka.read'\n"+
		"felixctl rbac policy add user:gus kafka-topic:default/payroll 'deny kafka.all'")
	gus := signIn(t, shared.url(0), "gus", secret)
	eventually(t, "the node has the denials", func() bool { return strings.Contains(gus.fetch("/access/me"), "payroll") })
	gus.open("/access/me")
	gus.seeRow("kafka-group:default/* denied")
	gus.screenshot("own-denials")
	p.open("/access/users/gus")
	p.screenshot("user-denials")
}
