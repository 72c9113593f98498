package kafkacmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func (a *app) groupCommand() *cobra.Command {
	return cli.ParentCommand("group", "List, describe and delete consumer groups, and reset their offsets",
		[]string{"groups"},
		a.groupListCommand(), a.groupDescribeCommand(), a.groupResetOffsetsCommand(), a.groupDeleteCommand(),
		a.groupDeleteOffsetsCommand())
}

// Group types reported by the broker. The type identifies the rebalance protocol.
const (
	groupTypeClassic  = "classic"
	groupTypeConsumer = "consumer" // KIP-848
)

const (
	// stateEmpty is the state of a group without members.
	stateEmpty = "Empty"
	// stateDead is the state that older DescribeGroups versions report for a nonexistent group.
	stateDead = "Dead"
)

// groupStates lists the valid values of --state.
var groupStates = []string{
	stateEmpty, "PreparingRebalance", "CompletingRebalance", "Stable", "Assigning", "Reconciling", stateDead,
}

// parseStates validates --state values, ignoring case, and returns their canonical spellings.
func parseStates(list []string) ([]string, error) {
	out := make([]string, 0, len(list))
	for _, s := range list {
		i := slices.IndexFunc(groupStates, func(known string) bool { return strings.EqualFold(known, s) })
		if i < 0 {
			return nil, cli.UsageErrorf("invalid --state %q: must be one of %s", s, strings.Join(groupStates, ", "))
		}
		out = append(out, groupStates[i])
	}
	return out, nil
}

// GroupRow is one entry in the output of "group list". Unknown numbers are -1.
type GroupRow struct {
	Group        string `json:"group"`
	State        string `json:"state"`
	Type         string `json:"type"` // only classic and consumer groups can be described
	ProtocolType string `json:"protocol_type"`
	Members      int    `json:"members"`
	Coordinator  int32  `json:"coordinator"`
}

func (a *app) groupListCommand() *cobra.Command {
	var states []string
	list := &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List consumer groups", Args: cli.NoArgs,
		Example: "  felixctl group list --state Empty,Dead",
	}
	list.Flags().StringSliceVar(&states, "state", nil,
		"list only groups in these `states`: "+strings.Join(groupStates, ", "))
	cli.CompleteFlag(list, "state", groupStates...)
	list.RunE = func(cmd *cobra.Command, _ []string) error {
		wanted, err := parseStates(states)
		if err != nil {
			return err
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), a.Timeout)
		defer cancel()
		c, err := a.connect(ctx)
		if err != nil {
			return err
		}
		defer c.Close()
		listed, err := c.admin.ListGroups(ctx, wanted...)
		if err != nil {
			return c.listGroupsError(ctx, err) // do not print a partial list as if it were complete
		}
		rows, err := c.groupRows(ctx, listed, wanted)
		if err != nil {
			return err
		}
		table := make([][]string, len(rows))
		for i, r := range rows {
			table[i] = []string{
				r.Group, cli.OrDash(r.State), cli.OrDash(r.Type), cli.OrDash(r.ProtocolType),
				cli.IntOrDash(int64(r.Members)),
			}
		}
		return a.PrintResult(rows, []string{"GROUP", "STATE", "TYPE", "PROTOCOL TYPE", "MEMBERS"}, table)
	}
	return list
}

// listGroupsError converts a ListGroups failure into a user-facing error, detecting servers that do not support groups.
func (c *kafkaClient) listGroupsError(ctx context.Context, err error) error {
	if !c.supportsAPI(ctx, keyListGroups) && ctx.Err() == nil {
		return cli.RejectedErrorf("list groups: the server does not support consumer groups")
	}
	return kafkaError("list groups", err, "")
}

// groupRows describes the listed groups and returns rows sorted by name. It filters by state on the client, because old
// brokers neither filter nor report states in ListGroups. Groups deleted since the listing are skipped.
func (c *kafkaClient) groupRows(ctx context.Context, listed kadm.ListedGroups, states []string) ([]GroupRow, error) {
	var names []string
	for name, g := range listed {
		if g.GroupType == "" || strings.EqualFold(g.GroupType, groupTypeClassic) ||
			strings.EqualFold(g.GroupType, groupTypeConsumer) {
			names = append(names, name)
		}
	}
	views, err := c.groups(ctx, names)
	if err != nil {
		return nil, err
	}
	rows := make([]GroupRow, 0, len(listed))
	for _, g := range listed.Sorted() {
		row := GroupRow{
			Group: g.Group, State: g.State, Type: strings.ToLower(g.GroupType), ProtocolType: g.ProtocolType,
			Members: -1, Coordinator: g.Coordinator,
		}
		if slices.Contains(names, g.Group) {
			v, ok := views[g.Group]
			if !ok {
				continue
			}
			row.State, row.Type, row.ProtocolType, row.Members = v.State, v.Type, v.ProtocolType, len(v.Members)
		}
		if len(states) > 0 && !slices.Contains(states, row.State) {
			continue
		}
		rows = append(rows, row)
	}
	return rows, nil
}

// groupView is a description of a group that is common to the classic and KIP-848 protocols.
type groupView struct {
	Name         string
	State        string
	Type         string // classic or consumer
	ProtocolType string // "consumer" for consumers; empty if the group only stores offsets
	Protocol     string // the assignor; empty until one is selected
	Coordinator  Coordinator
	Members      []GroupMember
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
}

