package groupcmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/units"
)

// GroupInfo is the output of "group describe" for one group. Sections that were not requested are omitted.
type GroupInfo struct {
	Group         string              `json:"group"`
	State         string              `json:"state"`
	Type          string              `json:"type"` // classic, consumer, share or streams
	ProtocolType  string              `json:"protocol_type"`
	Protocol      string              `json:"protocol"`
	Coordinator   kafka.Coordinator   `json:"coordinator"`
	MemberCount   int                 `json:"member_count"`
	NotReady      string              `json:"not_ready,omitempty"` // why a Streams group is in that state
	Subtopologies []kafka.Subtopology `json:"subtopologies,omitempty"`
	Members       []kafka.GroupMember `json:"members,omitzero"`
	Offsets       []kafka.GroupOffset `json:"offsets,omitzero"`
	// TotalLag is the sum of the partition lags. It is nil if offsets were not requested, and -1 if it is unknown;
	// see kafka.Lag.
	TotalLag *int64 `json:"total_lag,omitempty"`
}

// groupSections selects the sections that "group describe" prints.
type groupSections struct{ offsets, members, state bool }

func (a *app) groupDescribeCommand() *cobra.Command {
	var parts groupSections
	describe := &cobra.Command{
		Use: "describe GROUP...", Aliases: []string{"info"},
		Short: "Show a group's state, members, committed offsets and lag", Args: cli.OneToNArgs(0),
		Long: `Show each group's state, protocol, coordinator and members. For each partition, show the committed offset,
log start offset, high watermark, lag and owner. --state, --members and --offsets select sections.
The state of a Streams group includes its subtopologies and, if it is not ready, the reason.

Lag is the high watermark minus the committed offset. Without a committed offset it is "-" (-1 in JSON). So is
the total, unless that partition is empty.

To back up a group's offsets, save the JSON output. Restore them with reset-offsets --from-file.`,
		Example: `  felixctl group describe billing --offsets
  felixctl group describe billing -o json > billing.json`,
		ValidArgsFunction: a.completeGroups,
	}
	describe.Flags().BoolVar(&parts.state, "state", false, "show only the state, protocol and coordinator")
	describe.Flags().BoolVar(&parts.members, "members", false, "show only the members")
	describe.Flags().BoolVar(&parts.offsets, "offsets", false, "show only the committed offsets and lag")
	describe.RunE = func(cmd *cobra.Command, names []string) error {
		if parts == (groupSections{}) {
			parts = groupSections{true, true, true}
		}
		ctx := cmd.Context()
		c, err := kafkaconn.Connect(ctx, a.App)
		if err != nil {
			return err
		}
		defer c.Close()
		infos, err := describeGroups(ctx, c, cli.Unique(names), parts)
		if err != nil {
			return err
		}
		if a.WantsJSON() {
			return a.PrintResult(infos, nil, nil)
		}
		for i, info := range infos {
			if err := a.printGroup(info, parts, len(infos) > 1, i > 0); err != nil {
				return err
			}
		}
		return nil
	}
	return describe
}

// describeGroups describes the groups in the order given. It fails if any of them does not exist.
func describeGroups(
	ctx context.Context, c *kafka.Client, names []string, parts groupSections,
) ([]GroupInfo, error) {
	lookupCtx, cancel := c.WithStepTimeout(ctx)
	defer cancel()
	views, err := c.Groups(lookupCtx, names)
	if err != nil {
		return nil, err
	}
	infos := make([]GroupInfo, 0, len(names))
	for _, name := range names {
		v, ok := views[name]
		if !ok {
			return nil, c.UndescribedGroupError(lookupCtx, name)
		}
		info := GroupInfo{
			Group: name, State: v.State, Type: v.Type, ProtocolType: v.ProtocolType, Protocol: v.Protocol,
			Coordinator: v.Coordinator,
			MemberCount: v.MemberCount(),
		}
		if parts.state {
			info.NotReady, info.Subtopologies = v.NotReady, v.Subtopologies
		}
		if parts.members {
			info.Members = v.Members
		}
		if parts.offsets && !v.IsShare() {
			ctx, cancel := c.WithStepTimeout(ctx)
			info.Offsets, err = c.GroupOffsets(ctx, v)
			cancel()
			if err != nil {
				return nil, err
			}
			total := kafka.SumLag(info.Offsets).Total()
			info.TotalLag = &total
		}
		infos = append(infos, info)
	}
	return infos, nil
}

