package rawkafka

import (
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kfake"
)

func TestResentBatchIsStoredAgainAndSkipped(t *testing.T) {
	f, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, "t"))
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	c, err := Dial(f.ListenAddrs()[0], time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	producer, err := c.InitProducer(time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	to, b := Partition{Topic: "t"}, NewBatch([][]byte{make([]byte, 100)}, 1000)
	send := func(sequence int32) error {
		if err := c.SendBatch(to, b, producer, sequence, time.Minute); err != nil {
			t.Fatal(err)
		}
		return c.ReceiveAck(time.Minute)
	}
	if first, second, gap := send(0), send(b.Records), send(9*b.Records); first != nil || second != nil || gap == nil {
		t.Fatalf("errors %v, %v and %v; want only the last", first, second, gap)
	}
	p, err := c.Fetch(to, 0, time.Minute)
	if err != nil {
		t.Fatal(err)
	}
	for cut, want := range []int32{2 * b.Records, b.Records} {
		if next, err := SkipBatches(p.RecordBatches[:len(p.RecordBatches)-cut], 0); err != nil || next != int64(want) {
			t.Errorf("without the last %d bytes: next offset %d, error %v; want %d", cut, next, err, want)
		}
	}
	if _, err := SkipBatches(p.RecordBatches, 1); err == nil {
		t.Error("a batch at the wrong offset was accepted")
	}
}