// TopicPartitions lists partitions of one topic in ascending order.
type TopicPartitions struct {
	Topic      string  `json:"topic"`
	Partitions []int32 `json:"partitions"`
}

// groups describes the named groups, omitting those that do not exist. DescribeGroups reports a KIP-848 group in the
// same way as a nonexistent one, so such groups are retried with ConsumerGroupDescribe.
func (c *kafkaClient) groups(ctx context.Context, names []string) (map[string]groupView, error) {
	out := map[string]groupView{}
	if len(names) == 0 {
		return out, nil
	}
	described, err := c.admin.DescribeGroups(ctx, names...)
	if err != nil {
		return nil, kafkaError("look up "+formatGroupNames(names), err, "")
	}
	var others []string // groups to retry with ConsumerGroupDescribe
	for _, name := range names {
		g, ok := described[name]
		switch {
		case ok && g.Err == nil && g.State != stateDead:
			if out[name] = classicView(g); len(g.Members) == 0 && g.State != stateEmpty {
				others = append(others, name) // has members that DescribeGroups does not report
			}
		case !ok || g.Err == nil || errors.Is(g.Err, kerr.GroupIDNotFound):
			others = append(others, name)
		default:
			return nil, kafkaError("look up group "+name, g.Err, g.ErrMessage)
		}
	}
	if len(others) == 0 || !c.supportsAPI(ctx, keyConsumerGroupDescribe) {
		return out, nil
	}
	next, err := c.admin.DescribeConsumerGroups(ctx, others...)
	if err != nil {
		return nil, kafkaError("look up "+formatGroupNames(others), err, "")
	}
	for _, g := range next {
		switch {
		case g.Err == nil && g.State != stateDead:
			out[g.Group] = consumerView(g)
		case g.Err != nil && !errors.Is(g.Err, kerr.GroupIDNotFound):
			return nil, kafkaError("look up group "+g.Group, g.Err, "")
		}
	}
	return out, nil
}

// group describes one group and returns an error if it does not exist.
func (c *kafkaClient) group(ctx context.Context, name string) (groupView, error) {
	views, err := c.groups(ctx, []string{name})
	if err != nil {
		return groupView{}, err
	}
	v, ok := views[name]
	if !ok {
		return groupView{}, c.undescribedGroupError(ctx, name)
	}
	return v, nil
}

// undescribedGroupError returns the error for a group that could not be described: it either does not exist or has an
// unsupported type.
func (c *kafkaClient) undescribedGroupError(ctx context.Context, name string) error {
	listed, err := c.admin.ListGroups(ctx)
	if g, ok := listed[name]; err == nil && ok && g.GroupType != "" &&
		!strings.EqualFold(g.GroupType, groupTypeClassic) && !strings.EqualFold(g.GroupType, groupTypeConsumer) {
		return cli.RejectedErrorf("group %q has type %s: felixctl supports only %s and %s groups", name, g.GroupType,
			groupTypeClassic, groupTypeConsumer)
	}
	return cli.NotFoundErrorf("group %q does not exist: see felixctl group list", name)
}

// formatGroupNames formats group names for a message, as in "groups a, b". Long lists are truncated.
func formatGroupNames(names []string) string {
	const shown = 5
	more := ""
	if len(names) > shown {
		more, names = fmt.Sprintf(" and %d more", len(names)-shown), names[:shown]
	}
	return "group" + cli.Plural(int64(len(names))) + " " + strings.Join(names, ", ") + more
}

// Kafka API keys that a broker might not support.
const (
	keyListGroups            = 16
	keyConsumerGroupDescribe = 69 // KIP-848
)

// supportsAPI reports whether any broker supports the API key. It assumes support if no broker responds.
func (c *kafkaClient) supportsAPI(ctx context.Context, key int16) bool {
	versions, err := c.admin.ApiVersions(ctx)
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

// classicView converts a DescribeGroups result to a groupView.
func classicView(g kadm.DescribedGroup) groupView {
	v := groupView{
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

// consumerView converts a ConsumerGroupDescribe (KIP-848) result to a groupView.
func consumerView(g kadm.DescribedConsumerGroup) groupView {
	v := groupView{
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

// requireEmpty returns an error if the group has members. action names the blocked operation, such as "reset its
// offsets".
func (v groupView) requireEmpty(action string) error {
	n := int64(len(v.Members))
	if n == 0 {
		return nil
	}
	const shown = 3
	var members []string
	for _, m := range v.Members[:min(n, shown)] {
		members = append(members, m.ClientID+" at "+m.Host)
	}
	if n > shown {
		members = append(members, fmt.Sprintf("%d more", n-shown))
	}
	return cli.RejectedErrorf("group %q has %d member%s (%s): stop them before you %s; nothing was changed",
		v.Name, n, cli.Plural(n), cli.EscapeUnprintable(strings.Join(members, ", ")), action)
}

// completeGroups provides shell completion of group names by querying the server.
func (a *app) completeGroups(cmd *cobra.Command, given []string, prefix string) ([]string, cobra.ShellCompDirective) {
	return a.completeKafka(cmd, given, prefix, func(ctx context.Context, c *kafkaClient) ([]string, error) {
		listed, err := c.admin.ListGroups(ctx)
		return listed.Groups(), err
	})
}

// completeGroup is like completeGroups for commands that take a single group.
func (a *app) completeGroup(cmd *cobra.Command, given []string, prefix string) ([]string, cobra.ShellCompDirective) {
	if len(given) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.completeGroups(cmd, given, prefix)
}
