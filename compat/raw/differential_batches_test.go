package raw_test

import (
	"fmt"
	"time"

	"github.com/felixlog/felix/compat/raw"
)

// compareBatches produces valid and invalid batches, and compares the errors and the stored records.
func compareBatches(d *comparison) {
	for _, config := range []string{
		"cleanup.policy=delete", "cleanup.policy=compact", "message.timestamp.type=LogAppendTime",
		"message.timestamp.before.max.ms=3600000", "max.message.bytes=100", "compression.type=gzip",
	} {
		topic := d.newTopic(config)
		for range 100 {
			b := randomBatch(d)
			defect, encoded := encodeWithDefect(d, b)
			version := pick[int16](d, 7, 8, 9, 12)
			what := fmt.Sprintf("%s, v%d, codec %v, defect %s, records %v", config, version, b.Codec, defect, b.Records)
			d.compare(what, func(c *client) string { return c.produceSummary(version, topic, encoded) })
		}
	}
}

// randomBatch returns a well-formed batch. Some records have no key or a timestamp far from now.
func randomBatch(d *comparison) *raw.Batch {
	b := raw.NewBatch(now(), make([]raw.Record, 1+d.IntN(4))...)
	b.Codec = pick[raw.Codec](d, 0, 0, 0, 0, 1, 2, 3, 4)
	for i := range b.Records {
		r := &b.Records[i]
		r.Key, r.Value = pick(d, nil, []byte{}, []byte("k"), []byte("l")), pick(d, nil, []byte{}, []byte("v"))
		if d.oneIn(4) {
			r.Headers = []raw.Header{{Key: pick(d, "", "h"), Value: r.Value}}
		}
		if d.oneIn(6) {
			r.TimestampDelta = pick(d, -2*time.Hour, -time.Second, 2*time.Hour).Milliseconds()
		}
	}
	return b
}

// encodeWithDefect encodes b with at most one structural defect, and returns the name of the defect too.
func encodeWithDefect(d *comparison, b *raw.Batch) (string, []byte) {
	if d.oneIn(2) {
		return "none", b.Encode()
	}
	defect := pick(d, "base offset", "count", "last offset delta", "control", "empty", "sequence", "max timestamp",
		"leader epoch", "checksum", "truncated", "two batches")
	switch defect {
	case "base offset":
		b.BaseOffset = pick[int64](d, 1, 1<<40)
	case "count":
		b.Count = new(pick[int32](d, -1, 0, 5))
	case "last offset delta":
		b.LastOffsetDelta = new(pick[int32](d, -1, 4, 1<<30))
	case "control":
		b.Attributes |= 1 << 5
	case "empty":
		b.Records = nil
	case "sequence":
		b.Idempotent(7, 0, -1)
	case "max timestamp":
		b.MaxTimestamp = new(int64(-1))
	case "leader epoch":
		b.LeaderEpoch = 99
	}
	encoded := b.Encode()
	switch defect {
	case "checksum":
		encoded[len(encoded)-1] ^= 1
	case "truncated":
		encoded = encoded[:pick(d, 0, 11, 17, 60, len(encoded)-1)]
	case "two batches":
		encoded = append(encoded, encoded...)
	}
	return defect, encoded
}

// produceSummary produces a batch. It returns the error code and the indexes of the invalid records, or the records as
// a consumer sees them.
func (c *client) produceSummary(version int16, topic string, batch []byte) string {
	p := c.produceWith(version, -1, topic, 0, batch)
	out := []any{codeName(p.ErrorCode)}
	for _, e := range p.ErrorRecords {
		out = append(out, e.RelativeOffset)
	}
	if p.ErrorCode != 0 {
		return fmt.Sprint(out)
	}
	stored := c.fetchBatches(topic, 0, p.BaseOffset)[0]
	out = append(out, stored.Codec(), stored.LeaderEpoch, stored.MaxTimestamp == -1)
	for _, r := range c.fetchRecords(topic, 0, p.BaseOffset) {
		out = append(out, r.Offset-p.BaseOffset, r.Timestamp-max(p.LogAppendTime, 0), r.Key, r.Value, r.Headers)
	}
	return fmt.Sprint(out)
}
