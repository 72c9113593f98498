package kafka

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/internal/logpos"
)

// TargetKind selects how a reset computes a partition's new offset.
type TargetKind int

// Target kinds.
const (
	ToPosition TargetKind = iota
	ToShifted
	ToCurrent
	ToSaved
	ToExact // like ToSaved, but an unchanged offset keeps its own metadata
)

// ResetTarget describes the new offsets of a reset.
type ResetTarget struct {
	Kind  TargetKind
	To    logpos.Position               // used by ToPosition
	Shift int64                         // used by ToShifted
	Saved map[Partition]CommittedOffset // used by ToSaved and ToExact
}

// Reset is a planned offset reset for one group.
type Reset struct {
	Rows    []*ResetRow // sorted by topic and partition
	Skipped []Partition // partitions that have an offset but no longer exist
	// GroupExists is false if Commit would create the group.
	GroupExists bool

	client  *Client
	group   string
	scope   Scope
	target  ResetTarget
	commits map[Partition]CommittedOffset
}

// PlanReset computes new offsets for a group that has no members, and changes nothing. An empty scope selects the
// partitions that have a committed offset or, for ToSaved, a saved one. After an error, the result is nil or
// incomplete.
func (c *Client) PlanReset(ctx context.Context, group string, scope Scope, target ResetTarget) (*Reset, error) {
	views, err := c.Groups(ctx, []string{group})
	if err != nil {
		return nil, err
	}
	v, exists := views[group]
	if v.IsShare() {
		return nil, rejectedf("group %q is a share group: move its queues with felixctl queue seek", group)
	}
	if err := v.RequireEmpty("reset its offsets"); err != nil {
		return nil, err
	}
	if !exists {
		err := c.UndescribedGroupError(ctx, group)
		if len(scope) == 0 && target.Kind != ToSaved || !errors.Is(err, ErrNotFound) {
			return nil, err
		}
	}
	r := &Reset{GroupExists: exists, client: c, group: group, scope: scope, target: target}
	return r, r.plan(ctx)
}

// AtTime returns a target for a Unix time in milliseconds. It clamps the time to 0 because negative timestamps have
// special meanings in ListOffsets.
func AtTime(ms int64) ResetTarget {
	return ResetTarget{To: logpos.Position{Kind: logpos.FromTime, Value: max(ms, 0)}}
}

// ResetRow is the planned offset change for one partition, and its result.
type ResetRow struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Old       int64  `json:"old"` // -1 if no offset was committed
	New       int64  `json:"new"`
	Start     int64  `json:"log_start_offset"`
	End       int64  `json:"high_watermark"`
	Result    string `json:"result"` // planned, reset or failed
	Note      string `json:"note,omitempty"`
	Error     string `json:"error,omitempty"`

	metadata string // committed together with New
}

// Values of ResetRow.Result.
const (
	resultPlanned = "planned"
	resultReset   = "reset"
	resultFailed  = "failed"
)

// plan computes the new offset of each selected partition and stores it in r.Rows. It commits nothing.
func (r *Reset) plan(ctx context.Context) error {
	var err error
	if r.commits, err = r.client.FetchCommitted(ctx, r.group); err != nil {
		return err
	}
	keys, err := r.partitions(ctx)
	if err != nil {
		return err
	}
	chosen := map[Partition]bool{}
	for _, key := range keys {
		if committed := r.commits[key]; committed.Err != nil {
			return Wrap(r.errorPrefix(key), committed.Err, "")
		}
		chosen[key] = true
	}
	ranges := r.client.PartitionRanges(ctx, keys)
	byTopic := map[string]map[Partition]LogRange{}
	for _, key := range keys {
		s := LookupLogRange(ranges, key)
		if s.Err != nil {
			return Wrap(r.errorPrefix(key), s.Err, "")
		}
		if byTopic[key.Topic] == nil {
			byTopic[key.Topic] = map[Partition]LogRange{}
		}
		byTopic[key.Topic][key] = s
	}
	at := map[Partition]int64{}
	if r.target.Kind == ToPosition {
		for _, topic := range TopicsOf(chosen) {
			found, err := r.client.ResolvePosition(ctx, r.target.To, topic, byTopic[topic])
			if err != nil {
				return err
			}
			for p, offset := range found {
				at[Partition{topic, p}] = offset
			}
		}
	}
	for _, key := range keys {
		row, err := r.planPartition(key, byTopic[key.Topic][key], at[key])
		if err != nil {
			return err
		}
		r.Rows = append(r.Rows, row)
	}
	return nil
}

// errorPrefix returns the error message prefix that identifies the group and partition.
func (r *Reset) errorPrefix(key Partition) string {
	return fmt.Sprintf("reset offsets of group %s, topic %s partition %d", r.group, key.Topic, key.Index)
}

