package console

import (
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/internal/testutil"
)

// produceChanges writes n variants of a record of Debezium's PostgreSQL connector. Customer 1234 lives in Oslo.
func produceChanges(t *testing.T, topic string, n int) {
	shared.run(t, "felixctl topic create "+topic+" --partitions 3")
	key, value, _ := strings.Cut(strings.TrimSpace(testutil.ReadFile(t, "testdata/debezium.txt")), "\t")
	var records []*kgo.Record
	for i := range n {
		city := "Lyon"
		if i == 1234 {
			city = "Oslo"
		}
		change := strings.NewReplacer(`"id":6266`, fmt.Sprint(`"id":`, i), "Lyon", city, "Noah Weber", fmt.Sprint("Customer ", i))
		records = append(records, &kgo.Record{
			Topic: topic, Partition: int32(i % 3), Key: []byte(change.Replace(key)), Value: []byte(change.Replace(value)),
			Headers: []kgo.RecordHeader{{Key: markup, Value: []byte(markup)}},
		})
	}
	check(t, shared.kafka(t).ProduceSync(t.Context(), records...).FirstErr())
}

// chooseColumn clicks a field in the open record.
func (p *page) chooseColumn(field string) {
	p.Helper()
	p.call(`((field) => {
		const button = controls("[data-column]").find((b) => b.dataset.column === field);
		return Boolean(button) && (document.leaving = activate(button));
	})`, field)
	p.eval("true")
}

func TestFieldsOfConnectRecordsBecomeColumnsAndFilters(t *testing.T) {
	produceChanges(t, "customers", 2000)
	shared.run(t, "felixctl produce customers 'not JSON' --partition 0")
	p := shared.admin(t)
	p.open("/streams/default/customers?start=oldest&shard=1")
	p.seeIn("#rows summary", `{"id":1}`, `"name":"Customer 1"`)
	p.seeNo("#rows", "struct")

	p.eval(`document.querySelector("#rows summary").click() ?? true`)
	p.chooseColumn("value.after.name")
	p.chooseColumn("value.after.city") // the record has stayed open
	p.click("Open record")
	p.chooseColumn(`header["\u003cimg src=x onerror=alert(1)\u003e\"'\u0026"]`)
	p.seeIn(".record-head", "value.after.name", "value.after.city", "header[")
	p.seeIn("#rows summary", "Customer 4 Lyon <img")
	p.expectValue("shard", "1")
	p.screenshot("columns")

	p.fill("shard", "", "filter", "value.after.city = Oslo")
	p.click("Show records")
	p.see("The filter is not valid at position 20")
	p.fill("filter", `value.after.city = "Oslo"`)
	p.click("Show records")
	p.seeIn("#progress", "1 match.", "Scanned 2,001 records", "complete", "1 record could not be decoded")
	p.screenshot("filter")
	command := p.eval(`[...document.querySelectorAll(".command code")].at(-1).textContent`)
	shared.expect(t, command+" 2>&1", `"Customer 1234"`)

	other := shared.admin(t)
	other.open(p.eval("location.href"))
	other.click("Remove value.after.name")
	other.seeIn("#rows summary", `{"id":1234} Oslo`)
	other.click("Show them")
	other.seeIn("#rows summary", "not decoded")
	other.see("The value is not JSON")
}

func TestLongSearchIsStoppedAndContinued(t *testing.T) {
	produceChanges(t, "slow", 6000)
	shared.run(t, "felixctl quota client set --name user=searcher --consumer-byte-rate 20KiB")
	secret := shared.createUser(t, "searcher", "--grant stream.subscribe:default/slow")
	p := signIn(t, shared.url(0), "searcher", secret)
	p.open("/streams/default/slow?start=oldest&filter=" + url.QueryEscape("key.id = 0 or key.id = 5999"))
	p.seeIn("#rows", "Customer 0")
	p.click("Stop")
	p.seeIn("#progress", "1 match.", "of 6,000 offsets", "Continue from here")
	shared.run(t, "felixctl quota client rm --name user=searcher")
	p.click("Continue from here")
	p.seeIn("#progress", "2 matches, of which earlier pages have shown 1.", "The search is complete")
	p.seeIn("#rows", "Customer 5999")
	p.screenshots("search-continued")
}

