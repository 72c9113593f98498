package console

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/admin/delayed"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/logpos"
)

// seekPage is the form and the preview for moving a Kafka group or a queue group.
type seekPage struct {
	Queue       bool
	Group, Back string
	Topics      []string // only for a Kafka group
	Members     int      // a Kafka group cannot be moved while it has members
	Rows        []*kafka.ResetRow
	Delayed     string // the delayed jobs of a queue that are among the skipped records, or ""
	Error       string // why there is no preview
}

// Change returns how far a row moves: negative to deliver records again, positive to skip them.
func (seekPage) Change(row *kafka.ResetRow) int64 {
	if row.Old < 0 {
		return 0
	}
	return row.New - row.Old
}

// Lag returns the lag of a row after the change.
func (seekPage) Lag(row *kafka.ResetRow) int64 { return row.End - row.New }

// Positions returns the new positions as SHARD:OFFSET.
func (p seekPage) Positions() string {
	positions := make([]string, len(p.Rows))
	for i, row := range p.Rows {
		positions[i] = fmt.Sprintf("%d:%d", row.Partition, row.New)
	}
	return strings.Join(positions, " ")
}

// Repeated returns the number of records that the group will receive again.
func (p seekPage) Repeated() (n int64) {
	for _, row := range p.Rows {
		n += max(-p.Change(row), 0)
	}
	return n
}

// Skipped returns the number of records that the group will never receive.
func (p seekPage) Skipped() (n int64) {
	for _, row := range p.Rows {
		n += max(p.Change(row), 0)
	}
	return n
}

// seekTarget parses the fields "to" and "value".
func (r *request) seekTarget() (t kafka.ResetTarget, err error) {
	switch r.value("to") {
	case "earliest":
		t.To.Kind = logpos.FromEarliest
	case "latest":
		t.To.Kind = logpos.FromLatest
	case "time":
		var ms int64
		ms, err = r.time("value")
		t = kafka.AtTime(ms)
	case "offset":
		t.To.Kind = logpos.FromOffset
		if t.To.Value, err = r.number("value", -1); err != nil || t.To.Value < 0 {
			err = invalid("Enter an offset of 0 or more.")
		}
	case "shift":
		t.Kind = kafka.ToShifted
		if t.Shift, err = r.number("value", 0); err != nil || t.Shift == 0 {
			err = invalid("Enter a number of records. A negative number moves the group back.")
		}
	default:
		err = invalid("Choose earliest, latest, offset, time or shift.")
	}
	return t, err
}

// seekShards parses the field "shards". An empty result selects all shards.
func (r *request) seekShards() (shards []int32, _ error) {
	for _, text := range splitList(r.value("shards")) {
		n, err := strconv.ParseUint(text, 10, 31)
		if err != nil {
			return nil, invalid("Enter partition numbers such as 0,2, or leave the field empty to select all partitions.")
		}
		shards = append(shards, int32(n))
	}
	slices.Sort(shards)
	return slices.Compact(shards), nil
}

// splitList splits text at commas and white space.
func splitList(text string) []string { return strings.Fields(strings.ReplaceAll(text, ",", " ")) }

func loadGroupReset(r *request) (any, error) {
	loaded, err := loadGroup(r)
	if err != nil {
		return nil, err
	}
	g := loaded.(group)
	page := seekPage{Group: g.Name, Back: link("groups", g.Name), Members: len(g.Members)}
	for _, t := range g.Topics {
		page.Topics = append(page.Topics, t.Name)
	}
	if r.value("to") != "" {
		if plan, err := planReset(r); err != nil {
			page.Error = messageOf(err)
		} else {
			page.Rows = plan.Rows
		}
	}
	return page, nil
}

func planReset(r *request) (*kafka.Reset, error) {
	target, err := r.seekTarget()
	if err != nil {
		return nil, err
	}
	shards, err := r.seekShards()
	if err != nil {
		return nil, err
	}
	scope := kafka.Scope{}
	if topic := r.value("topic"); topic != "" {
		scope[topic] = shards
	} else if shards != nil {
		return nil, invalid("To select partitions, also select a topic.")
	}
	c, err := r.groupAdmin()
	if err != nil {
		return nil, err
	}
	return c.PlanReset(r.ctx, r.path("group"), scope, target)
}

func resetGroup(r *request) (outcome, error) {
	plan, err := planReset(r)
	if err != nil {
		return outcome{}, err
	}
	message := "Reset the offsets of " + plural(int64(len(plan.Rows)), "partition") + "."
	return outcome{message: message, next: link("groups", r.path("group"))}, plan.Commit(r.ctx)
}

