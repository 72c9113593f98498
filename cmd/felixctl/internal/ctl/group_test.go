package ctl

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/groupcmd"
)

// fakeCluster is a two-broker kfake cluster with the topics orders (3 partitions of 10 records, one second apart from
// baseTime) and payments (1 empty partition).
type fakeCluster struct {
	*kfake.Cluster
	t    *testing.T
	flag string
}

// baseTime is the timestamp of the first record in each test partition.
var baseTime = time.UnixMilli(1767225600000)

func newFakeCluster(t *testing.T, opts ...kfake.Opt) *fakeCluster {
	t.Helper()
	f, err := kfake.NewCluster(append([]kfake.Opt{kfake.NumBrokers(2), kfake.SeedTopics(3, "orders"), kfake.SeedTopics(1, "payments")}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	c := &fakeCluster{Cluster: f, t: t, flag: "--brokers=" + strings.Join(f.ListenAddrs(), ",")}
	client := c.client(kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer client.Close()
	for p := range int32(3) {
		for i := range 10 {
			r := &kgo.Record{
				Topic: "orders", Partition: p, Value: []byte("x"),
				Timestamp: baseTime.Add(time.Duration(i) * time.Second),
			}
			if err := client.ProduceSync(t.Context(), r).FirstErr(); err != nil {
				t.Fatal(err)
			}
		}
	}
	return c
}

func (c *fakeCluster) client(opts ...kgo.Opt) *kgo.Client {
	c.t.Helper()
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(c.ListenAddrs()...)}, opts...)...)
	if err != nil {
		c.t.Fatal(err)
	}
	return client
}

// commit commits offsets for group. The map keys have the form "topic/partition".
func (c *fakeCluster) commit(group string, offsets map[string]int64) {
	c.t.Helper()
	client := c.client()
	defer client.Close()
	list := kadm.Offsets{}
	for name, offset := range offsets {
		topic, number, _ := strings.Cut(name, "/")
		list.Add(kadm.Offset{
			Topic: topic, Partition: int32(number[0] - '0'), At: offset, LeaderEpoch: -1,
			Metadata: fmt.Sprintf("at %d", offset),
		})
	}
	if err := kadm.NewClient(client).CommitAllOffsets(c.t.Context(), group, list); err != nil {
		c.t.Fatal(err)
	}
}

// committed returns the group's offsets as a map from "topic/partition" to "offset metadata".
func (c *fakeCluster) committed(group string) map[string]string {
	c.t.Helper()
	client := c.client()
	defer client.Close()
	fetched, err := kadm.NewClient(client).FetchOffsets(c.t.Context(), group)
	if err != nil {
		c.t.Fatal(err)
	}
	out := map[string]string{}
	fetched.Each(func(o kadm.OffsetResponse) {
		if o.At >= 0 {
			out[fmt.Sprintf("%s/%d", o.Topic, o.Partition)] = strings.TrimSpace(fmt.Sprintf("%d %s", o.At, o.Metadata))
		}
	})
	return out
}

// join adds a consumer of orders to group and waits for its first assignment.
func (c *fakeCluster) join(ctx context.Context, group, clientID string, opts ...kgo.Opt) *kgo.Client {
	c.t.Helper()
	assigned := make(chan struct{}, 16)
	m := c.client(append([]kgo.Opt{
		kgo.WithContext(ctx), kgo.ConsumerGroup(group), kgo.ConsumeTopics("orders"), kgo.ClientID(clientID),
		kgo.DisableAutoCommit(),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { assigned <- struct{}{} }),
	}, opts...)...)
	c.t.Cleanup(m.Close)
	select {
	case <-assigned:
	case <-time.After(30 * time.Second):
		c.t.Fatalf("member %s of %s was assigned nothing", clientID, group)
	}
	return m
}

