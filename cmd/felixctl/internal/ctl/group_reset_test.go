package ctl

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func TestResetOffsets(t *testing.T) {
	const file = `[{"group": "g", "offsets": [
		{"topic": "orders", "partition": 0, "committed_offset": 7, "metadata": "kept"}, {"topic": "orders", "partition": 1, "committed_offset": 99},
		{"topic": "orders", "partition": 2, "committed_offset": -1}]}]`
	tests := []struct {
		name string
		args []string
		want map[string]string
	}{
		{
			"earliest",
			[]string{"--topic", "orders", "--to-earliest"},
			map[string]string{"orders/0": "0", "orders/1": "0", "orders/2": "0"},
		},
		{
			"latest",
			[]string{"--topic", "orders:0,2", "--to-latest"},
			map[string]string{"orders/0": "10", "orders/1": "9 at 9", "orders/2": "10"},
		},
		{
			"two_topics",
			[]string{"--topic", "orders:0", "--topic", "payments", "--to-latest"},
			map[string]string{"orders/0": "10", "orders/1": "9 at 9", "payments/0": "0"},
		},
		{"offset", []string{"--all-topics", "--to-offset", "3"}, map[string]string{"orders/0": "3", "orders/1": "3"}},
		{
			"offset_outside",
			[]string{"--all-topics", "--to-offset", "300"},
			map[string]string{"orders/0": "10", "orders/1": "10"},
		},
		{
			"shift_back",
			[]string{"--all-topics", "--shift-by", "-5"},
			map[string]string{"orders/0": "0", "orders/1": "4"},
		},
		{"shift_alias", []string{"--all-topics", "--shift=2"}, map[string]string{"orders/0": "6", "orders/1": "10"}},
		{
			"shift_far",
			[]string{"--all-topics", "--shift-by", "9223372036854775807"},
			map[string]string{"orders/0": "10", "orders/1": "10"},
		},
		{
			"time",
			[]string{
				"--all-topics", "--to-datetime",
				baseTime.Add(2500 * time.Millisecond).UTC().Format(time.RFC3339Nano),
			},
			map[string]string{"orders/0": "3", "orders/1": "3"},
		},
		{
			"time_alias",
			[]string{"--all-topics", "--to-time", "2001-01-01"},
			map[string]string{"orders/0": "0", "orders/1": "0"},
		},
		{
			"time_after_all",
			[]string{"--all-topics", "--to-datetime", "2101-01-01T00:00:00+02:00"},
			map[string]string{"orders/0": "10", "orders/1": "10"},
		},
		{
			"duration",
			[]string{"--all-topics", "--by-duration", "1000000h"},
			map[string]string{"orders/0": "0", "orders/1": "0"},
		},
		{
			"current", []string{"--topic", "orders", "--to-current"}, map[string]string{
				"orders/0": "4 at 4", "orders/1": "9 at 9", "orders/2": "10",
			},
		},
		{"file", []string{"--from-file", "-"}, map[string]string{"orders/0": "7 kept", "orders/1": "10"}},
		{
			"file_in_part",
			[]string{"--from-file", "-", "--topic", "orders:0,2"},
			map[string]string{"orders/0": "7 kept", "orders/1": "9 at 9"},
		},
	}
	c := newFakeCluster(t)
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			before := map[string]string{"orders/0": "4 at 4", "orders/1": "9 at 9"}
			c.commit(tt.name, map[string]int64{"orders/0": 4, "orders/1": 9})
			args := append([]string{"group", "reset-offsets", tt.name, c.flag}, tt.args...)
			expectRun(t, cli.ExitOK, file, args, "planned", "dry run: nothing was changed; add --execute")
			if diff := cmp.Diff(c.committed(tt.name), before); diff != "" {
				t.Errorf("a dry run changed offsets: %s", diff)
			}
			got := expectRun(t, cli.ExitOK, file, append(args, "--execute"), "reset").out
			if strings.Contains(got, "planned") {
				t.Errorf("got %s, want no planned rows after --execute", got)
			}
			if diff := cmp.Diff(c.committed(tt.name), tt.want); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestResetPlanIsJSON(t *testing.T) {
	c := newFakeCluster(t)
	c.commit("billing", map[string]int64{"orders/0": 4})
	type plan struct {
		Group      string
		DryRun     bool `json:"dry_run"`
		Partitions []kafka.ResetRow
	}
	args := []string{
		"group", "reset-offsets", "billing", "--topic", "orders:1,0", "--to-offset", "12", "-o", "json", c.flag,
	}
	rows := []kafka.ResetRow{
		{Topic: "orders", Partition: 0, Old: 4, New: 10, End: 10, Result: "planned", Note: "12 is out of range"},
		{Topic: "orders", Partition: 1, Old: -1, New: 10, End: 10, Result: "planned", Note: "12 is out of range"},
	}
	got := expectRun(t, cli.ExitOK, "", args)
	if diff := cmp.Diff(decode[plan](t, got), plan{"billing", true, rows}, cmp.AllowUnexported(kafka.ResetRow{})); diff != "" || got.err != "" {
		t.Error(diff, got.err)
	}
	rows[0].Result, rows[1].Result = "reset", "reset"
	if diff := cmp.Diff(decode[plan](t, expectRun(t, cli.ExitOK, "", append(args, "--execute"))), plan{"billing", false, rows}, cmp.AllowUnexported(kafka.ResetRow{})); diff != "" {
		t.Error(diff)
	}
}

func TestResetRestoresOffsetsFromDescribeOutput(t *testing.T) {
	c := newFakeCluster(t)
	c.commit("billing", map[string]int64{"orders/0": 4, "orders/2": 5, "payments/0": 0})
	before := c.committed("billing")
	file := filepath.Join(t.TempDir(), "before.json")
	if err := os.WriteFile(file, []byte(expectRun(t, cli.ExitOK, "", []string{"group", "describe", "billing", "-o", "json", c.flag}).out), 0o600); err != nil {
		t.Fatal(err)
	}
	expectRun(t, cli.ExitOK, "",
		[]string{"group", "reset-offsets", "billing", "--all-topics", "--to-earliest", "--execute", c.flag}, "reset")
	expectRun(t, cli.ExitOK, "",
		[]string{"group", "reset-offsets", "billing", "--from-file", file, "--execute", c.flag}, "reset")
	if diff := cmp.Diff(c.committed("billing"), before); diff != "" {
		t.Error(diff)
	}
	expectRun(t, cli.ExitOK, "", []string{"group", "reset-offsets", "copy", "--from-file", file, c.flag},
		"of group billing", "copy does not exist yet: --execute will create it")
	expectRun(t, cli.ExitOK, "", []string{"group", "reset-offsets", "copy", "--from-file", file, "--execute", c.flag},
		"reset")
	if diff := cmp.Diff(c.committed("copy"), before); diff != "" {
		t.Error(diff)
	}
}

func TestResetOffsetsErrors(t *testing.T) {
	c := newFakeCluster(t)
	c.commit("idle", map[string]int64{"orders/0": 4})
	c.join(t.Context(), "billing", "biller")
	tests := []struct {
		name   string
		status int
		args   []string
		parts  []string
	}{
		{
			"members", cli.ExitRejected,
			[]string{"billing", "--topic", "orders", "--to-earliest", "--execute"},
			[]string{
				`group "billing" has 1 member (biller at `, "stop them before you reset its offsets",
				"nothing was changed",
			},
		},
		{
			"members_dry_run", cli.ExitRejected,
			[]string{"billing", "--topic", "orders", "--to-earliest"},
			[]string{"has 1 member"},
		},
		{
			"no_group", cli.ExitNotFound,
			[]string{"none", "--all-topics", "--to-earliest"},
			[]string{`group "none" does not exist`},
		},
		{
			"no_topic", cli.ExitNotFound,
			[]string{"idle", "--topic", "gone", "--to-earliest"},
			[]string{`group idle: topic "gone" does not exist`},
		},
		{
			"no_partition", cli.ExitNotFound,
			[]string{"idle", "--topic", "orders:7", "--to-earliest"},
			[]string{"group idle: orders has no partition 7 (partition count: 3)"},
		},
		{
			"nothing_to_shift", cli.ExitNotFound,
			[]string{"idle", "--topic", "orders", "--shift-by", "1"},
			[]string{"group idle, topic orders partition 1", "no committed offset to shift"},
		},
		{
			"nothing_in_the_file", cli.ExitNotFound,
			[]string{"idle", "--topic", "payments", "--from-file", "-"},
			[]string{"no partitions to reset"},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			const file = `{"group": "x", "offsets": [{"topic": "orders", "partition": 0, "committed_offset": 1}]}`
			expectRun(t, tt.status, file, append([]string{"group", "reset-offsets", c.flag}, tt.args...), tt.parts...)
		})
	}
}

