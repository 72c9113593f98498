package schemas

import (
	"os/exec"
	"path/filepath"
	"testing"
)

func TestRecordsPassBetweenSerializersAndTheHTTPAPI(t *testing.T) {
	c := startCluster(t)
	urls := []string{"http://" + c.Addrs("schema-registry")[0], "http://" + c.Addrs("http")[1], "http://" + c.Addrs("http")[2]}
	for program, args := range map[string][]string{
		"java": {"-cp", "../.cache/schemas/*", "HttpJson.java"}, "../.cache/venv/bin/python": {"http_json.py", c.Bootstrap()},
	} {
		t.Run(filepath.Base(program), func(t *testing.T) {
			if out, err := exec.CommandContext(t.Context(), program, append(args, urls...)...).CombinedOutput(); err != nil {
				t.Fatalf("%v: %s", err, out)
			}
		})
	}
}
