package console

import (
	"fmt"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// markup is a name or payload that would run a script if the console did not escape it.
const markup = `<img src=x onerror=alert(1)>"'&`

// epoch is the timestamp of the first record that produce writes to a shard. The others follow one minute apart.
var epoch = time.Now().UTC().Add(-24 * time.Hour).Truncate(time.Hour)

// produce writes n orders to each of the first shards of a topic.
func produce(t *testing.T, producer *kgo.Client, topic string, shards, n int) {
	t.Helper()
	var records []*kgo.Record
	for i := range shards * n {
		records = append(records, &kgo.Record{
			Topic: topic, Partition: int32(i / n), Timestamp: epoch.Add(time.Duration(i%n) * time.Minute),
			Key: fmt.Appendf(nil, "customer-%d", i%17), Value: fmt.Appendf(nil, `{"order":%d,"total":%d.90}`, 1000+i, i%80),
		})
	}
	check(t, producer.ProduceSync(t.Context(), records...).FirstErr())
}

// commit sets a group's offset in each of the first shards of a topic.
func commit(t *testing.T, client *kgo.Client, group, topic string, offsets ...int64) {
	t.Helper()
	var all kadm.Offsets
	for shard, offset := range offsets {
		all.AddOffset(topic, int32(shard), offset, -1)
	}
	eventually(t, "the coordinator accepts the offsets", func() bool {
		return kadm.NewClient(client).CommitAllOffsets(t.Context(), group, all) == nil
	})
}

func TestGroupsShowMembersAndLiveLag(t *testing.T) {
	shared.run(t, "felixctl stream create payments --shards 3")
	producer := shared.kafka(t)
	produce(t, producer, "payments", 3, 500)
	for group, extra := range map[string][]kgo.Opt{"billing": nil, "fraud-check": {kgo.ServerSideBalancer()}} {
		commit(t, producer, group, "payments", 100, 400, 500)
		shared.kafka(t, append(extra, kgo.ConsumerGroup(group), kgo.ConsumeTopics("payments"), kgo.DisableAutoCommit(),
			kgo.ClientID(group+"-1"))...)
	}
	p := shared.admin(t)
	p.click("Groups")
	p.seeRow("billing", "Stable", "classic", "payments 1 500")
	p.seeRow("fraud-check", "Stable", "KIP-848", "payments 1 500")
	p.screenshot("groups")

	p.click("fraud-check")
	p.seeRow("fraud-check-1", "payments: 0-2")
	p.seeRow("0 fraud-check-1 0 100 500 400")
	p.withoutReload(func() {
		produce(t, producer, "payments", 3, 200)
		p.seeIn(".stat", "Total lag 1,100")
		p.seeIn(".chart", "payments", "1.1k")
	})
	p.screenshot("group")
	expectHeadingsFitOnAPhone(p)

	p.click("Delete")
	p.seeIn("dialog[open]", "has 1 member")
	p.open("/groups/fraud-check/reset?to=earliest")
	p.seeIn("[role=alert]", "has 1 member")
}

func TestOffsetResetIsPreviewedBeforeItApplies(t *testing.T) {
	shared.run(t, "felixctl stream create receipts --shards 2")
	producer, group := shared.kafka(t), "audit/"+markup
	produce(t, producer, "receipts", 2, 100)
	commit(t, producer, group, "receipts", 40, 60)
	p := shared.admin(t)
	p.open("/groups?search=audit")
	p.click(group)
	p.click("Reset offsets")
	for _, tt := range []struct{ to, value, want string }{
		{"earliest", "", "up to 100 records delivered again 0 records skipped"},
		{"latest", "", "0 records delivered again up to 100 records skipped"},
		{"offset", "nonsense", "Enter an offset"},
		{"offset", "500", "500 is out of range"},
		{"shift", "-5", "10 records delivered again"},
		{"time", epoch.Add(45 * time.Minute).Format("2006-01-02T15:04"), "15 records delivered again up to 5 records skipped"},
	} {
		p.fill("to", tt.to, "value", tt.value)
		p.click("Preview")
		p.see(tt.want)
		p.expectValue("value", tt.value)
	}
	p.screenshot("group-reset")
	p.seeRow("receipts 0", "40 45 +5")

	p.confirm("Apply", group)
	p.seeRow("0 unassigned 0 45 100 55")
	p.seeRow("1 unassigned 0 45 100 55")
	command := p.command()
	commit(t, producer, group, "receipts", 0, 0)
	p.seeRow("0 unassigned 0 0 100 100")
	shared.run(t, command) // the command that the page showed has the same effect
	p.seeRow("0 unassigned 0 45 100 55")

	p.click("Delete")
	p.screenshot("confirm")
	p.fill("confirm", group)
	p.submit()
	p.see("Deleted group " + group)
	p.seeNo("tr", "audit")
}

func TestEditWithdrawsAResetAndADoubleClickShiftsOnce(t *testing.T) {
	shared.run(t, "felixctl stream create shifts --shards 1")
	producer := shared.kafka(t)
	produce(t, producer, "shifts", 1, 300)
	commit(t, producer, "shifted", "shifts", 250)
	p := shared.admin(t)
	p.open("/groups/shifted/reset?to=shift&value=-10")
	p.fill("value", "-100")
	p.see("Choose Preview again.")
	p.seeNo("button", "Apply")
	p.click("Preview")
	p.click("Apply")
	p.fill("confirm", "shifted")
	p.doubleClick("dialog[open]")
	p.seeIn("#flash", "Reset the offsets")
	p.seeRow("0 unassigned 0 150 300 150")
}

func TestOpenTransactionCanBeAborted(t *testing.T) {
	shared.run(t, "felixctl stream create ledger --shards 2")
	producer := shared.kafka(t, kgo.TransactionalID("settlement-1"), kgo.TransactionTimeout(10*time.Minute))
	check(t, producer.BeginTransaction())
	produce(t, producer, "ledger", 2, 7)
	p := shared.admin(t)
	p.click("Transactions")
	p.seeRow("settlement-1", "Ongoing", "10m", "ledger:0 ledger:1")
	p.seeRow("ledger 1 0 7 7")
	p.screenshot("transactions")

	p.confirm("Abort", "settlement-1")
	p.see("Aborted the transaction", "felixctl txn abort settlement-1", "No open transactions")
	if err := producer.EndTransaction(t.Context(), kgo.TryCommit); err == nil {
		t.Error("the producer committed the aborted transaction")
	}
}

// expectHeadingsFitOnAPhone checks that no column heading overlaps the next, and that only the table scrolls sideways.
func expectHeadingsFitOnAPhone(p *page) {
	p.Helper()
	p.do(chromedp.EmulateViewport(390, 800))
	// The next test reuses the tab, and chromedp.ResetViewport would leave it narrow.
	defer p.do(chromedp.EmulateViewport(windowWidth, windowHeight))
	p.screenshot("group-phone")
	p.poll("the headings fit", `innerWidth === 390 && document.documentElement.scrollWidth <= 390 &&
		[...document.querySelectorAll("table.even th")].every(th => th.scrollWidth <= th.clientWidth)`)
}