func resetCommand(r *request) command {
	topic := r.value("topic")
	if shards := splitList(r.value("shards")); len(shards) > 0 {
		topic += ":" + strings.Join(shards, ",")
	}
	c := felixctl("group", "reset-offsets").arg(r.path("group")).flag("topic", topic).on("all-topics", topic == "")
	switch t, _ := r.seekTarget(); r.value("to") { // the form may be incomplete
	case "time":
		c = c.flag("to-datetime", time.UnixMilli(t.To.Value).UTC().Format(time.RFC3339Nano))
	case "offset":
		c = c.flag("to-offset", r.value("value"))
	case "shift":
		c = c.flag("shift-by", r.value("value"))
	case "latest":
		c = c.on("to-latest", true)
	default:
		c = c.on("to-earliest", true)
	}
	return c.on("execute", true)
}

func loadQueueSeek(r *request) (any, error) {
	q, err := r.describeQueue()
	if err != nil {
		return nil, err
	}
	page := seekPage{Queue: true, Group: q.Group, Back: q.Link()}
	if r.value("to") != "" {
		if page.Rows, err = planQueueSeek(r, q); err != nil {
			page.Rows, page.Error = nil, messageOf(err)
			return page, nil
		}
		c, err := r.nativeForQueue(auth.GroupConsume)
		if err != nil {
			return nil, err
		}
		offsets := map[uint32]int64{}
		for _, row := range page.Rows {
			offsets[uint32(row.Partition)] = row.New
		}
		page.Delayed = delayed.BySeek(r.ctx, c, r.queueStream(), q.Group, offsets).String()
	}
	return page, nil
}

func planQueueSeek(r *request, q queue) ([]*kafka.ResetRow, error) {
	target, err := r.seekTarget()
	if err != nil {
		return nil, err
	}
	shards, err := r.seekShards()
	if err != nil {
		return nil, err
	}
	var rows []*kafka.ResetRow
	for _, s := range q.Shards {
		if shards == nil || slices.Contains(shards, int32(s.Shard)) {
			row := &kafka.ResetRow{Topic: q.StreamName(), Partition: int32(s.Shard), Old: s.Position}
			row.End = s.End
			rows = append(rows, row)
		}
	}
	if len(rows) < len(shards) {
		return nil, invalid("The topic has only partitions 0 to %d.", len(q.Shards)-1)
	}
	c, err := r.nativeForQueue(auth.GroupConsume)
	if err != nil {
		return nil, err
	}
	stream := r.queueStream()
	return rows, tryInParallel(len(rows), func(i int) error { return planShardSeek(r.ctx, c, stream, target, rows[i]) })
}

// planShardSeek sets the log range and the new position of row. row.End must hold the end of the queue.
func planShardSeek(
	ctx context.Context, c *client.Client, s client.Stream, t kafka.ResetTarget, row *kafka.ResetRow,
) error {
	bounds, err := c.Bounds(ctx, s, uint32(row.Partition))
	if err != nil {
		return err
	}
	bounds.End = max(row.End, bounds.Start) // a queue ends at the oldest open transaction
	offset := bounds.End
	switch {
	case t.Kind == kafka.ToShifted:
		offset = max(row.Old, bounds.Start) + min(t.Shift, bounds.End+1) // the limit prevents an overflow
	case t.To.Kind == logpos.FromEarliest:
		offset = bounds.Start
	case t.To.Kind == logpos.FromOffset:
		offset = t.To.Value
	case t.To.Kind == logpos.FromTime:
		if offset, err = c.OffsetForTime(ctx, s, uint32(row.Partition), time.UnixMilli(t.To.Value)); err != nil {
			return err
		}
		if offset == client.NoOffset {
			offset = bounds.End
		}
	}
	row.Start, row.End, row.New = bounds.Start, bounds.End, min(max(offset, bounds.Start), bounds.End)
	if row.New != offset {
		row.Note = "limited to the log range"
	}
	return nil
}

// seekQueue applies the positions that the preview showed.
func seekQueue(r *request) (outcome, error) {
	var jobs []client.Job
	for _, text := range splitList(r.value("positions")) {
		job, err := parseJob(text)
		if err != nil {
			return outcome{}, err
		}
		jobs = append(jobs, job)
	}
	if len(jobs) == 0 {
		return outcome{}, invalid("Preview the new positions first.")
	}
	q, err := r.queue(auth.GroupManage)
	if err != nil {
		return outcome{}, err
	}
	if err := r.checkIdle(); err != nil {
		return outcome{}, err
	}
	err = tryInParallel(len(jobs), func(i int) error {
		_, err := q.Seek(r.ctx, jobs[i].Shard, client.FromOffset(jobs[i].Offset))
		return err
	})
	return outcome{message: "Moved the group on " + plural(int64(len(jobs)), "partition") + ".", next: r.queueLink()}, err
}

func seekQueueCommand(r *request) command {
	c := r.queueCommand("seek")
	for position := range strings.SplitSeq(r.value("positions"), " ") {
		c = c.arg(cmp.Or(position, "PARTITION:OFFSET"))
	}
	return c.on("yes", true).on("force", r.forced())
}
