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
			expectRun(t, cli.ExitOK, "", append(strings.Fields(line)[1:], c))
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
		if strings.Contains(got.err, "names a stream") != want {
			t.Errorf("%s: got %q, want a warning: %t", object, got.err, want)
		}
	}
}
