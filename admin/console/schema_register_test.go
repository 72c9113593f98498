package console

import (
	"strings"
	"testing"
)

func TestIndentationDoesNotMultiplyASchema(t *testing.T) {
	nested := `{"x":` + strings.Repeat("[", 22) + strings.Repeat("0,", 100_000) + "0" + strings.Repeat("]", 22) + "}"
	for text, want := range map[string]string{
		`{"type":"int"}`: "{\n  \"type\": \"int\"\n}\n", "message M {}": "message M {}\n", nested: nested + "\n",
	} {
		if got := indentSchema(text); got != want {
			t.Errorf("%.40s: got %d bytes: %.40s", text, len(got), got)
		}
	}
}
