package integration

import (
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

func TestQueues(t *testing.T) {
	node, ctx := servertest.Start(t), t.Context()
	b, c, stream := signInByLink(t, node), connect(t, node), client.Stream{Name: "mail.jobs"}
	b.post("/streams", "action", "create", "name", stream.Name, "shards", "2").want(http.StatusOK)
	var dead []string
	for shard := range uint32(2) {
		must[client.Ack](t)(c.PublishIfTo(ctx, stream, shard, 0, nil, slices.Repeat([][]byte{[]byte("job")}, 20)...))
		q := c.Queue(stream, "a/b")
		for _, job := range must[[]client.Job](t)(q.Poll(ctx, shard, client.PollOptions{MaxJobs: 15})) {
			if err := q.DeadLetter(ctx, job); err != nil {
				t.Fatal(err)
			}
			dead = append(dead, fmt.Sprintf("%d:%d", shard, job.Offset))
		}
	}
	const path = "/queues/mail/jobs/a%2Fb"

	t.Run("dead letters of all partitions are paged", func(t *testing.T) {
		if got, pages := b.collect(path+"/dead-letters", `name="job" value="([\d:]+)"`); !slices.Equal(got, dead) || pages != 2 {
			t.Errorf("got %d pages with %v, want %v", pages, got, dead)
		}
	})
	t.Run("a seek is previewed", func(*testing.T) {
		for query, want := range map[string]string{
			"to=earliest":                                `"offsets":{"0":0,"1":0}`,
			"to=latest&shards=1":                         `"offsets":{"1":20}`,
			"to=offset&value=7":                          `"offsets":{"0":7,"1":7}`,
			"to=time&value=1h":                           `"offsets":{"0":0,"1":0}`,
			"to=time&value=2999-01-01":                   `"offsets":{"0":20,"1":20}`,
			"to=time&value=noon":                         "Enter a time",
			"to=latest&shards=2":                         "has no partition 2",
			fmt.Sprint("to=shift&value=", math.MaxInt64): `"offsets":{"0":20,"1":20}`,
			fmt.Sprint("to=shift&value=", math.MinInt64): `"offsets":{"0":0,"1":0}`,
		} {
			b.get(path+"/seek?"+query).want(http.StatusOK, want)
		}
	})
	t.Run("a group is opened by name", func(*testing.T) {
		b.get("/queues?stream=l.jo").want(http.StatusOK, path, ">mail.jobs<")
		b.get("/queues/open?stream=mail.jobs&group=a/b").
			want(http.StatusOK, "<h1>a/b", "queue delete mail.jobs a/b --yes")
		b.get("/queues/open?stream=mail.jobs&group=c").want(http.StatusNotFound, "has no queue group c")
	})
	t.Run("the lag is that of Kafka's tools", func(t *testing.T) {
		q := c.Queue(stream, "a/b")
		if err := q.Ack(ctx, must[[]client.Job](t)(q.Poll(ctx, 0, client.PollOptions{MaxJobs: 2}))[1]); err != nil {
			t.Fatal(err)
		}
		conn := must[*kgo.Client](t)(kgo.NewClient(kgo.SeedBrokers(node.Addrs().Kafka)))
		defer conn.Close()
		req := kmsg.DescribeShareGroupOffsetsRequest{Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{{
			GroupID: "a/b",
			Topics:  []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: stream.Name, Partitions: []int32{0, 1}}},
		}}}
		got := must[*kmsg.DescribeShareGroupOffsetsResponse](t)(req.RequestWith(ctx, conn)).Groups[0].Topics[0].Partitions
		if got[0].Lag != 4 || got[1].Lag != 5 {
			t.Errorf("got %+v, want lags of 4 and 5", got)
		}
		b.get(path).want(http.StatusOK, "Total lag</span><strong>9<", "Oldest job")
	})
	t.Run("a seek is rejected while a job is claimed", func(*testing.T) {
		b.confirm(path+"/seek?to=earliest", "apply", "confirm", "a/b").
			want(http.StatusUnprocessableEntity, "1 claimed job", "Proceed anyway")
	})
	t.Run("a lower retention asks first", func(*testing.T) {
		const settings = "/streams/mail/jobs/settings?config=retention.ms"
		warned := b.post(settings, "action", "set-config", "value", "1h", "force", "on").
			want(http.StatusUnprocessableEntity, "up to 9 unfinished jobs", "Proceed anyway")
		b.confirmPage(warned, "set-config", "value", "1m", "force", "on").want(http.StatusUnprocessableEntity)
		b.confirmPage(warned, "set-config", "value", "1h", "force", "on").want(http.StatusOK)
	})
	t.Run("cancelling requires the permission to consume", func(t *testing.T) {
		reader := signIn(t, node, "reader", createUser(t, node, "reader", "stream.subscribe:stream:default/mail/jobs"))
		reader.post(path, "action", "cancel", "job", "1:19").want(http.StatusForbidden)
		b.get(path).want(http.StatusOK, "Total lag</span><strong>9<")
		b.post(path, "action", "cancel", "job", "1:19").want(http.StatusOK, "Cancelled job 1:19")
	})
	t.Run("deletion requires the name", func(*testing.T) {
		b.confirm(path, "delete", "confirm", "a").want(http.StatusUnprocessableEntity, "Type a/b to confirm")
		b.confirm(path, "delete", "confirm", "a/b").want(http.StatusUnprocessableEntity, "1 claimed job")
		b.confirm(path, "delete", "confirm", "a/b", "force", "on").want(http.StatusOK, "No queue groups found")
	})
}

