package ctl

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/groupcmd"
	"github.com/felixlog/felix/server/testcluster"
)

// startNodeWithRecords starts a node with the topics orders (3 partitions of 10 records, one second apart from
// baseTime) and payments (1 empty partition). It returns the Kafka address and the matching --brokers flag.
func startNodeWithRecords(t *testing.T) (addr, flag string) {
	t.Helper()
	flag = newServer(t).brokersFlag()
	addr = strings.TrimPrefix(flag, "--brokers=")
	expectRun(t, cli.ExitOK, "", []string{"topic", "create", "orders", "-p", "3", flag})
	expectRun(t, cli.ExitOK, "", []string{"topic", "create", "payments", "-p", "1", flag})
	cl := newKafkaClient(t, addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer cl.Close()
	var records []*kgo.Record
	for p := range int32(3) {
		for i := range 10 {
			records = append(records,
				&kgo.Record{
					Topic: "orders", Partition: p, Value: []byte("x"),
					Timestamp: baseTime.Add(time.Duration(i) * time.Second),
				})
		}
	}
	if err := cl.ProduceSync(t.Context(), records...).FirstErr(); err != nil {
		t.Fatal(err)
	}
	return addr, flag
}

func newKafkaClient(t *testing.T, addr string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(addr)}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	return cl
}

// joinGroup starts a consumer of orders in group and waits for its first assignment.
func joinGroup(t *testing.T, addr, group string) *kgo.Client {
	t.Helper()
	assigned := make(chan struct{}, 1)
	cl := newKafkaClient(t, addr, kgo.ConsumerGroup(group), kgo.ConsumeTopics("orders"), kgo.ClientID("biller"),
		kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) {
			select {
			case assigned <- struct{}{}:
			default:
			}
		}))
	t.Cleanup(cl.Close)
	select {
	case <-assigned:
	case <-time.After(30 * time.Second):
		t.Fatalf("the member of %s was assigned nothing", group)
	}
	return cl
}

// consumeAndCommit reads all 30 records of orders and commits the offsets.
func consumeAndCommit(t *testing.T, cl *kgo.Client) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	for n := 0; n < 30; {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatal(err)
		}
		n += fetches.NumRecords()
	}
	if err := cl.CommitUncommittedOffsets(ctx); err != nil {
		t.Fatal(err)
	}
}

// committedText returns a group's offsets as space-separated "topic/partition:offset-lag" entries.
func committedText(t *testing.T, flag, group string) string {
	t.Helper()
	info := decode[[]groupcmd.GroupInfo](t,
		expectRun(t, cli.ExitOK, "", []string{"group", "describe", group, "-o", "json", flag}))[0]
	var out []string
	for _, o := range info.Offsets {
		out = append(out, fmt.Sprintf("%s/%d:%d-%d", o.Topic, o.Partition, o.Committed, o.Lag))
	}
	return strings.Join(out, " ")
}

