package integration

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestFailedFormKeepsItsInput(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 2)
	b := signInByLink(t, node)
	b.await("/streams", "orders", `<td class="num">0</td>`)
	b.post("/streams/default/orders/publish", "action", "publish", "value", strings.Repeat("x", 100<<10)).
		want(http.StatusOK, "Published", "--file FILE --whole")
	b.post("/streams", "action", "create", "name", "<b>x", "shards", "7").
		want(http.StatusUnprocessableEntity, `value="<b>x"`, `value="7"`, "data-open", "only letters").without("<b>x")
}

func TestStreamIsCreatedGrownAndDeletedByItsTopicName(t *testing.T) {
	t.Parallel()
	b, path := signInByLink(t, servertest.Start(t)), "/streams/shop/orders"
	b.post("/streams", "action", "create", "name", "shop.orders", "shards", "3", "max_age", "36h").
		want(http.StatusOK, "<h1>shop.orders", "3 partitions",
			"topic create shop.orders --partitions 3 --retention-secs 36h")
	b.post("/streams", "action", "create", "name", "shop.orders").want(http.StatusUnprocessableEntity, "already exists")
	b.post(path+"/publish", "action", "publish", "shard", "2", "key", "k1", "value", "it's", "headers", "trace=t1").
		want(http.StatusOK, "partition 2 at offset", ">trace</button></dt><dd>t1</dd>",
			`felixctl produce shop.orders 'it'\''s' --partition 2 --header trace=t1 --key k1`)
	b.await("/streams?search=p.ord", ">shop.orders<", "36 h", `<td class="num">1</td>`, " B</td>").without(">0 B<")
	b.await("/", ">shop.orders</a>")

	grow := []string{"action", "add-shards", "shards", "5"}
	b.post(path+"/settings", grow...).want(http.StatusOK, "Partition 4", "topic add-partitions shop.orders --count 5")
	b.post(path+"/settings", grow...).want(http.StatusUnprocessableEntity, "already has 5", "Keys move")

	b.await(path+"/settings", "permanently delete shop.orders (1 record)")
	b.confirm(path+"/settings", "delete", "confirm", "orders").
		want(http.StatusUnprocessableEntity, "Type shop.orders to confirm")
	b.post(path+"/settings", "action", "delete", "confirm", "shop.orders", "show_command", "1").
		want(http.StatusOK, "topic delete shop.orders --yes")
	b.confirm(path+"/settings", "delete", "confirm", "shop.orders").
		want(http.StatusOK, "Deleted the topic shop.orders", "No topics yet")
	b.get(path).want(http.StatusNotFound, "does not exist")
}

func TestStreamsWithoutATopicAreCreatedAndConfigured(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	b, path := signInByLink(t, servertest.Start(t)), "/streams/eu.shop/orders"
	b.post("/streams", "action", "create", "name", "live.orders", "ephemeral", "on").
		want(http.StatusOK, "<h1>live.orders", "in memory")
	b.post("/streams", "action", "create", "name", "eu.shop/orders", "max_age", "36h").
		want(http.StatusOK, "<h1>eu.shop/orders")
	b.get("/streams/live.orders").want(http.StatusOK, "<h1>live.orders")
	b.get("/streams/orders").want(http.StatusNotFound, "eu.shop/orders or live.orders")
	b.get("/queues/open?stream=eu.shop.orders&group=g").want(http.StatusNotFound, "full name: eu.shop/orders.")
	b.get("/queues/open?ns=eu.shop&stream=orders&group=g").want(http.StatusNotFound, "eu.shop/orders has no queue")
	b.post("/streams", "action", "create", "name", "default/live.orders").want(http.StatusOK, "<h1>default/live.orders")
	b.get("/streams/live.orders").want(http.StatusBadRequest, "ambiguous", "live/orders or default/live.orders")
	b.get("/streams/live%2Forders").want(http.StatusOK, "<h1>live.orders")
	b.get(path+"/trim").want(http.StatusBadRequest, "Kafka clients")
	b.post(path+"/settings", "action", "configure", "old_max_age", "36h", "max_age", "36h", "max_size", "1GiB").
		want(http.StatusOK, "maximum size to 1GiB", `name="max_age" value="36h"`, `name="max_size" value="1GiB"`)
	// This form was loaded before the size limit was set, and must not undo it.
	b.post(path+"/settings", "action", "configure", "old_max_age", "36h", "max_age", "").
		want(http.StatusOK, `placeholder="7 d (default)"`, `name="max_size" value="1GiB"`)
}