func TestOrderedQueueLinksToTheJobThatBlocksAKey(t *testing.T) {
	node, ctx := servertest.Start(t), t.Context()
	b, c, stream := signInByLink(t, node), connect(t, node), node.CreateStream("orders", 1)
	node.CallAPI(http.MethodPatch, "/v1/tenants/default/namespaces/default/streams/orders/queue-groups/g/settings",
		map[string]string{"order": "key"})
	p := must[*client.Publisher](t)(c.NewPublisher(stream, client.PublisherOptions{}))
	for range 3 {
		must[client.Ack](t)(p.Publish(ctx, client.Record{Key: []byte("account-7")}))
	}
	must[[]client.Job](t)(c.Queue(stream, "g").Poll(ctx, 0, client.PollOptions{MaxJobs: 3}))
	const record = "/streams/default/orders/records/0/0"
	b.get("/queues/default/orders/g").want(http.StatusOK, "Blocked", record, "2 jobs")
	b.get(record).want(http.StatusOK, "account-7")
}

func TestSettingALongerRetentionAsksBecauseItStopsKeepingJobs(t *testing.T) {
	node := servertest.Start(t)
	c, stream := connect(t, node), node.CreateStream("jobs", 1)
	p := must[*client.Publisher](t)(c.NewPublisher(stream, client.PublisherOptions{}))
	must[client.Ack](t)(p.Publish(t.Context(), client.Record{}))
	must[[]client.Job](t)(c.Queue(stream, "g").Poll(t.Context(), 0, client.PollOptions{}))
	signInByLink(t, node).post("/streams/default/jobs/settings", "action", "configure", "max_age", "30d").
		want(http.StatusUnprocessableEntity, "up to 1 unfinished job", "felix.retention.jobs.bytes")
}

func TestShareGroupWithClaimedJobsIsDeletedOnlyByForce(t *testing.T) {
	node, ctx := servertest.Start(t), t.Context()
	b, q := signInByLink(t, node), connect(t, node).Queue(node.CreateStream("jobs", 1), "g")
	conn := must[*kgo.Client](t)(kgo.NewClient(kgo.SeedBrokers(node.Addrs().Kafka)))
	defer conn.Close()
	must[*kgo.Record](t)(conn.ProduceSync(ctx, &kgo.Record{Topic: "jobs", Value: []byte("a")}).First())
	must[kmsg.Response](t)(conn.Request(ctx, &kmsg.AlterShareGroupOffsetsRequest{
		GroupID: "g", Topics: []kmsg.AlterShareGroupOffsetsRequestTopic{
			{Topic: "jobs", Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{}}},
		},
	}))
	must[[]client.Job](t)(q.Poll(ctx, 0, client.PollOptions{}))
	b.confirm("/groups/g", "delete", "confirm", "g").want(http.StatusUnprocessableEntity, "1 claimed job")
	b.confirm("/groups/g", "delete", "confirm", "g", "force", "on").want(http.StatusOK)
}

