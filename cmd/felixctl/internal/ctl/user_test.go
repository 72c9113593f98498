package ctl

import (
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
)

// TestSecurityGuide runs the guide's shell blocks and grants each permission in its table.
func TestSecurityGuide(t *testing.T) {
	c, _ := startDevNode(t)
	guide := testutil.ReadFile(t, "../../../../docs/guides/security.md")
	guide = regexp.MustCompile(`\w+\.secret`).ReplaceAllString(guide, t.TempDir()+"/$0")
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(guide, -1) {
		for line := range strings.Lines(block[1]) {
			command, comment, _ := strings.Cut(line, "#")
			want := cli.ExitOK
			if strings.Contains(comment, "denied") {
				want = cli.ExitRejected
			}
			expectRun(t, want, "", append(strings.Fields(command)[1:], c))
		}
	}
	expectRun(t, cli.ExitNotFound, "", []string{"user", "grant", "shop", "stream.publish:orders", c}, "does not exist")
	expectRun(t, cli.ExitOK, "", []string{"user", "create", "shop", c}, "felix_")
	for _, row := range regexp.MustCompile("(?m)^\\| `(\\S+:\\S+)`").FindAllStringSubmatch(guide, -1) {
		expectRun(t, cli.ExitOK, "", []string{"user", "grant", "shop", row[1], c})
	}
	expectRun(t, cli.ExitOK, "", []string{"user", "show", "shop", c}, "stream:default/billing/*",
		"group:default/default/orders/packers", "cache:default/default/sessions/eu-*", "namespace:default/billing")
}

func TestGroupGrantWarnsIfItNamesAStream(t *testing.T) {
	c, _ := startDevNode(t)
	expectRun(t, cli.ExitOK, "", []string{"user", "create", "shop", c})
	for object, want := range map[string]bool{
		"packers": true, "orders/packers": true, "default/orders/packers": false, "stream:default/default/orders": false,
	} {
		got := expectRun(t, cli.ExitOK, "", []string{"user", "grant", "shop", "group.consume:" + object, c})
		if strings.Contains(got.err, "names a topic") != want {
			t.Errorf("%s: got %q, want a warning: %t", object, got.err, want)
		}
	}
}

func TestExplainNamesTheDecidingRuleOrTheMissingOne(t *testing.T) {
	c, _ := startDevNode(t)
	run := func(status int, command string, parts ...string) {
		t.Helper()
		expectRun(t, status, "", append(strings.Fields(command), c), parts...)
	}
	const presets = " --producer shop.orders --consumer pay* --group packers --transactional-id tx-* --streams totals"
	run(cli.ExitOK, "user create shop"+presets)
	run(cli.ExitOK, "user explain shop"+presets, "user:shop has stream.publish on stream:default/shop/orders",
		"kafka.read on kafka-topic:default/pay*", "kafka.write on kafka-txn:default/totals-*")
	run(cli.ExitOK, "user explain shop kafka.write,kafka.describe:shop.orders", "has stream.publish")
	run(cli.ExitRejected, "user explain shop --group new-*",
		"felixctl rbac policy add user:shop 'kafka-group:default/new-*' kafka.read")

	expectRun(t, cli.ExitOK, "",
		[]string{"rbac", "policy", "add", "user:*", "kafka-topic:default/shop.*", "deny kafka.write from 10.0.0.7", c},
		"added the policy denying user:* kafka.write")
	run(cli.ExitOK, "user show shop", "deny kafka.write from 10.0.0.7 on kafka-topic:default/shop.*")
	run(cli.ExitOK, "user explain shop --producer shop.orders")
	run(cli.ExitRejected, "user explain shop --producer shop.orders --host 10.0.0.7",
		"felixctl rbac policy rm 'user:*' 'kafka-topic:default/shop.*' 'deny kafka.write from 10.0.0.7'")
	run(cli.ExitOK, "user explain shop --consumer payments", "allowed for Kafka clients only")
	run(cli.ExitOK, "user revoke shop --group packers")
	run(cli.ExitRejected, "user explain shop --group packers", "no rule allows it")
}

func TestConnectPresetGrantsOnlyTheResourcesOfTheWorkers(t *testing.T) {
	c, _ := startDevNode(t)
	expectRun(t, cli.ExitOK, "", []string{"user", "create", "worker", "--connect", "cdc", c})
	const useTopic = "kafka.create,kafka.describe_configs,kafka.read,kafka.write:topic/"
	for grant, status := range map[string]int{
		"kafka.read:group/cdc":                  cli.ExitOK,
		useTopic + "cdc-configs":                cli.ExitOK,
		useTopic + "cdc-offsets":                cli.ExitOK,
		useTopic + "cdc-status":                 cli.ExitOK,
		"kafka.write:txn/connect-cluster-cdc":   cli.ExitOK,
		"kafka.write:txn/cdc-customers-0":       cli.ExitOK,
		"kafka.read:topic/cdc-payroll":          cli.ExitRejected,
		"kafka.delete:topic/cdc-offsets":        cli.ExitRejected,
		"kafka.alter_configs:topic/cdc-offsets": cli.ExitRejected,
		"kafka.read:group/connect-archive":      cli.ExitRejected,
		"kafka.write:txn/connect-cluster-other": cli.ExitRejected,
	} {
		expectRun(t, status, "", []string{"user", "explain", "worker", grant, c})
	}
	expectRun(t, cli.ExitOK, "", []string{"user", "revoke", "worker", "--connect", "cdc", c})
	expectRun(t, cli.ExitRejected, "", []string{"user", "explain", "worker", "kafka.read:topic/cdc-configs", c})
}
