package console

import (
	"fmt"
	"strings"
	"testing"
)

// seeRecords waits until the list has n records and the given number of gap marks.
func (p *page) seeRecords(n, gaps int) {
	p.Helper()
	p.eval(fmt.Sprintf(`document.querySelectorAll("#rows > details").length === %d &&
		document.querySelectorAll("#rows > .gap").length === %d`, n, gaps))
}

func TestTailKeepsItsRecordsAndMarksEachGap(t *testing.T) {
	shared.run(t, "felixctl topic create signups --partitions 3")
	producer := shared.kafka(t)
	p := shared.admin(t)
	p.open("/streams/default/signups/tail")
	p.seeIn("#tail-status", "Live")
	produce(t, producer, "signups", 3, 10)
	p.seeRecords(30, 0)

	p.eval(`document.querySelector("#rows summary").click() ?? true`)
	p.chooseColumn("value.order")
	p.seeRecords(30, 0)
	p.seeIn("#rows details[open]", "order")
	p.click("Open record")
	shared.run(t, `felixctl topic add-partitions signups --count 4; echo '{"order":4}' | felixctl produce signups --partition 3`)
	p.back()
	p.seeRecords(31, 0)
	p.click("Remove value.order")
	p.seeRecords(31, 0)
	p.fill("view", "hex")
	p.click("Apply")
	p.seeRecords(31, 0)

	p.click("Pause")
	p.seeIn("#tail-status", "Paused")
	produce(t, producer, "signups", 3, 3)
	p.click("Resume")
	p.seeRecords(40, 0)

	produce(t, producer, "signups", 1, 1000)
	p.seeIn("#rows .gap", "Skipped about")
	p.seeIn("#tail-status", "Live")
	p.seeIn("#rows .gap", "Skipped about")
	p.screenshot("tail-gap")
	p.click("Apply")
	p.seeRecords(200, 1)
}

func TestTailOfAnInMemoryTopicKeepsItsRecordsAndMarksAPause(t *testing.T) {
	shared.run(t, "felixctl stream create pings --durable=false")
	p := shared.admin(t)
	p.open("/streams/default/pings/tail")
	p.seeIn("#tail-status", "Live")
	shared.run(t, `seq -f '{"n":%g}' 30 | felixctl produce pings`)
	p.seeRecords(30, 0)
	p.click("Pause")
	p.click("Resume")
	p.seeRecords(30, 1)
	p.eval(`document.querySelector("#rows summary").click() ?? true`)
	p.chooseColumn("value.n")
	p.seeRecords(30, 1)
}

func TestStoppedStreamDoesNotLookAsIfItWereRunning(t *testing.T) {
	shared.run(t, "felixctl topic create alarms; felixctl cache create switches")
	secret := shared.createUser(t, "watcher", "--grant stream.subscribe:default/alarms --grant cache.read:default/switches")
	watch, tail := signIn(t, shared.url(0), "watcher", secret), signIn(t, shared.url(0), "watcher", secret)
	watch.open("/caches/default/switches/watch")
	tail.open("/streams/default/alarms/tail")
	watch.see("Watching")
	watch.click("Pause")
	watch.see("Paused.")
	watch.seeNo("main", "Watching")
	watch.click("Resume")
	watch.see("Watching", "while this view was stopped is missing")

	tail.seeIn("#tail-status", "Live")
	shared.run(t, "felixctl user rm watcher --yes")
	for p, running := range map[*page]string{watch: "Watching", tail: "Waiting for new records"} {
		p.see("Stopped.")
		p.seeNo("main", running)
		p.seeNo(".badge", "Live")
	}

	// A stream that goes silent, as behind a broken proxy, causes no error in the browser.
	p := shared.admin(t)
	p.open("/streams/default/alarms/tail")
	p.click("Pause")
	p.eval(`(window.EventSource = class extends EventTarget { close() {} },
		window.setTimeout = ((wait) => (f, ms) => wait(f, ms / 1000))(setTimeout), true)`)
	p.click("Resume")
	p.see("Stopped.", "was lost")
}

func TestTailSaysThatItsTopicWasCreatedAgain(t *testing.T) {
	shared.run(t, "felixctl topic create reborn --partitions 1")
	p := shared.admin(t)
	p.open("/streams/default/reborn/tail")
	p.seeIn("#tail-status", "Live")
	shared.run(t, "felixctl produce reborn old")
	p.seeRecords(1, 0)
	link := p.eval(`document.querySelector("#rows a[download]").href`)
	p.click("Pause")
	shared.run(t, "felixctl topic delete reborn --yes; felixctl topic create reborn --partitions 1; seq 3 | felixctl produce reborn")
	p.click("Resume")
	p.seeRecords(4, 1)
	p.seeIn("#rows .gap", "created again")
	p.screenshots("tail-replaced")
	if got := p.fetch(strings.TrimPrefix(link, p.base)); !strings.Contains(got, "created again") {
		t.Errorf("the old row has downloaded %.100q", got)
	}
}

func TestTailAndTrimOutlastAChangeOfLeader(t *testing.T) {
	c := newCluster(t, 3)
	c.run(t, "felixctl topic create moving --partitions 3 --replicas 3 -c retention.ms=-1")
	producer, tail := c.kafka(t), c.admin(t)
	tail.open("/streams/default/moving/tail")
	tail.seeIn("#tail-status", "Live")
	produce(t, producer, "moving", 3, 5)
	tail.seeRecords(15, 0)
	trim := c.admin(t)
	trim.open("/streams/default/moving/trim?before=end")
	trim.click("Delete records")
	trim.fill("confirm", "moving")

	check(t, c.Nodes[2].Kill()) // it leads one partition
	produce(t, producer, "moving", 3, 2)
	tail.seeRecords(21, 0)
	trim.submit()
	trim.see("Deleted 15 records")
	c.expect(t, "felixctl consume moving --from start --exit | wc -l", "6")

	trim.open("/nodes/" + c.Nodes[2].ID)
	trim.see("start it again", "remove it")
	trim.screenshots("node-down")
}
