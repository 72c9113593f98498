package kafkaproto

import (
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/groups/streams"
	"github.com/felixlog/felix/internal/errcode"
)

// mapList converts each element of a list. It keeps the difference between a null list and an empty one.
func mapList[From, To any](list []From, convert func(From) To) []To {
	if list == nil {
		return nil
	}
	out := make([]To, len(list))
	for i := range list {
		out[i] = convert(list[i])
	}
	return out
}

func toTopology(t *kmsg.StreamsGroupHeartbeatRequestTopology) (*streams.Topology, error) {
	list := make([]streams.Subtopology, len(t.Subtopologies))
	for i, s := range t.Subtopologies {
		if len(s.SourceTopicRegex) > 0 {
			return nil, errcode.New(errcode.InvalidRequest,
				"a Streams group cannot read topics by a regular expression: use group.protocol=classic")
		}
		list[i] = streams.Subtopology{
			ID: s.SubtopologyID, Sources: s.SourceTopics, RepartitionSinks: s.RepartitionSinkTopics,
			RepartitionSources: mapList(s.RepartitionSourceTopics, toInternalTopic),
			Changelogs:         mapList(s.StateChangelogTopics, toInternalTopic),
		}
		for _, g := range s.CopartitionGroups {
			if len(g.SourceTopicRegex) > 0 {
				return nil, errcode.New(errcode.InvalidTopology, "a copartition group refers to a missing regular expression")
			}
			list[i].Copartitions = append(list[i].Copartitions,
				streams.Copartition{Sources: g.SourceTopics, RepartitionSources: g.RepartitionSourceTopics})
		}
	}
	return streams.NewTopology(t.Epoch, list)
}

func toInternalTopic(t kmsg.TopicInfo) streams.InternalTopic {
	return streams.InternalTopic{
		Name: t.Topic, Partitions: t.NumPartitions, ReplicationFactor: t.ReplicationFactor,
		Configs: mapList(t.Configs, func(c kmsg.TopicInfoConfig) streams.KeyValue {
			return streams.KeyValue{Key: c.Key, Value: c.Value}
		}),
	}
}

func fromInternalTopic(t streams.InternalTopic) kmsg.TopicInfo {
	return kmsg.TopicInfo{
		Topic: t.Name, NumPartitions: t.Partitions, ReplicationFactor: t.ReplicationFactor,
		Configs: mapList(t.Configs, func(c streams.KeyValue) kmsg.TopicInfoConfig {
			return kmsg.TopicInfoConfig{Key: c.Key, Value: c.Value}
		}),
	}
}

func toTaskList(t kmsg.TaskIDs) streams.TaskList {
	return streams.TaskList{Subtopology: t.SubtopologyID, Partitions: t.Partitions}
}

// fromAssignment returns three lists that are not null.
func fromAssignment(a streams.Assignment) kmsg.StreamsAssignment {
	convert := func(lists []streams.TaskList) []kmsg.TaskIDs {
		out := make([]kmsg.TaskIDs, len(lists))
		for i, t := range lists {
			out[i] = kmsg.TaskIDs{SubtopologyID: t.Subtopology, Partitions: t.Partitions}
		}
		return out
	}
	return kmsg.StreamsAssignment{
		ActiveTasks: convert(a.Active), StandbyTasks: convert(a.Standby), WarmupTasks: convert(nil),
	}
}

func toTaskOffset(o kmsg.TaskOffset) streams.TaskOffset {
	return streams.TaskOffset{Subtopology: o.SubtopologyID, Partition: o.Partition, Offset: o.Offset}
}

func fromTaskOffset(o streams.TaskOffset) kmsg.TaskOffset {
	return kmsg.TaskOffset{SubtopologyID: o.Subtopology, Partition: o.Partition, Offset: o.Offset}
}

func fromEndpoint(e streams.EndpointPartitions) kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpoint {
	type active = kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpointActivePartition
	type standby = kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpointStandbyPartition
	return kmsg.StreamsGroupHeartbeatResponsePartitionsByUserEndpoint{
		UserEndpoint: kmsg.Endpoint{Host: e.Host, Port: e.Port},
		ActivePartitions: mapList(e.Active, func(t streams.TopicPartitions) active {
			return active{Topic: t.Topic, Partitions: t.Partitions}
		}),
		StandbyPartitions: mapList(e.Standby, func(t streams.TopicPartitions) standby {
			return standby{Topic: t.Topic, Partitions: t.Partitions}
		}),
	}
}
