package console

import (
	"net/url"
	"testing"
)

func TestCacheKeysCanBeBrowsedAndEdited(t *testing.T) {
	p := shared.admin(t)
	p.click("Caches")
	p.click("Create cache")
	p.fill("name", "not valid", "shards", "2")
	p.submit()
	p.seeIn("dialog[open] [role=alert]", "name")
	p.expectValue("shards", "2")
	p.fill("name", "sessions")
	p.seeIn("dialog[open]", "felixctl cache create sessions --partitions 2")
	p.screenshot("cache-create")
	p.submit()
	p.see("No keys yet")

	shared.run(t, `felixctl cache put sessions user:anna '{"name":"Anna","cart":[17,42],"premium":true}' --ttl 2h
		felixctl cache put sessions user:ben '{"name":"Ben","cart":[],"premium":false}'
		printf '\211PNG\0\1' | felixctl cache put sessions avatar:anna -`)
	p.click("Add key")
	p.fill("key", markup, "value", markup)
	p.submit()
	p.seeIn("h1", markup)
	p.seeIn(".payload", markup)
	p.click("sessions")
	p.seeRow("avatar:anna", "binary 89504e470001")
	p.screenshot("cache")
	p.fill("prefix", "user:")
	p.click("Search")
	p.see("Scanned 2 keys")

	p.click("user:anna")
	p.seeIn(".stat", "Expires", "UTC")
	p.click("Add to counter")
	p.fill("delta", "-1200")
	p.submit()
	p.seeIn("#counter", "-1,200")
	p.screenshot("cache-entry")
	p.click("Edit")
	p.fill("value", "line 1\nline 2", "ttl", "")
	p.submit()
	p.seeIn(".stat", "Expires never")
	shared.expect(t, "felixctl cache get sessions user:anna", "line 1\nline 2")

	p.confirm("Delete", "user:anna")
	p.seeRow("user:ben")
	p.seeNo("tr", "user:anna")
	p.click("Caches")
	p.screenshot("caches")
	p.click("sessions")
	p.confirm("Delete", "sessions")
	p.see("Deleted cache sessions")
	p.seeNo("tr", "sessions")
}

func TestCacheWatchShowsChangesAsTheyHappen(t *testing.T) {
	shared.run(t, "felixctl cache create settings --shards 2")
	p := shared.admin(t)
	p.open("/caches/default/settings/watch?prefix=" + url.QueryEscape("shop/"))
	p.see("Watching")
	p.withoutReload(func() {
		shared.run(t, `felixctl cache put settings other ignored
			felixctl cache put settings shop/currency EUR
			felixctl cache put settings shop/banner '<b>Sale</b>'
			felixctl cache del settings shop/currency`)
		p.seeRow("put shop/banner <b>Sale</b>")
		p.seeRow("delete shop/currency")
		p.see("3 changes so far")
		p.seeNo("main", "undefined")
	})
	p.screenshot("cache-watch")
}

func TestStoppedCacheWatchDoesNotClaimToBeWatching(t *testing.T) {
	shared.run(t, "felixctl cache create flags")
	secret := shared.createUser(t, "wanda", "--grant cache.read:flags --grant stream.subscribe:flags")
	p := signIn(t, shared.url(0), "wanda", secret)
	p.open("/caches/default/flags/watch")
	p.see("Watching.")
	p.click("Pause")
	p.see("Paused.")
	p.seeNo("main", "Watching.")
	p.click("Resume")
	p.see("Watching.")

	shared.run(t, "felixctl user revoke wanda cache.read:flags")
	p.see("Stopped.", "permission cache.read")
	p.seeNo("main", "Watching.")
}