// TestResetReportsRejectedCommit simulates a member joining between the empty-group check and the commit.
func TestResetReportsRejectedCommit(t *testing.T) {
	c := newFakeCluster(t)
	c.commit("idle", map[string]int64{"orders/0": 4, "orders/1": 4})
	c.Fault(kfake.Fault{
		Keys: []kmsg.Key{kmsg.OffsetCommit}, Partitions: []int32{1}, Err: kerr.UnknownMemberID,
		Count: 1,
	})
	got := expectRun(t, cli.ExitRejected, "",
		[]string{"group", "reset-offsets", "idle", "--all-topics", "--to-latest", "--execute", c.flag},
		"reset offsets of group idle, topic orders partition 1", "UNKNOWN_MEMBER_ID",
		"the group has members: stop them first")
	if !strings.Contains(got.out, "failed") || !strings.Contains(got.out, "reset") {
		t.Errorf("got %s, want one partition reset and one failed", got.out)
	}
	c.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.OffsetCommit}, Err: kerr.UnknownMemberID, Count: 1})
	got = expectRun(t, cli.ExitRejected, "",
		[]string{"group", "reset-offsets", "idle", "--all-topics", "--to-latest", "--execute", c.flag},
		"reset offsets of group idle in orders: ", "UNKNOWN_MEMBER_ID")
	if strings.Count(got.err, "UNKNOWN_MEMBER_ID") != 1 {
		t.Errorf("got %s, want the error reported once", got.err)
	}
}
