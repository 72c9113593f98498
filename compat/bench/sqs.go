package main

import (
	"context"
	"encoding/json/v2"
	"fmt"
	"net/http"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/load"
	"github.com/felixlog/felix/compat/bench/internal/report"
	"github.com/felixlog/felix/compat/bench/internal/server"
	"github.com/felixlog/felix/compat/harness"
)

const (
	sqsCallers = 20
	sqsGroups  = 1000
	// elasticMQWarmUp is shared by the workloads, which take turns.
	elasticMQWarmUp = 45 * time.Second
)

var (
	sqsVariant       = variant{name: "felix, SQS", Config: felixVariant.Config, noBaseline: true}
	sqsHTTPVariant   = variant{name: "felix, HTTP", Config: felixVariant.Config, noBaseline: true, http: true}
	elasticMQVariant = variant{name: "elasticmq", Config: server.Config{Kind: server.ElasticMQ}}
)

// sqsWorkload is the whole life of a job: it is sent, received and deleted.
type sqsWorkload struct {
	name, queue, text string
	batch             int
}

var sqsWorkloads = []sqsWorkload{
	{"single", "single", "one job in each request", 1},
	{"batch", "batch", "ten jobs in each request", 10},
	{"fifo", "jobs.fifo", "one job in each request, with a deduplication ID and one of 1,000 groups", 1},
}

// sqsJobs compares the SQS API with ElasticMQ, and with the HTTP API on the same kind of queue.
func (b *bench) sqsJobs(ctx context.Context) {
	// The scenarios share their servers, so they belong to the benchmark's scope.
	servers := map[string]*sqsServer{}
	variants := []variant{elasticMQVariant, sqsHTTPVariant, sqsVariant}
	for _, w := range sqsWorkloads {
		s := b.newScenario("sqs", w.name, "Each of 20 callers sends, receives and deletes jobs of 256 B, with "+w.text+
			". Requests have no TLS or signature. ElasticMQ 1.7.1 keeps its messages in memory.",
			"job/s", "p50 ms", "p99 ms", "server µs/job", report.ClientShare)
		if s == nil {
			continue
		}
		for _, v := range b.selectVariants(variants) {
			if servers[v.name] == nil {
				var err error
				if servers[v.name], err = b.startSQSServer(ctx, v); err != nil {
					b.fail(s, v.name, err)
					return
				}
			}
		}
		b.compare(ctx, s, comparison{
			variants: variants, cost: "server µs/job", reuseWarmUp: true, discardFirst: true,
			setUp: func(_ context.Context, v variant) (trial, error) {
				return func(ctx context.Context, window time.Duration) (report.Figures, error) {
					profiled := b.startProfile(ctx, servers[v.name].felix.Metrics)
					f, err := servers[v.name].measure(ctx, w, window)
					if err != nil {
						return nil, err
					}
					return f, profiled()
				}, nil
			},
		})
		s.Compare(sqsVariant.name, elasticMQVariant.name, report.Higher("throughput", "job/s"))
		s.Compare(sqsVariant.name, sqsHTTPVariant.name, report.Higher("throughput", "job/s"))
	}
}

// sqsServer has a queue for each workload. Its client is a minimal one, because an SDK would use most of the CPU time.
type sqsServer struct {
	deployment
	api    harness.HTTPAPI
	lastID atomic.Int64
}

