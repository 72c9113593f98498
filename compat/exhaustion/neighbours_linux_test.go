package exhaustion

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
)

const (
	noisyTenant = "red"
	noisyUser   = noisyTenant + "/noisy"
	// Each tenant has this topic. The noisy user shares it with its neighbour, which uses the first quietPartitions.
	sharedTopic      = "orders"
	sharedPartitions = 64
	quietPartitions  = 3
	// quietTimeout limits all the work of one quiet user. Clients retry most errors, so a lockout appears as a timeout.
	quietTimeout = 30 * time.Second
	// quietValueBytes is large enough that a request or response has to reserve memory on both protocols.
	quietValueBytes = 100 << 10
)

var quietUsers = []string{noisyTenant + "/quiet", "blue/quiet"}

// One user takes all that it can of each resource. A user of the same tenant, a user of another tenant and the operator
// must be able to work afterwards, and also after a crash. PEER_NODES=3 runs the test on a cluster.
func TestNoisyNeighbourHurtsOnlyItself(t *testing.T) {
	for _, r := range resources {
		t.Run(r.name, func(t *testing.T) {
			t.Parallel()
			n := startTenants(t, r.grants)
			stop := n.exhaust(r, 0)
			n.checkQuietUsers(r, "after the first attack")
			n.crash(stop)
			n.checkQuietUsers(r, "after a restart")
			n.restoreLeaders()
			defer n.exhaust(r, 1)()
			n.checkQuietUsers(r, "after the second attack")
		})
	}
}

// startTenants starts a target with two tenants, their quiet users, and a noisy user that has the given grants.
func startTenants(t *testing.T, grants []string) (n *target) {
	t.Helper()
	if nodes, _ := strconv.Atoi(os.Getenv("PEER_NODES")); nodes > 1 {
		n = startTargetCluster(t, nodes)
	} else {
		n = startTarget(t)
	}
	t.Cleanup(func() {
		if t.Failed() {
			problems := regexp.MustCompile(`.*(WARN.*\{|ERROR|panic).*\n`).FindAllString(n.logs(), -1)
			t.Logf("the last problems in the log:\n%s", problems[max(0, len(problems)-5):])
		}
	})
	for _, user := range quietUsers {
		tenant, _ := splitUser(user)
		n.felixctl("tenant", "create", tenant)
		n.createUser(tenant+"/admin", "--admin")
		for _, command := range []string{
			"namespace create default",
			fmt.Sprint("stream create ", sharedTopic, " --shards ", sharedPartitions),
			"cache create quiet", "cache create noisy-memory --shards 64 --durable=false",
		} {
			_, err := n.felixctlAs(tenant+"/admin", strings.Fields(command)...)
			n.must(err)
		}
		n.createUser(user, "--producer", sharedTopic, "--consumer", sharedTopic, "--group", "quiet-*",
			"--transactional-id", "quiet-*", "--grant", "kafka.create:topic/quiet-*",
			"--grant", "group.consume,group.manage:default/"+sharedTopic+"/*", "--grant", "cache.read,cache.write:quiet")
	}
	var flags []string
	for _, grant := range grants {
		flags = append(flags, "--grant", grant)
	}
	n.createUser(noisyUser, flags...)
	for coordinator := range int8(2) { // creates the internal topics
		n.do(&kmsg.FindCoordinatorRequest{Version: 1, CoordinatorType: coordinator, CoordinatorKey: "key"})
	}
	return n
}

