package console

import (
	"slices"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
)

func TestEffectivePermissionsNameTheMostDirectSource(t *testing.T) {
	const streams = "stream:t/n/*"
	rules := accessRules{
		roles: map[string][]string{"user:u": {"role:a"}, "role:a": {"role:b"}, "role:b": {"role:a"}},
		policies: map[string][]apitypes.Policy{
			"user:u": {{Action: "stream.publish", Object: streams}},
			"role:a": {{Action: "ns.manage", Object: "namespace:t/n"}, {Action: "stream.publish", Object: streams}},
			"role:b": {{Action: "stream.subscribe", Object: streams}},
			"role:c": {{Action: "stream.subscribe", Object: "stream:t/other/*"}},
		},
	}
	got := slices.DeleteFunc(rules.effective("user:u"), func(p effectivePermission) bool { return p.Object < "stream" })
	want := []effectivePermission{
		{"stream.manage", streams, "role:a", "ns.manage"},
		{"stream.publish", streams, "", ""},
		{"stream.subscribe", streams, "role:b", ""},
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
