package raw_test

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
)

var _ = register(
	Case{
		ID:   "list-offsets.offsets",
		What: "ListOffsets -2, -1, a time in the middle, a time in the future",
		Want: "0; 6; 2 with its timestamp; -1 at -1",
	},
	Case{ID: "list-offsets.disorder", What: "timestamps that descend: first offset with a timestamp >= t", Want: "0"},
	Case{ID: "list-offsets.max", What: "ListOffsets -3 (v7)", Want: "3 with the maximum timestamp"},
	Case{ID: "list-offsets.max-empty", What: "ListOffsets -3 on an empty topic", Want: "0; -1 at -1"},
	Case{ID: "list-offsets.local", What: "ListOffsets -4 (v8) of an untiered topic", Want: "0; 0 at -1"},
	Case{ID: "list-offsets.tiered", What: "ListOffsets -5 (v9) of an untiered topic", Want: "0; -1 at -1"},
	Case{ID: "list-offsets.pending", What: "ListOffsets -6 (v11) of an untiered topic", Want: "0; -1 at -1"},
	Case{ID: "list-offsets.max-v6", What: "ListOffsets -3 (v6)", Want: "UNSUPPORTED_VERSION (35)"},
	Case{
		ID:   "list-offsets.local-v7",
		What: "ListOffsets -4 (v7); -5 (v8); -6 (v10)",
		Want: "UNSUPPORTED_VERSION (35); UNSUPPORTED_VERSION (35); UNSUPPORTED_VERSION (35)",
	},
	Case{ID: "list-offsets.unknown", What: "ListOffsets -7 (v11)", Want: "UNSUPPORTED_VERSION (35)"},
	Case{ID: "list-offsets.duplicate", What: "the same partition twice in a request", Want: "INVALID_REQUEST (42)"},
	Case{
		ID:   "list-offsets.missing",
		What: "ListOffsets for a missing topic and for a missing partition",
		Want: "UNKNOWN_TOPIC_OR_PARTITION (3); UNKNOWN_TOPIC_OR_PARTITION (3)",
	},
	Case{ID: "epoch-end.newer", What: "OffsetForLeaderEpoch for a future epoch", Want: "0, epoch -1, offset -1"},
	Case{
		ID:   "epoch-end.none",
		What: "OffsetForLeaderEpoch for the current epoch of an empty partition",
		Want: "0, epoch 0, offset 0",
	},
	Case{
		ID:   "epoch-end.missing",
		What: "OffsetForLeaderEpoch for an unknown partition",
		Want: "UNKNOWN_TOPIC_OR_PARTITION (3), epoch -1, offset -1",
	},
	Case{
		ID:   "list-offsets.kadm",
		What: "start, end and time offsets as kadm lists them (Java: compat/clients)",
		Want: "0 6 2",
	},
	Case{
		ID:   "list-offsets.leader-epoch",
		What: "leader epoch returned by ListOffsets for latest; earliest; a timestamp with no match",
		Want: "the current epoch; the first epoch; -1",
	},
)

// epochEnd sends OffsetForLeaderEpoch for partition 0 to find the end offset of the requested epoch.
func (c *client) epochEnd(topic string, current, requested int32) kmsg.OffsetForLeaderEpochResponseTopicPartition {
	c.t.Helper()
	return c.partitionEpochEnd(topic, 0, current, requested)
}

func (c *client) partitionEpochEnd(
	topic string, partition, current, requested int32,
) kmsg.OffsetForLeaderEpochResponseTopicPartition {
	c.t.Helper()
	req := kmsg.NewPtrOffsetForLeaderEpochRequest()
	req.Version, req.ReplicaID = 4, -1
	rt := kmsg.NewOffsetForLeaderEpochRequestTopic()
	rt.Topic = topic
	rp := kmsg.NewOffsetForLeaderEpochRequestTopicPartition()
	rp.Partition, rp.CurrentLeaderEpoch, rp.LeaderEpoch = partition, current, requested
	rt.Partitions = append(rt.Partitions, rp)
	req.Topics = append(req.Topics, rt)
	return do[*kmsg.OffsetForLeaderEpochResponse](c, req).Topics[0].Partitions[0]
}

// formatEpochEnd formats an OffsetForLeaderEpoch result. It returns a fixed description if the result matches epoch
// and offset, and the actual values otherwise.
func formatEpochEnd(p kmsg.OffsetForLeaderEpochResponseTopicPartition, epoch int32, offset int64) string {
	switch {
	case p.ErrorCode == 0 && p.LeaderEpoch == epoch && p.EndOffset == offset && epoch > 0:
		return "0, that epoch, log end"
	case p.ErrorCode == 0 && p.LeaderEpoch == epoch && p.EndOffset == offset:
		return "0, the older epoch, start of the next"
	default:
		return fmt.Sprintf("%s, epoch %d, offset %d", codeName(p.ErrorCode), p.LeaderEpoch, p.EndOffset)
	}
}

// newTimestampedTopic creates a topic with three two-record batches, timestamped (0, 10), (20, 50) and (30, 40) ms
// after base.
func newTimestampedTopic(c *client) (topic string, base int64) {
	c.t.Helper()
	topic, base = c.newTopic(1), now()-1000
	for _, deltas := range [][2]int64{{0, 10}, {20, 50}, {30, 40}} {
		b := raw.NewBatch(base, raw.Values("a", "b")...)
		b.Records[0].TimestampDelta, b.Records[1].TimestampDelta = deltas[0], deltas[1]
		c.mustProduce(topic, 0, b.Encode())
	}
	return topic, base
}

