package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/units"
)

// Group types reported by the broker. The type identifies the rebalance protocol.
const (
	groupTypeClassic  = "classic"
	groupTypeConsumer = "consumer" // KIP-848
)

const (
	// StateEmpty is the state of a group without members.
	StateEmpty = "Empty"
	// StateDead is the state that older DescribeGroups versions report for a nonexistent group.
	StateDead = "Dead"
)

// GroupRow is one entry in a list of groups. Unknown numbers are -1.
type GroupRow struct {
	Group        string `json:"group"`
	State        string `json:"state"`
	Type         string `json:"type"`
	ProtocolType string `json:"protocol_type"`
	Members      int    `json:"members"`
	Coordinator  int32  `json:"coordinator"`
}

// ListGroups returns the groups that are in one of the states, or all groups if there are no states. After an error, it
// also returns the groups that it has found.
func (c *Client) ListGroups(ctx context.Context, states ...string) ([]GroupRow, error) {
	listed, listErr := c.FindGroups(ctx, states...)
	if listErr != nil && len(listed) == 0 && !c.SupportsAPI(ctx, keyListGroups) && ctx.Err() == nil {
		return nil, rejectedf("list groups: the server does not support consumer groups")
	}
	ctx, cancel := c.WithStepTimeout(ctx)
	defer cancel()
	rows, err := c.groupRows(ctx, listed, states)
	return rows, cmp.Or(listErr, err)
}

// FindGroups is like ListGroups, but does not describe the groups.
func (c *Client) FindGroups(ctx context.Context, states ...string) (kadm.ListedGroups, error) {
	ctx, cancel := c.WithStepTimeout(ctx)
	defer cancel()
	listed, err := c.Admin.ListGroups(ctx, states...)
	return listed, Wrap("list groups", c.listError(ctx, err, "__consumer_offsets"), "")
}

// listError returns why a list that was requested from every broker is incomplete, or nil. err is the error of that
// request, and topic stores the listed objects.
func (c *Client) listError(ctx context.Context, err error, topic string) error {
	if shards, ok := errors.AsType[*kadm.ShardErrors](err); ok && !shards.AllFailed && interrupted(ctx) == nil {
		first := shards.Errs[0]
		if _, responded := errors.AsType[*kerr.Error](first.Err); !responded {
			return &messageError{fmt.Sprintf("broker %d is unavailable (%v)", first.Broker.NodeID, first.Err), ErrUnavailable}
		}
	}
	if err != nil {
		return err
	}
	// No broker lists the objects of a partition without a leader, and none reports an error for it.
	details, _ := c.Admin.ListTopicsWithInternal(ctx, topic) // the server may hide the topic
	for _, p := range details[topic].Partitions.Sorted() {
		if p.Leader < 0 {
			return fmt.Errorf("%s partition %d: %w", topic, p.Partition, ErrUnavailable)
		}
	}
	return nil
}

// groupRows describes the listed groups and returns rows sorted by name. It filters by state on the client, because old
// brokers neither filter nor report states in ListGroups. Groups deleted since the listing are skipped.
func (c *Client) groupRows(ctx context.Context, listed kadm.ListedGroups, states []string) ([]GroupRow, error) {
	var names []string
	for name, g := range listed {
		if canDescribe(g.GroupType) {
			names = append(names, name)
		}
	}
	views, err := c.Groups(ctx, names)
	rows := make([]GroupRow, 0, len(listed))
	for _, g := range listed.Sorted() {
		row := GroupRow{
			Group: g.Group, State: g.State, Type: strings.ToLower(g.GroupType), ProtocolType: g.ProtocolType,
			Members: -1, Coordinator: g.Coordinator,
		}
		if err == nil && slices.Contains(names, g.Group) {
			v, ok := views[g.Group]
			if !ok {
				continue
			}
			row.State, row.Type, row.ProtocolType, row.Members = v.State, v.Type, v.ProtocolType, v.MemberCount()
		}
		if len(states) > 0 && !slices.Contains(states, row.State) {
			continue
		}
		rows = append(rows, row)
	}
	return rows, err
}

// canDescribe reports whether Groups supports a listed type. Old brokers report no type.
func canDescribe(groupType string) bool {
	supported := []string{"", groupTypeClassic, groupTypeConsumer, GroupTypeShare, GroupTypeStreams}
	return slices.Contains(supported, strings.ToLower(groupType))
}

// Group is a description of a group that is common to all protocols.
type Group struct {
	Name         string
	State        string
	Type         string // classic, consumer, share or streams
	ProtocolType string // "consumer" for consumers; empty if the group only stores offsets
	Protocol     string // the assignor; empty until one is selected
	Coordinator  Coordinator
	Members      []GroupMember

	// Only a Streams group has these.
	NotReady      string // why it is in that state
	Subtopologies []Subtopology
	// Restricted means that the members and the fields above are unknown, because the user may not describe every topic.
	Restricted bool
}

