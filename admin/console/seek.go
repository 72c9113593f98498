package console

import (
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
)

// seekPage is the form and the preview for moving a Kafka group or a queue group.
type seekPage struct {
	Queue       bool
	Group, Back string
	Topics      []string // only for a Kafka group
	Members     int      // a Kafka group cannot be moved while it has members
	Preview     preview
	Rows        []apitypes.MovedPartition
	// Repeated and Skipped are upper limits for what the group will receive again, and will never receive.
	Repeated, Skipped int64
	AtMs              int64 // the time that was previewed, if any
}

// At returns the time that was previewed.
func (p seekPage) At() time.Time { return time.UnixMilli(p.AtMs) }

// Change returns how far a row moves: negative to deliver records again, positive to skip them. Without a position, a
// consumer may have begun at the oldest record.
func (seekPage) Change(row apitypes.MovedPartition) int64 {
	if row.Old < 0 {
		return row.New - row.Start
	}
	return row.New - row.Old
}

// Lag returns the lag of a row after the change.
func (seekPage) Lag(row apitypes.MovedPartition) int64 { return row.End - row.New }

// seekPosition parses the fields "to" and "value".
func (r *request) seekPosition() (_ *apitypes.Position, err error) {
	p := &apitypes.Position{Kind: r.value("to")}
	switch p.Kind {
	case apitypes.PositionEarliest, apitypes.PositionLatest:
		if r.value("value") != "" {
			err = invalid("You have entered %s, but Move to is %s. Choose offset, time or shift, or clear the field.",
				r.value("value"), p.Kind)
		}
	case apitypes.PositionTime:
		p.Value, err = r.time("value")
		p.Value = max(p.Value, 0)
	case apitypes.PositionOffset:
		if p.Value, err = r.number("value", -1); err != nil || p.Value < 0 {
			err = invalid("Enter an offset of 0 or more.")
		}
	case apitypes.PositionShift:
		if p.Value, err = r.number("value", 0); err != nil || p.Value == 0 {
			err = invalid("Enter a number of records. A negative number moves the group back.")
		}
	default:
		err = invalid("Choose earliest, latest, offset, time or shift.")
	}
	return p, err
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
	page := seekPage{Group: g.Name, Back: link("groups", g.Name), Members: g.MemberCount()}
	for _, t := range g.Topics {
		page.Topics = append(page.Topics, t.Name)
	}
	if r.value("to") == "" {
		return page, nil
	}
	req, err := parseReset(r)
	if err != nil {
		page.Preview.Error = messageOf(err)
		return page, nil
	}
	var out apitypes.Reset
	page.Preview = r.dryRun(r.tenantPath("reset-group"), req, &out, &out.Effect, &out.Request)
	page.Rows, page.AtMs = out.Partitions, req.Position.Value
	for _, row := range page.Rows {
		page.Repeated += max(-page.Change(row), 0)
		page.Skipped += max(page.Change(row), 0)
	}
	return page, nil
}

func parseReset(r *request) (req apitypes.ResetRequest, err error) {
	req.Group = r.path("group")
	if req.Position, err = r.seekPosition(); err != nil {
		return req, err
	}
	shards, err := r.seekShards()
	if topic := r.value("topic"); topic != "" {
		req.Topics = []apitypes.ResetTopic{{Topic: topic, Partitions: shards}}
	} else if shards != nil {
		err = invalid("To select partitions, also select a topic.")
	}
	return req, err
}

func resetGroup(r *request) (outcome, error) {
	var req apitypes.ResetRequest
	if err := r.previewed(&req); err != nil {
		return outcome{}, err
	}
	req.Group = r.path("group")
	var out apitypes.Reset
	err := r.rest(http.MethodPost, r.tenantPath("reset-group"), req, &out)
	message := "Reset the offsets of " + plural(int64(len(out.Partitions)), "partition") + "."
	return outcome{message: message, next: link("groups", req.Group)}, err
}

func resetCommand(r *request) command {
	topic := r.value("topic")
	if shards := splitList(r.value("shards")); len(shards) > 0 {
		topic += ":" + strings.Join(shards, ",")
	}
	c := felixctl("group", "reset-offsets").arg(r.path("group")).flag("topic", topic).on("all-topics", topic == "")
	switch p, _ := r.seekPosition(); p.Kind { // the form may be incomplete
	case "time":
		ms, _ := r.number("at_ms", p.Value) // an age means the time of the preview
		c = c.flag("to-datetime", time.UnixMilli(ms).UTC().Format(time.RFC3339Nano))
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
	if r.value("to") == "" {
		return page, nil
	}
	var req apitypes.SeekRequest
	if req.Position, err = r.seekPosition(); err == nil {
		req.Partitions, err = r.seekShards()
	}
	if req.Group = q.Group; err != nil {
		page.Preview.Error = messageOf(err)
		return page, nil
	}
	var out apitypes.Seek
	page.Preview = r.dryRun(r.streamAction("seek-queue"), req, &out, &out.Effect, &out.Request)
	page.Rows, page.Repeated, page.Skipped = out.Partitions, out.RepeatedJobs, out.UnfinishedJobs
	page.AtMs = req.Position.Value
	return page, nil
}

func seekQueue(r *request) (outcome, error) {
	var req apitypes.SeekRequest
	if err := r.previewed(&req); err != nil {
		return outcome{}, err
	}
	req.Group, req.Force = r.path("group"), r.forced()
	var out apitypes.Seek
	err := r.rest(http.MethodPost, r.streamAction("seek-queue"), req, &out)
	message := "Moved the group on " + plural(int64(len(out.Partitions)), "partition") + "."
	return outcome{message: message, next: r.queueLink()}, err
}

func seekQueueCommand(r *request) command {
	c := r.queueCommand("seek")
	var req apitypes.SeekRequest
	if r.previewed(&req) != nil {
		c = c.arg("PARTITION:OFFSET")
	}
	for _, p := range slices.Sorted(maps.Keys(req.Offsets)) {
		c = c.arg(fmt.Sprintf("%d:%d", p, req.Offsets[p]))
	}
	return c.on("yes", true).on("force", r.forced())
}