func TestListAndSearchNameWhatAnOpenTransactionHoldsBack(t *testing.T) {
	shared.run(t, "felixctl topic create held --partitions 1 -c retention.ms=-1")
	open := shared.kafka(t, kgo.TransactionalID("holder"), kgo.TransactionTimeout(10*time.Minute))
	produce(t, shared.kafka(t), "held", 1, 2)
	check(t, open.BeginTransaction())
	produce(t, open, "held", 1, 1)
	produce(t, shared.kafka(t), "held", 1, 4)
	p := shared.admin(t)
	p.open("/streams/default/held")
	p.seeIn("#held", "up to 5 later records")
	p.eval(`document.querySelector("#rows summary").click() ?? true`)
	copied := p.eval(`[...document.querySelectorAll("#rows details[open] pre")].find((e) => e.innerText.includes("order")).innerText.split("\n").slice(1, 3).join("\n").trim()`)
	p.call(`((text) => (field("q").value = text, true))`, copied)
	p.click("Show records")
	p.see("case matters")
	p.seeIn("#progress", "1 match.", "has reached an open transaction", "up to 5 later records")
	p.screenshots("search-held")
	p.open("/streams/default/held/tail")
	p.seeIn("#tail-status", "holds back up to 5 records")
	check(t, open.EndTransaction(t.Context(), kgo.TryCommit))
	p.seeRecords(5, 0)
}

func TestColumnsStayInOneRowAndANinthIsRefused(t *testing.T) {
	shared.run(t, `felixctl topic create wide --partitions 1
		felixctl produce wide '{"a":1,"b":2,"c":3,"d":4,"e":5,"f":6,"g":7,"h":8,"i":9}'`)
	p := shared.admin(t)
	p.open("/streams/default/wide#0:0")
	for _, name := range "abcdefgh" {
		if p.chooseColumn("value." + string(name)); name == 'd' {
			p.screenshots("four-columns")
		}
		p.eval(`new Set([...document.querySelectorAll(".record-head .cells > *")].map((e) => e.offsetTop)).size === 1`)
	}
	p.eval(`controls("[data-column='value.i']")[0].click() ?? true`)
	p.see("at most 8 columns")
	p.seeIn(".record-head", "value.a", "value.h")
}

func TestSchemaIsRegisteredAfterItsCheckAndEncodesPublishedRecords(t *testing.T) {
	const first = `{"type":"record","name":"Order","fields":[{"name":"item","type":"string"}]}`
	withField := func(field string) string { return strings.Replace(first, "}]", "},"+field+"]", 1) }
	shared.run(t, "felixctl topic create teas")
	p := shared.admin(t)
	p.click("Schemas")
	p.click("New subject")
	p.fill("name", "teas-value", "schema", "{")
	p.click("Check")
	p.see("This schema cannot be registered")
	p.fill("schema", first)
	p.click("Check")
	p.see("The schema is valid")
	p.click("Register")

	p.click("New version")
	p.click("Check")
	p.see("already has this schema, as version 1")
	p.fill("schema", withField(`{"name":"cents","type":"int"}`))
	p.click("Check")
	p.seeIn("#verdict", "Incompatible at the level BACKWARD", "cents")
	p.seeNo("button", "Register")
	p.seeNo(".diff .removed", "record")
	p.screenshot("schema-incompatible")
	p.fill("schema", withField(`{"name":"cents","type":"int","default":0,"doc":"<img src=x onerror=alert(1)>"}`))
	p.click("Check")
	p.see("Compatible at the level BACKWARD")
	p.seeIn(".diff .added", `"default": 0`)
	shared.expect(t, "felixctl schema show teas-value --json | tr -d ' '", `"version":1`)
	p.screenshot("schema-compatible")
	p.click("Register")
	p.see("Registered the schema", "Version 2")

	p.open("/streams/default/teas/publish")
	p.fill("value", `{"item": 5}`)
	p.click("Publish record")
	p.see("The value does not match version 2 of teas-value")
	p.screenshot("publish-schema")
	p.fill("value", `{"item": "sencha", "cents": 450}`)
	p.click("Publish record")
	p.seeIn("#rows summary", "Avro", "sencha")
	shared.run(t, p.command())
	p.click("Publish")
	p.fill("value", "plain", "schema", "raw")
	p.click("Publish record")
	p.see("Published a record")
	shared.expect(t, "felixctl consume teas --exit -o json | grep -c AVRO", "2")
	shared.expect(t, "felixctl consume teas --exit --no-decode --from 2", "plain")
}