// TestGroupLifecycleOnFelix lists, describes and deletes a group on a real node, with table and JSON output.
func TestGroupLifecycleOnFelix(t *testing.T) {
	addr, b := startNodeWithRecords(t)
	expectRun(t, cli.ExitOK, "", []string{"group", "list", b}, "GROUP  STATE")
	expectRun(t, cli.ExitNotFound, "", []string{"group", "describe", "billing", b}, `group "billing" does not exist`)
	expectRun(t, cli.ExitNotFound, "", []string{"group", "delete", "billing", "--yes", b},
		`group "billing" does not exist`)

	member := joinGroup(t, addr, "billing")
	consumeAndCommit(t, member)
	rows := decode[[]kafka.GroupRow](t, expectRun(t, cli.ExitOK, "", []string{"group", "list", "-o", "json", b}))
	if len(rows) != 1 || rows[0].Group != "billing" || rows[0].State != "Stable" || rows[0].Type != "classic" ||
		rows[0].ProtocolType != "consumer" || rows[0].Members != 1 {
		t.Errorf("got %+v", rows)
	}
	expectRun(t, cli.ExitOK, "", []string{"group", "list", b}, "billing  Stable  classic  consumer       1")
	expectRun(t, cli.ExitOK, "", []string{"group", "list", "--state", "Stable", b}, "billing")
	if got := expectRun(t, cli.ExitOK, "", []string{"group", "list", "--state", "Empty", b}).out; strings.Contains(got, "billing") {
		t.Errorf("got %s, want no group", got)
	}

	// An active group shows owners and lag, and cannot be reset or deleted.
	expectRun(t, cli.ExitOK, strings.Repeat("y\n", 4), []string{"produce", "orders", "--partition", "1", b},
		"4 records")
	info := decode[[]groupcmd.GroupInfo](t,
		expectRun(t, cli.ExitOK, "", []string{"group", "describe", "billing", "-o", "json", b}))[0]
	if info.State != "Stable" || info.MemberCount != 1 || len(info.Members) != 1 ||
		info.Members[0].ClientID != "biller" || info.Coordinator.Port == 0 || info.Protocol == "" {
		t.Fatalf("got %+v", info)
	}
	if diff := cmp.Diff([]kafka.TopicPartitions{{Topic: "orders", Partitions: []int32{0, 1, 2}}}, info.Members[0].Partitions); diff != "" {
		t.Error(diff)
	}
	if info.TotalLag == nil || *info.TotalLag != 4 || len(info.Offsets) != 3 || info.Offsets[1].End != 14 ||
		info.Offsets[1].Lag != 4 || info.Offsets[1].Owner != info.Members[0].MemberID {
		t.Errorf("got %+v", info.Offsets)
	}
	expectRun(t, cli.ExitOK, "", []string{"group", "describe", "billing", b}, "state        Stable", "orders:0-2",
		"HIGH WATERMARK", "biller", "TOTAL")
	for _, args := range [][]string{
		{"reset-offsets", "billing", "--all-topics", "--to-earliest", "--execute"}, {"delete", "billing", "--yes"},
	} {
		expectRun(t, cli.ExitRejected, "", append(append([]string{"group"}, args...), b),
			`group "billing" has 1 member (biller at `, "nothing was changed")
	}
	expectRun(t, cli.ExitRejected, "", []string{"group", "delete-offsets", "billing", "--topic", "orders", "--yes", b},
		"billing")

	member.Close()
	expectRun(t, cli.ExitOK, "", []string{"group", "describe", "billing", "--state", b}, "state        Empty",
		"members      0")
	if got := committedText(t, b, "billing"); got != "orders/0:10-0 orders/1:10-4 orders/2:10-0" {
		t.Errorf("got %s", got)
	}

	expectRun(t, cli.ExitUsage, "", []string{"group", "delete-offsets", "billing", "--topic", "orders:2", b}, "--yes")
	deleted := expectRun(t, cli.ExitOK, "",
		[]string{"group", "delete-offsets", "billing", "--topic", "orders:2", "--yes", "-o", "json", b}).out
	if !strings.Contains(deleted, `"orders"`) {
		t.Errorf("got %s", deleted)
	}
	expectRun(t, cli.ExitOK, "", []string{"group", "delete-offsets", "billing", "--topic", "orders:1", "--yes", b},
		"orders", "deleted")
	if got := committedText(t, b, "billing"); got != "orders/0:10-0" {
		t.Errorf("got %s", got)
	}

	expectRun(t, cli.ExitUsage, "", []string{"group", "delete", "billing", b}, "--yes")
	expectRun(t, cli.ExitOK, "",
		[]string{"group", "reset-offsets", "other", "--topic", "payments", "--to-latest", "--execute", b}, "reset")
	expectRun(t, cli.ExitOK, "", []string{"group", "delete", "billing", "--yes", b}, "billing", "deleted")
	expectRun(t, cli.ExitNotFound, "", []string{"group", "describe", "billing", b}, "does not exist")
	if got := expectRun(t, cli.ExitOK, "", []string{"group", "delete", "other", "--yes", "-o", "json", b}).out; !strings.Contains(got, `"deleted": true`) {
		t.Errorf("got %s", got)
	}
	if rows := decode[[]kafka.GroupRow](t, expectRun(t, cli.ExitOK, "", []string{"group", "list", "-o", "json", b})); len(rows) != 0 {
		t.Errorf("got %+v, want none", rows)
	}
}

