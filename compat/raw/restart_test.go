package raw_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/raw"
)

var _ = register(
	Case{
		ID:   "epoch-end.empty",
		What: "OffsetForLeaderEpoch for an earlier epoch in which nothing was written",
		Want: "0, epoch 0, offset 0",
	},
	Case{
		ID:   "epoch-end.current",
		What: "OffsetForLeaderEpoch for the current epoch (after a kill)",
		Want: "0, that epoch, log end",
	},
	Case{
		ID:   "epoch-end.older",
		What: "OffsetForLeaderEpoch for an epoch between two known epochs",
		Want: "0, the older epoch, start of the next",
	},
	Case{
		ID:   "epoch-end.oldest",
		What: "OffsetForLeaderEpoch for an epoch whose records were deleted",
		Want: "0, epoch 0, offset 3",
	},
	Case{
		ID:   "epoch-fencing.fetch",
		What: "Fetch with current_leader_epoch too low; too high; correct; -1",
		Want: "FENCED_LEADER_EPOCH (74); UNKNOWN_LEADER_EPOCH (75); 0; 0",
	},
	Case{
		ID:   "epoch-fencing.list",
		What: "ListOffsets with current_leader_epoch too low; too high; correct; -1",
		Want: "FENCED_LEADER_EPOCH (74); UNKNOWN_LEADER_EPOCH (75); 0; 0",
	},
	Case{
		ID:   "epoch-fencing.epoch",
		What: "OffsetForLeaderEpoch with current_leader_epoch too low; too high; correct; -1",
		Want: "FENCED_LEADER_EPOCH (74); UNKNOWN_LEADER_EPOCH (75); 0; 0",
	},
	Case{
		ID:   "fetch.restart",
		What: "high watermark, last stable offset and fetch at the log end after a restart",
		Want: "unchanged",
	},
	Case{
		ID:   "admin.quotas-restart",
		What: "a user's quota after a clean restart; after kill -9",
		Want: "producer_byte_rate 1000; producer_byte_rate 1000",
	},
	Case{
		ID: "delete-records.restart",
		What: "log start offset after a restart (SIGKILL for Felix; " +
			"clean for Kafka, which checkpoints it once a minute)",
		Want: "10",
	},
	Case{
		ID:   "duplicate-batch.restart",
		What: "resend a batch after a clean restart",
		Want: "the original offset; log unchanged; the next sequence accepted",
	},
	Case{
		ID:   "duplicate-batch.kill",
		What: "resend a batch after SIGKILL and restart",
		Want: "the original offset; log unchanged; the next sequence accepted",
	},
	Case{
		ID:   "duplicate-batch.snapshot",
		What: "resend the latest batch of a multi-segment log after a restart",
		Want: "the original offset; log unchanged; the next sequence accepted",
	},
	Case{
		ID:        "duplicate-batch.older",
		What:      "resend an earlier batch of a multi-segment log after a restart",
		Want:      "the original offset",
		WantKafka: "OUT_OF_ORDER_SEQUENCE_NUMBER (45)",
		Why:       "Felix restores all remembered batches; Kafka's snapshot keeps only the last one per producer",
	},
)