func TestListsAreSortedOverAllPages(t *testing.T) {
	shared.run(t, `for i in $(seq 100 210); do echo x | felixctl produce sorted-$i --partition 0; done
		head -c 100000 /dev/urandom | base64 | felixctl produce sorted-210 --partition 0
		for i in $(seq 100 199); do felixctl queue seek sorted-$i first earliest --yes; done; felixctl queue seek sorted-210 last earliest --yes`)
	producer := shared.kafka(t)
	for i := range 60 {
		commit(t, producer, fmt.Sprint("sorted-", 100+i), "sorted-210", int64(100-i))
	}
	p := shared.admin(t)
	for _, list := range []struct{ path, column, first string }{
		{"/streams?search=sorted-", "Size", "sorted-210"},
		{"/groups?search=sorted-", "Lag (records)", "sorted-159"},
		{"/queues?stream=sorted-", "Lag (records)", "last sorted-210"},
	} {
		p.open(list.path)
		p.seeNo("td:first-child", strings.Fields(list.first)[0])
		p.click(list.column)
		p.seeIn("tbody tr:first-child", list.first)
		p.click("Search")
		p.seeIn("tbody tr:first-child", list.first)
	}
	p.open("/groups?search=sorted-&sort=lag")
	p.screenshot("groups-sorted")
	p.click("Next page")
	p.seeIn("tbody tr:first-child", "sorted-109")
}

func TestLagChartsOpenWithTheirHistory(t *testing.T) {
	shared.run(t, `felixctl topic create backlog --partitions 3; felixctl queue set backlog packers --order key
		seq -f 'k:%g' 70 | felixctl pub backlog --key-delim :; felixctl queue poll backlog packers --count 10 --visibility 10m
		felixctl queue seek backlog idlers earliest --yes; felixctl pub backlog x --partition 1`)
	commit(t, shared.kafka(t), "auditors", "backlog", 0, 0, 0)
	p := shared.admin(t)
	for path, series := range map[string]string{"/groups/auditors": "backlog", "/queues/default/backlog/idlers": "lag"} {
		eventually(t, path+" opens with an earlier point", func() bool {
			p.open(path)
			return p.eval(`String(charts.get(document.querySelector("[data-chart=lag]")).points.some(
				(point) => point.time < performance.timeOrigin / 1000 && point.values.`+series+` === 71))`) == "true"
		})
	}

	p.open("/queues/default/backlog/packers")
	p.see("Most blocked by")
	p.screenshot("queue-ordered")
	if got := p.eval(`String(innerWidth)`); got != strconv.Itoa(windowWidth) {
		t.Fatalf("the page is %s pixels wide, want %d", got, windowWidth)
	}
	if got := p.eval(`String([...document.querySelectorAll("th, .card")].every((e) => e.scrollWidth <= e.clientWidth))`); got != "true" {
		t.Error("the headings of an ordered queue do not fit")
	}
}

