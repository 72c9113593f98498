package httpproto

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/service"
)

// parseListingStart parses the parameter from of a listing, which has the form PARTITION:OFFSET.
func parseListingStart(text string) (partition int64, offset ids.Offset, _ error) {
	before, after, _ := strings.Cut(text, ":")
	p, partitionErr := strconv.ParseUint(before, 10, 31)
	o, offsetErr := strconv.ParseUint(after, 10, 63)
	if cmp.Or(partitionErr, offsetErr) != nil {
		return 0, 0, invalidf("from must have the form PARTITION:OFFSET, as next has in the previous page")
	}
	return int64(p), ids.Offset(o), nil
}

// listQueue responds with a page of a queue's jobs or dead letters in the field name.
func (c *call) listQueue(name string, list service.ListCall, format jobFormat) (response, error) {
	limit, limitErr := c.number("limit", 1, service.MaxListedJobs, defaultReadRecords)
	first, from, startErr := parseListingStart(cmp.Or(c.query.Get("from"), "0:0"))
	form := encoding(c.query.Get("encoding"))
	filter, filterErr := service.ParseFilter(c.query.Get("filter"))
	if err := cmp.Or(limitErr, startErr, form.validate(), filterErr); err != nil {
		return response{}, err
	}
	q, err := c.openQueue(auth.WatchQueue, form)
	if err != nil {
		return response{}, err
	}
	partition, err := c.checkPartition(q.topic, first)
	if err := cmp.Or(err, c.chargeQuota(metadata.ConsumerByteRate, 0)); err != nil {
		return response{}, err
	}
	list.From, list.Limit = from, int(limit)
	if filter != nil {
		list.Filter = c.query.Get("filter")
	}
	page, partition, err := q.List(partition, list)
	if err != nil {
		return response{}, err
	}
	jobs, undecoded, rest := c.decideJobs(filter, form, page.Jobs)
	objects, err := c.encodePage(form, jobs, format)
	if err != nil {
		return response{}, err
	}
	if rest = slices.Concat(jobs[len(objects):], rest); len(rest) > 0 {
		partition, page.Next = rest[0].Partition, rest[0].Offset
	}
	next := "null"
	if int(partition) < len(q.topic.Partitions) {
		next = fmt.Sprintf(`"%d:%d"`, partition, page.Next)
	}
	if filter != nil {
		next += fmt.Sprintf(`,"undecoded":%d`, undecoded)
	}
	return c.recordsResponse(name, objects, `"next":%s`, next), nil
}
