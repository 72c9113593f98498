package controller

import (
	"slices"
	"testing"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/metadata"
)

func TestUsageAndRejectionsAreReportedToTheNodesBudget(t *testing.T) {
	node := budget.NewNode(256 << 20)
	memory := node.Share(budget.Metadata)
	c, err := Open(t.Context(), Options{Store: openMemory, Memory: memory})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	propose := func(cmd metadata.Command) error {
		t.Helper()
		res, err := c.Propose(t.Context(), metadata.Guarded{Tenant: "default", User: "app", Command: cmd})
		if want := c.Image().Footprint()[metadata.MemoryBytes]; err != nil || memory.Used() != want {
			t.Fatalf("%v; %d bytes are charged, want %d", err, memory.Used(), want)
		}
		return commandOrFirstItemError(res)
	}
	create := func(n int, name string) error {
		topic := newTestTopic(n, name)
		topic.Partitions = 5000
		return propose(metadata.CreateTopics{Topics: []metadata.NewTopic{topic}})
	}
	_ = propose(metadata.RegisterNode{ID: "n", KafkaHost: "h", KafkaPort: 1})
	if first, second := create(1, "a"), create(2, "b"); first != nil || second == nil {
		t.Fatalf("got %v and %v, want only the second topic rejected", first, second)
	}
	want := []budget.Usage{{
		Component: budget.Metadata, Owner: budget.Owner{Tenant: "default", User: "app"}, Rejected: true,
		UsedBytes: metadata.TopicFootprint(1, 5000)[metadata.MemoryBytes], LimitBytes: 19_265_789,
	}}
	if got := node.Rejections(); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
	_ = propose(metadata.DeleteTopics{Topics: []metadata.TopicRef{{ID: topicID(1)}}})
	if got := node.Usage(); len(got) != 1 || got[0].User != "" || len(c.accounts) != 1 {
		t.Errorf("after the deletion: %+v, want only the tenant", got)
	}
}
