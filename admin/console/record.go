package console

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
)

// detailBytes is how much of a value the page of a record shows.
const detailBytes = 128 << 10

// findRecord calls use with the record that the path names.
func (r *request) findRecord(stream apitypes.Stream, use func(*record)) error {
	shard, err := parseShard(r.path("shard"), stream.Shards)
	if err != nil {
		return err
	}
	if !stream.Durable {
		return r.findInMemory(stream, shard, r.path("id"), use)
	}
	offset, err := strconv.ParseInt(r.path("id"), 10, 64)
	if err != nil {
		return invalid("The offset must be a whole number.")
	}
	src, err := r.source(stream)
	if err != nil {
		return err
	}
	shards, err := src.describe(r.ctx)
	if err != nil {
		return err
	}
	if err := r.checkTopicID(shards); err != nil {
		return err
	}
	missing := notFound("Partition %d has no committed record at offset %d. Retention or compaction may have removed it.",
		shard, offset)
	if int(shard) >= len(shards) {
		return missing
	}
	s := &shards[shard]
	if offset >= s.End {
		missing = notFound("Partition %d has no committed record at offset %d yet. Its committed records end before "+
			"offset %d, possibly because of an open transaction.", shard, offset, s.End)
	}
	if s.Err != nil || offset < s.Start || offset >= s.End {
		return cmp.Or(s.Err, missing)
	}
	_, _, err = r.read(r.ctx, src, s, offset, 1, func(rec *record) bool {
		if rec.offset == offset {
			use(rec)
			missing = rec.err
		}
		return false
	})
	return cmp.Or(err, missing)
}

func loadRecord(r *request) (any, error) {
	page, err := r.loadStream("record")
	if err != nil {
		return nil, err
	}
	page.Queues = r.queueNames(page.Stream)
	return page, r.findRecord(page.Stream, func(rec *record) {
		found := r.listLayout(detailBytes).newRow(rec)
		found.digest, page.Body = r.path("id"), &found
	})
}

// queueNames returns the queues in which the record in the path is a job, as far as the user may see them.
func (r *request) queueNames(stream apitypes.Stream) (names []string) {
	if !stream.Durable {
		return nil
	}
	// The page is useful without the links. A queue covers all partitions, so one page is enough.
	defer r.limitTimeTo(time.Second)()
	var page apitypes.Page[apitypes.QueueGroup]
	_ = r.get(r.namespacePath("streams", r.path("stream"), "queue-groups")+"?limit=20", &page)
	for _, g := range page.Items {
		if !slices.Contains(names, g.Group) {
			names = append(names, g.Group)
		}
	}
	return names
}

// downloadRecord sends the whole key or value of a record as a file.
func downloadRecord(r *request) error {
	defer r.limitTime()()
	part := r.path("part")
	if part != "key" && part != "value" {
		return notFound("This page does not exist.")
	}
	page, err := r.loadStream("record")
	if err != nil {
		return err
	}
	var content []byte
	err = r.findRecord(page.Stream, func(rec *record) {
		if content = rec.value; part == "key" {
			content = rec.key
		}
		content = bytes.Clone(content)
	})
	if err != nil {
		return err
	}
	r.attach(fmt.Sprintf("%s-%s-%s.%s", streamName(r), r.path("shard"), r.path("id"), part), content)
	return nil
}
