package kafkaproto

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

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
		{"other tenant", Caller{Tenant: "other"}, 1 << 20, "", end},
		{"recreated tenant", Caller{Tenant: testTenant, Incarnation: 9}, 1 << 20, "", end},
		{"topic only", restricted(permissionSet{"stream.subscribe default/t": true}), 1 << 20, "", end},
		{"group only", restricted(permissionSet{"kafka.read /g": true}), 1 << 20, "", end},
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

// describeOffsetsBatch formats each record of a __consumer_offsets batch as "topic=offset", "topic=deleted" or
// "group". next is the offset after the batch.
func describeOffsetsBatch(t *testing.T, batch []byte) (records string, next int64) {
	t.Helper()
	h, err := recordbatch.ParseHeader(batch)
	if err != nil {
		t.Fatal(err)
	}
	var out []string
	for it := recordbatch.Records(h, batch[recordbatch.HeaderSize:]); it.Next(); {
		var key kmsg.OffsetCommitKey
		var value kmsg.OffsetCommitValue
		switch {
		case key.ReadFrom(it.Record.Key) != nil:
			out = append(out, "group")
		case it.Record.Value == nil:
			out = append(out, key.Topic+"=deleted")
		case value.ReadFrom(it.Record.Value) == nil:
			out = append(out, fmt.Sprint(key.Topic, "=", value.Offset))
		}
	}
	return strings.Join(out, " "), h.NextOffset()
}
