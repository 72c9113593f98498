package kafkacmd

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/ids"
)

// GroupInfo is the output of "group describe" for one group. Sections that were not requested are omitted.
type GroupInfo struct {
	Group        string        `json:"group"`
	State        string        `json:"state"`
	Type         string        `json:"type"` // classic or consumer
	ProtocolType string        `json:"protocol_type"`
	Protocol     string        `json:"protocol"`
	Coordinator  Coordinator   `json:"coordinator"`
	MemberCount  int           `json:"member_count"`
	Members      []GroupMember `json:"members,omitzero"`
	Offsets      []GroupOffset `json:"offsets,omitzero"`
	// TotalLag is the sum of the partition lags. It is nil if offsets were not requested, and -1 if any partition
	// reported an error.
	TotalLag *int64 `json:"total_lag,omitempty"`
}

// GroupOffset is a group's position in a partition that has a committed offset or an assigned member. Unknown numbers
// are -1.
type GroupOffset struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Committed int64  `json:"committed_offset"`
	Metadata  string `json:"metadata,omitempty"` // metadata committed with the offset
	Start     int64  `json:"log_start_offset"`
	End       int64  `json:"high_watermark"`
	Lag       int64  `json:"lag"`   // End - Committed; -1 if no offset is committed
	Owner     string `json:"owner"` // ID of the assigned member
	Error     string `json:"error,omitempty"`

	instance string // the owner's group.instance.id; tables prefer it to the longer member ID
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

Lag is the high watermark minus the committed offset. Without a committed offset it is "-" (-1 in JSON).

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
		ctx, cancel := context.WithTimeout(cmd.Context(), a.Timeout)
		defer cancel()
		c, err := a.connect(ctx)
		if err != nil {
			return err
		}
		defer c.Close()
		infos, err := c.describeGroups(ctx, cli.Unique(names), parts)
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
func (c *kafkaClient) describeGroups(ctx context.Context, names []string, parts groupSections) ([]GroupInfo, error) {
	views, err := c.groups(ctx, names)
	if err != nil {
		return nil, err
	}
	infos := make([]GroupInfo, 0, len(names))
	for _, name := range names {
		v, ok := views[name]
		if !ok {
			return nil, c.undescribedGroupError(ctx, name)
		}
		info := GroupInfo{
			Group: name, State: v.State, Type: v.Type, ProtocolType: v.ProtocolType, Protocol: v.Protocol,
			Coordinator: v.Coordinator,
			MemberCount: len(v.Members),
		}
		if parts.members {
			info.Members = v.Members
		}
		if parts.offsets {
			if info.Offsets, err = c.groupOffsets(ctx, v); err != nil {
				return nil, err
			}
			total := totalLag(info.Offsets)
			info.TotalLag = &total
		}
		infos = append(infos, info)
	}
	return infos, nil
}

// committedOffset is the OffsetFetch result for one partition.
type committedOffset struct {
	offset   int64
	metadata string
	err      error
}

// fetchCommitted returns all committed offsets of a group.
func (c *kafkaClient) fetchCommitted(ctx context.Context, group string) (map[partitionKey]committedOffset, error) {
	fetched, err := c.admin.FetchOffsets(ctx, group)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) { // a nonexistent group simply has no offsets
		return nil, kafkaError("read committed offsets of group "+group, err, "")
	}
	out := map[partitionKey]committedOffset{}
	fetched.Each(func(o kadm.OffsetResponse) {
		topic := o.Topic
		if topic == "" {
			topic = ids.TopicID(o.TopicID).String() // the topic was deleted, so only its ID is known
		}
		if o.Err != nil || o.At >= 0 {
			out[partitionKey{topic, o.Partition}] = committedOffset{offset: o.At, metadata: o.Metadata, err: o.Err}
		}
	})
	return out, nil
}

// groupOffsets combines the group's committed offsets, member assignments and log ranges into one sorted row per
// partition.
func (c *kafkaClient) groupOffsets(ctx context.Context, v groupView) ([]GroupOffset, error) {
	commits, err := c.fetchCommitted(ctx, v.Name)
	if err != nil {
		return nil, err
	}
	rows := map[partitionKey]*GroupOffset{}
	row := func(key partitionKey) *GroupOffset {
		if rows[key] == nil {
			rows[key] = &GroupOffset{
				Topic: key.topic, Partition: key.partition, Committed: -1, Start: -1, End: -1, Lag: -1,
			}
		}
		return rows[key]
	}
	for key, committed := range commits {
		r := row(key)
		r.Committed, r.Metadata = committed.offset, committed.metadata
		if committed.err != nil {
			r.Committed, r.Error = -1, committed.err.Error()
		}
	}
	for _, m := range v.Members {
		for _, t := range m.Partitions {
			for _, p := range t.Partitions {
				r := row(partitionKey{t.Topic, p})
				r.Owner, r.instance = m.MemberID, m.InstanceID
			}
		}
	}
	ranges := map[partitionKey]logRange{}
	if topics := topicsOf(rows); len(topics) > 0 { // an empty list would request every topic
		if ranges, err = c.logRanges(ctx, topics); err != nil {
			return nil, err
		}
	}
	out := make([]GroupOffset, 0, len(rows))
	for _, key := range sortedPartitions(rows) {
		r := rows[key]
		r.setLogRange(lookupLogRange(ranges, key))
		out = append(out, *r)
	}
	return out, nil
}

