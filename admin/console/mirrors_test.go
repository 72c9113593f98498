package console

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
)

func TestMirrorsPageShowsProgressAndProblems(t *testing.T) {
	t.Parallel()
	html, err := execute("mirrors", "content", &view{Data: mirrorCards([]apitypes.Mirror{
		{
			Name: "old", Addresses: []string{"a:9092", "b:9092"}, Error: "cannot connect to <a>",
			Offsets: apitypes.MirrorOffsets{
				Groups: 2, AgeMillis: new(int64(3000)), DelayedBy: "audit has failed",
				Errors: []string{"group billing is denied"}, Waiting: []string{"shipping", "search"},
			},
			Schemas: &apitypes.MirrorSchemas{
				URL: "http://registry", Importing: true, Versions: 7, Conflicts: []string{"version 1 of <s> has ID 8"},
			},
			Promotion: &apitypes.MirrorPromotion{WaitingFor: "waiting for an open transaction"},
			Topics: []apitypes.MirroredTopic{
				{Topic: "orders", State: apitypes.Mirroring, LagRecords: new(int64(1234)), LagMillis: 90_000},
				{Topic: "clicks", State: apitypes.Mirroring, FirstCopyPercent: new(0), MissedOffsets: 4321},
				{Topic: "audit", State: apitypes.MirrorFailed, Error: "the source was truncated"},
				{Topic: "prices", State: apitypes.MirrorStopped, LagMillis: 55_000},
			},
		},
		{Name: "primary", FailedOver: true},
	})})
	if err != nil {
		t.Fatal(err)
	}
	for _, want := range []string{
		"a:9092, b:9092", "cannot connect to &lt;a&gt;", "2 groups, copied 3s ago; delayed because audit has failed",
		"group billing is denied", "shipping, search", "7 versions from http://registry", "waiting for an open transaction",
		"1,234", "1m 30s", " 0%", "4,321", `bad">failed`, "the source was truncated", "failed over", "no longer copied",
		"version 1 of &lt;s&gt; has ID 8",
	} {
		if !strings.Contains(html, want) {
			t.Errorf("the page does not contain %q", want)
		}
	}
	if strings.Contains(html, "55s") {
		t.Error("a stopped topic is shown as lagging")
	}
}
