package console

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// Long names without a hyphen or a space, at which a browser could break the line.
const (
	longTopic = "fulfilment.warehouse_europe_west_inventory_reservation_confirmed_events_partitioned_by_customer_v2"
	longGroup = "com.example.fulfilment.warehouse.inventory.ReservationConfirmationProjectionConsumerGroup.production.blue"
	longCache = "customer_sessions_with_shopping_baskets_and_recommendations_for_the_european_storefront_v2"
	longUser  = "service_account_of_the_warehouse_inventory_reservation_projection_in_production_europe_west"
	longRole  = "role:operators_of_the_warehouse_inventory_reservation_services_in_production_europe_west"
	uuidKey   = "3f2b8c1e-7a4d-4e9b-b6c5-0d1e2f3a4b5c"
	longID    = "9007199254740991"
)

// fillWithLongData gives every page of c something to show. It returns a password of longUser.
func fillWithLongData(t *testing.T, c cluster) (secret string) {
	value := fmt.Sprintf(`{"id":%s,"customer":%[1]s,"trace":%q,"note":%q}`, longID, uuidKey, strings.Repeat("x", 1500))
	c.run(t, "felixctl topic create "+longTopic+" --partitions 3")
	producer := c.kafka(t)
	var records []*kgo.Record
	for i := range 12 {
		records = append(records, &kgo.Record{
			Topic: longTopic, Partition: int32(i % 3), Key: []byte(uuidKey), Value: []byte(value),
			Headers: []kgo.RecordHeader{{Key: longGroup, Value: []byte(longTopic)}},
		})
	}
	records[1].Value = []byte(strings.Repeat("\x00\xfflarge", 100_000))
	records[2].Key = []byte("customer-12345678")
	check(t, producer.ProduceSync(t.Context(), records...).FirstErr())
	commit(t, producer, longGroup+".idle", longTopic, 1, 2, 3)
	commit(t, producer, longGroup, longTopic, 1)
	c.kafka(t, kgo.ConsumerGroup(longGroup), kgo.ConsumeTopics(longTopic), kgo.DisableAutoCommit(),
		kgo.ClientID(longUser), kgo.InstanceID(longCache))

	shared.run(t, "felixctl topic create "+longTopic+".copy; felixctl produce "+longTopic+".copy x")
	c.run(t, strings.NewReplacer("TOPIC", longTopic, "GROUP", longGroup, "CACHE", longCache, "ROLE", longRole, "KEY", uuidKey,
		"VALUE", value, "DIR", t.TempDir(), "SOURCE", shared.Addrs("kafka")[0]).Replace(`
		felixctl queue poll TOPIC GROUP.jobs --count 12 --visibility 10m >/dev/null
		for job in 0:0 1:0; do felixctl queue reject TOPIC GROUP.jobs $job --error "$(seq -s _ 400)"; done
		felixctl queue reject TOPIC GROUP.jobs 2:0
		felixctl queue nack TOPIC GROUP.jobs 0:1 --delay 1h --attempt 1 --error "$(seq -f "  at line %g" 12)"
		felixctl queue set TOPIC GROUP.jobs --order key
		felixctl schedule set TOPIC GROUP.KEY 'VALUE' --cron '0,5,10,15,20,25,30,35,40,45,50,55 0 1 1 *' --time-zone America/Argentina/Buenos_Aires
		felixctl cache create CACHE; felixctl cache put CACHE session:KEY:KEY:KEY 'VALUE'
		felixctl counter add CACHE session:KEY:KEY:KEY 9007199254740991
		echo '{"type":"record","name":"GROUP","fields":[{"name":"CACHE","type":"string"}]}' > DIR/long.avsc
		felixctl schema register TOPIC-value DIR/long.avsc
		felixctl rbac policy add ROLE group:default/fulfilment/*/* group.consume
		felixctl mirror create the_old_cluster_in_the_frankfurt_data_centre --topics TOPIC.copy --from SOURCE
		until felixctl topic describe TOPIC.copy; do sleep 0.1; done
		felixctl placement pause --copies`))
	secret = c.createUser(t, longUser, "--role "+longRole+" --grant stream.subscribe:"+strings.Replace(longTopic, ".", "/", 1))

	open := c.kafka(t, kgo.TransactionalID(longGroup+"."+uuidKey), kgo.TransactionTimeout(10*time.Minute))
	check(t, open.BeginTransaction())
	produce(t, open, longTopic, 3, 1)
	return secret
}

// expectFits fails the test if the page, or any of its dialogs, cuts something off.
func (p *page) expectFits(name string) {
	p.Helper()
	check := func(name string) {
		p.Helper()
		if cut := p.eval("cutOff()"); cut != "" {
			p.Errorf("%s:\n%s", name, cut)
		}
		p.screenshot("long-" + name)
	}
	check(name)
	for id := range strings.FieldsSeq(p.eval(`controls("[data-dialog]").map((b) => b.dataset.dialog).join(" ")`)) {
		p.call(`((id) => document.getElementById(id).showModal() ?? true)`, id)
		check(name + "-" + id)
		p.eval(`document.querySelector("dialog[open]").close() ?? true`)
	}
}