// exhaust lets the noisy user take r, and checks that the operator can see a rejection. The user holds its connections
// and continues its load until stop is called.
func (n *target) exhaust(r resource, round int) (stop func()) {
	n.t.Helper()
	ctx, cancel := context.WithCancel(n.t.Context())
	u, start := &noisy{target: n, ctx: ctx, prefix: fmt.Sprintf("noisy-%d-", round)}, time.Now()
	stop = func() { cancel(); u.wg.Wait() }
	n.t.Cleanup(stop)
	logged := len(n.loggedRejections(r.account, "noisy"))
	r.take(u)
	n.t.Logf("attack %d: %d accepted in %v", round+1, u.accepted.Load(), time.Since(start).Round(time.Millisecond))
	if r.account == "" {
		return stop
	}
	if !slices.ContainsFunc(n.usage(), func(a apitypes.Account) bool {
		return a.Rejected && a.Resource == r.account && a.Tenant == noisyTenant && strings.Contains(a.User, "noisy")
	}) {
		n.t.Errorf("no rejection of %s in the usage:\n%s", r.account, n.felixctl("usage", "ls"))
	}
	// The command may fail because replicas are still catching up.
	if status, _ := n.felixctlAs("admin", "cluster", "status"); !strings.Contains(status, "share of "+r.account) {
		n.t.Errorf("no rejection of %s in the status:\n%s", r.account, status)
	}
	if len(n.loggedRejections(r.account, "noisy")) == logged {
		n.t.Errorf("no rejection of %s in the log", r.account)
	}
	return stop
}

func (n *target) usage() (accounts []apitypes.Account) {
	n.t.Helper()
	n.must(json.Unmarshal([]byte(n.felixctl("usage", "ls", "--json")), &accounts))
	return accounts
}

// loggedRejections returns the log entries of rejections that contain both words.
func (n *target) loggedRejections(resource, user string) []string {
	return slices.DeleteFunc(strings.Split(n.logs(), "\n"), func(line string) bool {
		return !strings.Contains(line, "exceeds a share") || !strings.Contains(line, resource) ||
			!strings.Contains(line, user)
	})
}

// crash kills all nodes, calls whileDown and starts them again.
func (n *target) crash(whileDown func()) {
	n.t.Helper()
	for _, node := range n.nodes {
		n.must(node.Kill())
	}
	whileDown()
	n.must(concurrently(n.nodes, func(node member) error { return node.Restart(n.t.Context()) }))
}

// restoreLeaders gives the noisy tenant's shards their preferred leaders. Some attacks need the first node to lead a shard,
// and others end if a leader moves.
func (n *target) restoreLeaders() {
	n.t.Helper()
	u := &noisy{target: n, ctx: n.t.Context()}
	c := n.dial(noisyTenant + "/admin")
	u.await("no election is needed", func() bool {
		res, err := c.Do(&kmsg.ElectLeadersRequest{Version: 2, TimeoutMillis: 10_000})
		n.must(err)
		errs := errorsOf(res)
		n.must(errs[0])
		return len(errs) == 1 // the response omits partitions that have their preferred leader
	})
	n.must(c.Close())
}