func TestGroupList(t *testing.T) {
	c := newFakeCluster(t)
	expectRun(t, cli.ExitOK, "", []string{"group", "list", c.flag}, "GROUP  STATE")
	if got := decode[[]kafka.GroupRow](t, expectRun(t, cli.ExitOK, "", []string{"group", "list", "-o", "json", c.flag})); got == nil || len(got) != 0 {
		t.Errorf("got %#v, want an empty list", got)
	}
	c.commit("idle", map[string]int64{"orders/0": 1})
	c.join(t.Context(), "billing", "biller")
	c.join(t.Context(), "custom", "other", kgo.GroupProtocol("sorting"))
	got := decode[[]kafka.GroupRow](t, expectRun(t, cli.ExitOK, "", []string{"group", "ls", "-o", "json", c.flag}))
	for i := range got {
		got[i].Coordinator = 0 // depends on a hash of the group name
	}
	all := []kafka.GroupRow{
		{Group: "billing", State: "Stable", Type: "classic", ProtocolType: "consumer", Members: 1},
		{Group: "custom", State: "Stable", Type: "classic", ProtocolType: "sorting", Members: 1},
		{Group: "idle", State: "Empty", Type: "classic", ProtocolType: got[2].ProtocolType, Members: 0},
	}
	if diff := cmp.Diff(got, all); diff != "" {
		t.Error(diff)
	}
	table := expectRun(t, cli.ExitOK, "", []string{"group", "list", "--state", "empty,Dead", c.flag}, "idle",
		"Empty").out
	if strings.Contains(table, "billing") {
		t.Errorf("got %s, want only the empty group", table)
	}
	expectRun(t, cli.ExitOK, "", []string{"__complete", c.flag, "group", "describe", "bi"}, "billing\n")
	expectRun(t, cli.ExitOK, "", []string{"__complete", c.flag, "group", "reset-offsets", "i"}, "idle\n")
}

func TestGroupDescribe(t *testing.T) {
	c := newFakeCluster(t)
	c.commit("billing", map[string]int64{"orders/0": 4, "orders/1": 10, "payments/0": 0})
	c.join(t.Context(), "billing", "biller", kgo.InstanceID("till-1"))

	infos := decode[[]groupcmd.GroupInfo](t,
		expectRun(t, cli.ExitOK, "", []string{"group", "describe", "billing", "-o", "json", c.flag}))
	if len(infos) != 1 {
		t.Fatalf("got %+v", infos)
	}
	info := infos[0]
	if info.Group != "billing" || info.State != "Stable" || info.Type != "classic" || info.ProtocolType != "consumer" ||
		info.Protocol == "" {
		t.Errorf("got %+v", info)
	}
	if info.Coordinator.Host != "127.0.0.1" || info.Coordinator.Port == 0 || info.MemberCount != 1 ||
		len(info.Members) != 1 {
		t.Fatalf("got %+v", info)
	}
	m := info.Members[0]
	if m.ClientID != "biller" || !strings.Contains(m.Host, "127.0.0.1") || m.MemberID == "" {
		t.Errorf("got %+v", m)
	}
	if diff := cmp.Diff(m.Partitions, []kafka.TopicPartitions{{Topic: "orders", Partitions: []int32{0, 1, 2}}}); diff != "" {
		t.Error(diff)
	}
	offsets := []kafka.GroupOffset{
		{Topic: "orders", Partition: 0, Committed: 4, Metadata: "at 4", End: 10, Lag: 6, Owner: m.MemberID},
		{Topic: "orders", Partition: 1, Committed: 10, Metadata: "at 10", End: 10, Lag: 0, Owner: m.MemberID},
		{Topic: "orders", Partition: 2, Committed: -1, End: 10, Lag: -1, Owner: m.MemberID},
		{Topic: "payments", Partition: 0, Committed: 0, Metadata: "at 0"},
	}
	if diff := cmp.Diff(info.Offsets, offsets, cmp.AllowUnexported(kafka.GroupOffset{})); diff != "" {
		t.Error(diff)
	}
	if info.TotalLag == nil || *info.TotalLag != -1 {
		t.Errorf("got total lag %v, want -1, because partition 2 has records and no commit", info.TotalLag)
	}
	expectRun(t, cli.ExitOK, "", []string{"group", "describe", "billing", c.flag}, "state        Stable", "consumer, ",
		"orders:0-2", "HIGH WATERMARK", "TOTAL", "the total lag is unknown: no committed offset in 1 of 4 partitions")
	expectRun(t, cli.ExitNotFound, "", []string{"group", "describe", "none", c.flag}, `group "none" does not exist`)
	expectRun(t, cli.ExitNotFound, "", []string{"group", "describe", "billing", "none", c.flag},
		`group "none" does not exist`)
}

