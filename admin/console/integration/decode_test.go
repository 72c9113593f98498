package integration

import (
	"encoding/binary"
	"net/http"
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/server/servertest"
)

func TestNumbersAndBinaryKeysWithoutASubjectAreNotDecoded(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 1)
	b := signInByLink(t, node)
	registry := must[*sr.Client](t)(sr.NewClient(sr.URLs("http://"+node.Addrs().SchemaRegistry), sr.HTTPClient(b.client)))
	register := func(subject string) {
		must[int](t)(registry.RegisterSchema(t.Context(), subject, sr.Schema{Schema: `"string"`}, -1, -1))
	}
	register("shop.OrderKey")
	var records []*kgo.Record
	for i := range uint64(300) { // each seems to name another schema, and they exceed the limit on lookups
		number := binary.BigEndian.AppendUint64(nil, (i+2)<<24)
		records = append(records, &kgo.Record{Key: number, Value: number})
	}
	produceRecords(t, newProducer(t, node), append(records,
		&kgo.Record{Key: []byte("\x00\x00\x00\x00\x01\x04qz")}, // a number that schema 1 could decode
		&kgo.Record{Key: []byte("\x00 is in a UUID.")},
		&kgo.Record{Key: []byte("\x00\x00\x00\x00\x01\x0aa-key")})...)

	const path = "/streams/default/orders"
	b.get(path).want(http.StatusOK, `Avro</span> "a-key"`, "000000000104717a").without("not decoded")
	b.listen(path+"/search?q=absent").until("[done]").want(http.StatusOK, "Scanned 303 records").without("could not be decoded")
	reader := signIn(t, node, "reader", createUser(t, node, "reader", readStreams))
	reader.get(path+"?start=oldest").want(http.StatusOK, "0000000002000000").without("not decoded")

	register("orders-key")
	b.get(path).want(http.StatusOK, `Avro</span> "qz"`, "not decoded")
}
