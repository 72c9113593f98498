package kafkaproto

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/log/recordbatch"
)

func TestOffsetsTopicShowsOnlyPermittedRecords(t *testing.T) {
	logs := newGroupLogs()
	h, coordinator := newCoordinatorHarness(t, logs, testTenant)
	client := h.dial()
	for _, offset := range []int64{7, 8} {
		req := withVersion(kmsg.NewPtrOffsetCommitRequest(), 8)
		req.Group, req.Topics = "g", []kmsg.OffsetCommitRequestTopic{
			{Topic: "t", Partitions: []kmsg.OffsetCommitRequestTopicPartition{{Offset: offset}}},
		}
		client.roundTrip(req)
	}
	client.roundTrip(&kmsg.DeleteGroupsRequest{Groups: []string{"g"}})
	closeCoordinator(t, coordinator)
	var stored []byte
	var ends []int64
	end := int64(0)
	term := logs[coordinator.ShardOf(groups.Key{Tenant: testTenant, Group: "g"})].Replica.Term()
	if err := term.Scan(t.Context(), func(batch []byte) error {
		_, next := scanBatchHeaders(batch)
		end = int64(next)
		stored, ends = append(stored, batch...), append(ends, end)
		return nil
	}); err != nil {
		t.Fatal(err)
	}

	restricted := func(p permissionSet) Caller { return Caller{Tenant: testTenant, Permissions: p} }
	for _, tc := range []struct {
		name     string
		caller   Caller
		maxBytes int
		want     string
		wantEnd  int64
	}{
		{"unrestricted", Caller{Tenant: testTenant}, 1 << 20, "t=7 t=8 t=deleted", end},
		{"size limit", Caller{Tenant: testTenant}, 1, "t=7", ends[0]},
		{"other tenant", Caller{Tenant: "other"}, 1 << 20, "placeholder", end},
		{"recreated tenant", Caller{Tenant: testTenant, Incarnation: 9}, 1 << 20, "placeholder", end},
		{"topic only", restricted(permissionSet{"stream.subscribe default/t": true}), 1 << 20, "placeholder", end},
		{"group only", restricted(permissionSet{"kafka.read /g": true}), 1 << 20, "placeholder", end},
		{
			"group and topic", restricted(permissionSet{"kafka.read /g": true, "stream.subscribe default/t": true}),
			1 << 20, "t=7 t=8 t=deleted", end,
		},
	} {
		batch, err := (&offsetsView{srv: h.srv, caller: tc.caller}).convertBatches(stored, tc.maxBytes)
		if err != nil {
			t.Fatal(err)
		}
		if got, next := describeOffsetsBatch(t, batch); got != tc.want || next != tc.wantEnd {
			t.Errorf("%s: got %q up to %d, want %q up to %d", tc.name, got, next, tc.want, tc.wantEnd)
		}
	}
}

// Compaction can remove the last records of a batch, or all batches at the end of the log.
func TestOffsetsTopicHasARecordAtTheEndOfAGap(t *testing.T) {
	h := newHarness(t, nil)
	view := &offsetsView{srv: h.srv, caller: Caller{Tenant: testTenant}}
	emptied, err := view.convertBatches(recordbatch.Empty(3, 6, 0), 1)
	if err != nil {
		t.Fatal(err)
	}
	var f fetchOp
	f.fillGap(&fetchPart{shard: view, offset: 3, bounds: broker.Bounds{HighWatermark: 9}})
	defer f.chunks[0].Ref.Release()
	for name, batch := range map[string][]byte{"empty batch": emptied, "no batch": f.chunks[0].Data} {
		if got, next := describeOffsetsBatch(t, batch); got != "placeholder" || next != 9 {
			t.Errorf("%s: got %q up to %d, want a placeholder up to 9", name, got, next)
		}
	}
}

func TestPlaceholderFitsInItsReservedBytes(t *testing.T) {
	record, err := recordbatch.AppendRecord(nil, math.MinInt64, math.MaxInt32, placeholderKey, nil, nil)
	if err != nil || len(record) > maxPlaceholderBytes {
		t.Errorf("%d bytes, error %v", len(record), err)
	}
}

// describeOffsetsBatch formats each record of a __consumer_offsets batch as "topic=offset", "topic=deleted",
// "group" or "placeholder". next is the offset after the batch.
func describeOffsetsBatch(t *testing.T, batch []byte) (records string, next int64) {
	t.Helper()
	h, err := recordbatch.ParseHeader(batch)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	last := int64(-1)
	for it := recordbatch.Records(h, batch[recordbatch.HeaderSize:]); it.Next(); {
		var key kmsg.OffsetCommitKey
		var value kmsg.OffsetCommitValue
		last = it.Record.Offset
		switch {
		case key.ReadFrom(it.Record.Key) != nil:
			out = append(out, "group")
		case key.Group == "" && key.Topic == "" && it.Record.Value == nil:
			out = append(out, "placeholder")
		case it.Record.Value == nil:
			out = append(out, key.Topic+"=deleted")
		case value.ReadFrom(it.Record.Value) == nil:
			out = append(out, fmt.Sprint(key.Topic, "=", value.Offset))
		}
	}
	if last != h.LastOffset() {
		t.Errorf("the last record has offset %d, but the batch ends with %d", last, h.LastOffset())
	}
	return strings.Join(out, " "), h.NextOffset()
}
