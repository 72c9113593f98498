package metadata

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
)

func TestNameValidation(t *testing.T) {
	long := strings.Repeat("x", 249)
	for _, c := range []struct {
		namespace, name string
		ok              bool
	}{
		{"default", "a", true},
		{"default", "_schemas", true},
		{"default", "a.b", true},
		{"n", "..a", true},
		{"default", "", false},
		{"default", ".", false},
		{"default", "..", false},
		{"default", "a b", false},
		{"default", "ä", false},
		{"default", long, true},
		{"default", long + "x", false},
		{"n", long[:247], true},
		{"n", long[:248], false},
	} {
		if err := ValidateStreamName(c.namespace, c.name); (err == nil) != c.ok ||
			err != nil && errcode.Of(err) != errcode.InvalidTopic {
			t.Errorf("ValidateStreamName(%q, %q) = %v, want ok %t", c.namespace, c.name, err, c.ok)
		}
	}
	for name, ok := range map[string]bool{
		"a": true, "9": true, "a.b_c-d": true, "": false, ".a": false, "-a": false, "_a": false,
		"a/b": false, strings.Repeat("x", 129): false,
	} {
		if err := ValidateName("namespace", name); (err == nil) != ok {
			t.Errorf("ValidateName(%q) = %v, want ok %t", name, err, ok)
		}
	}
}