// TestStateSurvivesRestart checks producer state, log offsets, quotas and leader epochs after a clean restart and
// then after SIGKILL. The cases share one test because Kafka takes seconds to restart.
func TestStateSurvivesRestart(t *testing.T) {
	c := dial(t)
	s := newProducerFixture(c)
	marksTopic, emptyTopic := c.newTopic(1), c.newTopic(1)
	c.mustProduce(marksTopic, 0, valueBatch("a", "b", "c"))
	marksBefore := formatLogEnd(c, marksTopic)
	kept := c.newTopic(1)
	for range 20 {
		c.mustProduce(kept, 0, valueBatch("x"))
	}
	if code, low := c.deleteRecords(kept, 0, 10); code != 0 || low != 10 {
		t.Fatal(codeName(code), low)
	}
	user := uniqueName(t)
	if code := do[*kmsg.AlterClientQuotasResponse](c, quotaRequest(1, user, 1000)).Entries[0].ErrorCode; code != 0 {
		t.Fatal(codeName(code))
	}
	await(t, "the quota", func() bool { return c.describeQuota(1, user) != "none" })

	restart(t, false)
	c = dial(t)
	s.checkAfterCleanRestart(t, c)
	// Kafka checkpoints the log start offset only once a minute, so check it before the kill.
	if server.Kind() == harness.Kafka {
		expect(t, "delete-records.restart", fmt.Sprint(c.mustListOffset(kept, 0, -2)))
	}
	if got := formatLogEnd(c, marksTopic); got != marksBefore {
		t.Errorf("after a clean restart %s, before %s", got, marksBefore)
	}

	quota := c.describeQuota(1, user)

	restart(t, true)
	c = dial(t)
	s.checkAfterKill(t, c)
	expect(t, "admin.quotas-restart", quota+"; "+c.describeQuota(1, user))
	do[*kmsg.AlterClientQuotasResponse](c, quotaRequest(1, user, 0))
	if server.Kind() == harness.Felix {
		expect(t, "delete-records.restart", fmt.Sprint(c.mustListOffset(kept, 0, -2)))
		if start := c.fetch(kept, 0, 15).LogStartOffset; start != 10 {
			t.Errorf("log start in a fetch after the kill: %d", start)
		}
	}
	got := formatLogEnd(c, marksTopic)
	if got == marksBefore {
		got = "unchanged"
	}
	expect(t, "fetch.restart", got)
	checkLeaderEpochs(t, c, marksTopic)
	expect(t, "epoch-end.empty", formatEpochEnd(c.epochEnd(emptyTopic, -1, 0), -9, 0))
}

// formatLogEnd sends a read_committed fetch at offset 3 and formats its error code, its watermarks and the log end
// offset.
func formatLogEnd(c *client, topic string) string {
	c.t.Helper()
	req := fetchRequest(topic, 0, 3)
	req.IsolationLevel = 1
	p := c.fetchOne(req)
	return fmt.Sprintf("%s %s %d", codeName(p.ErrorCode), formatWatermarks(p), c.mustListOffset(topic, 0, -1))
}

// checkLeaderEpochs checks epoch fencing and OffsetForLeaderEpoch after a crash has increased the topic's leader
// epoch. Offsets 0 to 2 must have been written in the earlier epoch.
func checkLeaderEpochs(t *testing.T, c *client, topic string) {
	t.Helper()
	epoch := c.metadata(9, topic).Topics[0].Partitions[0].LeaderEpoch
	if epoch < 1 {
		t.Fatalf("leader epoch %d after a kill", epoch)
	}
	var fetch, list, ends []int16
	for _, e := range []int32{epoch - 1, epoch + 1, epoch, -1} {
		req := fetchRequest(topic, 0, 0)
		req.Topics[0].Partitions[0].CurrentLeaderEpoch = e
		fetch = append(fetch, c.fetchOne(req).ErrorCode)
		lo := listOffsetsRequest(7, topic, 0, -1)
		lo.Topics[0].Partitions[0].CurrentLeaderEpoch = e
		list = append(list, do[*kmsg.ListOffsetsResponse](c, lo).Topics[0].Partitions[0].ErrorCode)
		ends = append(ends, c.epochEnd(topic, e, epoch).ErrorCode)
	}
	expect(t, "epoch-fencing.fetch", codeNames(fetch...))
	expect(t, "epoch-fencing.list", codeNames(list...))
	expect(t, "epoch-fencing.epoch", codeNames(ends...))
	c.mustProduce(topic, 0, valueBatch("d"))
	expect(t, "epoch-end.current", formatEpochEnd(c.epochEnd(topic, -1, epoch), epoch, 4))
	expect(t, "epoch-end.older", formatEpochEnd(c.epochEnd(topic, -1, epoch-1),
		c.fetchBatches(topic, 0, 0)[0].LeaderEpoch, 3))
	older := c.fetchBatches(topic, 0, 0)[0].LeaderEpoch
	if code, low := c.deleteRecords(topic, 0, 3); code != 0 || low != 3 {
		t.Fatal(codeName(code), low)
	}
	if older != 0 {
		t.Errorf("the first batch has leader epoch %d", older)
	}
	expect(t, "epoch-end.oldest", formatEpochEnd(c.epochEnd(topic, -1, 0), -9, 0))
	stored := c.fetchBatches(topic, 0, 3)
	if e := stored[0].LeaderEpoch; e != epoch {
		t.Errorf("stored batch has leader epoch %d, Metadata reports %d", e, epoch)
	}
}