func TestGroupDescribeParts(t *testing.T) {
	c := newFakeCluster(t)
	c.commit("idle", map[string]int64{"orders/0": 4})
	c.commit("other", map[string]int64{"orders/1": 4})
	tests := []struct {
		name     string
		args     []string
		has, not []string
	}{
		{"state", []string{"--state"}, []string{"state        Empty", "members      0"}, []string{"TOPIC", "MEMBER "}},
		{"members", []string{"--members"}, []string{"MEMBER "}, []string{"TOPIC", "state"}},
		{"offsets", []string{"--offsets"}, []string{"TOPIC", "TOTAL"}, []string{"MEMBER ", "state"}},
		{"two", []string{"--offsets", "--state"}, []string{"TOPIC", "state"}, []string{"MEMBER "}},
		{"all_of_an_idle_group", nil, []string{"TOPIC", "state"}, []string{"MEMBER "}},
		{
			"several_groups",
			[]string{"--offsets", "other"},
			[]string{"group  idle\n\nTOPIC", "\n\ngroup  other\n\nTOPIC"},
			[]string{"state"},
		},
		{"named_twice", []string{"--offsets", "idle"}, []string{"TOPIC"}, []string{"group"}},
		{
			"json_of_members",
			[]string{"--members", "-o", "json"},
			[]string{`"members": []`, `"state"`},
			[]string{`"offsets"`, "total_lag"},
		},
		{
			"json_of_offsets",
			[]string{"--offsets", "-o", "json"},
			[]string{`"offsets": [`, `"total_lag": 6`},
			[]string{`"members"`},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := expectRun(t, cli.ExitOK, "", append([]string{"group", "describe", "idle", c.flag}, tt.args...),
				tt.has...)
			for _, part := range tt.not {
				if strings.Contains(got.out, part) {
					t.Errorf("got %q in\n%s", part, got.out)
				}
			}
		})
	}
}

func TestNonConsumerGroupShowsAssignmentSize(t *testing.T) {
	c := newFakeCluster(t)
	c.join(t.Context(), "sorters", "sorter", kgo.GroupProtocol("sorting"))
	info := decode[[]groupcmd.GroupInfo](t,
		expectRun(t, cli.ExitOK, "", []string{"group", "describe", "sorters", "-o", "json", c.flag}))[0]
	if info.ProtocolType != "sorting" || len(info.Members) != 1 || info.Members[0].AssignmentBytes == 0 ||
		len(info.Members[0].Partitions) != 0 || len(info.Offsets) != 0 {
		t.Errorf("got %+v, want a size and no partitions", info)
	}
	expectRun(t, cli.ExitOK, "", []string{"group", "describe", "sorters", c.flag}, "assignment of ",
		"has no committed offsets")
}

func TestKIP848Group(t *testing.T) {
	c := newFakeCluster(t)
	ctx := context.WithValue(t.Context(), "opt_in_kafka_next_gen_balancer_beta", true) //nolint:revive,staticcheck // the client looks for this string
	m := c.join(ctx, "billing", "biller")
	info := decode[[]groupcmd.GroupInfo](t,
		expectRun(t, cli.ExitOK, "", []string{"group", "describe", "billing", "-o", "json", c.flag}))[0]
	if info.Type != "consumer" || info.MemberCount != 1 || info.Members[0].ClientID != "biller" ||
		info.Coordinator.Port == 0 {
		t.Errorf("got %+v", info)
	}
	rows := decode[[]kafka.GroupRow](t,
		expectRun(t, cli.ExitOK, "", []string{"group", "list", "--state", "stable", "-o", "json", c.flag}))
	if len(rows) != 1 || rows[0].Type != "consumer" || rows[0].Members != 1 {
		t.Errorf("got %+v", rows)
	}
	expectRun(t, cli.ExitRejected, "",
		[]string{"group", "reset-offsets", "billing", "--topic", "orders", "--to-latest", "--execute", c.flag},
		"has 1 member (biller at ")
	m.Close()
	expectRun(t, cli.ExitOK, "",
		[]string{"group", "reset-offsets", "billing", "--topic", "orders", "--to-latest", "--execute", c.flag}, "reset")
	expectRun(t, cli.ExitOK, "", []string{"group", "delete", "billing", "--yes", c.flag}, "deleted")
}