func TestEveryPageFitsTheWindowWithLongNamesAndLargeValues(t *testing.T) {
	c := newCluster(t, 4) // a drain needs a spare node
	secret := fillWithLongData(t, c)
	path := strings.Replace(longTopic, ".", "/", 1)
	topic, queue, cache := "/streams/"+path, "/queues/"+path+"/"+longGroup+".jobs", "/caches/default/"+longCache
	key := "session:" + strings.Join([]string{uuidKey, uuidKey, uuidKey}, ":")
	p := c.admin(t)
	for _, tt := range []struct {
		name, path, text string
		clicks           []string
	}{
		{"overview", "/", longTopic, nil},
		{"topics", "/streams", longTopic, nil},
		{"records", topic, uuidKey, nil},
		{"records-open", topic + "?shard=0#0:3", "Open record", nil},
		{"records-columns", topic + "?column=value.id&column=value.customer&column=value.trace", longID, nil},
		{"search", topic + "?q=customer-1234", "has reached an open transaction", nil},
		{"record", topic + "/records/0/0", longID, nil},
		{"record-binary", topic + "/records/1/0", "Truncated", nil},
		{"tail", topic + "/tail?from=all.0.0.0", uuidKey, nil},
		{"publish", topic + "/publish", longTopic + "-value", nil},
		{"partitions", topic + "/shards", "online", nil},
		{"consumers", topic + "/consumers", "no committed offset", nil},
		{"schedules", topic + "/schedules", "Buenos_Aires", nil},
		{"settings", topic + "/settings", "retention.ms", nil},
		{"config", topic + "/settings", "retention.ms", []string{"Edit"}},
		{"trim", topic + "/trim?before=2", "Delete records", nil},
		{"topic-mirrored", topic + ".copy/settings", "read-only", nil},
		{"schemas", "/schemas", longTopic, nil},
		{"schema", "/schemas", longCache, []string{longTopic + "-value"}},
		{"schema-register", "/schemas", "already has", []string{longTopic + "-value", "New version", "Check"}},
		{"groups", "/groups", "no committed offset", nil},
		{"group", "/groups/" + longGroup, longUser, nil},
		{"group-idle", "/groups/" + longGroup + ".idle", "No consumer is running", nil},
		{"group-reset", "/groups/" + longGroup + ".idle/reset?to=earliest", "delivered again", nil},
		{"queues", "/queues", longGroup, nil},
		{"queue", queue, "In flight", nil},
		{"queue-seek", queue + "/seek?to=earliest", "delivered again", nil},
		{"queue-settings", queue + "/settings", "Backoff", nil},
		{"jobs", queue + "/jobs", "Last error", nil},
		{"dead-letters", queue + "/dead-letters", "customer-12345678", nil},
		{"dead-letter-discard", queue + "/dead-letters", "to confirm", []string{"Discard"}},
		{"transactions", "/transactions", "Blocked partitions", nil},
		{"transaction-abort", "/transactions", "to confirm", []string{"Abort"}},
		{"caches", "/caches", longCache, nil},
		{"cache", cache, "session:", nil},
		{"cache-entry", cache + "/entry?key=" + key, longID, nil},
		{"mirrors", "/mirrors", longTopic, nil},
		{"nodes", "/nodes", "node-4", nil},
		{"node", "/nodes/node-2", "live", nil},
		{"node-drain", "/nodes/node-2/drain", "planned moves", nil},
		{"users", "/access", longUser, nil},
		{"user", "/access/users/" + longUser, longRole, nil},
		{"user-revoke", "/access/users/" + longUser, "to confirm", []string{"Revoke"}},
		{"roles", "/access/roles", longRole, nil},
		{"role", "/access/roles/" + url.PathEscape(longRole), longUser, nil},
		{"role-remove", "/access/roles/" + url.PathEscape(longRole), "to confirm", []string{"Remove"}},
		{"error", "/groups/" + longGroup + ".absent", longGroup, nil},
	} {
		p.open(tt.path)
		for _, label := range tt.clicks {
			p.click(label)
		}
		p.see(tt.text)
		p.expectFits(tt.name)
	}

	p.open(topic + "?column=value.id&column=value.customer&column=value.trace")
	p.call("onOneLine", longID)
	p.open(queue + "/dead-letters")
	p.call("onOneLine", "customer-12345678")
	p.eval(`document.querySelector("td summary").click() ?? true`)
	p.expectFits("dead-letter-open")

	p.open(cache + "/watch")
	p.see("Watching")
	c.run(t, "felixctl cache put "+longCache+" "+key+" "+strings.Repeat(longID, 100))
	p.see("1 change")
	p.expectFits("cache-watch")

	destination := "node-3"
	c.run(t, "felixctl topic create "+longTopic+".old --replication 1; felixctl produce "+longTopic+".old x")
	if strings.Contains(c.run(t, "felixctl shard ls -o json --name "+longTopic+".old"), destination) {
		destination = "node-4"
	}
	p.open("/moves")
	p.click("Move a partition")
	p.fill("name", longTopic+".old", "destination", destination)
	p.submit()
	p.see("Cancel move")
	p.expectFits("moves")
	p.click("Cancel move")
	p.expectFits("move-cancel")
	p.open("/nodes/node-2/drain")
	p.confirm("Start the drain", "node-2")
	p.expectFits("node-draining")

	user := newPage(t, c.url(0))
	user.open("/signin")
	user.expectFits("signin")
	user = signIn(t, c.url(0), longUser, secret)
	user.open("/access/me")
	user.expectFits("permissions")
}
