package console

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness"
)

func TestStreamIsCreatedChangedAndDeleted(t *testing.T) {
	p := shared.admin(t)
	p.click("Topics")
	p.click("Create topic")
	p.fill("name", "billing.invoices", "shards", "3", "max_age", "soon")
	p.seeIn(".equivalent", "felixctl topic create billing.invoices --partitions 3")
	p.submit()
	p.seeIn("dialog", "Maximum age: invalid duration")
	p.expectValue("name", "billing.invoices")
	p.screenshot("stream-create")
	p.fill("max_age", "7d")
	p.submit()
	p.see("No records yet")

	p.click("Publish")
	p.fill("key", "<i>k</i>", "value", `{"note": "<img src=x onerror=alert(1)>"}`, "headers", "trace=it's", "shard", "1")
	p.screenshot("stream-publish")
	p.click("Publish record")
	shared.run(t, p.eval(`document.querySelector("#flash code").textContent`))
	p.click("Show records")
	p.see("2 records of about 2", "<i>k</i>", "<img src=x onerror=alert(1)>")
	shared.expect(t, p.eval(`document.querySelector("main > .command code").textContent`)+" --format %h", "trace=it's")

	p.click("Settings")
	p.seeRow("retention.bytes", "unlimited, cluster default")
	p.clickInRow("retention.bytes", "Edit")
	p.fill("value", "1GiB")
	p.submit()
	p.seeIn("#flash", "felixctl topic set billing.invoices -c retention.bytes=1073741824")
	p.seeRow("retention.bytes", "1 GiB, set on this topic")
	p.screenshot("stream-settings")
	p.clickInRow("retention.ms", "Reset")
	p.submit()
	p.seeRow("retention.ms", "7 d, cluster default")

	p.click("Trim records")
	p.fill("before", "end")
	p.click("Preview")
	p.see("2 records to delete")
	p.fill("before", "0")
	p.see("Choose Preview again.")
	p.seeNo("button", "Delete records")
	p.fill("before", "end")
	p.click("Preview")
	p.seeRow("Partition 1 0 – 1 2 records none")
	p.screenshot("stream-trim")
	p.confirm("Delete records", "billing.invoices")
	p.seeIn("#flash", "Deleted 2 records")

	p.click("Settings")
	p.click("Add partitions")
	p.submit()
	p.seeRow("Partition 3", "online")
	p.click("Settings")
	p.confirm("Delete topic", "billing.invoices")
	p.seeIn("#flash", "Deleted the topic billing.invoices")
}

func TestRecordsAreBrowsedAndSearched(t *testing.T) {
	shared.run(t, `felixctl stream create parcels --shards 3
		seq -f '%g' 120 | sed 's/.*/p&:{"parcel":&}/' | felixctl produce parcels --key-delim :`)
	p := shared.admin(t)
	p.open("/streams/default/parcels")
	p.see("50 records of about 120")
	p.click("Older")
	p.click("Older")
	p.see("20 records of about 120")

	p.fill("start", "offset", "offset", "7", "shard", "2")
	p.click("Show records")
	p.eval(`document.querySelector("#rows details").dataset.record === "2:7"`)
	p.eval(`document.querySelector("#rows summary").focus() ?? true`)
	p.do(chromedp.KeyEvent("\r"))
	p.screenshot("stream-records")
	p.click("Open record")
	p.click("HEX")
	p.see("Partition 2, offset 7", "7b 22 70 61")

	p.click("Records")
	p.do(chromedp.KeyEvent("/"))
	p.eval(`document.activeElement.name === "q"`)
	p.fill("q", ":77}")
	p.click("Show records")
	p.seeIn("#progress", "1 match.", "Scanned 120 records", "The search is complete")
	p.seeIn("#rows", "p77")
	p.screenshot("stream-search")
}

// produceSteadily writes about 100,000 records per second to a topic, until stop is called. No record is in
// flight after stop returns.
func produceSteadily(t *testing.T, topic string) (stop func()) {
	producer := shared.kafka(t, kgo.DefaultProduceTopic(topic))
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() {
		for next := time.Now(); harness.Sleep(ctx, time.Until(next)) == nil; next = next.Add(10 * time.Millisecond) {
			for i := range 1000 {
				producer.Produce(ctx, &kgo.Record{Value: fmt.Appendf(nil, `{"sensor":%d,"celsius":21.5}`, i)}, nil)
			}
		}
	})
	return sync.OnceFunc(func() {
		cancel()
		wg.Wait()
		flushing, done := context.WithTimeout(t.Context(), timeout)
		defer done()
		check(t, producer.Flush(flushing))
	})
}

func TestTailOfAFastStreamIsSampledAndCanBePaused(t *testing.T) {
	shared.run(t, "felixctl stream create sensors --replication 1")
	p := shared.admin(t)
	p.open("/streams/default/sensors/tail")
	p.seeIn("#tail-status", "Live")
	p.eval(`(window.longest = 0, new PerformanceObserver((list) => {
		longest = Math.max(longest, ...list.getEntries().map((task) => task.duration));
	}).observe({type: "longtask"}), true)`)
	stop := produceSteadily(t, "sensors")
	defer stop()
	p.seeIn("#tail-status", "Sampling")
	p.eval(`(window.first = document.querySelector("#rows details")) !== null`)
	p.eval(`!first.isConnected && document.querySelectorAll("#rows details").length === 200`)
	t.Logf("status: %s; longest task above 50 ms: %s ms",
		strings.TrimSpace(p.eval(`document.querySelector("#tail-status").innerText`)), p.eval("longest"))
	p.screenshot("stream-tail")

	p.click("Pause")
	p.see("Paused.")
	stop()
	p.eval(`document.querySelector("#tail-status").replaceChildren() ?? true`) // the old status may also be "Live"
	p.click("Resume")
	p.seeIn("#tail-status", "Live")
	shared.run(t, "felixctl produce sensors last-reading")
	p.seeIn("#rows", "last-reading")
}

func TestThemeIsRemembered(t *testing.T) {
	const color = `getComputedStyle(document.body).color`
	p := shared.admin(t)
	before := p.eval(color)
	p.click("Switch theme")
	p.click("Topics")
	if after := p.eval(color); after == before {
		t.Errorf("the text colour is still %s", after)
	}
}