func TestGroupsOnOldKafkaVersion(t *testing.T) {
	c := newFakeCluster(t, kfake.MaxVersions(kversion.V2_4_0()))
	c.commit("idle", map[string]int64{"orders/0": 4})
	expectRun(t, cli.ExitOK, "", []string{"group", "list", "--state", "Empty", c.flag}, "idle")
	got := expectRun(t, cli.ExitOK, "", []string{"group", "list", "--state", "Stable", c.flag}).out
	if strings.Contains(got, "idle") {
		t.Errorf("got %s, want the state filter applied by the client", got)
	}
	expectRun(t, cli.ExitOK, "", []string{"group", "describe", "idle", c.flag}, "classic")
	expectRun(t, cli.ExitNotFound, "", []string{"group", "describe", "none", c.flag}, "does not exist")
}

func TestGroupListUnsupported(t *testing.T) {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(int16(kmsg.ListGroups), -1)
	c := newFakeCluster(t, kfake.MaxVersions(versions))
	expectRun(t, cli.ExitRejected, "", []string{"group", "list", c.flag},
		"list groups: the server does not support consumer groups")
}

func TestGroupDescribeUnauthorized(t *testing.T) {
	c := newFakeCluster(t)
	c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DescribeGroups}, Err: kerr.GroupAuthorizationFailed, Count: -1})
	expectRun(t, cli.ExitRejected, "", []string{"group", "describe", "billing", c.flag}, "group billing",
		"GROUP_AUTHORIZATION_FAILED", "lack the required permission")
}

// TestCommittedOffsetsOfDeletedTopic covers a broker that still has offsets for a deleted topic. OffsetFetch v9 returns
// the topic's name, and v10 returns only an ID that cannot be resolved.
func TestCommittedOffsetsOfDeletedTopic(t *testing.T) {
	for _, version := range []int16{9, 10} {
		t.Run(fmt.Sprint(version), func(t *testing.T) {
			versions := kversion.Stable()
			versions.SetMaxKeyVersion(int16(kmsg.OffsetFetch), version)
			c := newFakeCluster(t, kfake.MaxVersions(versions))
			c.commit("idle", map[string]int64{"orders/0": 4})
			c.ControlKey(int16(kmsg.OffsetFetch), func(req kmsg.Request) (kmsg.Response, error, bool) {
				c.KeepControl()
				resp := req.ResponseKind().(*kmsg.OffsetFetchResponse)
				group := kmsg.NewOffsetFetchResponseGroup()
				group.Group = "idle"
				topic := kmsg.NewOffsetFetchResponseGroupTopic()
				topic.Topic, topic.TopicID = "gone", [16]byte{7}
				topic.Partitions = append(topic.Partitions, kmsg.NewOffsetFetchResponseGroupTopicPartition())
				group.Topics = append(group.Topics, topic)
				resp.Groups = append(resp.Groups, group)
				return resp, nil, true
			})
			info := decode[[]groupcmd.GroupInfo](t,
				expectRun(t, cli.ExitOK, "", []string{"group", "describe", "idle", "-o", "json", c.flag}))[0]
			if len(info.Offsets) != 1 || info.Offsets[0].Topic == "" || info.Offsets[0].Error == "" ||
				info.Offsets[0].End != -1 || *info.TotalLag != -1 {
				t.Errorf("got %+v, want the deleted topic with an error", info.Offsets)
			}
			expectRun(t, cli.ExitOK, "", []string{"group", "describe", "idle", c.flag}, "ERROR", "UNKNOWN_TOPIC_")
			expectRun(t, cli.ExitNotFound, "",
				[]string{"group", "reset-offsets", "idle", "--all-topics", "--to-latest", c.flag},
				"partition 0 does not exist: skipped", "no partitions to reset")
		})
	}
}

