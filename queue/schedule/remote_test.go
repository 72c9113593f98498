package schedule

import (
	"context"
	"errors"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestOnlyTheLeaderOfPartition0MaySendTicks(t *testing.T) {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.PutNode(metadata.Node{ID: "first", Broker: 1})
	b.PutNode(metadata.Node{ID: "second", Broker: 2})
	led := &metadata.Topic{ID: ids.TopicID{1}, Name: "led", Partitions: []metadata.Partition{{Leader: 1}, {Leader: 2}}}
	offline := &metadata.Topic{ID: ids.TopicID{2}, Name: "offline", Partitions: []metadata.Partition{{Leader: ids.NoBroker}}}
	testutil.Must(t, errors.Join(b.PutTopic(led), b.PutTopic(offline)))
	serve := forOwner(New(Options{Image: b.Current}, nil),
		func(context.Context, ids.ShardID) (bool, error) { return true, nil }, func(s ids.ShardID) ids.ShardID { return s })
	for _, c := range []struct {
		from  ids.NodeID
		shard ids.ShardID
		want  error
	}{
		{"first", led.Shard(1), nil},
		{"second", led.Shard(1), errNotOwner},
		{"", offline.Shard(0), errNotOwner},
		{"first", ids.ShardID{Topic: ids.TopicID{3}}, errUnknownTopic},
	} {
		if served, err := serve(t.Context(), c.from, c.shard); !errors.Is(err, c.want) || served != (c.want == nil) {
			t.Errorf("%+v: got %t, %v", c, served, err)
		}
	}
}
