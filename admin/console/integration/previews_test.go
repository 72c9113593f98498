package integration

import (
	"fmt"
	"html"
	"net/http"
	"regexp"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

var hiddenField = regexp.MustCompile(`<input type="hidden" name="(\w+)" value="([^"]*)">`)

// confirmPage submits the form of an action on p with its hidden fields, as a browser does.
func (b *browser) confirmPage(p page, action string, fields ...string) page {
	b.t.Helper()
	form := regexp.MustCompile(`(?s)<input type="hidden" name="action" value="` + action + `">.*?</form>`).FindString(p.body)
	if form == "" {
		b.t.Fatalf("%s has no form for %s:\n%s", p.url, action, p.main())
	}
	for _, field := range hiddenField.FindAllStringSubmatch(form, -1) {
		if field[1] != "form_id" { // tests send one form several times
			fields = append(fields, field[1], html.UnescapeString(field[2]))
		}
	}
	return b.post(p.url, fields...)
}

// confirm loads a page, and submits the form of an action.
func (b *browser) confirm(path, action string, fields ...string) page {
	b.t.Helper()
	return b.confirmPage(b.get(path), action, fields...)
}

func kafkaClient(t *testing.T, node *servertest.Server, opts ...kgo.Opt) *kgo.Client {
	c := must[*kgo.Client](t)(kgo.NewClient(append(opts, kgo.SeedBrokers(node.Addrs().Kafka))...))
	t.Cleanup(c.Close)
	return c
}

func TestResetCommitsThePreviewedOffsets(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 1)
	conn := kafkaClient(t, node)
	admin, b := kadm.NewClient(conn), signInByLink(t, node)
	produce := func(age time.Duration) {
		produceRecords(t, conn, &kgo.Record{Topic: "orders", Timestamp: time.Now().Add(-age)})
	}
	commit := func(offset int64) {
		var offsets kadm.Offsets
		offsets.AddOffset("orders", 0, offset, -1)
		testutil.Eventually(t, "the commit", func() bool { return admin.CommitAllOffsets(t.Context(), "g", offsets) == nil })
	}
	wantCommitted := func(want int64) {
		t.Helper()
		got, _ := must[kadm.OffsetResponses](t)(admin.FetchOffsets(t.Context(), "g")).Lookup("orders", 0)
		if got.At != want {
			t.Fatalf("the committed offset is %d, want %d", got.At, want)
		}
	}
	end := int64(1)
	produce(time.Hour)
	for _, query := range []string{"to=latest", "to=time&value=8m"} {
		commit(0)
		preview := b.get("/groups/g/reset?"+query).want(http.StatusOK, fmt.Sprintf("<strong>%d</strong>", end))
		produce(time.Hour) // the same query would now select a later offset
		b.confirmPage(preview, "apply", "confirm", "g").want(http.StatusOK, "Reset the offsets of 1 partition")
		wantCommitted(end)
		end++
	}

	preview := b.get("/groups/g/reset?to=shift&value=-1")
	commit(3)
	b.confirmPage(preview, "apply", "confirm", "g").want(http.StatusUnprocessableEntity, "committed another offset")
	wantCommitted(3)

	node.CreateStream("unread", 1)
	publishValues(t, node, "unread", []byte("a"), []byte("b"))
	b.get("/groups/g/reset?to=latest&topic=unread").want(http.StatusOK, "skip up to 2 records")
}

func TestSeekPreviewCountsRedrivenJobs(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	jobs := node.CreateStream("jobs", 1)
	publishValues(t, node, "jobs", []byte("a"), []byte("b"), []byte("c"))
	queue, b := connect(t, node).Queue(jobs, "g"), signInByLink(t, node)
	for _, job := range must[[]client.Job](t)(queue.Poll(t.Context(), 0, client.PollOptions{MaxJobs: 3})) {
		testutil.Must(t, queue.DeadLetter(t.Context(), job))
	}
	const path = "/queues/default/jobs/g/seek?to=latest"
	before := b.get(path).want(http.StatusOK, "0 jobs skipped")
	must[int](t)(queue.RedriveAll(t.Context(), 0))
	b.confirmPage(before, "apply", "confirm", "g").want(http.StatusUnprocessableEntity, "more than was confirmed",
		"up to 3 jobs skipped", "returning 3 redriven jobs to the dead letters")
	b.confirm(path, "apply", "confirm", "g").want(http.StatusOK, "Moved the group")
}

func TestTrimPreviewCountsJobsButNoTransactionMarkers(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	jobs := node.CreateStream("jobs", 1)
	producer := kafkaClient(t, node, kgo.TransactionalID("t"))
	for _, outcome := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort, kgo.TryCommit} {
		testutil.Must(t, producer.BeginTransaction())
		produceRecords(t, producer, &kgo.Record{Topic: "jobs"}, &kgo.Record{Topic: "jobs"})
		testutil.Must(t, producer.EndTransaction(t.Context(), outcome))
	}
	const path = "/streams/default/jobs/trim?before=end"
	b := signInByLink(t, node)
	before := b.await(path, "offsets 0 to 8", ">4 records to delete").without("unfinished")
	b.get("/streams/default/jobs/trim?before=1").want(http.StatusOK, ">1 record to delete")
	b.get("/streams/default/jobs/settings").want(http.StatusOK, "delete jobs (4 records)")

	must[int64](t)(connect(t, node).Queue(jobs, "g").Seek(t.Context(), 0, client.FromOffset(7)))
	b.confirmPage(before, "trim", "confirm", "jobs").want(http.StatusUnprocessableEntity, "up to 2 unfinished jobs")
	b.confirm(path, "trim", "confirm", "jobs").want(http.StatusOK, "Deleted 4 records")
}

func TestSettingsFormsLeaveARecreatedTopicAlone(t *testing.T) {
	t.Parallel()
	node := servertest.Start(t)
	node.CreateStream("orders", 1)
	b := signInByLink(t, node)
	old := b.get("/streams/default/orders/settings?config=retention.ms")
	b.confirm("/streams/default/orders/settings", "delete", "confirm", "orders").want(http.StatusOK)
	node.CreateStream("orders", 1)
	for action, fields := range map[string][]string{
		"delete": {"confirm", "orders"}, "set-config": {"value", "1s"}, "reset-config": nil, "add-shards": {"shards", "2"},
	} {
		b.confirmPage(old, action, fields...).want(http.StatusUnprocessableEntity, "created again")
	}
	b.confirm("/streams/default/orders/settings?config=retention.ms", "set-config", "value", "1s").want(http.StatusOK)
}

func TestRemovingADeadNodeWarnsAndEndsTheAdviceToRestartIt(t *testing.T) {
	testutil.Slow(t)
	cluster := servertest.StartCluster(t, 3)
	admin := kadm.NewClient(kafkaClient(t, cluster.Nodes[0]))
	must[kadm.CreateTopicResponse](t)(admin.CreateTopic(t.Context(), 1, 3, nil, "orders"))
	b, id := signInByLink(t, cluster.Nodes[0]), cluster.Nodes[2].ID()
	whileLive := b.get("/nodes/" + id)
	cluster.Nodes[2].Kill()
	b.await("/nodes/"+id, "under-replicated until a node is added", "Only two controllers will remain", "can never return").
		without("rebuild")
	b.confirmPage(whileLive, "remove", "confirm", id).want(http.StatusUnprocessableEntity, "the preview did not show")
	b.confirm("/nodes/"+id, "remove", "confirm", id).want(http.StatusOK, "Removed "+id)
	b.await("/", "Under-replicated", "Add a node").without("Restart")
}
