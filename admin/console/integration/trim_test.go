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
	preview := b.await(path+"/trim?before=end", "3 records to delete", "offsets 0 to 1 of partition 0")
	for query, want := range map[string]string{
		"before=1&shard=0": "1 record to delete", "before=0": "0 records to delete",
		"before=2": "Partition 1 of shop.orders ends at offset 1", "before=-1": "Enter an offset",
		"before=1&shard=3": `notice bad`,
	} {
		b.get(path+"/trim?"+query).want(http.StatusOK, want)
	}
	apply := func(name string) page { return b.confirmPage(preview, "trim", "confirm", name) }
	publish("new-value", "0", "2")
	apply("orders").want(http.StatusUnprocessableEntity, "Type shop.orders to confirm")
	apply("shop.orders").want(http.StatusOK, "Deleted 3 records from shop.orders")
	b.get(path).want(http.StatusOK, "2 records of about 2", "new-value").without("old-value")

	b.confirm(path+"/settings", "delete", "confirm", "shop.orders").want(http.StatusOK)
	create()
	apply("shop.orders").want(http.StatusUnprocessableEntity, "created again", "3 records to delete")
}
