package native

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

// TestCache runs every cache, counter and watch call of the Python client.
func TestCache(t *testing.T) {
	s := suite.server
	cmd := exec.CommandContext(t.Context(), python(), filepath.Join(harness.ModuleDir(), "native", "python", "cache.py"),
		s.ListenerAddr("native"), s.ListenerAddr("api"), s.token, s.apiToken, s.devFile("ca.pem"), s.uniqueStreamName(t))
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
}

// The Python client hashes whole keys, so the server must correct its choice of shard.
func TestHashTagKeys(t *testing.T) {
	t.Parallel()
	const create = "cache create tagged --shards 6 --routing hash-tag"
	t.Run("one node", func(t *testing.T) {
		s, script := suite.server, filepath.Join(harness.ModuleDir(), "native", "python", "hashtag.py")
		for _, args := range [][]string{
			append([]string{felixctlPath(), "--config", s.devFile("felixctl.toml")}, strings.Fields(create)...),
			{python(), script, s.ListenerAddr("native"), s.token, s.devFile("ca.pem")},
		} {
			if out, err := exec.CommandContext(t.Context(), args[0], args[1:]...).CombinedOutput(); err != nil {
				t.Fatalf("%v\n%s", err, out)
			}
		}
	})
	t.Run("three nodes", func(t *testing.T) {
		c := startCluster(t)
		c.felixctl(create)
		c.runScript("hashtag.py", c.NodeAt(c.conf.Addrs[0]), func() {})
	})
}
