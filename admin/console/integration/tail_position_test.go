package integration

import (
	"net/http"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/server/servertest"
)

func TestTailContinuesAtItsPositionAndReadsAnAddedPartitionFromItsStart(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	producer := newProducer(t, node)
	admin := kadm.NewClient(producer)
	must[kadm.CreateTopicResponse](t)(admin.CreateTopic(t.Context(), 1, 1, nil, "orders"))
	produceRecords(t, producer, kgo.StringRecord("before"))
	b := signInByLink(t, node)
	const path = "/streams/default/orders/tail/events?from="
	tail := b.listen(path)
	tail.until("Live").without("before")
	tail.close()

	must[kadm.CreatePartitionsResponses](t)(admin.CreatePartitions(t.Context(), 1, "orders"))
	producer = newProducer(t, node) // the other has the old number of partitions
	produceRecords(t, producer, &kgo.Record{Partition: 0}, &kgo.Record{Partition: 1})
	got := b.listen(path + tail.position).until("Live").without("gap").recordIDs()
	if slices.Sort(got); !slices.Equal(got, []string{"0:1", "1:0"}) {
		t.Errorf("got the records %v after the position %s", got, tail.position)
	}

	publishValues(t, node, "orders", slices.Repeat([][]byte{[]byte("x")}, 300)...)
	p := b.listen(path+tail.position).until("Live").want(http.StatusOK, "Skipped about 102 records")
	if n := len(p.recordIDs()); n != 200 {
		t.Errorf("got %d records after a long pause, want 200", n)
	}
	b.listen(path + tail.position + "&shard=1").until("Live").without("data-record") // the position is for all partitions
	b.listen(path + "all.x").until("position in this link is not valid")
}