// The Kafka listener of a development node lets anonymous clients do everything.
func TestUserHasOnlyItsOwnPermissions(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	node := servertest.Start(t)
	for _, name := range []string{"orders", "inbox", "payroll"} {
		node.CreateStream(name, 1)
		publishValues(t, node, name, []byte(name+"-value"))
	}
	b := signIn(t, node, "ann", createUser(t, node, "ann",
		"stream.subscribe:stream:default/default/orders", "stream.publish:stream:default/default/inbox"))
	b.get("/").want(http.StatusOK, "node.view").without("Partitions on nodes")
	b.get("/streams").want(http.StatusOK, "/default/orders", "/default/inbox").without("payroll", `data-dialog="create"`)
	b.get("/streams").want(http.StatusOK, "Sizes require").without(" B</td>")
	b.get("/nodes").want(http.StatusForbidden)
	b.get("/streams/default/orders/settings").want(http.StatusOK, "retention.ms").
		without(">Edit<", "/trim", "add-shards")
	b.get("/streams/default/inbox/settings").want(http.StatusOK, "configs are not available").without("retention.ms")
	b.get("/streams/default/payroll").want(http.StatusForbidden)
	b.get("/streams/default/orders").want(http.StatusOK, "orders-value").without("/publish")
	b.get("/streams/default/inbox").want(http.StatusOK, "permission").without("inbox-value")
	b.get("/streams/default/inbox/records/0/0/value").want(http.StatusForbidden)
	b.listen("/streams/default/inbox/search?q=value").until("permission").without("inbox-value")
	tail := b.listen("/streams/default/inbox/tail/events")
	tail.until("Live")
	publishValues(t, node, "inbox", []byte("inbox-value"))
	tail.until("[error]").want(http.StatusOK, "permission").without("inbox-value")
	for _, form := range [][]string{
		{"/streams", "action", "create", "name", "new"},
		{"/streams/default/orders/publish", "action", "publish", "value", "x"},
		{"/streams/default/orders/settings", "action", "configure", "max_age", "1s"},
		{"/streams/default/orders/settings", "action", "delete", "confirm", "orders", "previewed", "{}"},
		{"/streams/default/orders/settings", "action", "set-config", "config", "retention.ms", "value", "1"},
		{"/streams/default/orders/settings", "action", "reset-config", "config", "retention.ms"},
		{"/streams/default/orders/settings", "action", "add-shards", "shards", "2"},
		{"/streams/default/orders/trim", "action", "trim", "confirm", "orders", "previewed", `{"offsets":{"0":1}}`},
	} {
		b.post(form[0], form[1:]...).want(http.StatusUnprocessableEntity, `role="alert"`).
			href(`role="alert">[^<]*(permission)`)
	}
	b.get("/streams/default/orders").want(http.StatusOK, "1 record of about 1,")
}

func createStreams(t testing.TB, node *servertest.Server, count int, durable bool) {
	var batch apitypes.ResourcesRequest
	for i := range count {
		batch.Streams = append(batch.Streams, apitypes.StreamRequest{Stream: fmt.Sprintf("stream-%05d", i), Durable: durable})
		if len(batch.Streams) == 250 || i == count-1 {
			node.CallAPI(http.MethodPost, "/v1/tenants/default/namespaces/default/resources", batch)
			batch.Streams = nil
		}
	}
}

func TestStreamListIsPagedAndSearched(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	createStreams(t, node, 60, false)
	b := signInByLink(t, node)
	first := b.get("/streams").want(http.StatusOK, "stream-00049").without("stream-00050")
	b.get(first.href(`rel="next" href="(.*?)"`)).want(http.StatusOK, "stream-00050", "First page").without("stream-00049")
	b.get("/streams?search=57").want(http.StatusOK, "stream-00057").without("stream-00056")
}

func BenchmarkStreamList(b *testing.B) {
	for _, count := range []int{100, 10_000} {
		b.Run(fmt.Sprint(count), func(b *testing.B) {
			node := servertest.Start(b)
			createStreams(b, node, count, true)
			browser := signInByLink(b, node)
			testutil.Eventually(b, "the page has all record counts", func() bool {
				return strings.Count(browser.get("/streams").body, `<td class="num">0</td>`) == 50
			})
			for b.Loop() {
				browser.get("/streams").want(http.StatusOK)
			}
		})
	}
}
