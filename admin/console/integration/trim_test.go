package integration

import (
	"net/http"
	"testing"

	"github.com/felixlog/felix/server/servertest"
)

func TestTrimDeletesOnlyThePreviewedRecords(t *testing.T) {
	t.Parallel()
	b, path := signInByLink(t, servertest.Start(t)), "/streams/shop/orders"
	publish := func(value string, shards ...string) {
		for _, shard := range shards {
			b.post(path+"/publish", "action", "publish", "shard", shard, "value", value).
				want(http.StatusOK)
		}
	}
	create := func() {
		b.post("/streams", "action", "create", "name", "shop.orders", "shards", "3").want(http.StatusOK)
		publish("old-value", "0", "0", "1")
	}
	create()
	preview := b.await(path+"/trim?before=end", "3 records to delete", `value="0:2 1:1"`)
	for query, want := range map[string]string{
		"before=1&shard=0": `value="0:1"`, "before=0": "0 records to delete", "before=2": "Partition 1 ends at offset 1",
		"before=-1": "Enter an offset", "before=1&shard=3": `notice bad`,
	} {
		b.get(path+"/trim?"+query).want(http.StatusOK, want)
	}
	apply := func(confirm string) page {
		return b.post(preview.url, "action", "trim", "confirm", confirm, "positions", "0:2 1:1",
			"topic_id", preview.href(`name="topic_id" value="(.*?)"`))
	}
	publish("new-value", "0", "2")
	apply("orders").want(http.StatusUnprocessableEntity, "Type shop.orders to confirm")
	apply("shop.orders").want(http.StatusOK, "Deleted 3 records from shop.orders")
	b.get(path).want(http.StatusOK, "2 records of about 2", "new-value").without("old-value")

	b.post(path+"/settings", "action", "delete", "confirm", "shop.orders").want(http.StatusOK)
	create()
	apply("shop.orders").want(http.StatusUnprocessableEntity, "created again", "3 records to delete")
}
