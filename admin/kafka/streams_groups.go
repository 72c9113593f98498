package kafka

import (
	"cmp"
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	// GroupTypeStreams is the type of a Streams group (KIP-1071).
	GroupTypeStreams = "streams"
	// StateNotReady is the state of a Streams group whose topics are missing or have the wrong sizes.
	StateNotReady = "NotReady"
)

// Subtopology is a part of a Streams application.
type Subtopology struct {
	ID                 string   `json:"id"`
	Sources            []string `json:"source_topics,omitempty"`
	RepartitionSources []string `json:"repartition_source_topics,omitempty"`
	RepartitionSinks   []string `json:"repartition_sink_topics,omitempty"`
	Changelogs         []string `json:"changelog_topics,omitempty"`
}

// Inputs returns the topics that s reads.
func (s Subtopology) Inputs() []string { return slices.Concat(s.Sources, s.RepartitionSources) }

// TaskList names tasks of one subtopology.
type TaskList struct {
	Subtopology string  `json:"subtopology"`
	Partitions  []int32 `json:"partitions"`
}

// Tasks lists the tasks that a member of a Streams group has in one role.
type Tasks []TaskList

// String formats the tasks as in "0_0-3,5 1_2". Kafka Streams names a task SUBTOPOLOGY_PARTITION.
func (t Tasks) String() string {
	parts := make([]string, len(t))
	for i, list := range t {
		parts[i] = list.Subtopology + "_" + FormatRanges(list.Partitions)
	}
	return strings.Join(parts, " ")
}

// addStreamsGroups adds to out the Streams groups among the names that it lacks.
func (c *Client) addStreamsGroups(ctx context.Context, out map[string]Group, names []string) error {
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return out[name].Type != "" })
	if len(names) == 0 || !c.SupportsAPI(ctx, keyStreamsGroupDescribe) {
		return nil
	}
	// The client library does not send this request to a group's coordinator by itself.
	byCoordinator := map[Coordinator][]string{}
	for name, found := range c.Admin.FindGroupCoordinators(ctx, names...) {
		if found.Err != nil {
			return Wrap("look up group "+name, found.Err, found.ErrMessage)
		}
		coordinator := Coordinator{ID: found.NodeID, Host: found.Host, Port: found.Port}
		byCoordinator[coordinator] = append(byCoordinator[coordinator], name)
	}
	for coordinator, names := range byCoordinator {
		resp, err := c.Broker(int(coordinator.ID)).RetriableRequest(ctx, &kmsg.StreamsGroupDescribeRequest{Groups: names})
		if err != nil {
			return Wrap("look up "+FormatGroupNames(names), err, "")
		}
		var restricted []string
		for _, g := range resp.(*kmsg.StreamsGroupDescribeResponse).Groups {
			// Kafka advertises the API even if Streams groups are disabled.
			err := kerr.ErrorForCode(g.ErrorCode)
			if errors.Is(err, kerr.GroupIDNotFound) || errors.Is(err, kerr.UnsupportedVersion) {
				continue
			}
			switch {
			case err == nil:
				out[g.Group], err = c.streamsView(ctx, &g, coordinator)
			case errors.Is(err, kerr.TopicAuthorizationFailed):
				restricted, err = append(restricted, g.Group), nil
			}
			if err != nil {
				return Wrap("look up group "+g.Group, err, "")
			}
		}
		if err := c.addRestrictedGroups(ctx, out, restricted, coordinator); err != nil {
			return err
		}
	}
	return nil
}

// addRestrictedGroups adds Streams groups that have a topic which the user may not describe. A user who looks after an
// application's offsets often has no permission on its internal topics.
func (c *Client) addRestrictedGroups(
	ctx context.Context, out map[string]Group, names []string, coordinator Coordinator,
) error {
	if len(names) == 0 {
		return nil
	}
	req := &kmsg.ListGroupsRequest{TypesFilter: []string{GroupTypeStreams}}
	resp, err := req.RequestWith(ctx, c.Broker(int(coordinator.ID)))
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return Wrap("look up "+FormatGroupNames(names), err, "")
	}
	for _, g := range resp.Groups {
		if slices.Contains(names, g.Group) {
			out[g.Group] = Group{
				Name: g.Group, State: g.GroupState, Type: GroupTypeStreams, ProtocolType: GroupTypeStreams,
				Coordinator: coordinator, Restricted: true,
			}
		}
	}
	return nil
}

// streamsView converts a StreamsGroupDescribe result to a Group.
func (c *Client) streamsView(
	ctx context.Context, g *kmsg.StreamsGroupDescribeResponseGroup, coordinator Coordinator,
) (v Group, err error) {
	v = Group{
		Name: g.Group, State: g.State, Type: GroupTypeStreams, ProtocolType: GroupTypeStreams,
		Protocol: *cmp.Or(g.AssignorName, new("")), Coordinator: coordinator, Members: make([]GroupMember, len(g.Members)),
	}
	if g.State == StateNotReady { // only Felix gives the reason
		v.NotReady = *cmp.Or(g.ErrorMessage, new("a topic is missing or has the wrong size: see the application's log"))
	}
	inputs := map[string][]string{} // by subtopology
	var allInputs []string
	for _, s := range cmp.Or(g.Topology, new(kmsg.StreamsGroupDescribeResponseGroupTopology)).Subtopologies {
		view := Subtopology{
			ID: s.SubtopologyID, Sources: s.SourceTopics, RepartitionSources: topicNames(s.RepartitionSourceTopics),
			RepartitionSinks: s.RepartitionSinkTopics, Changelogs: topicNames(s.StateChangelogTopics),
		}
		v.Subtopologies, inputs[view.ID] = append(v.Subtopologies, view), view.Inputs()
		allInputs = append(allInputs, inputs[view.ID]...)
	}
	var topics kadm.TopicDetails
	if len(g.Members) > 0 && len(allInputs) > 0 {
		if topics, err = c.Admin.ListTopics(ctx, allInputs...); err != nil {
			return v, err
		}
	}
	for i, m := range g.Members {
		member := GroupMember{
			MemberID: m.MemberID, InstanceID: *cmp.Or(m.InstanceID, new("")), ClientID: m.ClientID, Host: m.ClientHost,
			Process: m.ProcessID, Active: tasksOf(m.Assignment.ActiveTasks),
			Standby: tasksOf(slices.Concat(m.Assignment.StandbyTasks, m.Assignment.WarmupTasks)),
		}
		if e := m.UserEndpoint; e != nil {
			member.Endpoint = net.JoinHostPort(e.Host, strconv.Itoa(int(e.Port)))
		}
		member.Partitions = member.Active.partitions(inputs, topics)
		v.Members[i] = member
	}
	return v, nil
}

// partitions returns the input partitions of the tasks. An input can have fewer partitions than there are tasks.
func (t Tasks) partitions(inputs map[string][]string, topics kadm.TopicDetails) []TopicPartitions {
	set := kadm.TopicsSet{}
	for _, list := range t {
		for _, topic := range inputs[list.Subtopology] {
			for _, p := range list.Partitions {
				if int(p) < len(topics[topic].Partitions) {
					set.Add(topic, p)
				}
			}
		}
	}
	return partitionsOf(set)
}

func topicNames(topics []kmsg.TopicInfo) (names []string) {
	for _, t := range topics {
		names = append(names, t.Topic)
	}
	return names
}

func tasksOf(lists []kmsg.TaskIDs) (tasks Tasks) {
	for _, list := range lists {
		tasks = append(tasks, TaskList{list.SubtopologyID, slices.Sorted(slices.Values(list.Partitions))})
	}
	return tasks
}
