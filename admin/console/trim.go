package console

import (
	"cmp"
	"encoding/hex"
	"fmt"
	"net/http"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kadm"
)

// trimToEnd selects all records of a shard.
const trimToEnd = "end"

// trimPlan is the preview of a trim. The form submits its offsets and topic ID, so that a trim deletes neither newer
// records nor those of a new topic with the same name.
type trimPlan struct {
	TopicID string
	Rows    []trimRow
	Error   string
}

type trimRow struct {
	shardUsage
	Shard  int32
	Before int64 // the new log start offset
}

// Deleted returns the number of offsets that the trim deletes.
func (t trimRow) Deleted() int64 { return t.Before - t.Start }

// Kept returns the number of offsets that remain.
func (t trimRow) Kept() int64 { return t.End - t.Before }

// Deleted adds up the shards.
func (p trimPlan) Deleted() (total int64) {
	for _, row := range p.Rows {
		total += row.Deleted()
	}
	return total
}

// Positions returns SHARD:OFFSET for each shard that changes.
func (p trimPlan) Positions() string {
	var positions []string
	for _, row := range p.Rows {
		if row.Deleted() > 0 {
			positions = append(positions, fmt.Sprintf("%d:%d", row.Shard, row.Before))
		}
	}
	return strings.Join(positions, " ")
}

func loadTrim(r *request) (any, error) {
	page, err := loadTopic(r, "trim")
	if err != nil {
		return nil, err
	}
	plan, err := planTrim(r, page.Topic)
	if err != nil {
		plan = trimPlan{Error: messageOf(err)}
	}
	page.Body = plan
	return page, nil
}

func planTrim(r *request, topic string) (plan trimPlan, _ error) {
	configs, _ := describeConfigs(r, []string{topic}, configCleanup) // the broker also checks the policy
	if configs[topic].OnlyCompacted() {
		return plan, invalid("A compacted topic cannot be trimmed. Set cleanup.policy to compact,delete first.")
	}
	if r.value("before") == "" {
		return plan, nil
	}
	usage, ok := measureTopics(r, topic)[topic]
	if !ok {
		return plan, errNoLeader
	}
	first, end := int32(0), int32(len(usage.shards)) //nolint:gosec // shard numbers have 32 bits
	if r.value("shard") != "" {
		shard, err := parseShard(r.value("shard"), len(usage.shards))
		if err != nil {
			return plan, err
		}
		first, end = shard, shard+1
	}
	plan.TopicID = hex.EncodeToString(usage.id[:])
	for shard := first; shard < end; shard++ {
		row, err := newTrimRow(shard, usage.shards[shard], r.value("before"))
		if err != nil {
			return plan, err
		}
		plan.Rows = append(plan.Rows, row)
	}
	return plan, nil
}

func newTrimRow(shard int32, s shardUsage, before string) (trimRow, error) {
	switch offset, err := strconv.ParseInt(before, 10, 64); {
	case s.records() == unknown:
		return trimRow{}, unavailable("Partition %d is unavailable. Try again, or select another partition.", shard)
	case before == trimToEnd:
		return trimRow{s, shard, s.End}, nil
	case err != nil || offset < 0:
		return trimRow{}, invalid("Enter an offset, or %s to delete all records.", trimToEnd)
	case offset > s.End:
		return trimRow{}, invalid("Partition %d ends at offset %d. Enter a lower offset, or select another partition.",
			shard, s.End)
	default:
		return trimRow{s, shard, max(offset, s.Start)}, nil
	}
}

func trimCommand(r *request) command {
	return topicCommand(r, "trim").flag("before", cmp.Or(r.value("before"), "OFFSET")).
		flag("partition", r.value("shard")).on("yes", true)
}

// submittedTrim returns the previewed offsets, with the current state of their shards.
func submittedTrim(r *request, topic string) (rows []trimRow, _ error) {
	usage, ok := measureTopics(r, topic)[topic]
	if !ok {
		return nil, errNoLeader
	}
	if r.value("topic_id") != hex.EncodeToString(usage.id[:]) {
		return nil, invalid("The topic was deleted and created again since the preview. Check the new preview.")
	}
	for position := range strings.FieldsSeq(r.value("positions")) {
		number, offset, _ := strings.Cut(position, ":")
		shard, err := parseShard(number, len(usage.shards))
		if err != nil {
			return nil, err
		}
		row, err := newTrimRow(shard, usage.shards[shard], offset)
		if err != nil {
			return nil, err
		}
		rows = append(rows, row)
	}
	return rows, nil
}

func trim(r *request) (outcome, error) {
	page, err := loadTopic(r, "trim")
	if err != nil {
		return outcome{}, err
	}
	if err := page.checkWritable(); err != nil {
		return outcome{}, err
	}
	if !page.MayTrim {
		return outcome{}, &problem{http.StatusForbidden, "You do not have the permission to delete these records."}
	}
	rows, err := submittedTrim(r, page.Topic)
	if err != nil {
		return outcome{}, err
	}
	admin, err := r.admin()
	if err != nil {
		return outcome{}, err
	}
	var offsets kadm.Offsets
	for _, row := range rows {
		offsets.AddOffset(page.Topic, row.Shard, row.Before, -1)
	}
	results, err := admin.DeleteRecords(r.ctx, offsets)
	var deleted, failed int64
	for _, row := range rows {
		if result, ok := results.Lookup(page.Topic, row.Shard); ok && result.Err == nil {
			deleted += row.Deleted()
		} else {
			failed, err = failed+1, cmp.Or(err, result.Err, errNoLeader)
		}
	}
	message := fmt.Sprintf("Deleted %s from %s.", plural(deleted, "record"), page.Name)
	if failed > 0 && deleted > 0 {
		err = unavailable("%s The trim failed on %s. %s", message, plural(failed, "partition"), messageOf(err))
	}
	return outcome{message: message, next: page.Link + "/shards"}, err
}
