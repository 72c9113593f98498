package wire

import (
	"fmt"
	"strings"
	"testing"
)

func TestTokenIsNotPrinted(t *testing.T) {
	m := &Auth{TenantID: "t1", Token: "secret"}
	for _, v := range []any{m, *m, struct{ M *Auth }{m}, []Message{m}} {
		for _, format := range []string{"%v", "%+v", "%#v", "%s"} {
			if got := fmt.Sprintf(format, v); strings.Contains(got, "secret") {
				t.Errorf("%T with %s: %s", v, format, got)
			}
		}
	}
	if _, err := ParseRequest([]byte(`{"type":"auth","tenant_id":1,"token":"secret"}`)); strings.Contains(err.Error(),
		"secret") {
		t.Error(err)
	}
}
