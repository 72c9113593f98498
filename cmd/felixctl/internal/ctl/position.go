package ctl

import (
	"context"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

// @ determines how the value of a Position is interpreted.
type positionKind int

const (
	fromEarliest positionKind = iota
	fromLatest
	fromOffset // Value is an absolute offset
	fromLast   // Value is a number of records before the end
	fromTime   // Value is a Unix time in milliseconds
)

// @ is a location in a log, as given by --from or --until.
type position struct {
	kind  positionKind
	value int64
}

// @ parses "earliest", "latest", an offset, -N (the last N records of each partition) or @TIME. See ParseTime for the
// time formats.
func parsePosition(s string, now time.Time) (position, error) {
	switch s {
	case "earliest", "beginning", "start":
		return position{kind: fromEarliest}, nil
	case "latest", "end":
		return position{kind: fromLatest}, nil
	}
	if text, ok := strings.CutPrefix(s, "@"); ok {
		ms, err := parseTime(text, now)
		return position{kind: fromTime, value: ms}, err
	}
	n, err := strconv.ParseInt(s, 10, 64)
	if err != nil {
		return position{}, usageErrorf("invalid position %q: use earliest, latest, an offset, -N or @TIME", s)
	}
	if n < 0 {
		return position{kind: fromLast, value: -n}, nil
	}
	return position{kind: fromOffset, value: n}, nil
}

func parseTime(s string, now time.Time) (int64, error) {
	if ms, err := strconv.ParseInt(s, 10, 64); err == nil && ms >= 0 {
		return ms, nil
	}
	if d, err := time.ParseDuration(strings.TrimPrefix(s, "-")); err == nil {
		return now.Add(-d).UnixMilli(), nil
	}
	for _, layout := range []string{time.RFC3339Nano, "2006-01-02T15:04:05", "2006-01-02T15:04", "2006-01-02"} {
		if t, err := time.ParseInLocation(layout, s, now.Location()); err == nil {
			return t.UnixMilli(), nil
		}
	}
	return 0, usageErrorf("invalid time @%s: use a form like @2026-01-31T12:00:00Z, @2026-01-31, @1767225600000 (Unix milliseconds) or @15m (15 minutes ago)", s)
}

// @ converts p to an offset for each partition, clamped to that partition's log range.
func (p position) resolve(ctx context.Context, c *kafkaClient, topic string, spans map[partitionKey]logRange) (map[int32]int64, error) {
	out := map[int32]int64{}
	var at kadm.ListedOffsets
	if p.kind == fromTime {
		var err error
		if at, err = c.admin.ListOffsetsAfterMilli(ctx, p.value, topic); err != nil && len(at) == 0 {
			return nil, kafkaError("look up offsets by time", err, "")
		}
	}
	for key, s := range spans {
		if s.err != nil {
			return nil, kafkaError("list offsets of "+topic, s.err, "")
		}
		var offset int64
		switch p.kind {
		case fromEarliest:
			offset = s.start
		case fromLatest:
			offset = s.end
		case fromOffset:
			offset = p.value
		case fromLast:
			offset = s.end - p.value
		case fromTime:
			found, ok := at.Lookup(topic, key.partition)
			if ok && found.Err != nil {
				return nil, kafkaError("look up offsets by time in "+topic, found.Err, "")
			}
			if offset = s.end; ok && found.Offset >= 0 {
				offset = found.Offset
			}
		}
		out[key.partition] = min(max(offset, s.start), s.end)
	}
	return out, nil
}