// printGroup prints the selected sections of one group. If several is true, the output always starts with the group
// name. separator adds a blank line first.
func (a *app) printGroup(info GroupInfo, parts groupSections, several, separator bool) error {
	if err := a.PrintSeparator(separator); err != nil {
		return err
	}
	fields := [][]string{{"group", info.Group}}
	if parts.state {
		fields = append(fields, [][]string{
			{"state", info.State},
			{"type", info.Type},
			{"protocol", formatProtocol(info)},
			{
				"coordinator", fmt.Sprintf("%d (%s:%d)", info.Coordinator.ID, info.Coordinator.Host,
					info.Coordinator.Port),
			},
			{"members", formatMemberCount(info.MemberCount)},
		}...)
		fields = append(fields, streamsFields(info)...)
	}
	if parts.state || several {
		if err := errors.Join(a.PrintFields(fields), a.PrintSeparator(parts.members || parts.offsets)); err != nil {
			return err
		}
	}
	if parts.members && info.MemberCount < 0 && !parts.state {
		a.Warnf("the members are %s", formatMemberCount(info.MemberCount))
	}
	if parts.members && (len(info.Members) > 0 || !parts.offsets) {
		if err := a.printMembers(info); err != nil {
			return err
		}
		if err := a.PrintSeparator(parts.offsets); err != nil {
			return err
		}
	}
	if parts.offsets && info.Type == kafka.GroupTypeShare {
		a.Infof("a share group's positions and lag are those of its queues: see felixctl queue ls")
		return nil
	}
	if parts.offsets {
		return a.printOffsets(info)
	}
	return nil
}

// formatProtocol returns the protocol type and assignor, as in "consumer, range", or "-" if the group has neither.
func formatProtocol(info GroupInfo) string {
	if info.Protocol == "" {
		return cli.OrDash(info.ProtocolType)
	}
	return cli.OrDash(info.ProtocolType) + ", " + info.Protocol
}

func formatMemberCount(n int) string {
	if n < 0 {
		return "unknown, because you may not describe all of the group's topics"
	}
	return fmt.Sprint(n)
}

// streamsFields returns the lines that only a Streams group has.
func streamsFields(info GroupInfo) (fields [][]string) {
	if info.NotReady != "" {
		fields = append(fields, []string{"not ready", info.NotReady})
	}
	for _, s := range info.Subtopologies {
		text := "reads " + strings.Join(s.Inputs(), ", ")
		if len(s.RepartitionSinks) > 0 {
			text += "; repartitions into " + strings.Join(s.RepartitionSinks, ", ")
		}
		if len(s.Changelogs) > 0 {
			text += "; keeps state in " + strings.Join(s.Changelogs, ", ")
		}
		fields = append(fields, []string{"subtopology " + s.ID, text})
	}
	return fields
}

func (a *app) printMembers(info GroupInfo) error {
	header := []string{"MEMBER", "INSTANCE", "CLIENT", "HOST", "PARTITIONS"}
	if info.Type == kafka.GroupTypeStreams {
		header = []string{"MEMBER", "INSTANCE", "PROCESS", "HOST", "ENDPOINT", "ACTIVE TASKS", "STANDBY TASKS"}
	}
	rows := make([][]string, len(info.Members))
	for i, m := range info.Members {
		rows[i] = []string{m.MemberID, cli.OrDash(m.InstanceID), cli.OrDash(m.ClientID), m.Host, formatAssignment(m)}
		if info.Type == kafka.GroupTypeStreams { // its client ID only repeats the group and the process
			rows[i] = []string{
				m.MemberID, cli.OrDash(m.InstanceID), cli.OrDash(m.Process), m.Host, cli.OrDash(m.Endpoint),
				cli.OrDash(m.Active.String()), cli.OrDash(m.Standby.String()),
			}
		}
	}
	return a.PrintTable(header, rows)
}

// formatAssignment formats a member's partitions as "orders:0-3,5 payments:1". For an opaque assignment it shows the
// size.
func formatAssignment(m kafka.GroupMember) string {
	if m.AssignmentBytes > 0 {
		return "assignment of " + units.FormatBytes(int64(m.AssignmentBytes))
	}
	parts := make([]string, len(m.Partitions))
	for i, t := range m.Partitions {
		parts[i] = t.Topic + ":" + kafka.FormatRanges(t.Partitions)
	}
	return cli.OrDash(strings.Join(parts, " "))
}

func (a *app) printOffsets(info GroupInfo) error {
	if len(info.Offsets) == 0 {
		a.Infof("group %s has no committed offsets", info.Group)
	}
	header := []string{"TOPIC", "PARTITION", "COMMITTED", "START", "HIGH WATERMARK", "LAG", "OWNER"}
	var failures []string
	rows := make([][]string, 0, len(info.Offsets)+1)
	for _, o := range info.Offsets {
		owner := o.Instance
		if owner == "" {
			owner = cli.OrDash(o.Owner)
		}
		rows = append(rows, []string{
			o.Topic, fmt.Sprint(o.Partition), cli.IntOrDash(o.Committed), cli.IntOrDash(o.Start), cli.IntOrDash(o.End),
			cli.IntOrDash(o.Lag), owner,
		})
		failures = append(failures, o.Error)
	}
	if len(info.Offsets) > 0 {
		rows = append(rows, []string{"TOTAL", "", "", "", "", cli.IntOrDash(*info.TotalLag), ""})
		failures = append(failures, "")
	}
	header, rows = cli.WithOptionalColumn(header, rows, "ERROR", failures)
	err := a.PrintTable(header, rows)
	if lag := kafka.SumLag(info.Offsets); lag.Uncommitted > 0 {
		a.Infof("the total lag is unknown: %s", lag.Reason())
	}
	return err
}
