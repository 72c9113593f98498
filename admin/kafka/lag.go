package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/units"
)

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

	Instance string `json:"-"` // the owner's group.Instance.id; tables prefer it to the longer member ID
}

// CommittedOffset is the OffsetFetch result for one partition.
type CommittedOffset struct {
	Offset   int64
	Metadata string
	Err      error
}

// FetchCommitted returns all committed offsets of a group.
func (c *Client) FetchCommitted(ctx context.Context, group string) (map[Partition]CommittedOffset, error) {
	fetched, err := c.Admin.FetchOffsets(ctx, group)
	if err != nil && !errors.Is(err, kerr.GroupIDNotFound) { // a nonexistent group simply has no offsets
		return nil, Wrap("read committed offsets of group "+group, err, "")
	}
	return committedOffsets(fetched), nil
}

func committedOffsets(fetched kadm.OffsetResponses) map[Partition]CommittedOffset {
	out := map[Partition]CommittedOffset{}
	fetched.Each(func(o kadm.OffsetResponse) {
		topic := o.Topic
		if topic == "" {
			topic = ids.TopicID(o.TopicID).String() // the topic was deleted, so only its ID is known
		}
		if o.Err != nil || o.At >= 0 {
			out[Partition{topic, o.Partition}] = CommittedOffset{Offset: o.At, Metadata: o.Metadata, Err: o.Err}
		}
	})
	return out
}

// FetchForConsumer returns a group's offsets in one topic, with -1 where it has none. Unlike FetchCommitted, it waits
// until a mirror has copied the latest offsets.
func (c *Client) FetchForConsumer(
	ctx context.Context, group string, topic kadm.TopicDetail,
) (map[int32]CommittedOffset, error) {
	wanted := kmsg.NewOffsetFetchRequestGroup()
	wanted.Group, wanted.Topics = group, []kmsg.OffsetFetchRequestGroupTopic{
		{Topic: topic.Topic, TopicID: topic.ID, Partitions: topic.Partitions.Numbers()},
	}
	req := kmsg.NewPtrOffsetFetchRequest()
	req.Groups = append(req.Groups, wanted)
	step := "read the offsets of group " + group
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, Wrap(step, err, "")
	}
	out := map[int32]CommittedOffset{}
	for _, g := range resp.Groups {
		if err := kerr.ErrorForCode(g.ErrorCode); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
			return nil, Wrap(step, err, "")
		}
		for _, t := range g.Topics {
			for _, p := range t.Partitions {
				out[p.Partition] = CommittedOffset{Offset: p.Offset, Err: kerr.ErrorForCode(p.ErrorCode)}
			}
		}
	}
	return out, nil
}

// GroupOffsets combines the group's committed offsets, member assignments and log ranges into one sorted row per
// partition. The rows of a share group have its start offsets, and no owner.
func (c *Client) GroupOffsets(ctx context.Context, v Group) ([]GroupOffset, error) {
	if v.IsShare() {
		return c.shareOffsets(ctx, v.Name)
	}
	commits, err := c.FetchCommitted(ctx, v.Name)
	if err != nil {
		return nil, err
	}
	rows := offsetRows(commits, v.Members)
	return withLogRanges(rows, c.PartitionRanges(ctx, SortedPartitions(rows))), interrupted(ctx)
}

// offsetRows returns a row for each partition that has a committed offset or an owner, without its log range.
func offsetRows(commits map[Partition]CommittedOffset, members []GroupMember) map[Partition]*GroupOffset {
	rows := map[Partition]*GroupOffset{}
	row := func(key Partition) *GroupOffset {
		if rows[key] == nil {
			rows[key] = &GroupOffset{
				Topic: key.Topic, Partition: key.Index, Committed: -1, Start: -1, End: -1, Lag: -1,
			}
		}
		return rows[key]
	}
	for key, committed := range commits {
		r := row(key)
		r.Committed, r.Metadata = committed.Offset, committed.Metadata
		if committed.Err != nil {
			r.Committed, r.Error = -1, committed.Err.Error()
		}
	}
	for _, m := range members {
		for _, t := range m.Partitions {
			for _, p := range t.Partitions {
				r := row(Partition{t.Topic, p})
				r.Owner, r.Instance = m.MemberID, m.InstanceID
			}
		}
	}
	return rows
}

// withLogRanges returns the rows in order, with their log ranges and lag.
func withLogRanges(rows map[Partition]*GroupOffset, ranges map[Partition]LogRange) []GroupOffset {
	out := make([]GroupOffset, 0, len(rows))
	for _, key := range SortedPartitions(rows) {
		r := rows[key]
		r.setLogRange(LookupLogRange(ranges, key))
		out = append(out, *r)
	}
	return out
}

