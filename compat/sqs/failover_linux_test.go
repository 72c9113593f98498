package sqs

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	"github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

const (
	jobs, kills = 20_000, 4
	// Job n is in the group n%groups. Each sender has a batch's worth of groups to itself.
	senders, batchSize = 10, 10
	groups             = senders * batchSize
	workers            = 10
	visibilitySeconds  = 3
	retryPause         = 20 * time.Millisecond
)

func kafkaClient(t *testing.T, c *harness.Cluster, opts ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append(opts, kgo.SeedBrokers(c.Addrs("kafka")...))...)
	testutil.Must(t, err)
	t.Cleanup(client.Close)
	return client
}

// awaitLeader returns the leader of a queue once all of its replicas are in sync.
func awaitLeader(t *testing.T, c *harness.Cluster, queue string) (leader *harness.Node) {
	admin := kadm.NewClient(kafkaClient(t, c, kgo.MetadataMinAge(100*time.Millisecond)))
	testutil.Within(t, timeout, func() error {
		m, err := admin.Metadata(t.Context(), queue)
		p := m.Topics[queue].Partitions[0]
		i := slices.IndexFunc(m.Brokers, func(b kadm.BrokerDetail) bool { return b.NodeID == p.Leader })
		if err != nil || i < 0 || len(p.ISR) < len(c.Nodes) {
			return errors.Join(err, fmt.Errorf("the partition is %+v", p))
		}
		leader = c.NodeAt(fmt.Sprintf("%s:%d", m.Brokers[i].Host, m.Brokers[i].Port))
		return nil
	})
	return leader
}

// delivery has the times at which a worker began and ended a receive, and then began to delete the job.
type delivery struct{ asked, received, deleting time.Time }

// workload sends and runs the numbered jobs. Each request goes to a random node, as through a load balancer.
type workload struct {
	queue   string
	clients []*sqs.Client

	sent, failedRequests atomic.Int64

	mu         sync.Mutex
	deliveries map[int][]delivery // by job
}

func (w *workload) anyNode() *sqs.Client { return w.clients[rand.N(len(w.clients))] }

func (w *workload) isFIFO() bool { return strings.HasSuffix(w.queue, ".fifo") }

func withoutRetries(o *sqs.Options) { o.Retryer = aws.NopRetryer{} }

// send repeats a batch that starts at the job first, until all of it is acknowledged.
func (w *workload) send(ctx context.Context, first int) {
	in := &sqs.SendMessageBatchInput{QueueUrl: &w.queue}
	for n := first; n < first+batchSize; n++ {
		e := types.SendMessageBatchRequestEntry{Id: new(strconv.Itoa(n)), MessageBody: new(strconv.Itoa(n))}
		if w.isFIFO() {
			e.MessageGroupId, e.MessageDeduplicationId = new(strconv.Itoa(n%groups)), e.Id
		}
		in.Entries = append(in.Entries, e)
	}
	w.repeat(ctx, func(node *sqs.Client) bool {
		out, err := node.SendMessageBatch(ctx, in, withoutRetries)
		return err == nil && len(out.Failed) == 0
	})
	w.sent.Add(batchSize)
}

func (w *workload) repeat(ctx context.Context, succeeds func(node *sqs.Client) bool) {
	for !succeeds(w.anyNode()) && harness.Sleep(ctx, retryPause) == nil {
		w.failedRequests.Add(1)
	}
}

// work runs jobs until ctx ends.
func (w *workload) work(ctx context.Context, t *testing.T) {
	for ctx.Err() == nil {
		d := delivery{asked: time.Now()}
		out, err := w.anyNode().ReceiveMessage(ctx, &sqs.ReceiveMessageInput{
			QueueUrl: &w.queue, MaxNumberOfMessages: batchSize, WaitTimeSeconds: 1,
		}, withoutRetries)
		if d.received = time.Now(); err != nil || len(out.Messages) == 0 {
			_ = harness.Sleep(ctx, retryPause)
			continue
		}
		_ = harness.Sleep(ctx, 5*time.Millisecond) // the jobs run, and a second delivery would overlap them
		d.deleting = time.Now()
		in := &sqs.DeleteMessageBatchInput{QueueUrl: &w.queue}
		w.mu.Lock()
		for i, m := range out.Messages {
			n, err := strconv.Atoi(*m.Body)
			if err != nil || n < 0 || n >= jobs {
				t.Errorf("received the job %q, which was not sent", *m.Body)
			}
			w.deliveries[n] = append(w.deliveries[n], d)
			in.Entries = append(in.Entries,
				types.DeleteMessageBatchRequestEntry{Id: new(strconv.Itoa(i)), ReceiptHandle: m.ReceiptHandle})
		}
		w.mu.Unlock()
		w.repeat(ctx, func(node *sqs.Client) bool {
			_, err := node.DeleteMessageBatch(ctx, in, withoutRetries)
			return err == nil
		})
	}
}

func (w *workload) awaitDelivered(t *testing.T, want int) {
	testutil.Within(t, timeout, func() error {
		w.mu.Lock()
		defer w.mu.Unlock()
		if len(w.deliveries) < want {
			return fmt.Errorf("%d of %d jobs were delivered, and %d sent", len(w.deliveries), want, w.sent.Load())
		}
		return nil
	})
}