// formatListOffsets formats a ListOffsets result as its error code, or as "0; <offset> at <timestamp>" on success.
func formatListOffsets(p kmsg.ListOffsetsResponseTopicPartition) string {
	if p.ErrorCode != 0 {
		return codeName(p.ErrorCode)
	}
	return fmt.Sprintf("0; %d at %d", p.Offset, p.Timestamp)
}

func TestListOffsets(t *testing.T) {
	c := dial(t)
	topic, base := newTimestampedTopic(c)
	middle, future := c.listOffsets(7, topic, 0, base+15), c.listOffsets(7, topic, 0, base+100_000)
	at := fmt.Sprintf("%d at %d", middle.Offset, middle.Timestamp-base)
	if middle.Offset == 2 && middle.Timestamp == base+20 {
		at = "2 with its timestamp"
	}
	expect(t, "list-offsets.offsets", fmt.Sprintf("%d; %d; %s; %d at %d", c.mustListOffset(topic, 0, -2),
		c.mustListOffset(topic, 0, -1), at, future.Offset, future.Timestamp))
	start, end, after := kadmOffsets(t, topic, base+15)
	expect(t, "list-offsets.kadm", fmt.Sprintf("%d %d %d", start, end, after))

	descending, base := c.newTopic(1), now()-1000
	for i := range 3 {
		c.mustProduce(descending, 0, raw.NewBatch(base-int64(i)*100, raw.Values("x")...).Encode())
	}
	expect(t, "list-offsets.disorder", fmt.Sprint(c.listOffsets(7, descending, 0, base-150).Offset))
}

func TestListOffsetsSpecialTimestamps(t *testing.T) {
	c := dial(t)
	topic, base := newTimestampedTopic(c)
	largest := c.listOffsets(7, topic, 0, -3)
	got := formatListOffsets(largest)
	if largest.Offset == 3 && largest.Timestamp == base+50 {
		got = "3 with the maximum timestamp"
	}
	expect(t, "list-offsets.max", got)
	expect(t, "list-offsets.max-empty", formatListOffsets(c.listOffsets(7, c.newTopic(1), 0, -3)))
	expect(t, "list-offsets.local", formatListOffsets(c.listOffsets(8, topic, 0, -4)))
	expect(t, "list-offsets.tiered", formatListOffsets(c.listOffsets(9, topic, 0, -5)))
	expect(t, "list-offsets.pending", formatListOffsets(c.listOffsets(11, topic, 0, -6)))
	expect(t, "list-offsets.max-v6", formatListOffsets(c.listOffsets(6, topic, 0, -3)))
	expect(t, "list-offsets.local-v7", codeNames(c.listOffsets(7, topic, 0, -4).ErrorCode,
		c.listOffsets(8, topic, 0, -5).ErrorCode,
		c.listOffsets(10, topic, 0, -6).ErrorCode))
	expect(t, "list-offsets.unknown", formatListOffsets(c.listOffsets(11, topic, 0, -7)))
	twice := listOffsetsRequest(7, topic, 0, -1)
	twice.Topics[0].Partitions = append(twice.Topics[0].Partitions, twice.Topics[0].Partitions[0])
	var codes []int16
	for _, p := range do[*kmsg.ListOffsetsResponse](c, twice).Topics[0].Partitions {
		codes = append(codes, p.ErrorCode)
	}
	expect(t, "list-offsets.duplicate", codeNames(slices.Compact(codes)...)) // Kafka lists it only once
	expect(t, "list-offsets.missing", codeNames(c.listOffsets(7, uniqueName(t), 0, -1).ErrorCode,
		c.listOffsets(7, topic, 9, -1).ErrorCode))
}

func TestOffsetForLeaderEpoch(t *testing.T) {
	c := dial(t)
	topic := c.newTopic(1)
	expect(t, "epoch-end.none", formatEpochEnd(c.epochEnd(topic, -1, 0), -9, 0))
	c.mustProduce(topic, 0, valueBatch("a"))
	expect(t, "epoch-end.newer", formatEpochEnd(c.epochEnd(topic, -1, 99), -9, 0))
	expect(t, "epoch-end.missing", formatEpochEnd(c.partitionEpochEnd(topic, 9, -1, 0), -9, 0))
	epoch := c.metadata(9, topic).Topics[0].Partitions[0].LeaderEpoch
	shown := func(timestamp int64, want int32, text string) string {
		if e := c.listOffsets(7, topic, 0, timestamp).LeaderEpoch; e != want {
			return fmt.Sprint(e)
		}
		return text
	}
	expect(t, "list-offsets.leader-epoch", shown(-1, epoch, "the current epoch")+"; "+
		shown(-2, epoch, "the first epoch")+"; "+
		shown(now()+100_000, -1, "-1"))
}

// kadmOffsets uses the kadm admin client to list partition 0's start offset, end offset and first offset at or after
// timestamp ms.
func kadmOffsets(t *testing.T, topic string, ms int64) (start, end, at int64) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), raw.Timeout)
	defer cancel()
	admin := kadm.NewClient(newFranzClient(t))
	s, err1 := admin.ListStartOffsets(ctx, topic)
	e, err2 := admin.ListEndOffsets(ctx, topic)
	a, err3 := admin.ListOffsetsAfterMilli(ctx, ms, topic)
	if err1 != nil || err2 != nil || err3 != nil {
		t.Fatal(err1, err2, err3)
	}
	return s[topic][0].Offset, e[topic][0].Offset, a[topic][0].Offset
}