// GroupLags returns the lag of the named groups among listed, with few requests. It counts only the given topic, unless
// that is empty. After an error, it omits the groups whose offsets or members it could not read.
func (c *Client) GroupLags(
	ctx context.Context, listed kadm.ListedGroups, names []string, topic string,
) (_ map[string]Lag, err error) {
	const groupsPerRequest = 500
	lags, ranges := map[string]Lag{}, map[Partition]LogRange{}
	for chunk := range slices.Chunk(names, groupsPerRequest) {
		var shared, others []string
		for _, name := range chunk {
			if strings.EqualFold(listed[name].GroupType, GroupTypeShare) {
				shared = append(shared, name)
			} else {
				others = append(others, name)
			}
		}
		groups := map[string]map[Partition]*GroupOffset{}
		err = cmp.Or(err, c.addShareRows(ctx, groups, shared), c.addCommittedRows(ctx, groups, listed, others))
		missing := map[Partition]bool{}
		for _, rows := range groups {
			for key := range rows {
				if _, known := ranges[key]; topic != "" && key.Topic != topic {
					delete(rows, key)
				} else if !known {
					missing[key] = true
				}
			}
		}
		stepCtx, cancel := c.WithStepTimeout(ctx)
		maps.Copy(ranges, c.PartitionRanges(stepCtx, SortedPartitions(missing)))
		cancel()
		for name, rows := range groups {
			lags[name] = SumLag(withLogRanges(rows, ranges))
		}
	}
	for _, r := range ranges {
		err = cmp.Or(err, lagError(r.Err))
	}
	return lags, Wrap("read the lag of groups", err, "")
}

func (c *Client) addShareRows(ctx context.Context, groups map[string]map[Partition]*GroupOffset, names []string) error {
	if len(names) == 0 {
		return nil
	}
	described, err := c.Admin.DescribeShareGroupOffsets(ctx, names...)
	for name, g := range described {
		if g.Err != nil && !errors.Is(g.Err, kerr.GroupIDNotFound) {
			err = cmp.Or(err, g.Err)
			continue
		}
		groups[name] = map[Partition]*GroupOffset{}
		for topic, partitions := range g.Offsets {
			for index, o := range partitions {
				// Records after the start offset may be finished, so only the broker knows the lag.
				r := &GroupOffset{Topic: topic, Partition: index, Committed: -1, Lag: o.Lag}
				if groups[name][Partition{topic, index}] = r; o.Err != nil {
					r.Error, err = o.Err.Error(), cmp.Or(err, lagError(o.Err))
				}
			}
		}
	}
	return err
}

func (c *Client) addCommittedRows(
	ctx context.Context, groups map[string]map[Partition]*GroupOffset, listed kadm.ListedGroups, names []string,
) error {
	// Only the assignments show the partitions that a group reads without having committed.
	isRunning := func(name string) bool { return listed[name].State != StateEmpty }
	running := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return !isRunning(name) })
	described, describeErr := c.Groups(ctx, running)
	err := describeErr
	for name, g := range c.Admin.FetchManyOffsets(ctx, names...) {
		switch {
		case errors.Is(g.Err, kerr.GroupAuthorizationFailed): // the caller may list the group, but not describe it
		case g.Err != nil && !errors.Is(g.Err, kerr.GroupIDNotFound):
			err = cmp.Or(err, g.Err)
		case describeErr == nil || !isRunning(name):
			groups[name] = offsetRows(committedOffsets(g.Fetched), described[name].Members)
		}
	}
	return err
}

// lagError returns the error of a partition, unless its topic was deleted and so has no lag.
func lagError(err error) error {
	if errors.Is(err, kerr.UnknownTopicOrPartition) || errors.Is(err, kerr.UnknownTopicID) {
		return nil
	}
	return err
}

// setLogRange stores the log start offset and high watermark in r and computes the lag.
func (r *GroupOffset) setLogRange(s LogRange) {
	if s.Err != nil {
		if r.Error == "" {
			r.Error = s.Err.Error()
		}
		return
	}
	r.Start, r.End = s.Start, s.End
	if r.Committed >= 0 {
		r.Lag = max(s.End-r.Committed, 0)
	}
}

// Lag is the lag of a group over several partitions. The zero value is unknown.
type Lag struct {
	// Counted is the sum over the partitions whose lag is known.
	Counted    int64
	Partitions int
	// Unavailable counts the partitions with an error. Uncommitted counts those that have records, but no position.
	Unavailable, Uncommitted int
}

// SumLag adds up the lag of offsets. An empty partition has none, even without a committed offset.
func SumLag(offsets []GroupOffset) Lag {
	l := Lag{Partitions: len(offsets)}
	for _, o := range offsets {
		switch {
		case o.Error != "":
			l.Unavailable++
		case o.Lag >= 0:
			l.Counted += o.Lag
		case o.End > o.Start:
			l.Uncommitted++
		}
	}
	return l
}

// Total returns the lag, or -1 if it is unknown, because a partial sum would be misleading.
func (l Lag) Total() int64 {
	if l.Reason() != "" {
		return -1
	}
	return l.Counted
}

// Reason returns why the lag is unknown, or "" if it is known.
func (l Lag) Reason() string {
	switch {
	case l.Unavailable > 0:
		return "a partition is unavailable"
	case l.Partitions == 0:
		return "no committed offsets"
	case l.Uncommitted > 0:
		return fmt.Sprintf("no committed offset in %d of %s", l.Uncommitted, units.CountNoun(l.Partitions, "partition"))
	default:
		return ""
	}
}

// FormatRanges formats sorted numbers and collapses consecutive runs, as in "0-2,5".
func FormatRanges(list []int32) string {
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
