package console

import (
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
)

func TestDeadLettersCanBeRedrivenAndDiscarded(t *testing.T) {
	shared.run(t, `felixctl stream create emails
		{ echo '{"to":"anna@example.com","template":"welcome","locale":"de"}'; echo '<img src=x onerror=alert(1)>'
		  head -c 300000 /dev/zero | tr '\0' x; echo; seq 20; } | felixctl pub emails
		felixctl queue poll emails senders --count 5 --visibility 10m >/dev/null
		for job in 0 1 2; do felixctl queue reject emails senders 0:$job; done`)
	p := shared.admin(t)
	p.open("/queues?stream=emails")
	p.seeRow("senders emails 20 2 0 3")
	p.screenshot("queues")
	p.click("senders")
	p.seeIn(".chart", "dead letters", "3")
	p.screenshot("queue")

	p.click("Dead letters")
	p.seeRow("0:1", "<img src=x onerror=alert(1)>")
	p.eval(`document.querySelector("summary").click() ?? true`)
	p.seeRow("0:0", `"template": "welcome"`)
	p.seeRow("0:2", "rejected", "1 attempt", "not copied", "293 KiB")
	p.screenshot("dead-letters")
	if got := p.fetch("/queues/default/emails/senders/download?job=0:2"); got != "200 "+strings.Repeat("x", 300000) {
		t.Errorf("downloaded %d bytes: %.100s", len(got), got)
	}

	p.clickInRow("0:0", "Redrive")
	p.see("felixctl queue redrive emails senders 0:0", "2 dead letters")
	shared.expect(t, "felixctl queue poll emails senders", "anna@example.com")
	p.clickInRow("0:1", "Discard")
	p.fill("confirm", "0:1")
	p.submit()
	p.see("Discarded job 0:1", "1 dead letter")
	if got := shared.run(t, "felixctl queue dead-letters emails senders | cut -d' ' -f1"); got != "JOB\n0:2" {
		t.Errorf("got dead letters %q", got)
	}

	shared.run(t, `felixctl queue poll emails senders --count 5 --visibility 10m >/dev/null
		for job in 3 4 5 6 7 8; do felixctl queue reject emails senders 0:$job; done`)
	const path = "/queues/default/emails/senders/dead-letters"
	const selectTwo = `[...document.querySelectorAll("td [type=checkbox]")].slice(0, 2).every((c) => c.checked = true)`
	p.open(path)
	p.eval(selectTwo)
	p.click("Redrive selected")
	p.see("felixctl queue redrive emails senders 0:2 0:3", "5 dead letters")
	p.eval(selectTwo)
	p.screenshot("dead-letters-selected")
	p.confirm("Discard selected", "2 jobs")
	p.see("felixctl queue discard emails senders 0:4 0:5", "3 dead letters")
	p.click("Redrive all")
	p.submit()
	p.see("Returned 3 jobs", "No dead letters")
	shared.run(t, "felixctl queue reject emails senders 0:0")
	p.open(path)
	p.confirm("Discard all", "senders")
	p.see("Discarded 1 job", "No dead letters")
}

func TestQueueSeekAppliesThePreview(t *testing.T) {
	shared.run(t, "felixctl stream create thumbnails --shards 2")
	produce(t, shared.kafka(t), "thumbnails", 2, 100)
	shared.run(t, "felixctl queue seek thumbnails resizers 0:40 1:60 --yes")
	p := shared.admin(t)
	p.open("/queues/default/thumbnails/resizers")
	p.click("Seek")
	p.fill("to", "shift", "value", "-50")
	p.click("Preview")
	p.see("90 jobs delivered again")
	p.screenshot("queue-seek")
	p.confirm("Apply", "resizers")
	p.see("felixctl queue seek thumbnails resizers 0:0 1:10 --yes")
	p.seeRow("1 10 100 90")

	p.confirm("Delete", "resizers")
	p.see("Deleted queue group resizers")
	p.seeNo("tr", "resizers")
}

func TestRunningJobIsNotCancelledAndGuardsItsQueue(t *testing.T) {
	shared.run(t, `felixctl stream create reminders; seq 2 | felixctl pub reminders
		felixctl queue poll reminders callers --visibility 10m`)
	const path = "/queues/default/reminders/callers"
	p := shared.admin(t)
	p.open(path)
	p.click("Cancel a job")
	p.fill("job", "0:0")
	p.submit()
	p.see("Job 0:0 is running")
	p.fill("job", "0:1")
	p.submit()
	p.see("Cancelled job 0:1", "felixctl queue cancel reminders callers 0:1")

	p.confirm("Delete", "callers")
	p.see("1 claimed job", "Proceed anyway")
	p.eval(`document.querySelector("[name=force]").checked = true`)
	p.submit()
	p.see("Deleted queue group callers", "--force")
}

func TestQueueSettingsAreChangedInAForm(t *testing.T) {
	shared.run(t, "felixctl topic create exports; felixctl topic create exports-failed; felixctl queue set exports writers --backoff 3s")
	p := shared.admin(t)
	p.open("/queues/default/exports/writers")
	p.click("Settings")
	p.expectValue("backoff", "3s")
	p.fill("max-attempts", "12", "visibility", "90", "backoff", "", "dead-letter-topic", "exports-failed", "order", "key")
	p.click("Save changes")
	p.see("90 needs a unit")
	p.expectValue("max-attempts", "12")
	p.fill("visibility", "1m 30s")
	p.click("Save changes")
	p.see("Changed the maximum attempts to 12")
	p.expectValue("order", "key")
	const show = "felixctl queue set exports writers -o json"
	command, changed := p.command(), shared.run(t, show)
	shared.run(t, "felixctl queue set exports writers --max-attempts 2 --visibility 1m --backoff 3s --order none; "+command)
	if got := shared.run(t, show); got != changed || !strings.Contains(got, "90000") {
		t.Errorf("the form set %s, and its command %s", changed, got)
	}
}

func TestJobSearchFitsAPhone(t *testing.T) {
	shared.run(t, `felixctl topic create invoices; felixctl produce invoices paid --key c17
		felixctl queue poll invoices mailers >/dev/null`)
	p := shared.admin(t)
	p.do(chromedp.EmulateViewport(360, windowHeight))
	defer p.do(chromedp.ResetViewport())
	p.open("/queues/default/invoices/mailers/jobs")
	p.fill("filter", `key = "c17"`)
	p.click("Show")
	p.seeRow("c17", "paid")
	if extra := p.eval("document.documentElement.scrollWidth - document.documentElement.clientWidth"); extra != "0" {
		t.Errorf("the page is %s pixels wider than the window", extra)
	}
}

func TestBlockedJobLinksToItsBlocker(t *testing.T) {
	shared.run(t, `felixctl topic create lanes --partitions 1; felixctl queue set lanes drivers --order key
		printf 'a:1\na:2\nb:3\n' | felixctl produce lanes --key-delim :
		felixctl queue poll lanes drivers --count 2 --visibility 10m >/dev/null`)
	p := shared.admin(t)
	p.open("/queues/default/lanes/drivers/jobs")
	p.seeRow("0:1", "blocked", "by 0:0")
	p.screenshots("jobs-blocked")
	p.clickInRow("blocked", "0:0")
	p.seeRow("0:0", "claimed")
	p.seeNo("tr", "0:1")
}
