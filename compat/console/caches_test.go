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

func TestEditKeepsTheExpiryOfAKeyAndCountersCanExpire(t *testing.T) {
	shared.run(t, `felixctl cache create leases; felixctl cache put leases k v --ttl 2h; felixctl counter add leases k 1
		felixctl cache create volatile --durable=false; felixctl cache put volatile k v --ttl 2h`)
	p := shared.admin(t)
	p.open("/caches/default/leases/entry?key=k")
	p.click("Edit")
	// The page has been open for an hour.
	p.eval(`(field("ttl").value = field("ttl").form.elements.old_ttl.value = "3h0m0s", true)`)
	p.fill("value", "edited")
	p.submit()
	p.eval(`/Expires in (2h|1h ?59)/.test(textOf(document.querySelector(".stats")))`)
	p.see("It never expires")
	p.click("Set its TTL")
	p.fill("ttl", "30m")
	p.submit()
	p.see("It expires in")
	p.screenshots("counter")
	p.confirm("Delete counter", "k")
	p.see("This key has no counter", "edited")

	p.open("/caches/default/leases/watch")
	p.see("Watching")
	shared.run(t, "felixctl cache del leases k")
	p.seeRow("delete k")
	p.seeNo("td.num", "-1")
	p.screenshots("watch-deletion")

	p.open("/caches/default/volatile/entry?key=k")
	p.seeIn(".stat", "Expires in")
	p.seeNo("main", "Counter")
	p.open("/caches/default/volatile")
	p.click("Delete")
	p.seeIn("dialog[open]", "up to 1 key")
	p.screenshots("cache-delete")
}