func concurrently[T any](items []T, f func(T) error) error {
	errs := make([]error, len(items))
	var wg sync.WaitGroup
	for i, item := range items {
		wg.Go(func() { errs[i] = f(item) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// checkQuietUsers runs the work of the quiet users and of the operator.
func (n *target) checkQuietUsers(r resource, when string) {
	n.t.Helper()
	start, name := time.Now(), "quiet-"+rand.Text()
	if err := concurrently(quietUsers, func(user string) error { return n.work(user, name) }); err != nil {
		n.t.Fatalf("%s: %v\n%s", when, err, n.felixctl("usage", "ls"))
	}
	n.t.Logf("%s: the quiet users took %v", when, time.Since(start).Round(time.Millisecond))
	// A client may have hidden a rejection by retrying.
	if entries := n.loggedRejections("", "quiet"); len(entries) > 0 {
		n.t.Errorf("%s: a quiet user was rejected: %s", when, entries[0])
	}
	n.checkConsole(n.signIn("admin"))
	n.createUser(name)
	n.felixctl("topic", "create", name, "--controlplane-url", n.apiURL())
	if r.check != nil {
		r.check(n, name)
	}
	for _, node := range n.nodes {
		memory, err := harness.ReadMemory(node.PID())
		if n.must(err); memory.PeakRSS > 2*budgetBytes {
			n.t.Errorf("%s: a node has used %d MiB", when, memory.PeakRSS>>20)
		}
	}
}

// quiet is a user that does a little of everything. It uses new clients and creates everything under a new name,
// because a limit that is nearly reached affects only what is new.
type quiet struct {
	*target
	user, name string
	value      []byte
	written    kadm.Offsets // of the latest record in each partition
}

func (n *target) work(user, name string) error {
	ctx, cancel := context.WithTimeout(n.t.Context(), quietTimeout)
	defer cancel()
	q := &quiet{target: n, user: user, name: name, value: make([]byte, quietValueBytes)}
	_, _ = rand.Read(q.value) // never fails
	for _, step := range []struct {
		name string
		run  func(context.Context) error
	}{
		{"create a topic", q.createTopic},
		{"produce", q.produce},
		{"consume in a group", q.consume},
		{"run a transaction", q.transact},
		{"use the native protocol", q.useNativeProtocol},
	} {
		start := time.Now()
		if err := step.run(ctx); err != nil {
			return fmt.Errorf("%s: %s: %w", user, step.name, err)
		}
		if took := time.Since(start); took > time.Second {
			n.t.Logf("%s needed %v to %s", user, took.Round(time.Millisecond), step.name)
		}
	}
	return nil
}

// withKafka calls f with a new client.
func (q *quiet) withKafka(f func(*kgo.Client) error, opts ...kgo.Opt) error {
	c, err := kgo.NewClient(append(opts, kgo.SeedBrokers(q.Addr()), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.SASL(plain.Auth{User: q.user, Pass: q.secrets[q.user]}.AsMechanism()), kgo.ProducerLinger(0),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.FetchMaxWait(100*time.Millisecond))...)
	if err != nil {
		return err
	}
	defer c.Close()
	return f(c)
}

func (q *quiet) createTopic(ctx context.Context) error {
	return q.withKafka(func(c *kgo.Client) error {
		_, err := kadm.NewClient(c).CreateTopic(ctx, quietPartitions, -1, nil, q.name)
		return err
	})
}

// write produces one record to each of the user's partitions.
func (q *quiet) write(ctx context.Context, c *kgo.Client) error {
	var records []*kgo.Record
	for p := range int32(quietPartitions) {
		records = append(records, &kgo.Record{Topic: sharedTopic, Partition: p, Value: q.value})
	}
	// ProduceSync ignores ctx while the outcome of an idempotent write is unknown.
	defer context.AfterFunc(ctx, c.Close)()
	err := c.ProduceSync(ctx, records...).FirstErr()
	q.written = nil
	for _, r := range records {
		q.written.AddOffset(r.Topic, r.Partition, r.Offset, -1)
	}
	return err
}

func (q *quiet) produce(ctx context.Context) error {
	return q.withKafka(func(c *kgo.Client) error {
		// The commit lets the consumer skip the records of the noisy user.
		return errors.Join(q.write(ctx, c), kadm.NewClient(c).CommitAllOffsets(ctx, q.name, q.written))
	})
}

// read polls until it has seen the records of the latest write.
func (q *quiet) read(ctx context.Context, c *kgo.Client) error {
	for left := quietPartitions; left > 0; {
		fetches := c.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for _, r := range fetches.Records() {
			if bytes.Equal(r.Value, q.value) {
				left--
			}
		}
	}
	return nil
}

func (q *quiet) consume(ctx context.Context) error {
	return q.withKafka(func(c *kgo.Client) error {
		for p := int32(quietPartitions); p < sharedPartitions; p++ { // they hold only the noisy user's records
			c.PauseFetchPartitions(map[string][]int32{sharedTopic: {p}})
		}
		if err := q.read(ctx, c); err != nil {
			return err
		}
		return c.CommitUncommittedOffsets(ctx)
	}, kgo.ConsumerGroup(q.name), kgo.ConsumeTopics(sharedTopic), kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()),
		kgo.DisableAutoCommit())
}

// transact writes records and commits their offsets for a new group in one transaction.
func (q *quiet) transact(ctx context.Context) error {
	group := q.name + "-transaction"
	return q.withKafka(func(c *kgo.Client) error {
		if err := errors.Join(c.BeginTransaction(), q.write(ctx, c)); err != nil {
			return err
		}
		id, epoch, err := c.ProducerID(ctx)
		if err != nil {
			return err
		}
		for _, req := range addOffsetRequests(q.name, id, epoch, group, offsetShape{partitions: 1}) {
			res, err := c.Request(ctx, req)
			if err == nil {
				err = errors.Join(errorsOf(res)...)
			}
			if err != nil {
				return fmt.Errorf("%s: %w", kmsg.NameForKey(req.Key()), err)
			}
		}
		return c.EndTransaction(ctx, kgo.TryCommit)
	}, kgo.TransactionalID(q.name), kgo.MaxVersions(topicNameVersions()))
}

// useNativeProtocol publishes a record, receives it from a subscription and from a queue, and stores it in a cache.
func (q *quiet) useNativeProtocol(ctx context.Context) error {
	c, err := client.Connect(ctx, q.withLogin(client.Config{}, q.user))
	if err != nil {
		return fmt.Errorf("connect: %w", err)
	}
	defer func() { _ = c.Close() }()
	p, err := c.NewPublisher(sharedStream, client.PublisherOptions{})
	if err != nil {
		return err
	}
	ack, err := p.PublishBatchTo(ctx, 0, nil, q.value)
	if err := errors.Join(err, p.Close(ctx)); err != nil {
		return fmt.Errorf("publish: %w", err)
	}
	start := client.FromOffset(ack.Offset)
	sub, err := c.Subscribe(ctx, sharedStream, client.SubscribeOptions{Start: start, Shards: []uint32{0}})
	if err != nil {
		return fmt.Errorf("subscribe: %w", err)
	}
	event, err := sub.Next(ctx)
	if err := errors.Join(q.verify(event.Value, err), sub.Close()); err != nil {
		return fmt.Errorf("receive: %w", err)
	}
	if err := q.useQueue(ctx, c.Queue(sharedStream, q.name), start); err != nil {
		return fmt.Errorf("queue: %w", err)
	}
	cache := c.Cache("quiet")
	if err := errors.Join(cache.Put(ctx, q.name, q.value, 0), q.verify(cache.Get(ctx, q.name))); err != nil {
		return fmt.Errorf("cache: %w", err)
	}
	return nil
}

func (q *quiet) useQueue(ctx context.Context, queue *client.Queue, start client.Start) error {
	if _, err := queue.Create(ctx, 0, start); err != nil {
		return err
	}
	jobs, err := queue.Poll(ctx, 0, client.PollOptions{Wait: quietTimeout})
	if len(jobs) == 0 {
		return errors.Join(errors.New("no job"), err)
	}
	return errors.Join(q.verify(jobs[0].Value, err), queue.Ack(ctx, jobs[0]))
}

// verify checks the result of a read.
func (q *quiet) verify(value []byte, err error) error {
	if err == nil && !bytes.Equal(value, q.value) {
		return errors.New("wrong value")
	}
	return err
}

var sharedStream = client.Stream{Name: sharedTopic}

// withLogin adds the address and the credentials of user to config.
func (n *target) withLogin(config client.Config, user string) client.Config {
	tenant, name := splitUser(user)
	token, _ := client.NewRenewingToken(client.Credentials{ // fails only if a field is missing
		URLs: []string{n.apiURL()}, Tenant: tenant, User: name, Secret: client.StaticToken(n.secrets[user]),
	})
	config.Addrs, config.CAFile, config.Tenant, config.Token = []string{n.ListenerAddr("native")}, n.caFile, tenant, token
	return config
}
