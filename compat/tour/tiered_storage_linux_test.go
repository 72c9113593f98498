package tour

import (
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

// tieredPrelude makes the guide's pause last exactly until the first segment has left the disk.
const tieredPrelude = `sleep() {
  [[ $1 == 10 ]] || { command sleep "$1"; return; }
  until felixctl topic describe events -o json | grep -E '"local_start_offset": ?[1-9]' >/dev/null; do sleep 0.1; done
}
`

func TestTieredStorageGuideWorks(t *testing.T) {
	out := run(t, tieredPrelude+scriptOf(testutil.ReadFile(t, "../../docs/guides/tiered-storage.md")))
	for _, want := range []string{"LOCAL START", "offset 0, 1006 bytes"} {
		if !strings.Contains(out, want) {
			t.Errorf("no %q in the output", want)
		}
	}
	if !regexp.MustCompile(`events +1 +[1-9].* intact`).MatchString(out) {
		t.Error("no objects were verified")
	}
}