// On a mirrored topic, felixctl's request for all offsets may get outdated ones.
func TestConsumeAsGroupAsksForItsOwnPartitions(t *testing.T) {
	for _, version := range []int16{7, 9, 10} {
		t.Run(fmt.Sprint(version), func(t *testing.T) {
			versions := kversion.Stable()
			versions.SetMaxKeyVersion(int16(kmsg.OffsetFetch), version)
			c := newFakeCluster(t, kfake.MaxVersions(versions))
			c.commit("idle", map[string]int64{"orders/0": 9, "orders/1": 8})
			c.ControlKey(int16(kmsg.OffsetFetch), func(r kmsg.Request) (kmsg.Response, error, bool) {
				c.KeepControl()
				if req := r.(*kmsg.OffsetFetchRequest); req.Topics == nil && (req.Groups == nil || req.Groups[0].Topics == nil) {
					t.Error("the request is for all offsets")
				}
				return nil, nil, false
			})
			got := expectRun(t, cli.ExitOK, "", []string{"consume", "orders", "-g", "idle", "--from", "latest", "--exit", c.flag})
			if got.out != "x\nx\nx\n" {
				t.Errorf("got %q, want the three records after the committed offsets", got.out)
			}
		})
	}
}

func TestGroupDelete(t *testing.T) {
	c := newFakeCluster(t)
	c.commit("idle", map[string]int64{"orders/0": 4})
	c.commit("other", map[string]int64{"orders/0": 4})
	c.join(t.Context(), "billing", "biller")
	expectRun(t, cli.ExitUsage, "", []string{"group", "delete", "idle", "other", c.flag},
		`delete group "idle" and all its committed offsets; permanently delete group "other" and`)
	expectRun(t, cli.ExitRejected, "", []string{"group", "delete", "idle", "billing", "--yes", c.flag},
		"nothing was deleted", `group "billing" has 1 member`, "stop them before you delete it")
	expectRun(t, cli.ExitNotFound, "", []string{"group", "delete", "idle", "none", "--yes", c.flag},
		"nothing was deleted", `group "none" does not exist`)
	expectRun(t, cli.ExitOK, "", []string{"group", "rm", "idle", "idle", "--yes", c.flag}, "idle   deleted")
	expectRun(t, cli.ExitNotFound, "", []string{"group", "describe", "idle", c.flag}, "does not exist")

	c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.DeleteGroups}, Err: kerr.NonEmptyGroup, Count: 1})
	expectRun(t, cli.ExitRejected, "", []string{"group", "delete", "other", "--yes", c.flag}, "delete group other",
		"NON_EMPTY_GROUP", "the group has members: stop them first")
	got := expectRun(t, cli.ExitOK, "", []string{"group", "delete", "other", "--yes", "-o", "json", c.flag}).out
	if !strings.Contains(got, `"deleted": true`) {
		t.Errorf("got %s", got)
	}
}

func TestGroupDeleteOffsets(t *testing.T) {
	c := newFakeCluster(t)
	c.commit("billing", map[string]int64{"orders/0": 4, "orders/1": 5, "payments/0": 0})
	expectRun(t, cli.ExitUsage, "", []string{"group", "delete-offsets", "billing", "--topic", "orders", c.flag},
		"to permanently delete 2 committed offsets of group billing in orders, pass --yes")
	expectRun(t, cli.ExitNotFound, "",
		[]string{"group", "delete-offsets", "billing", "--topic", "gone", "--yes", c.flag},
		`group "billing" has no committed offset in topic "gone"`)
	expectRun(t, cli.ExitNotFound, "",
		[]string{"group", "delete-offsets", "billing", "--topic", "orders:0,2", "--yes", c.flag},
		`in topic "orders" partition 2`)
	expectRun(t, cli.ExitNotFound, "",
		[]string{"group", "delete-offsets", "none", "--topic", "orders", "--yes", c.flag}, "does not exist")
	expectRun(t, cli.ExitOK, "",
		[]string{"group", "delete-offsets", "billing", "--topic", "orders:1", "--topic", "payments", "--yes", c.flag},
		"orders", "payments", "deleted")
	if diff := cmp.Diff(c.committed("billing"), map[string]string{"orders/0": "4 at 4"}); diff != "" {
		t.Error(diff)
	}
	c.join(t.Context(), "billing", "biller")
	expectRun(t, cli.ExitRejected, "",
		[]string{"group", "delete-offsets", "billing", "--topic", "orders", "--yes", c.flag},
		"delete offsets of group billing, topic orders partition 0", "GROUP_SUBSCRIBED_TO_TOPIC", "stop them first")
}