// MemberCount returns the number of members, or -1 if it is unknown.
func (v Group) MemberCount() int {
	if v.Restricted && v.State != StateEmpty {
		return -1
	}
	return len(v.Members)
}

// Coordinator identifies the broker that coordinates a group.
type Coordinator struct {
	ID   int32  `json:"id"`
	Host string `json:"host"`
	Port int32  `json:"port"`
}

// GroupMember describes a group member and its assigned partitions.
type GroupMember struct {
	MemberID   string            `json:"member_id"`
	InstanceID string            `json:"instance_id,omitempty"`
	ClientID   string            `json:"client_id"`
	Host       string            `json:"host"`
	Partitions []TopicPartitions `json:"partitions"`
	// AssignmentBytes is the size of the opaque assignment of a non-consumer member. It is 0 for consumers.
	AssignmentBytes int `json:"assignment_bytes,omitempty"`

	// Only a member of a Streams group has these. It is one thread of a process.
	Process  string `json:"process_id,omitempty"`
	Endpoint string `json:"endpoint,omitempty"` // for interactive queries
	Active   Tasks  `json:"active_tasks,omitempty"`
	Standby  Tasks  `json:"standby_tasks,omitempty"`
}

// TopicPartitions lists partitions of one topic in ascending order.
type TopicPartitions struct {
	Topic      string  `json:"topic"`
	Partitions []int32 `json:"partitions"`
}

// Groups describes the named groups, omitting those that do not exist. DescribeGroups reports a KIP-848 group in the
// same way as a nonexistent one, so such groups are retried with the requests for the other types.
func (c *Client) Groups(ctx context.Context, names []string) (map[string]Group, error) {
	out := map[string]Group{}
	if len(names) == 0 {
		return out, nil
	}
	described, err := c.Admin.DescribeGroups(ctx, names...)
	if err != nil {
		return nil, Wrap("look up "+FormatGroupNames(names), err, "")
	}
	var others []string // groups to retry with ConsumerGroupDescribe
	for _, name := range names {
		g, ok := described[name]
		switch {
		case ok && g.Err == nil && g.State != StateDead:
			if out[name] = classicView(g); len(g.Members) == 0 && g.State != StateEmpty {
				others = append(others, name) // has members that DescribeGroups does not report
			}
		case !ok || g.Err == nil || errors.Is(g.Err, kerr.GroupIDNotFound):
			others = append(others, name)
		default:
			return nil, Wrap("look up group "+name, g.Err, g.ErrMessage)
		}
	}
	if len(others) == 0 || !c.SupportsAPI(ctx, keyConsumerGroupDescribe) {
		return out, nil
	}
	next, err := c.Admin.DescribeConsumerGroups(ctx, others...)
	if err != nil {
		return nil, Wrap("look up "+FormatGroupNames(others), err, "")
	}
	for _, g := range next {
		switch {
		case g.Err == nil && g.State != StateDead:
			out[g.Group] = consumerView(g)
		case g.Err != nil && !errors.Is(g.Err, kerr.GroupIDNotFound):
			return nil, Wrap("look up group "+g.Group, g.Err, "")
		}
	}
	if err := c.addShareGroups(ctx, out, others); err != nil {
		return out, err
	}
	return out, c.addStreamsGroups(ctx, out, others)
}

// Group describes one group and returns an error if it does not exist.
func (c *Client) Group(ctx context.Context, name string) (Group, error) {
	views, err := c.Groups(ctx, []string{name})
	if err != nil {
		return Group{}, err
	}
	v, ok := views[name]
	if !ok {
		return Group{}, c.UndescribedGroupError(ctx, name)
	}
	return v, nil
}

// UndescribedGroupError returns the error for a group that could not be described: it either does not exist or has an
// unsupported type.
func (c *Client) UndescribedGroupError(ctx context.Context, name string) error {
	// Only the group's coordinator is asked, because another broker may be unavailable.
	coordinator := c.Admin.FindGroupCoordinators(ctx, name)[name]
	resp, _ := c.Broker(int(coordinator.NodeID)).RetriableRequest(ctx, kmsg.NewPtrListGroupsRequest())
	if listed, ok := resp.(*kmsg.ListGroupsResponse); ok {
		for _, g := range listed.Groups {
			if g.Group == name && !canDescribe(g.GroupType) {
				return rejectedf("group %q has type %s, which is not supported", name, g.GroupType)
			}
		}
	}
	return notFoundf("group %q does not exist: see felixctl group list", name)
}

// FormatGroupNames formats group names for a message, as in "groups a, b". Long lists are truncated.
func FormatGroupNames(names []string) string {
	const shown = 5
	more := ""
	if len(names) > shown {
		more, names = fmt.Sprintf(" and %d more", len(names)-shown), names[:shown]
	}
	return units.Plural(len(names), "group") + " " + strings.Join(names, ", ") + more
}