func (b *bench) startSQSServer(ctx context.Context, v variant) (*sqsServer, error) {
	v.Env = []string{"FELIX_HTTP_LISTEN=127.0.0.1:0"}
	srv, err := b.start(ctx, v.Config)
	if err != nil {
		return nil, err
	}
	s := &sqsServer{deployment: deployment{variant: v, pids: []int{srv.PID()}, felix: *srv}, api: []string{srv.HTTP}}
	for _, w := range sqsWorkloads {
		body := fmt.Sprintf(`{"QueueName":%q,"Attributes":{"FifoQueue":"%t"}}`, w.queue, w.isFIFO())
		if _, err := s.call(ctx, "CreateQueue", body); err != nil {
			return nil, err
		}
	}
	for i, start := 0, time.Now(); v.Kind == server.ElasticMQ && !b.quick && time.Since(start) < elasticMQWarmUp; i++ {
		if _, err := s.measure(ctx, sqsWorkloads[i%len(sqsWorkloads)], time.Second); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (w sqsWorkload) isFIFO() bool { return strings.HasSuffix(w.queue, ".fifo") }

func (s *sqsServer) measure(ctx context.Context, w sqsWorkload, window time.Duration) (report.Figures, error) {
	ctx, cancel := context.WithTimeout(ctx, window+loadTimeout)
	defer cancel()
	send, finish := s.sendMessages, s.finishMessages
	if s.variant.http {
		send, finish = s.writeRecords, s.finishJobs
	}
	// A caller finishes as many jobs as it has sent, though not the same ones, so each trial leaves the queue empty.
	round := func(ctx context.Context, group string) error {
		err := send(ctx, w, group)
		for left := w.batch; left > 0 && err == nil; {
			var finished int
			finished, err = finish(ctx, w, left)
			left -= finished
		}
		return err
	}
	f := report.Figures{}
	return f, s.meter(f, "job", func() (int64, error) {
		h, err := closedLoop(ctx, sqsCallers, sqsGroups, round, during(window))
		quantiles(f, "", new(load.QuantilesOf(h)))
		return h.Count() * int64(w.batch), err
	})
}

func (s *sqsServer) call(ctx context.Context, action, body string) ([]byte, error) {
	header := http.Header{"Content-Type": {"application/x-amz-json-1.0"}, "X-Amz-Target": {"AmazonSQS." + action}}
	response, _, err := s.api.Do(ctx, "POST /", header, []byte(body))
	return response, err
}

func (s *sqsServer) callQueue(ctx context.Context, w sqsWorkload, action, fields string) ([]byte, error) {
	return s.call(ctx, action, `{"QueueUrl":"http://`+s.api[0]+"/000000000000/"+w.queue+`",`+fields+"}")
}

// callEntries sends an action, or its batch form. Each entry is a list of JSON fields.
func (s *sqsServer) callEntries(ctx context.Context, w sqsWorkload, action string, entries []string) error {
	if w.batch == 1 {
		return errorOf(s.callQueue(ctx, w, action, entries[0]))
	}
	for i, fields := range entries {
		entries[i] = `{"Id":"` + strconv.Itoa(i) + `",` + fields + "}"
	}
	response, err := s.callQueue(ctx, w, action+"Batch", `"Entries":[`+strings.Join(entries, ",")+"]")
	if strings.Contains(string(response), "SenderFault") {
		return fmt.Errorf("an entry has failed: %s", response)
	}
	return err
}

func (s *sqsServer) sendMessages(ctx context.Context, w sqsWorkload, group string) error {
	entries := make([]string, w.batch)
	for i := range entries {
		entries[i] = `"MessageBody":"` + string(textValue) + `"`
		if w.isFIFO() {
			entries[i] += fmt.Sprintf(`,"MessageGroupId":%q,"MessageDeduplicationId":"%d"`, group, s.lastID.Add(1))
		}
	}
	return s.callEntries(ctx, w, "SendMessage", entries)
}

func (s *sqsServer) finishMessages(ctx context.Context, w sqsWorkload, limit int) (int, error) {
	var received struct {
		Messages []struct{ ReceiptHandle string }
	}
	fields := `"WaitTimeSeconds":1,"MaxNumberOfMessages":` + strconv.Itoa(limit)
	response, err := s.callQueue(ctx, w, "ReceiveMessage", fields)
	if err == nil {
		err = json.Unmarshal(response, &received)
	}
	if err != nil || len(received.Messages) == 0 {
		return 0, err
	}
	var entries []string
	for _, m := range received.Messages {
		entries = append(entries, `"ReceiptHandle":"`+m.ReceiptHandle+`"`)
	}
	return len(entries), s.callEntries(ctx, w, "DeleteMessage", entries)
}

func (s *sqsServer) writeRecords(ctx context.Context, w sqsWorkload, group string) (err error) {
	request, header, body := "POST /topics/"+w.queue+"/records", http.Header{}, textValue
	switch {
	case w.isFIFO():
		request += "?key=" + group
		header.Set("Idempotency-Key", strconv.FormatInt(s.lastID.Add(1), 10))
	case w.batch > 1:
		record := `{"value":"` + string(textValue) + `"}`
		request = "POST /topics/" + w.queue + "/batch"
		body = []byte(`{"records":[` + strings.Repeat(record+",", w.batch-1) + record + "]}")
	}
	_, _, err = s.api.Do(ctx, request, header, body)
	return err
}

func (s *sqsServer) finishJobs(ctx context.Context, w sqsWorkload, limit int) (int, error) {
	var claimed struct {
		Jobs []struct {
			Receipt string `json:"receipt"`
		} `json:"jobs"`
	}
	q := harness.HTTPQueue{API: s.api, Topic: w.queue, Queue: "sqs"}
	response, err := q.Post(ctx, "claim", `{"wait_ms":1000,"count":`+strconv.Itoa(limit)+"}")
	if err == nil {
		err = json.Unmarshal(response, &claimed)
	}
	if err != nil || len(claimed.Jobs) == 0 {
		return 0, err
	}
	var receipts []string
	for _, j := range claimed.Jobs {
		receipts = append(receipts, j.Receipt)
	}
	return len(receipts), errorOf(q.Post(ctx, "ack", `{"receipts":["`+strings.Join(receipts, `","`)+`"]}`))
}