func TestGroupUsageErrors(t *testing.T) {
	tests := []struct {
		name string
		args []string
		want string
	}{
		{"misspelled_command", []string{"group", "lst"}, "did you mean list?"},
		{"bad_state", []string{"group", "list", "--state", "Happy"}, "one of Empty"},
		{"no_group", []string{"group", "describe"}, "is missing: felixctl "},
		{"no_target", []string{"group", "reset-offsets", "g", "--all-topics"}, "exactly one of --to-earliest"},
		{
			"two_targets",
			[]string{"group", "reset-offsets", "g", "--all-topics", "--to-earliest", "--to-latest"},
			"exactly one of",
		},
		{"no_scope", []string{"group", "reset-offsets", "g", "--to-earliest"}, "--topic NAME"},
		{
			"two_scopes",
			[]string{"group", "reset-offsets", "g", "--to-earliest", "--all-topics", "--topic", "t"},
			"mutually exclusive",
		},
		{
			"execute_dry", []string{
				"group", "reset-offsets", "g", "--to-earliest", "--all-topics", "--execute",
				"--dry-run",
			}, "mutually exclusive",
		},
		{
			"false_target_flag",
			[]string{"group", "reset-offsets", "g", "--all-topics", "--to-latest=false"},
			"does not select a target",
		},
		{
			"negative_offset",
			[]string{"group", "reset-offsets", "g", "--all-topics", "--to-offset", "-1"},
			"must not be negative",
		},
		{"bad_time", []string{"group", "reset-offsets", "g", "--all-topics", "--to-datetime", "noon"}, "invalid time"},
		{
			"bad_duration",
			[]string{"group", "reset-offsets", "g", "--all-topics", "--by-duration", "P1D"},
			"invalid duration",
		},
		{
			"negative_duration",
			[]string{"group", "reset-offsets", "g", "--all-topics", "--by-duration", "-1h"},
			"invalid duration",
		},
		{
			"bad_partition",
			[]string{"group", "reset-offsets", "g", "--topic", "t:0,x", "--to-earliest"},
			"expected NAME or NAME:0,1,2",
		},
		{"no_topic_name", []string{"group", "reset-offsets", "g", "--topic", ":0", "--to-earliest"}, "expected NAME"},
		{"no_file", []string{"group", "reset-offsets", "g", "--from-file", "/none.json"}, "--from-file /none.json"},
		{"bad_file", []string{"group", "reset-offsets", "g", "--from-file", "-"}, "describe GROUP -o json"},
		{"delete_offsets_without_topic", []string{"group", "delete-offsets", "g"}, "select the offsets to delete"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := runCtl(t, "no JSON", nil, tt.args...)
			if got.status != cli.ExitUsage || got.out != "" || !strings.Contains(got.err, tt.want) {
				t.Errorf("got %+v, want status %d and %q", got, cli.ExitUsage, tt.want)
			}
		})
	}
}

func TestGroupCommandsWithUnreachableServer(t *testing.T) {
	flag := "--brokers=" + unusedAddr
	for _, args := range [][]string{
		{"list"},
		{"describe", "g"},
		{"reset-offsets", "g", "--all-topics", "--to-latest"},
		{"delete", "g", "--yes"},
		{"delete-offsets", "g", "--topic", "t", "--yes"},
	} {
		t.Run(args[0], func(t *testing.T) {
			expectRun(t, cli.ExitUnreachable, "", append([]string{"group", flag}, args...), "felix serve")
		})
	}
}
