package schemas

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

func TestDeserializersReadValuesAsTheyWereMeant(t *testing.T) {
	c := startCluster(t)
	felix, err := harness.FelixBinary()
	must(t, err)
	cmd := exec.CommandContext(t.Context(), "../.cache/venv/bin/python", "values.py",
		filepath.Join(filepath.Dir(felix), "felixctl"), c.Bootstrap(), "http://"+c.Addrs("schema-registry")[0],
		"http://"+c.Addrs("http")[0])
	cmd.Env = append(os.Environ(), "XDG_CONFIG_HOME="+t.TempDir())
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}