// Kafka API keys that a broker might not support.
const (
	keyListGroups            = 16
	keyConsumerGroupDescribe = 69 // KIP-848
	keyShareGroupDescribe    = 77 // KIP-932
	keyStreamsGroupDescribe  = 89 // KIP-1071
)

// SupportsAPI reports whether any broker supports the API key. It assumes support if no broker responds.
func (c *Client) SupportsAPI(ctx context.Context, key int16) bool {
	ctx, cancel := c.WithStepTimeout(ctx)
	defer cancel()
	versions, err := c.Admin.ApiVersions(ctx)
	if err != nil {
		return true
	}
	responded := false
	for _, v := range versions {
		if _, _, ok := v.KeyVersions(key); ok {
			return true
		}
		responded = responded || v.Err == nil
	}
	return !responded
}

func coordinatorOf(b kadm.BrokerDetail) Coordinator {
	return Coordinator{ID: b.NodeID, Host: b.Host, Port: b.Port}
}

// classicView converts a DescribeGroups result to a Group.
func classicView(g kadm.DescribedGroup) Group {
	v := Group{
		Name: g.Group, State: g.State, Type: groupTypeClassic, ProtocolType: g.ProtocolType, Protocol: g.Protocol,
		Coordinator: coordinatorOf(g.Coordinator),
		Members:     make([]GroupMember, 0, len(g.Members)),
	}
	for _, m := range g.Members {
		member := GroupMember{
			MemberID: m.MemberID, ClientID: m.ClientID, Host: m.ClientHost, Partitions: []TopicPartitions{},
		}
		if m.InstanceID != nil {
			member.InstanceID = *m.InstanceID
		}
		if assigned, ok := m.Assigned.AsConsumer(); ok {
			// Assignments are written by clients and may be truncated. Show the part that could be decoded.
			set := kadm.TopicsSet{}
			for _, t := range assigned.Topics {
				set.Add(t.Topic, t.Partitions...)
			}
			member.Partitions = partitionsOf(set)
		} else if connect, ok := m.Assigned.AsConnect(); ok {
			member.AssignmentBytes = len(connect.AppendTo(nil))
		} else if raw, ok := m.Assigned.Raw(); ok {
			member.AssignmentBytes = len(raw)
		}
		v.Members = append(v.Members, member)
	}
	return v
}

// consumerView converts a ConsumerGroupDescribe (KIP-848) result to a Group.
func consumerView(g kadm.DescribedConsumerGroup) Group {
	v := Group{
		Name: g.Group, State: g.State, Type: groupTypeConsumer, ProtocolType: "consumer", Protocol: g.AssignorName,
		Coordinator: coordinatorOf(g.Coordinator),
		Members:     make([]GroupMember, 0, len(g.Members)),
	}
	for _, m := range g.Members {
		member := GroupMember{
			MemberID: m.MemberID, ClientID: m.ClientID, Host: m.ClientHost, Partitions: partitionsOf(m.Assignment),
		}
		if m.InstanceID != nil {
			member.InstanceID = *m.InstanceID
		}
		v.Members = append(v.Members, member)
	}
	return v
}

// partitionsOf converts set to a list sorted by topic and partition.
func partitionsOf(set kadm.TopicsSet) []TopicPartitions {
	out := make([]TopicPartitions, 0, len(set))
	for topic, partitions := range set {
		if topic == "" {
			continue // the broker reported only the topic ID
		}
		list := make([]int32, 0, len(partitions))
		for p := range partitions {
			list = append(list, p)
		}
		slices.Sort(list)
		out = append(out, TopicPartitions{Topic: topic, Partitions: list})
	}
	slices.SortFunc(out, func(x, y TopicPartitions) int { return strings.Compare(x.Topic, y.Topic) })
	return out
}

// RequireEmpty returns an error if the group has members. action names the blocked operation, such as "reset its
// offsets".
func (v Group) RequireEmpty(action string) error {
	n := v.MemberCount()
	if n == 0 {
		return nil
	}
	if n < 0 {
		return rejectedf("group %q has members: stop them before you %s; nothing was changed", v.Name, action)
	}
	const shown = 3
	var members []string
	for _, m := range v.Members[:min(n, shown)] {
		members = append(members, m.ClientID+" at "+m.Host)
	}
	if n > shown {
		members = append(members, fmt.Sprintf("%d more", n-shown))
	}
	quoted := strconv.Quote(strings.Join(members, ", ")) // a client ID may contain control characters
	return rejectedf("group %q has %s (%s): stop them before you %s; nothing was changed",
		v.Name, units.CountNoun(n, "member"), quoted[1:len(quoted)-1], action)
}
