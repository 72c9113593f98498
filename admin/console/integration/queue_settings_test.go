package integration

import (
	"encoding/json"
	"net/http"
	"reflect"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestQueueSettingsFormChangesOnlyWhatWasEdited(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("jobs", 1)
	node.CreateStream("failed", 1)
	b := signInByLink(t, node)
	const path = "/queues/default/jobs/g/settings"
	expect := func(want apitypes.QueueLimits) {
		t.Helper()
		var s apitypes.QueueSettings
		testutil.Must(t, json.Unmarshal(node.CallAPI(http.MethodGet, streamsPath+"/jobs/queue-groups/g/settings", nil), &s))
		if !reflect.DeepEqual(s.Overrides, want) {
			t.Errorf("got %+v, want %+v", s.Overrides, want)
		}
	}
	b.post(path, "action", "configure", "max-attempts", "7", "max-in-flight", "50", "visibility", "1m 30s",
		"backoff", "2 s", "dead-letter-topic", "failed", "order", "key").
		want(http.StatusOK, "Changed the maximum attempts to 7", "--visibility '1m 30s'", `name="visibility" value="90s"`)
	all := apitypes.QueueLimits{
		MaxAttempts: 7, MaxInFlight: 50, VisibilityMs: 90_000, BackoffMs: new(int64(2000)), DeadLetterTopic: "failed", Order: "key",
	}
	expect(all)

	for _, tc := range [][3]string{
		{"visibility", "30", "30 needs a unit"},
		{"visibility", "13h", "43200000"},
		{"backoff", "soon", "Backoff: "},
		{"max-attempts", "0", "Maximum attempts: "},
		{"dead-letter-topic", "absent", "Dead-letter topic: "},
		{"order", "random", "random"},
	} {
		b.post(path, "action", "configure", "max-in-flight", "1", tc[0], tc[1]).want(http.StatusUnprocessableEntity, tc[2])
	}
	b.post(path, "action", "configure", "order", "default").want(http.StatusUnprocessableEntity, "No setting was changed")
	worker := signIn(t, node, "worker", createUser(t, node, "worker", "group.consume:group:default/default/jobs/g"))
	worker.get(path).want(http.StatusOK, "requires the permission").without("Save changes")
	worker.post(path, "action", "configure", "max-attempts", "1").want(http.StatusUnprocessableEntity, "group.manage")
	expect(all)

	// This form was loaded before the maximum attempts were set.
	b.post(path, "action", "configure", "max-attempts", "", "old-max-attempts", "", "backoff", "", "old-backoff", "2s",
		"dead-letter-topic", "", "old-dead-letter-topic", "failed", "order", "default", "old-order", "key").
		want(http.StatusOK, "felixctl queue set jobs g --backoff default --dead-letter-topic default --order default")
	expect(apitypes.QueueLimits{MaxAttempts: 7, MaxInFlight: 50, VisibilityMs: 90_000})

	b.get(path).want(http.StatusOK, "5s over HTTP")
	b.post(path, "action", "configure", "backoff", "0s").want(http.StatusOK, `name="backoff" value="0s"`).without("5s over")
	expect(apitypes.QueueLimits{MaxAttempts: 7, MaxInFlight: 50, VisibilityMs: 90_000, BackoffMs: new(int64(0))})
}
