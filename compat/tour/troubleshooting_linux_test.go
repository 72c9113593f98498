package tour

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

var shownOutput = regexp.MustCompile("(?s)```text\n(.*?)```")

// statusPrelude defines "shows", which waits until the status matches its input, because a failure takes time to detect.
// A line of three dots matches any lines. mask removes what varies: column widths, leaders, lag, disks and versions.
const statusPrelude = `
mask() {
  sed -E 's/ +/ /g; s/ \(leader\)//; s/^(node-. live .* -) [0-9]+ ([0-9]+) [0-9]+ [0-9]+% of .*/\1 \2/
    s/ node-. (. of 3) [0-9]+ / \1 /; s/ [0-9]+ - -$//'
}
shows() {
  local shown deadline=$((SECONDS + 40))
  shown=$(mask)
  until [[ $(felixctl cluster status | mask) == ${shown//$'\n...\n'/*} ]]; do
    ((SECONDS < deadline)) || { felixctl cluster status; echo "the guide shows: $shown"; return 1; }
    sleep 0.2
  done
}
`

func TestTroubleshootingGuideShowsRealStatus(t *testing.T) {
	page := testutil.ReadFile(t, "../../docs/guides/troubleshooting.md")
	if n := len(shownOutput.FindAllString(page, -1)); n != 3 {
		t.Fatalf("the guide shows %d outputs, want 3", n)
	}
	script := scriptOf(shownOutput.ReplaceAllString(page, "```sh\nshows <<'EOF'\n${1}EOF\n```"))
	script = strings.ReplaceAll(script, "make run\n", "") // scriptOf restarts a killed node, but these must stay down
	run(t, statusPrelude+"trap 'node=$(jobs -p); stop' EXIT\nmake cluster\n"+script)
}

func TestTroubleshootingGuideQuotesRealErrors(t *testing.T) {
	page := testutil.ReadFile(t, "../../docs/guides/troubleshooting.md")
	script := "export PATH=\"$PWD/bin:$PATH\"\nhead -c 2000000 /dev/zero >big\n"
	for _, c := range []struct{ setup, command, text string }{
		{"", "felixctl topic list --timeout 1s", "cannot reach the Kafka listener"},
		{"", "felixctl cluster status", "no control API token"},
		{"make run", "felixctl produce orders --file big --whole", "MESSAGE_TOO_LARGE"},
		{"", "kcat -b 127.0.0.1 -P -t orders big", "Message size too large"},
		{"", "felixctl topic create wide --replicas 5", "INVALID_REPLICATION_FACTOR"},
		{"", "felix serve --data-dir other", "address already in use"},
		{"", "felix serve", "is in use by another process"},
	} {
		if !strings.Contains(page, "`"+c.text+"`") {
			t.Errorf("the guide lacks %q", c.text)
		}
		script += fmt.Sprintf("%s\n%s 2>&1 | grep -F %q\n", c.setup, c.command, c.text)
	}
	run(t, script)
}