// expectCommandPrintsTheList runs the page's command, and compares its records with those in the list.
func expectCommandPrintsTheList(p *page, c cluster) {
	p.Helper()
	want := strings.Fields(p.eval(`[...document.querySelectorAll("#rows > details")].map((e) => e.dataset.record).join(" ")`))
	command := p.eval(`visible(document, ".command code").at(-1)?.textContent`)
	got := strings.Fields(c.run(p.T, `felixctl() { command felixctl "$@" --format '%p:%o\n'; }; `+command))
	slices.Sort(want)
	if slices.Sort(got); len(want) == 0 || !slices.Equal(got, want) {
		p.Errorf("%s\nprinted %v\nbut the page has %v", command, got, want)
	}
}

func TestEquivalentCommandPrintsTheRecordsOfThePage(t *testing.T) {
	shared.run(t, "felixctl topic create baskets --partitions 3")
	produce(t, shared.kafka(t), "baskets", 3, 100)
	p := shared.admin(t)
	for _, query := range []string{"", "start=oldest", "start=offset&offset=90", "start=time&time=48h&shard=2"} {
		p.open("/streams/default/baskets?" + query)
		expectCommandPrintsTheList(p, shared)
	}
	p.click("Newer")
	expectCommandPrintsTheList(p, shared)

	shared.run(t, "felixctl produce baskets a --header source=web; felixctl produce baskets b --header website=x")
	for _, query := range []string{"q=web", "q=customer-3", "q=customer-3&start=offset&offset=50", "q=order&filter=value.total>20"} {
		p.open("/streams/default/baskets?" + query)
		p.eval(`document.querySelector(".search").dataset.state === "done"`)
		expectCommandPrintsTheList(p, shared)
	}
	p.click("Continue from here")
	p.eval(`document.querySelector(".search").dataset.state === "done"`)
	expectCommandPrintsTheList(p, shared)
}

func TestCopyButtonCopiesTheStoredText(t *testing.T) {
	shared.run(t, "felixctl topic create letters --partitions 1")
	producer, p := shared.kafka(t), shared.admin(t)
	for offset, value := range []string{"Dear Anna,\r\nhello\r\n", "\nafter a line break", "{\"a\":\r\n 1}"} {
		check(t, producer.ProduceSync(t.Context(), &kgo.Record{Topic: "letters", Value: []byte(value)}).FirstErr())
		p.open(fmt.Sprint("/streams/default/letters/records/0/", offset))
		p.eval(`(navigator.clipboard.writeText = async (text) => { window.copied = text }, true)`)
		p.click("Copy")
		if got := p.eval("window.copied"); got != value {
			t.Errorf("copied %q, want %q", got, value)
		}
	}
}

func TestPagesMarkAnOfflinePartition(t *testing.T) {
	c := newCluster(t, 3)
	c.run(t, "felixctl topic create orders --partitions 3 --replication 1")
	producer := c.kafka(t)
	produce(t, producer, "orders", 3, 10)
	commit(t, producer, "billing", "orders", 1, 1, 1)
	p, tail := c.admin(t), c.admin(t)
	tail.open("/streams/default/orders/tail")
	tail.seeIn("#tail-status", "Live")

	check(t, c.Nodes[2].Kill())
	tail.seeIn("#tail-status", "1 partition unavailable")
	p.open("/streams/default/orders/shards")
	p.seeRow("unavailable", "none")
	p.screenshot("offline-partitions")
	p.click("Records")
	p.see("Records of 1 partition", "are missing")
	p.seeRecords(20, 0)
	p.screenshot("offline-records")
	p.fill("q", "order")
	p.click("Show records")
	p.seeIn("#progress", "20 matches", "The search is incomplete", "are missing")
	p.click("Consumers")
	p.seeRow("billing", "unknown at least 18; a partition is unavailable")
	p.click("billing")
	p.seeIn(".stat", "unknown", "a partition is unavailable")
	p.screenshot("offline-group")

	check(t, c.Nodes[2].Restart(t.Context()))
	p.seeIn(".stat", "Total lag 27")
	produce(t, producer, "orders", 3, 2)
	tail.seeRecords(6, 0)
}