// partitions returns the sorted partitions to reset. A nonexistent partition is an error if --topic names it. If it
// comes from the committed offsets or the file, it is skipped with a warning.
func (r *Reset) partitions(ctx context.Context) ([]Partition, error) {
	known := map[Partition]bool{} // partitions that have an offset in the group or the file
	for key := range r.commits {
		known[key] = true
	}
	if r.target.Kind == ToSaved {
		clear(known)
		for key := range r.target.Saved {
			known[key] = true
		}
	}
	topics := r.scope.Topics()
	if len(topics) == 0 {
		topics = TopicsOf(known)
	}
	if len(topics) == 0 {
		return nil, notFoundf("group %q has no committed offsets: select topics with --topic", r.group)
	}
	numbers, err := r.client.partitionNumbers(ctx, topics)
	if err != nil {
		return nil, err
	}
	chosen := map[Partition]bool{}
	for topic, partitions := range r.scope {
		if partitions == nil {
			partitions = numbers[topic]
		}
		if len(numbers[topic]) == 0 {
			return nil, notFoundf("reset offsets of group %s: topic %q does not exist: "+
				"see felixctl topic list", r.group, topic)
		}
		for _, p := range partitions {
			key := Partition{topic, p}
			if !slices.Contains(numbers[topic], p) {
				return nil, notFoundf("reset offsets of group %s: "+
					"%s has no partition %d (partition count: %d)", r.group, topic, p, len(numbers[topic]))
			}
			if r.target.Kind != ToSaved || known[key] {
				chosen[key] = true
			}
		}
	}
	if len(r.scope) == 0 {
		for _, key := range SortedPartitions(known) {
			if !slices.Contains(numbers[key.Topic], key.Index) {
				r.Skipped = append(r.Skipped, key)
				continue
			}
			chosen[key] = true
		}
	}
	if len(chosen) == 0 {
		return nil, notFoundf("reset offsets of group %s: no partitions to reset", r.group)
	}
	return SortedPartitions(chosen), nil
}

// partitionNumbers returns the sorted partition numbers of each topic. Nonexistent topics are omitted.
func (c *Client) partitionNumbers(ctx context.Context, topics []string) (map[string][]int32, error) {
	details, err := c.Admin.ListTopicsWithInternal(ctx, topics...)
	if err != nil {
		return nil, Wrap("look up topics", err, "")
	}
	out := map[string][]int32{}
	for _, topic := range topics {
		t, ok := details[topic]
		switch {
		case !ok || errors.Is(t.Err, kerr.UnknownTopicOrPartition):
		case t.Err != nil:
			return nil, Wrap("look up topic "+topic, t.Err, "")
		default:
			out[topic] = t.Partitions.Numbers()
		}
	}
	return out, nil
}

// planPartition computes the new offset of one partition. For a ToPosition target, at is the resolved position.
func (r *Reset) planPartition(key Partition, s LogRange, at int64) (*ResetRow, error) {
	current, has := r.commits[key]
	row := &ResetRow{
		Topic: key.Topic, Partition: key.Index, Old: -1, Start: s.Start, End: s.End, Result: resultPlanned,
	}
	if has {
		row.Old = current.Offset
	}
	requested := at
	switch r.target.Kind {
	case ToPosition:
		if row.New = at; r.target.To.Kind == logpos.FromOffset {
			requested = r.target.To.Value
		}
	case ToShifted:
		if !has {
			return nil, notFoundf("%s: no committed offset to shift: use a target other than --shift-by",
				r.errorPrefix(key))
		}
		requested = saturatingAdd(current.Offset, r.target.Shift)
	case ToCurrent:
		if row.New = s.End; has {
			row.New = current.Offset // keep the offset even if it is out of range
		} else {
			row.Note = "no committed offset; using the high watermark"
		}
		requested = row.New
	case ToSaved, ToExact:
		requested = r.target.Saved[key].Offset
	}
	if r.target.Kind != ToPosition && r.target.Kind != ToCurrent {
		row.New = min(max(requested, s.Start), s.End)
	}
	if row.New != requested {
		row.Note = fmt.Sprintf("%d is out of range", requested)
	}
	switch {
	case r.target.Kind == ToSaved && row.New == requested:
		row.metadata = r.target.Saved[key].Metadata
	case has && row.New == current.Offset:
		row.metadata = current.Metadata // an unchanged offset keeps its metadata
	}
	return row, nil
}

// saturatingAdd returns offset + by, or math.MaxInt64 if the sum overflows.
func saturatingAdd(offset, by int64) int64 {
	if by > 0 && offset > math.MaxInt64-by {
		return math.MaxInt64
	}
	return offset + by // offset is never negative, so the sum cannot underflow
}

// ErrPartitionOmitted is the result for a partition that a response does not mention.
var ErrPartitionOmitted = errors.New("the partition is missing from the server's response")

// Commit commits the planned offsets and stores the result in each row. The request has no member ID and generation -1,
// so the broker rejects it if a member has joined since the group was checked.
func (r *Reset) Commit(ctx context.Context) error {
	offsets := kadm.Offsets{}
	for _, row := range r.Rows {
		// The old leader epoch does not apply to the new offset.
		offsets.Add(kadm.Offset{
			Topic: row.Topic, Partition: row.Partition, At: row.New, LeaderEpoch: -1,
			Metadata: row.metadata,
		})
	}
	responses, err := r.client.Admin.CommitOffsets(ctx, r.group, offsets)
	if err != nil {
		err = Wrap("reset offsets of group "+r.group, err, "")
		for _, row := range r.Rows {
			row.Result, row.Error = resultFailed, err.Error()
		}
		return err
	}
	var failed error
	causes := map[error]bool{} // distinct results; nil stands for success
	topics := map[Partition]bool{}
	for _, row := range r.Rows {
		key := Partition{row.Topic, row.Partition}
		resp, ok := responses.Lookup(row.Topic, row.Partition)
		if !ok {
			resp.Err = ErrPartitionOmitted
		}
		causes[resp.Err], topics[key] = true, true
		if row.Result = resultReset; resp.Err != nil {
			err := Wrap(r.errorPrefix(key), resp.Err, "")
			row.Result, row.Error = resultFailed, err.Error()
			failed = errors.Join(failed, err)
		}
	}
	if len(causes) == 1 && failed != nil {
		for cause := range causes { // every partition failed with the same error, so report it once
			return Wrap(fmt.Sprintf("reset offsets of group %s in %s", r.group, strings.Join(TopicsOf(topics), ", ")), cause, "")
		}
	}
	return failed
}
