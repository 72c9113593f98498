package integration

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
)

const listJobs = "GET /topics/jobs/queues/q/jobs"

// allJobs reads every page, and returns each job as "PARTITION:OFFSET=STATE VALUE".
func allJobs(via testhttp.Client, query string) (jobs []string) {
	for from := new("0:0"); from != nil; {
		var page struct {
			Jobs []struct {
				Partition, Offset int
				State, Value      string
			}
			Next *string
		}
		body := via.Expect(200, "", fmt.Sprintf("%s?%s&from=%s", listJobs, query, *from), "").Body
		if err := json.Unmarshal([]byte(body), &page); err != nil {
			via.T.Fatalf("got %.500s: %v", body, err)
		}
		for _, j := range page.Jobs {
			jobs = append(jobs, fmt.Sprintf("%d:%d=%s %s", j.Partition, j.Offset, j.State, j.Value))
		}
		from = page.Next
	}
	return jobs
}

// nativeJobs is like allJobs with the Go client.
func (c *httpCluster) nativeJobs(q *client.Queue, shards uint32, o client.JobsOptions) (jobs []string) {
	for shard := range shards {
		for o.From = 0; o.From != client.NoOffset; {
			page, next, err := q.Jobs(c.t.Context(), shard, o)
			c.must(err)
			for _, j := range page {
				jobs = append(jobs, fmt.Sprintf("%d:%d=%s %s", j.Shard, j.Offset, j.State, j.Record.Value))
			}
			o.From = next
		}
	}
	return jobs
}

func TestJobsAndTheirErrorsAreShownThroughAnyNodeAfterCrashes(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 3, func(t *testing.T, c *httpCluster) {
		c.createTopic("jobs", 2)
		for _, value := range []string{"done", "declined", "flaky", "slow"} {
			c.via[0].Expect(200, "", "POST /topics/jobs/records?partition=0", value)
		}
		held := c.via[1].Expect(200, "slow", jobsQueue+"claim", `{"count":4,"worker":"w1","visibility_ms":3600000}`).Records()
		c.via[0].Expect(200, "", "POST /topics/jobs/records?partition=1&delay_ms=7200000", "later")
		c.via[0].Expect(200, "", "POST /topics/jobs/records?partition=1", "new")
		c.via[0].Expect(200, "", jobsQueue+"ack", receipts(held[0])+"}")
		c.via[1].Expect(200, "", jobsQueue+"reject", receipts(held[1])+`,"error":"card \"declined\"\n"}`)
		c.via[2].Expect(200, "", jobsQueue+"nack", receipts(held[2])+`,"error":"timeout","delay_ms":3600000}`)
		c.via[0].Expect(200, `{"state":"claimed","attempts":1,"worker":"w1","partition":0,"offset":3,`, listJobs+"/0/3", "")

		const failure = `"last_failure":{"error":"card \"declined\"\n","worker":"w1","attempt":1,"at_ms":`
		want := []string{"0:2=waiting flaky", "0:3=claimed slow", "1:0=waiting later", "1:1=ready new"}
		q := c.native().Queue(jobsStream, "q")
		for i, n := range c.Nodes {
			n.Kill()
			time.Sleep(time.Minute)
			via := c.via[(i+1)%len(c.via)]
			if got := allJobs(via, fmt.Sprint("limit=", i+1)); !slices.Equal(got, want) {
				t.Errorf("got %q, want %q", got, want)
			}
			via.Expect(200, `{"state":"finished","partition":0,"offset":0}`, listJobs+"/0/0", "")
			via.Expect(200, `{"state":"dead","attempts":1,"reason":"rejected",`+failure, listJobs+"/0/1", "")
			via.Expect(200, failure, listLetters, "")
			via.Expect(200, `"last_failure":{"error":"timeout",`, listJobs+"?state=waiting", "")
			via.Expect(200, `{"state":"waiting","attempts":0,"due_ms":`, listJobs+"/1/0", "")
			n.Restart()
			time.Sleep(time.Minute)
			if got := c.nativeJobs(q, 2, client.JobsOptions{Limit: i + 1}); !slices.Equal(got, want) {
				t.Errorf("Go client: got %q, want %q", got, want)
			}
		}
		via := c.via[0]
		via.Expect(200, `"value_base64":"bmV3"`, listJobs+"/1/1?encoding=base64", "")
		via.Expect(404, "no job has this offset yet", listJobs+"/1/2", "")
		via.Expect(404, "", listJobs+"/2/0", "")
		via.Expect(400, "offset", listJobs+"/0/-1", "")
		via.Expect(400, "must be ready, waiting", listJobs+"?state=finished", "")
		via.Expect(200, `"state":"ready"`, "GET /topics/jobs/queues/other/jobs", "")
		via.Expect(200, `"exists":false`, "GET /topics/jobs/queues/other", "")
	})
}

func TestNoErrorTextFailsANack(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 3, func(_ *testing.T, c *httpCluster) {
		c.createTopic("jobs", 1)
		offset := 0
		for text, want := range map[string]string{
			`"` + strings.Repeat("é", 300_000) + `"`: `"error":"` + strings.Repeat("é", 254) + `\n[...]\n` + strings.Repeat("é", 254) + `",`,
			`"cut \ud83d"`:   "\"error\":\"cut \uFFFD\",",
			"\"latin \xe9\"": "\"error\":\"latin \uFFFD\",",
			`{"code":7}`:     `"error":"{\"code\":7}",`,
			`"\u001b[2J"`:    `"error":"\u001b[2J",`,
			`null`:           `"reason":"rejected","partition"`,
		} {
			via := c.via[offset%len(c.via)]
			c.addJobs(1, "job")
			job := receipts(via.Expect(200, "job", jobsQueue+"claim", "").Records()...)
			via.Expect(400, "only nack and reject take error", jobsQueue+"ack", job+`,"error":"x"}`)
			via.Expect(200, `"failed":[]`, jobsQueue+"reject", job+`,"error":`+text+"}")
			via.Expect(200, want, fmt.Sprint(listJobs, "/0/", offset), "")
			offset++
		}
	})
}

