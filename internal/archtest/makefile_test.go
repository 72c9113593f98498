package archtest

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

// The name of a clone's directory may have a space.
func TestMakefileQuotesItsDirectory(t *testing.T) {
	for line := range strings.Lines(testutil.ReadFile(t, "../../Makefile")) {
		if strings.Count(line, "$(CURDIR)") != strings.Count(line, `"$(CURDIR)`) {
			t.Errorf("$(CURDIR) is not quoted in %q", line)
		}
	}
}
