package tour

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

const topicsPrelude = `export FELIX_DURABLE_RETENTION_INTERVAL_SECONDS=1 PATH="$PWD/bin:$PATH"
make run
`

// afterTopicsGuide checks the statements that the guide's own commands do not show.
const afterTopicsGuide = `
[[ -z $(felixctl consume orders --exit) ]]
felixctl produce orders tea --partition 1 2>&1 | grep 'offset 3'
[[ $(felixctl consume scans --exit --format '%S ') == '3000000 3000000 ' ]]
felixctl produce orders --file scan.bin --whole 2>&1 | grep MESSAGE_TOO_LARGE
felixctl produce orders --file scan.bin --whole --protocol native
felixctl produce profiles 'no key' 2>&1 | grep INVALID_RECORD
felixctl consume profiles --exit | grep Oslo
felixctl topic set profiles -c max.compaction.lag.ms=1
until [[ $(felixctl consume profiles --exit --format '%k=%S ') == 'anna=5 carl=-1 ' ]]; do sleep 0.2; done
`

func TestTopicsGuideWorks(t *testing.T) {
	page := testutil.ReadFile(t, "../../docs/guides/topics.md")
	out := run(t, topicsPrelude+scriptOf(page)+afterTopicsGuide)
	for _, m := range shownOutput.FindAllStringSubmatch(page, -1) {
		if !strings.Contains(out, m[1]) {
			t.Errorf("the output lacks\n%s", m[1])
		}
	}
}