func TestWorkReportsTheErrorsOfItsHandler(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		const jobs = 300 // their texts need more than one batch, and more than one page
		c.createTopic("jobs", 1)
		c.addJobs(jobs+1, "job")
		q, padding := c.native().Queue(jobsStream, "q"), strings.Repeat("é", 5000)
		ctx, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		o := client.WorkOptions{Concurrency: jobs, Consumer: "mailer", OnError: func(error) {}}
		c.must(q.Work(ctx, o, func(_ context.Context, j client.Job) error {
			switch j.Offset {
			case 0:
				return errors.New("try later")
			case jobs:
				return (*client.Error)(nil)
			}
			return fmt.Errorf("job %d %s: %w", j.Offset, padding, client.ErrDeadLetter)
		}))
		j, err := q.Job(t.Context(), 0, 0)
		c.must(err)
		if f := j.LastFailure; j.State != client.StateWaiting || !j.Due.After(time.Now()) || f == nil ||
			f.Error != "try later" || f.Worker != "mailer" || f.Attempt != 1 || time.Since(f.Time) > time.Minute {
			t.Errorf("got %+v with %+v", j, f)
		}
		letters, err := q.DeadLetters(t.Context(), 0)
		c.must(err)
		for _, l := range letters {
			if text := l.LastFailure.Error; !strings.HasPrefix(text, fmt.Sprint("job ", l.Offset, " é")) ||
				!strings.HasSuffix(text, client.ErrDeadLetter.Error()) || len(text) < 1022 || len(text) > 1024 {
				t.Fatalf("job %d has %q", l.Offset, text)
			}
		}
		if overHTTP := allDeadLetters(c.via[0], 1000); len(letters) != jobs-1 || len(overHTTP) != jobs-1 {
			t.Errorf("got %d and %d dead letters, want %d", len(letters), len(overHTTP), jobs-1)
		}
	})
}

func TestJobListSkipsAbortedRecordsAndPagesThroughLargeOnes(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 1, func(t *testing.T, c *httpCluster) {
		c.createTopic("jobs", 1)
		kafka := c.kafka(kgo.DefaultProduceTopic("jobs"), kgo.ProducerBatchMaxBytes(8<<20), kgo.TransactionalID("t"),
			kgo.ProducerBatchCompression(kgo.GzipCompression())) // pooled zstd decoders cannot cross synctest bubbles
		large := strings.Repeat("x", 3<<20)
		for i, values := range [][]string{{"aborted"}, {"first", large, large, "last"}, {"open"}} {
			c.must(kafka.BeginTransaction())
			for _, v := range values {
				c.must(kafka.ProduceSync(t.Context(), kgo.StringRecord(v)).FirstErr())
			}
			if i < 2 {
				c.must(kafka.EndTransaction(t.Context(), i == 1))
			}
		}
		want := []string{"0:2=ready first", "0:3=ready " + large, "0:4=ready " + large, "0:5=ready last"}
		native := c.nativeJobs(c.native().Queue(jobsStream, "q"), 1, client.JobsOptions{})
		if got := allJobs(c.via[0], "state=ready"); !slices.Equal(got, want) || !slices.Equal(native, want) {
			t.Errorf("got %.20q over HTTP, and %.20q in Go", got, native)
		}
		c.via[0].Expect(200, `"finished"`, listJobs+"/0/0", "")
		c.via[0].Expect(200, large, listJobs+"/0/3", "")
		c.via[0].Expect(404, "open transaction", listJobs+"/0/7", "")
	})
}

func TestErrorIsDeletedWhenCompactionRemovesItsRecord(t *testing.T) {
	testutil.SlowWithRace(t)
	testHTTP(t, 1, func(_ *testing.T, c *httpCluster) {
		configs := map[string]*string{
			"cleanup.policy": new("compact"), "segment.ms": new("1000"), "min.cleanable.dirty.ratio": new("0"),
		}
		_, err := kadm.NewClient(c.kafka()).CreateTopic(c.t.Context(), 1, -1, configs, "jobs")
		c.must(err)
		via := c.via[0]
		via.Expect(200, "", "POST /topics/jobs/records?key=alone", "v")
		via.Expect(200, "", "POST /topics/jobs/batch", `{"records":[{"key":"kept","value":"v"},{"key":"shared","value":"v"}]}`)
		for i, job := range via.Expect(200, "", jobsQueue+"claim", `{"count":3}`).Records() {
			via.Expect(200, "", jobsQueue+"reject", fmt.Sprintf(`%s,"error":"secret %d"}`, receipts(job), i))
		}
		for _, key := range []string{"alone", "shared", "other"} {
			time.Sleep(time.Minute)
			via.Expect(200, "", "POST /topics/jobs/records?key="+key, "newer")
		}
		time.Sleep(10 * time.Minute)
		via.Expect(200, `"reason":"rejected","partition":0,"offset":0,"error":"the record was deleted"`, listJobs+"/0/0", "")
		via.Expect(200, "secret 1", listJobs+"/0/1", "")
		via.Expect(200, `"reason":"rejected","partition":0,"offset":2,"error":"the record was deleted"`, listJobs+"/0/2", "")
	})
}
