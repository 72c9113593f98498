package mirror

import (
	"testing"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/mirrortypes"
)

func TestUncopiedTopicIsAProblemAfterAPromotionButNotAfterAFailover(t *testing.T) {
	status := trackerStatus{Uncopied: []mirrortypes.MirrorSkipped{{Topic: "late"}}}
	r := running{tracker: &tracker{leading: true, status: status}}
	for cutover, want := range map[metadata.Cutover]int{{Closed: true}: 1, {Closed: true, FailedOver: true}: 0} {
		if got := r.problems(metadata.NewImage(nil), &metadata.Mirror{Cutover: cutover}); len(got) != want {
			t.Errorf("%+v: got %q", cutover, got)
		}
	}
}