// producerFixture holds an idempotent producer and the topics it wrote to, for checking deduplication after restarts.
type producerFixture struct {
	id int64
	// topic has ten-record batches. segmentedTopic has one-record batches spread over several segments.
	topic, segmentedTopic string
}

func newProducerFixture(c *client) *producerFixture {
	c.t.Helper()
	s := &producerFixture{
		id: c.producerID(), topic: c.newTopic(1), segmentedTopic: c.newTopic(1, "segment.bytes=1048576"),
	}
	c.mustProduce(s.topic, 0, idempotentBatch(s.id, 0, 0, 10))
	// Fill several segments so that recovery uses producer state snapshots.
	filler := strings.Repeat("f", 400_000)
	for i := range 8 {
		b := raw.NewBatch(now(), raw.Values(filler)...).Idempotent(s.id, 0, int32(i))
		c.mustProduce(s.segmentedTopic, 0, b.Encode())
	}
	return s
}

// resendAndContinue resends the batch with the given sequence, originally stored at offset, and then sends a new
// batch with sequence next. It describes both results.
func (s *producerFixture) resendAndContinue(c *client, topic string, sequence, next int32, offset int64) string {
	c.t.Helper()
	n := 10
	if topic == s.segmentedTopic {
		n = 1
	}
	end := c.mustListOffset(topic, 0, -1)
	p := c.produce(topic, 0, idempotentBatch(s.id, 0, sequence, n))
	got := "the original offset"
	if p.ErrorCode != 0 || p.BaseOffset != offset {
		got = formatProduce(p)
	}
	if c.mustListOffset(topic, 0, -1) == end {
		got += "; log unchanged"
	}
	if q := c.produce(topic, 0, idempotentBatch(s.id, 0, next, n)); q.ErrorCode == 0 && q.BaseOffset == end {
		got += "; the next sequence accepted"
	} else {
		got += "; the next sequence: " + formatProduce(q)
	}
	return got
}

func (s *producerFixture) checkAfterCleanRestart(t *testing.T, c *client) {
	t.Helper()
	expect(t, "duplicate-batch.restart", s.resendAndContinue(c, s.topic, 0, 10, 0))
	older := formatProduce(c.produce(s.segmentedTopic, 0, idempotentBatch(s.id, 0, 5, 1)))
	if older == "0 at 5" {
		older = "the original offset"
	}
	expect(t, "duplicate-batch.older", older)
	expect(t, "duplicate-batch.snapshot", s.resendAndContinue(c, s.segmentedTopic, 7, 8, 7))
}

func (s *producerFixture) checkAfterKill(t *testing.T, c *client) {
	t.Helper()
	expect(t, "duplicate-batch.kill", s.resendAndContinue(c, s.topic, 10, 20, 10))
	if p := c.produce(s.segmentedTopic, 0, idempotentBatch(s.id, 0, 8, 1)); p.ErrorCode != 0 || p.BaseOffset != 8 {
		t.Errorf("several segments, duplicate after the kill: %s", formatProduce(p))
	}
	if next := c.producerID(); next <= s.id {
		t.Errorf("producer id %d after the restarts, %d before", next, s.id)
	}
}
