package tenantcmd

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/testutil"
)

func TestExplanationSuggestsOnlyARuleThatTheServerAccepts(t *testing.T) {
	p, err := auth.ParsePermission("stream.publish:stream:t/n/orders")
	testutil.Must(t, err)
	for note, want := range map[string]string{"": "rbac policy add", auth.OnlyACLsNote: "acl add"} {
		if got := reasonFor(&apitypes.Explanation{Note: note}, p); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
