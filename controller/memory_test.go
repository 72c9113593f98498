package controller

import (
	"errors"
	"testing"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/metadata"
)

func TestFullMetadataMemoryRejectsOnlyGrowth(t *testing.T) {
	c := openController(t)
	c.memory = budget.New(150 * shardMemoryBytes)
	propose := func(cmd metadata.Command, want error) {
		t.Helper()
		if res, err := c.Propose(t.Context(), cmd); err != nil || !errors.Is(commandOrFirstItemError(res), want) {
			t.Fatalf("got %v, %v; want %v", commandOrFirstItemError(res), err, want)
		}
	}
	create := func(n int, name string) metadata.Command {
		topic := newTestTopic(n, name)
		topic.Partitions = 100
		return metadata.CreateTopics{Topics: []metadata.NewTopic{topic}}
	}
	propose(create(1, "a"), nil)
	propose(create(2, "b"), errMemoryFull)
	propose(metadata.DeleteTopics{Topics: []metadata.TopicRef{{ID: topicID(1)}}}, nil)
	propose(create(2, "b"), nil)
}
