package integration

import (
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/server/servertest"
)

// scheduleSetter creates the topic billing, and returns a function that sets its schedules.
func scheduleSetter(t *testing.T, node *servertest.Server) func(client.Schedule) {
	stream := node.CreateStream("billing", 1)
	c := must[*client.Client](t)(client.Connect(t.Context(), node.ClientConfig()))
	t.Cleanup(func() { _ = c.Close() })
	return func(s client.Schedule) { must[client.ScheduleInfo](t)(c.SetSchedule(t.Context(), stream, s)) }
}

func TestSchedulesAreListedInPagesForReadersOnly(t *testing.T) {
	t.Parallel()
	const path, object = "/streams/default/billing/schedules", ":stream:default/default/billing"
	node := servertest.Start(t)
	set := scheduleSetter(t, node)
	b := signIn(t, node, "reader", createUser(t, node, "reader", "stream.subscribe"+object))
	b.get(path).want(http.StatusOK, "No schedules", "felixctl schedule set billing")

	set(client.Schedule{Name: " <b>once", At: time.Now().Add(-time.Minute), Value: []byte("<i>")})
	for i := range 50 {
		set(client.Schedule{Name: fmt.Sprintf(" s%02d&", i), Every: 1500 * time.Millisecond, At: time.Date(2999, 1, 1, 0, 0, 0, 0, time.UTC)})
	}
	b.await(path, "done", "/records/0/0").without("<b>once", "<i>", "s49&").
		want(http.StatusOK, "<b>once", "every 1500ms", "2999-01-01 00:00:00 UTC", "?cursor=+s49%26")
	b.get(path+"?cursor=+s49%26").want(http.StatusOK, "s49&", "First page").without("s48", "Next page")
	b.get(path+"?cursor=z").want(http.StatusOK, "s00&").without("First page")
	b.get(path+"?cursor=%ff").want(http.StatusOK, "UTF-8")

	signIn(t, node, "writer", createUser(t, node, "writer", "stream.publish"+object)).get(path).
		want(http.StatusOK, "You do not have the permission stream.subscribe").without("s00", "No schedules")
}

func TestTopicIsNotDeletedWithAScheduleThatItsPreviewLacked(t *testing.T) {
	t.Parallel()
	const path = "/streams/default/billing/settings"
	node := servertest.Start(t)
	set, b := scheduleSetter(t, node), signInByLink(t, node)
	empty := b.get(path).without("with a next tick")
	set(client.Schedule{Name: "yearly", Every: 365 * 24 * time.Hour})
	b.confirmPage(empty, "delete", "confirm", "billing").
		want(http.StatusUnprocessableEntity, "1 schedule with a next tick, which is more than was confirmed")
	b.confirm(path, "delete", "confirm", "billing").want(http.StatusOK, "Deleted the topic")
}

func TestScheduleShowsWhyItCannotWrite(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	stream, api, conf := node.CreateStream("billing", 1), node.AdminConfig(), node.ClientConfig()
	secret := createUser(t, node, "ann", "stream.publish:stream:default/default/billing")
	conf.Token = must[*client.RenewingToken](t)(client.NewRenewingToken(client.Credentials{
		URLs: api.URLs, HTTPClient: api.HTTPClient, User: "ann", Secret: client.StaticToken(secret),
	}))
	c := must[*client.Client](t)(client.Connect(t.Context(), conf))
	defer c.Close()
	must[client.ScheduleInfo](t)(c.SetSchedule(t.Context(), stream, client.Schedule{Name: "sweep", Every: time.Hour}))
	b := signInByLink(t, node)
	b.get("/streams/default/billing/schedules").want(http.StatusOK, "user:ann").without("cannot write")
	node.CallAPI(http.MethodPost, "/v1/tenants/default/rbac/policies",
		map[string]any{"subject": "user:ann", "action": "deny kafka.write", "object": "kafka-topic:default/billing"})
	b.await("/streams/default/billing/schedules", "cannot write", "may no longer write")
}

func TestScheduleOfAnyTopicIsPausedRunAndResumed(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	long := strings.Repeat("x", 2000) + "end"
	scheduleSetter(t, node)(client.Schedule{
		Name: " sweep", Every: time.Hour, Value: []byte(long), Headers: []client.Header{{Key: "origin", Value: []byte("app")}},
	})
	b := signInByLink(t, node)
	b.get("/streams/default/billing/schedules").want(http.StatusOK, long, "origin", "Pause", "Run now")
	for _, step := range [][2]string{{"pause", "Resume"}, {"run", "Wrote a tick"}, {"resume", "Resumed"}} {
		b.post("/schedules", "action", step[0], "topic", "billing", "name", " sweep").want(http.StatusOK, step[1], "/billing/schedules")
	}
	b.post("/schedules", "action", "run", "topic", "billing", "name", "typo").want(http.StatusUnprocessableEntity, "has no schedule typo")

	reader := signIn(t, node, "reader", createUser(t, node, "reader", "stream.subscribe:stream:default/default/billing"))
	reader.get("/schedules").want(http.StatusOK, "sweep").without("Run now")
	reader.post("/schedules", "action", "pause", "topic", "billing", "name", " sweep").without("Paused the")
	b.get("/schedules").without("Resume")
	signIn(t, node, "writer", createUser(t, node, "writer", "stream.publish:stream:default/default/billing")).
		get("/schedules").want(http.StatusOK, "No schedules").without("sweep")
}