// setLogRange stores the log start offset and high watermark in r and computes the lag.
func (r *GroupOffset) setLogRange(s logRange) {
	if s.err != nil {
		if r.Error == "" {
			r.Error = s.err.Error()
		}
		return
	}
	r.Start, r.End = s.start, s.end
	if r.Committed >= 0 {
		r.Lag = max(s.end-r.Committed, 0)
	}
}

// totalLag returns the sum of the lags, or -1 if any partition has an error, because a partial sum would be misleading.
func totalLag(offsets []GroupOffset) int64 {
	var total int64
	for _, o := range offsets {
		if o.Error != "" {
			return -1
		}
		total += max(o.Lag, 0)
	}
	return total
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
			{"members", fmt.Sprint(info.MemberCount)},
		}...)
	}
	if parts.state || several {
		if err := errors.Join(a.PrintFields(fields), a.PrintSeparator(parts.members || parts.offsets)); err != nil {
			return err
		}
	}
	if parts.members && (len(info.Members) > 0 || !parts.offsets) {
		if err := a.printMembers(info.Members); err != nil {
			return err
		}
		if err := a.PrintSeparator(parts.offsets); err != nil {
			return err
		}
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

func (a *app) printMembers(members []GroupMember) error {
	rows := make([][]string, len(members))
	for i, m := range members {
		rows[i] = []string{m.MemberID, cli.OrDash(m.InstanceID), cli.OrDash(m.ClientID), m.Host, formatAssignment(m)}
	}
	return a.PrintTable([]string{"MEMBER", "INSTANCE", "CLIENT", "HOST", "PARTITIONS"}, rows)
}

// formatAssignment formats a member's partitions as "orders:0-3,5 payments:1". For an opaque assignment it shows the
// size.
func formatAssignment(m GroupMember) string {
	if m.AssignmentBytes > 0 {
		return "assignment of " + cli.FormatBytes(int64(m.AssignmentBytes))
	}
	parts := make([]string, len(m.Partitions))
	for i, t := range m.Partitions {
		parts[i] = t.Topic + ":" + formatRanges(t.Partitions)
	}
	return cli.OrDash(strings.Join(parts, " "))
}

// formatRanges formats sorted numbers and collapses consecutive runs, as in "0-2,5".
func formatRanges(list []int32) string {
	var parts []string
	for i := 0; i < len(list); {
		j := i
		for j+1 < len(list) && list[j+1] == list[j]+1 {
			j++
		}
		word := fmt.Sprint(list[i])
		if j > i {
			word += "-" + fmt.Sprint(list[j])
		}
		parts = append(parts, word)
		i = j + 1
	}
	return strings.Join(parts, ",")
}

func (a *app) printOffsets(info GroupInfo) error {
	if len(info.Offsets) == 0 {
		a.Infof("group %s has no committed offsets", info.Group)
	}
	header := []string{"TOPIC", "PARTITION", "COMMITTED", "START", "HIGH WATERMARK", "LAG", "OWNER"}
	var failures []string
	rows := make([][]string, 0, len(info.Offsets)+1)
	for _, o := range info.Offsets {
		owner := o.instance
		if owner == "" {
			owner = cli.OrDash(o.Owner)
		}
		rows = append(rows, []string{o.Topic, fmt.Sprint(o.Partition), cli.IntOrDash(o.Committed), cli.IntOrDash(o.Start), cli.IntOrDash(o.End), cli.IntOrDash(o.Lag), owner})
		failures = append(failures, o.Error)
	}
	if len(info.Offsets) > 0 {
		rows = append(rows, []string{"TOTAL", "", "", "", "", cli.IntOrDash(*info.TotalLag), ""})
		failures = append(failures, "")
	}
	header, rows = cli.WithOptionalColumn(header, rows, "ERROR", failures)
	return a.PrintTable(header, rows)
}
