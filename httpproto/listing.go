package httpproto

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// listingTime is how long a listing keeps adding to its page, over all partitions and on each leader.
const listingTime = time.Second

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

// listQueue responds with a page of a queue's jobs or dead letters in the field name. The Offset of each result of op
// is where to continue, or NoOffset at the end of the partition.
func (c *call) listQueue(name string, op operation) (response, error) {
	limit, limitErr := c.number("limit", 1, maxReadRecords, defaultReadRecords)
	first, from, startErr := parseListingStart(cmp.Or(c.query.Get("from"), "0:0"))
	form := encoding(c.query.Get("encoding"))
	if err := cmp.Or(limitErr, startErr, form.validate()); err != nil {
		return response{}, err
	}
	op.Offset, op.Limit, op.MaxBytes = from, int(limit), pageSize(int(limit))
	t, err := c.openQueue(&op)
	if err == nil {
		err = c.prepareEncoding(form, &op)
	}
	if err != nil {
		return response{}, err
	}
	partition, err := c.checkPartition(t, first)
	if err := cmp.Or(err, c.chargeQuota(metadata.ConsumerByteRate, 0)); err != nil {
		return response{}, err
	}
	var items [][]byte
	for start := time.Now(); int(partition) < len(t.Partitions); {
		if op.Limit <= 0 || op.MaxBytes <= 0 || time.Since(start) > listingTime {
			break
		}
		var res result
		if len(items) > 0 {
			// The next page reports an error, or has the memory for a record that does not fit.
			if res, err = c.run(partition, op); err != nil || res.NeedBytes > 0 {
				break
			}
		} else if res, err = c.withMemory(&op, func() (result, error) { return c.run(partition, op) }); err != nil {
			return response{}, c.inPartition(partition, err)
		}
		items, op.Limit = append(items, res.Records...), op.Limit-len(res.Records)
		op.MaxBytes = min(op.MaxBytes, pageBytes) // any further memory was for one large record or batch
		for _, item := range res.Records {
			op.MaxBytes -= len(item)
		}
		if op.Offset = res.Offset; res.Offset == ids.NoOffset {
			partition, op.Offset = partition+1, 0
		}
	}
	n, err := c.applyEncoding(form, items)
	if err == nil && n < len(items) {
		partition, op.Offset, err = positionOf(items[n])
	}
	if err != nil {
		return response{}, err
	}
	next := "null"
	if int(partition) < len(t.Partitions) {
		next = fmt.Sprintf(`"%d:%d"`, partition, op.Offset)
	}
	return c.recordsResponse(name, items[:n], `"next":%s`, next), nil
}

// inPartition names the partition of an error, so that a client can continue with the next one.
func (c *call) inPartition(partition int32, err error) error {
	e := *c.errorOf(err)
	e.message = fmt.Sprintf("partition %d: %s", partition, e.message)
	return &e
}