// checkGroups reports what proves that two jobs of a group overlapped or were reordered, however slow a worker was.
func (w *workload) checkGroups(t *testing.T) {
	for n := range jobs {
		for i, a := range w.deliveries[n] {
			for _, b := range w.deliveries[n][:i] {
				first := slices.MinFunc([]time.Time{a.asked, b.asked}, time.Time.Compare)
				expiry := first.Add(visibilitySeconds * time.Second)
				if a.received.Before(expiry) && b.received.Before(expiry) {
					t.Fatalf("job %d was delivered twice within its visibility timeout: %v and %v", n, a, b)
				}
			}
		}
		for _, next := range w.deliveries[n+groups] {
			endedBefore := func(d delivery) bool { return d.deleting.Before(next.received) }
			if !slices.ContainsFunc(w.deliveries[n], endedBefore) {
				t.Fatalf("job %d was delivered before job %d had ended", n+groups, n)
			}
			if slices.ContainsFunc(w.deliveries[n], func(d delivery) bool { return d.asked.After(next.received) }) {
				t.Fatalf("job %d was delivered after job %d", n, n+groups)
			}
		}
	}
}

// checkStoredOnce reads the queue's topic up to a record that it adds.
func (w *workload) checkStoredOnce(t *testing.T, c *harness.Cluster) {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	client, stored := kafkaClient(t, c, kgo.ConsumeTopics(w.queue)), map[string]bool{}
	testutil.Must(t, client.ProduceSync(ctx, &kgo.Record{Topic: w.queue, Value: []byte("end")}).FirstErr())
	for !stored["end"] {
		fetches := client.PollFetches(ctx)
		testutil.Must(t, fetches.Err())
		for _, r := range fetches.Records() {
			if stored[string(r.Value)] {
				t.Fatalf("job %s is stored again at offset %d", r.Value, r.Offset)
			}
			stored[string(r.Value)] = true
		}
	}
	if len(stored) != jobs+1 {
		t.Errorf("%d of %d jobs are stored", len(stored)-1, jobs)
	}
}

func TestJobsSurviveKilledLeaders(t *testing.T) {
	testutil.Slow(t)
	for _, queue := range []string{"jobs", "jobs.fifo"} {
		t.Run(queue, func(t *testing.T) {
			c, w := startCluster(t, 3), &workload{queue: queue, deliveries: map[int][]delivery{}}
			for _, n := range c.Nodes {
				w.clients = append(w.clients, developmentEndpoint(t, c, n).client)
			}
			e := developmentEndpoint(t, c, c.Nodes[0])
			e.createQueue(t, queue, "VisibilityTimeout", strconv.Itoa(visibilitySeconds))
			ctx, stop := context.WithCancel(t.Context())
			var clients sync.WaitGroup
			defer clients.Wait()
			defer stop()
			for range workers {
				clients.Go(func() { w.work(ctx, t) })
			}

			for start := 0; start < jobs; start += jobs / kills {
				leader, end, busy := awaitLeader(t, c, queue), start+jobs/kills, make(chan struct{})
				for sender := range senders {
					clients.Go(func() {
						for n := start + sender*batchSize; n < end; n += groups {
							if w.send(ctx, n); n == start+10*groups {
								close(busy)
							}
						}
					})
				}
				select {
				case <-busy:
				case <-time.After(timeout):
					t.Fatal("the sends do not succeed")
				}
				testutil.Must(t, leader.Kill())
				w.awaitDelivered(t, end)
				testutil.Must(t, leader.Restart(ctx))
			}
			e.awaitCounts(t, &queue, 0)
			failed := w.failedRequests.Load()
			stop()
			clients.Wait()

			if w.isFIFO() {
				w.checkGroups(t)
				w.checkStoredOnce(t, c)
			}
			repeats := -jobs
			for _, list := range w.deliveries {
				repeats += len(list)
			}
			t.Logf("%d sends and deletions failed, and %d deliveries were repeats", failed, repeats)
		})
	}
}

func TestCeleryKeepsRunningWhileItsOwnNodeLives(t *testing.T) {
	testutil.Slow(t)
	c := startCluster(t, 3)
	queue := developmentEndpoint(t, c, c.Nodes[0]).createQueue(t, "mail", "VisibilityTimeout", "5")
	leader := awaitLeader(t, c, "mail")
	others := slices.DeleteFunc(slices.Clone(c.Nodes), func(n *harness.Node) bool { return n == leader })
	e := developmentEndpoint(t, c, others[0])
	s := celeryTerminal(t, e, "mail")
	worker := s.start(example(t, guide, "celery -A"))
	runTasks := func(prefix string) {
		s.sendTasks(addressesOf(prefix, 20))
		worker.awaitAttempts(addressesOf(prefix, 20)...)
	}
	runTasks("before")

	testutil.Must(t, leader.Kill())
	runTasks("failover")

	// Without a majority, its polls fail on the node.
	testutil.Must(t, others[1].Kill())
	failedReceives := func() float64 {
		n, err := harness.SumMetric(t.Context(), "felix_sqs_failed_receives_total", others[0].ListenerAddr("metrics"))
		testutil.Must(t, err)
		return n
	}
	before := failedReceives()
	testutil.EventuallyWithin(t, timeout, "two polls fail", func() bool {
		testutil.Must(t, worker.CheckAlive())
		return failedReceives() >= before+2
	})
	testutil.Must(t, c.Each(func(n *harness.Node) error {
		if n == others[0] {
			return nil
		}
		return n.Restart(t.Context())
	}))
	awaitLeader(t, c, "mail")
	runTasks("after")
	e.awaitCounts(t, queue, 0)
}
