package tour

import (
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

// Package http runs the guide's workers.
func TestHTTPGuideWorks(t *testing.T) {
	var script strings.Builder
	page := testutil.ReadFile(t, "../../docs/guides/http.md")
	for _, m := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(page, -1) {
		script.WriteString(m[1])
	}
	out := run(t, "make run\nexport PATH=\"$PWD/bin:$PATH\"\n"+script.String())
	for _, want := range []string{
		`"key":null,"value":"cat.png","headers":[{"name":"felix-id","value":"upload-1"}]}],"visibility_ms":30000}`,
		`{"failed":[]}`, `"name":"source","value":"web"`,
		`"key":"\"carol\""`, "signed in", "precondition_failed", `{"value":1,"ttl_ms":`, `{"outcome":"cancelled"}`, `{"dead_letters":[]`,
		`"value":"one more"`, `"duplicate":true`, `"schema_id":1,"value_json":{"item":"tea"},"headers":[]}],"next_offset"`,
		`"schema_id":1,"value_json":{"item":"tea"},"headers":[]}],"visibility_ms"`,
	} {
		if !strings.Contains(out, want) {
			t.Errorf("the output lacks %q", want)
		}
	}
	if strings.Count(out, `"code"`) != 1 {
		t.Error("want only the conditional write to fail")
	}
}