func TestSeekPreviewCountsTheDelayedJobsThatItDrops(t *testing.T) {
	node, ctx := servertest.Start(t), t.Context()
	b, c, stream := signInByLink(t, node), connect(t, node), node.CreateStream("jobs", 1)
	p := must[*client.Publisher](t)(c.NewPublisher(stream, client.PublisherOptions{}))
	must[client.Ack](t)(p.Publish(ctx, client.Record{DeliverAt: time.Now().Add(time.Hour)}))
	must[[]client.Job](t)(c.Queue(stream, "g").Poll(ctx, 0, client.PollOptions{}))
	b.get("/queues/default/jobs/g/seek?to=latest").want(http.StatusOK, "dropping 1 delayed job that is not due yet")
}

func TestSeekToLatestStopsAtAnOpenTransaction(t *testing.T) {
	node, ctx := servertest.Start(t), t.Context()
	b, c, stream := signInByLink(t, node), connect(t, node), node.CreateStream("jobs", 2)
	for shard := range uint32(2) {
		must[client.Ack](t)(c.PublishIfTo(ctx, stream, shard, 0, nil, []byte("job")))
	}
	q := c.Queue(stream, "g")
	must[int64](t)(q.Seek(ctx, 0, client.Earliest()))
	conn := must[*kgo.Client](t)(kgo.NewClient(kgo.SeedBrokers(node.Addrs().Kafka), kgo.TransactionalID("open"),
		kgo.RecordPartitioner(kgo.ManualPartitioner())))
	defer conn.Close()
	testutil.Must(t, conn.BeginTransaction())
	testutil.Must(t, conn.ProduceSync(ctx, &kgo.Record{Topic: "jobs", Partition: 1}).FirstErr())

	const path = "/queues/default/jobs/g/seek?to=latest"
	b.get(path).want(http.StatusOK, `"offsets":{"0":1,"1":1}`)
	b.confirm(path, "apply", "confirm", "g").want(http.StatusOK)
}

func TestJobsShowTheirStateAndErrorAsText(t *testing.T) {
	node, ctx := servertest.Start(t), t.Context()
	b, c, stream := signInByLink(t, node), connect(t, node), node.CreateStream("jobs", 2)
	q, unfinished := c.Queue(stream, "g"), []string{"0:2"}
	for shard := range uint32(2) {
		must[client.Ack](t)(c.PublishIfTo(ctx, stream, shard, 0, nil, slices.Repeat([][]byte{[]byte("job")}, 15)...))
	}
	for i := 3; i < 30; i++ {
		unfinished = append(unfinished, fmt.Sprintf("%d:%d", i/15, i%15))
	}
	held := must[[]client.Job](t)(q.Poll(ctx, 0, client.PollOptions{MaxJobs: 4, Consumer: "<i>w1", Visibility: time.Hour}))
	must[time.Duration](t)(q.Fail(ctx, held[2], time.Hour, errors.New("<script>timeout")))
	if err := errors.Join(q.Ack(ctx, held[0]), q.Reject(ctx, held[1], errors.New("<b>declined"))); err != nil {
		t.Fatal(err)
	}
	const path = "/queues/default/jobs/g/"
	if got, pages := b.collect(path+"jobs", `>(\d+:\d+)</a>`); !slices.Equal(got, unfinished) || pages != 2 {
		t.Errorf("got %d pages with %v, want %v", pages, got, unfinished)
	}
	for page, want := range map[string][]string{
		"jobs?state=waiting":            {">0:2<", "until ", "<script>timeout", "attempt 1 by <bdi><i>w1", "--state waiting"},
		"jobs?state=claimed":            {">0:3<", "by <bdi><i>w1"},
		"jobs?state=blocked":            {"No such jobs"},
		"jobs?state=claimed&cursor=1:0": {">0:3<"},
		"jobs?job=0:0":                  {"finished", "queue jobs jobs g 0:0"},
		"jobs?job=0:1":                  {"dead", "rejected", "<b>declined"},
		"jobs?job=0:15":                 {"No job has this offset yet"},
		"jobs?job=2:0":                  {"no partition 2"},
		"jobs?job=7":                    {"PARTITION:OFFSET, for example"},
		"dead-letters":                  {"<b>declined"},
	} {
		body := b.get(path+page).want(http.StatusOK, want...).body
		if strings.Contains(body, "<script>t") || strings.Contains(body, "<i>w") || strings.Contains(body, "<b>d") {
			t.Errorf("%s has a client's text as markup:\n%s", page, body)
		}
	}
}