// TestResetOffsetsOnFelix runs every reset target against a real node.
func TestResetOffsetsOnFelix(t *testing.T) {
	_, b := startNodeWithRecords(t)
	at := func(offset int64) string {
		return baseTime.Add(time.Duration(offset) * time.Second).UTC().Format(time.RFC3339)
	}
	const file = `[{"group": "g", "offsets": [{"topic": "orders", "partition": 0, "committed_offset": 7}, {"topic": "orders", "partition": 1, "committed_offset": 2}]}]`
	tests := []struct {
		name string
		args []string
		want string
	}{
		{"earliest", []string{"--topic", "orders", "--to-earliest"}, "orders/0:0-10 orders/1:0-10 orders/2:0-10"},
		{"latest", []string{"--topic", "orders:0,2", "--to-latest"}, "orders/0:10-0 orders/1:4-6 orders/2:10-0"},
		{
			"two_topics",
			[]string{"--topic", "orders:0", "--topic", "payments", "--to-latest"},
			"orders/0:10-0 orders/1:4-6 orders/2:4-6 payments/0:0-0",
		},
		{"offset", []string{"--all-topics", "--to-offset", "3"}, "orders/0:3-7 orders/1:3-7 orders/2:3-7"},
		{"offset_outside", []string{"--all-topics", "--to-offset", "300"}, "orders/0:10-0 orders/1:10-0 orders/2:10-0"},
		{"shift_back", []string{"--all-topics", "--shift-by", "-3"}, "orders/0:1-9 orders/1:1-9 orders/2:1-9"},
		{"shift_far", []string{"--all-topics", "--shift-by", "100"}, "orders/0:10-0 orders/1:10-0 orders/2:10-0"},
		{"time", []string{"--all-topics", "--to-datetime", at(6)}, "orders/0:6-4 orders/1:6-4 orders/2:6-4"},
		{
			"time_after_all",
			[]string{"--all-topics", "--to-datetime", "2101-01-01"},
			"orders/0:10-0 orders/1:10-0 orders/2:10-0",
		},
		{
			"duration",
			[]string{"--all-topics", "--by-duration", "1000000h"},
			"orders/0:0-10 orders/1:0-10 orders/2:0-10",
		},
		{"current", []string{"--topic", "orders:1", "--to-current"}, "orders/0:4-6 orders/1:4-6 orders/2:4-6"},
		{"file", []string{"--from-file", "-"}, "orders/0:7-3 orders/1:2-8 orders/2:4-6"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			expectRun(t, cli.ExitOK, "",
				[]string{"group", "reset-offsets", tt.name, "--topic", "orders", "--to-offset", "4", "--execute", b},
				"reset")
			const before = "orders/0:4-6 orders/1:4-6 orders/2:4-6"
			args := append([]string{"group", "reset-offsets", tt.name, b}, tt.args...)
			expectRun(t, cli.ExitOK, file, args, "planned", "dry run: nothing was changed; add --execute")
			if got := committedText(t, b, tt.name); got != before {
				t.Errorf("after a dry run: %s", got)
			}
			done := expectRun(t, cli.ExitOK, file, append(args, "--execute", "-o", "json")).out
			if !strings.Contains(done, `"dry_run": false`) || strings.Contains(done, "planned") {
				t.Errorf("got %s", done)
			}
			if got := committedText(t, b, tt.name); got != tt.want {
				t.Errorf("got %s, want %s", got, tt.want)
			}
		})
	}

	// Saved describe output restores the offsets even after the group is deleted.
	kept := filepath.Join(t.TempDir(), "kept.json")
	if err := os.WriteFile(kept, []byte(expectRun(t, cli.ExitOK, "", []string{"group", "describe", "file", "-o", "json", b}).out), 0o600); err != nil {
		t.Fatal(err)
	}
	expectRun(t, cli.ExitOK, "", []string{"group", "delete", "file", "--yes", b}, "deleted")
	expectRun(t, cli.ExitOK, "", []string{"group", "reset-offsets", "file", "--from-file", kept, "--execute", b},
		"reset")
	if got := committedText(t, b, "file"); got != "orders/0:7-3 orders/1:2-8 orders/2:4-6" {
		t.Errorf("got %s", got)
	}
}

func TestGroupCommandsOnShareGroup(t *testing.T) {
	addr, flag := startNodeWithRecords(t)
	cl := newKafkaClient(t, addr)
	defer cl.Close()
	if _, err := cl.Request(t.Context(), &kmsg.AlterShareGroupOffsetsRequest{GroupID: "workers"}); err != nil {
		t.Fatal(err)
	}
	run := runner(t, flag)
	run(cli.ExitOK, "group list", "workers", "share")
	run(cli.ExitOK, "group describe workers", "share, simple", "felixctl queue ls")
	run(cli.ExitOK, "group delete workers --yes", "deleted")
}

func TestStreamsGroupIsDescribedResetAndDeleted(t *testing.T) {
	addr, flag := startNodeWithRecords(t)
	run, conn := runner(t, flag), testcluster.DialKafka(t, []string{addr})
	always := func(*kmsg.StreamsGroupHeartbeatResponse) bool { return true }
	join := testcluster.StreamsJoin("totals", "a", "orders", "refunds")
	testcluster.AwaitStreams(t, conn, join, always)
	run(cli.ExitOK, "group list --state notready", "totals", "streams")
	run(cli.ExitOK, "group describe totals", "source topics are missing: refunds", "keeps state in totals-changelog")

	run(cli.ExitOK, "topic create refunds -p 1")
	testcluster.AwaitStreams(t, conn, join, testcluster.HasTasks)
	run(cli.ExitOK, "group describe totals", "process-a", "queries:7070", "0_0-2")
	info := decode[[]groupcmd.GroupInfo](t, run(cli.ExitOK, "group describe totals -o json"))[0]
	if len(info.Offsets) != 4 || info.Offsets[3].Owner != "a" || info.NotReady != "" {
		t.Errorf("got %+v, want the four partitions of the sources", info)
	}
	const reset = "group reset-offsets totals --topic orders --to-earliest --execute"
	run(cli.ExitRejected, reset, "1 member")

	join.Topology, join.MemberEpoch = nil, -1
	testcluster.AwaitStreams(t, conn, join, always)
	run(cli.ExitOK, reset)
	run(cli.ExitOK, "group describe totals", "streams", "30")
	run(cli.ExitOK, "group delete totals --yes")
	run(cli.ExitOK, "topic list", "totals-changelog")
}
