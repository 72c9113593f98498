package exhaustion

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/raw"
)

// resource is something that a client can make a node hold. See docs/design/flow-control.md.
type resource struct {
	name   string
	grants []string // the least permissions that reach it
	// account is the component that reports the rejection. It is empty if clients wait or lose state instead.
	account string
	// take returns when the user has all that it can get.
	take func(*noisy)
	// check, if set, tests what the work of the quiet users does not. name is the name of their latest group.
	check func(n *target, name string)
}

const (
	mayPublish   = "stream.publish:" + sharedTopic
	maySubscribe = "stream.subscribe:" + sharedTopic
	mayJoin      = "kafka.read:group/noisy-*"
	mayTransact  = "kafka.write:txn/noisy-*"
	mayPoll      = "group.consume:default/" + sharedTopic + "/*"
)

var resources = []resource{
	{"unauthenticated_connections", nil, "", (*noisy).openSilentConnections, nil},
	{"kafka_connections", []string{maySubscribe}, "kafka_connections", (*noisy).openKafkaConnections, nil},
	{"native_connections", []string{maySubscribe}, "native_connections", (*noisy).openNativeConnections, nil},
	{"subscriptions", []string{maySubscribe}, "native_connections", (*noisy).subscribe, nil},
	{"subscriber_queues", []string{maySubscribe}, "", (*noisy).stallSubscribers, nil},
	{"request_memory", nil, "", (*noisy).sendSlowly, nil},
	{"parked_fetches", []string{maySubscribe}, "", (*noisy).parkFetches, (*target).checkLongPolls},
	{"unread_responses", []string{maySubscribe}, "", (*noisy).ignoreResponses, nil},
	{"fetch_sessions", []string{maySubscribe}, "", (*noisy).openFetchSessions, (*target).checkFetchSessions},
	{"publish_queue", []string{mayPublish}, "", (*noisy).publishConstantly, nil},
	{"producers", []string{mayPublish}, "producers", (*noisy).addProducers, nil},
	{"group_members", []string{mayJoin}, "group_members", (*noisy).joinGroups, nil},
	{"groups", []string{mayJoin, maySubscribe}, "committed_offsets", (*noisy).createGroups, nil},
	{"offsets", []string{mayJoin, maySubscribe}, "committed_offsets", (*noisy).commitOffsets, nil},
	{
		"groups_in_transactions",
		[]string{mayJoin, maySubscribe, mayTransact},
		"committed_offsets", (*noisy).createGroupsInTransactions, nil,
	},
	{
		"pending_offsets",
		[]string{mayJoin, maySubscribe, mayTransact},
		"committed_offsets", (*noisy).leaveOffsetsPending, nil,
	},
	{"transactional_ids", []string{mayTransact}, "committed_offsets", (*noisy).initTransactionalIDs, nil},
	{"queue_groups", []string{mayPoll}, "queues", (*noisy).createQueueGroups, nil},
	{"queue_claims", []string{mayPoll}, "queues", (*noisy).claimJobs, nil},
	{"cache_keys", []string{"cache.manage,cache.write:default/*"}, "durable_caches", (*noisy).putKeys, nil},
	{"evictable_memory", []string{"cache.write:noisy-memory"}, "", (*noisy).putValues, nil},
	{"partitions", []string{"kafka.create:topic/noisy-*"}, "metadata", (*noisy).createTopics, nil},
	{"acls", []string{"kafka.alter:cluster"}, "metadata", (*noisy).createACLs, nil},
	{"users", []string{"kafka.alter:cluster"}, "metadata", (*noisy).createUsers, nil},
	{"client_quotas", []string{"kafka.alter_configs:cluster"}, "metadata", (*noisy).setQuotas, nil},
	{"group_configs", []string{"kafka.alter_configs:group/noisy-*"}, "metadata", (*noisy).setGroupConfigs, nil},
	{"console_sessions", []string{maySubscribe}, "", (*noisy).signInRepeatedly, nil},
	{"metric_series", []string{mayJoin, maySubscribe}, "", (*noisy).addLagSeries, (*target).checkLagSeries},
	{"cpu_passwords", nil, "", (*noisy).guessPasswords, nil},
	{"cpu_patterns", []string{mayTransact}, "", (*noisy).matchPatterns, nil},
	{"cpu_decompression", []string{mayPublish}, "", (*noisy).sendCompressedBatches, nil},
}

// noisy is the user that takes a resource.
type noisy struct {
	*target
	ctx      context.Context //nolint:containedctx // done when the user releases its connections and stops its load
	wg       sync.WaitGroup  // the goroutines that end with ctx
	prefix   string
	names    atomic.Int64
	accepted atomic.Int64
}

// newName returns an unused name that is padded to the given length.
func (u *noisy) newName(length int) string {
	name := fmt.Sprint(u.prefix, u.names.Add(1), "-")
	return name + strings.Repeat("x", max(length-len(name), 0))
}

// hold closes c when the user stops.
func (u *noisy) hold(c io.Closer) {
	u.wg.Add(1)
	context.AfterFunc(u.ctx, func() {
		defer u.wg.Done()
		_ = c.Close()
	})
}

// repeat calls f on several goroutines until the user stops.
func (u *noisy) repeat(goroutines int, f func()) {
	for range goroutines {
		u.wg.Go(func() {
			for u.ctx.Err() == nil {
				f()
			}
		})
	}
}

// await waits for a condition.
func (u *noisy) await(description string, done func() bool) {
	u.t.Helper()
	for start := time.Now(); !done(); u.must(harness.Sleep(u.ctx, 50*time.Millisecond)) {
		if time.Since(start) > timeout {
			u.t.Fatalf("timed out waiting until %s", description)
		}
	}
}

// mostOfAShare is a little less than the 77% of a component that one user can get.
const mostOfAShare = 0.6

// awaitShare waits until a component holds at least the given part of its limit.
func (u *noisy) awaitShare(component string, part float64) {
	u.t.Helper()
	u.await(component+" is full", func() bool { return u.usedPart(component) >= part })
}

// usedPart returns the largest part of its limit that a component holds on any node.
func (u *noisy) usedPart(component string) (part float64) {
	u.t.Helper()
	pattern := regexp.MustCompile(`felix_memory_(?:limit|used)_bytes\{component="` + component + `".*\} (.*)`)
	for found := range slices.Chunk(pattern.FindAllStringSubmatch(u.metrics(), -1), 2) {
		limit, limitErr := strconv.ParseFloat(found[0][1], 64)
		used, err := strconv.ParseFloat(found[1][1], 64)
		u.must(errors.Join(limitErr, err))
		part = max(part, used/limit)
	}
	return part
}

// fill calls grow on several goroutines until it fails with rejection many times in a row, so that every node of a
// cluster has had its turn. Any other error fails the test.
func (u *noisy) fill(goroutines int, rejection error, grow func() error) {
	u.t.Helper()
	const enough = 16
	var rejected atomic.Int64
	start := time.Now()
	u.must(concurrently(make([]int, goroutines), func(int) error {
		for rejected.Load() < enough {
			switch err := grow(); {
			case errors.Is(err, rejection):
				rejected.Add(1)
			case time.Since(start) > 2*timeout:
				return errors.Join(fmt.Errorf("no rejection after %d successes", u.accepted.Load()), err)
			case err != nil:
				return fmt.Errorf("after %d successes: %w, want %w", u.accepted.Load(), err, rejection)
			default:
				rejected.Store(0)
				u.accepted.Add(1)
			}
		}
		return nil
	}))
}

// errorsOf returns the errors of all ErrorCode fields in a response. It includes nil for each success.
func errorsOf(res any) (errs []error) {
	switch v := reflect.Indirect(reflect.ValueOf(res)); v.Kind() {
	case reflect.Struct:
		for f, value := range v.Fields() {
			if f.Name == "ErrorCode" {
				errs = append(errs, kerr.ErrorForCode(int16(value.Int())))
			} else if f.Type.Kind() == reflect.Slice && f.Type.Elem().Kind() == reflect.Struct {
				errs = append(errs, errorsOf(value.Interface())...)
			}
		}
	case reflect.Slice:
		for i := range v.Len() {
			errs = append(errs, errorsOf(v.Index(i).Interface())...)
		}
	default:
	}
	return errs
}

// router sends requests to the node that can handle them. Unlike a client library, it never retries a rejection.
type router struct {
	*noisy
	user  string
	conns map[member]*raw.Conn
	next  int
	last  kmsg.Response
}

func (u *noisy) newRouter(user string) *router {
	return &router{noisy: u, user: user, conns: map[member]*raw.Conn{}}
}

// send sends req to one node. It reconnects once, because the server closes a connection after many rejected batches.
func (r *router) send(node member, req kmsg.Request) (res kmsg.Response, err error) {
	if c := r.conns[node]; c != nil {
		if res, err = c.Do(req); !isClosed(err) {
			return res, err
		}
	}
	c, err := r.dialNode(node, r.user)
	if err != nil {
		return nil, err
	}
	r.hold(c)
	r.conns[node] = c
	return c.Do(req)
}

func isClosed(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

// dialHeld returns a connection to the first node that stays open until the user stops.
func (u *noisy) dialHeld() *raw.Conn {
	u.t.Helper()
	c := u.dial(noisyUser)
	u.hold(c)
	return c
}

// do returns the first error in the response. It tries the nodes in turn until one handles an entry of the request.
func (r *router) do(req kmsg.Request) (err error) {
	for start := time.Now(); time.Since(start) < timeout; time.Sleep(time.Millisecond) {
		r.next++
		if r.last, err = r.send(r.nodes[r.next%len(r.nodes)], req); err != nil {
			return err
		}
		errs := slices.DeleteFunc(errorsOf(r.last), func(err error) bool {
			isCommit := req.Key() == int16(kmsg.OffsetCommit) || req.Key() == int16(kmsg.TxnOffsetCommit)
			tooManyCommits := isCommit && errors.Is(err, kerr.CoordinatorNotAvailable)
			return tooManyCommits || slices.Contains([]error{
				kerr.NotCoordinator, kerr.CoordinatorLoadInProgress, kerr.ConcurrentTransactions, kerr.NotLeaderForPartition,
			}, err)
		})
		if len(errs) > 0 {
			return cmp.Or(errs...)
		}
	}
	return fmt.Errorf("no node handles %s: %w", kmsg.NameForKey(req.Key()), cmp.Or(errorsOf(r.last)...))
}

// fillKafka sends requests until they are rejected. It does so for each size in turn, so that smaller requests take
// what the larger ones have left.
func (u *noisy) fillKafka(rejection error, sizes []int, request func(size int) kmsg.Request) {
	u.t.Helper()
	routers := make(chan *router, 16)
	for range cap(routers) {
		routers <- u.newRouter(noisyUser)
	}
	for _, size := range sizes {
		u.fill(cap(routers), rejection, func() error {
			r := <-routers
			defer func() { routers <- r }()
			return r.do(request(size))
		})
	}
}

// flood keeps connections to the first node open, and replaces those that the server closes. Each sends first, and then
// more at intervals.
func (u *noisy) flood(connections int, first, more []byte, readResponses bool) {
	u.repeat(connections, func() {
		const interval = 200 * time.Millisecond
		defer func() { _ = harness.Sleep(u.ctx, interval) }()
		c, err := u.dialNode(u, noisyUser)
		if err != nil {
			return
		}
		defer context.AfterFunc(u.ctx, func() { _ = c.Close() })()
		defer func() { _ = c.Close() }()
		u.accepted.Add(1)
		if readResponses && c.SetReadDeadline(time.Time{}) == nil {
			u.wg.Go(func() { _, _ = io.Copy(io.Discard, c) })
		}
		for b := first; c.SendBytes(b) == nil && harness.Sleep(u.ctx, interval) == nil; {
			b = more
		}
	})
	u.await("all connections are open", func() bool { return u.accepted.Load() >= int64(connections) })
}

// saturate sends a request on many connections to the first node, as fast as it responds.
func (u *noisy) saturate(req kmsg.Request) {
	const connections = 32
	frame := frameOf(req)
	for range connections {
		c := u.dialHeld()
		u.wg.Go(func() {
			for c.SendBytes(frame) == nil {
				if _, err := c.ReadFrame(); err == nil {
					u.accepted.Add(1)
				}
			}
		})
	}
	u.await("the node responds", func() bool { return u.accepted.Load() > 0 })
}

func frameOf(req kmsg.Request) []byte {
	frame, _ := raw.NewConn(nil).Encode(req)
	return frame
}

// openUntilClosed opens connections until the server closes one.
func (u *noisy) openUntilClosed(dial func() (net.Conn, error)) {
	u.t.Helper()
	var closed atomic.Bool
	u.fill(4, net.ErrClosed, func() error {
		c, err := dial()
		if err == nil {
			u.hold(c)
			err = c.SetDeadline(time.Time{})
			u.wg.Go(func() {
				_, _ = c.Read(make([]byte, 1))
				closed.Store(true)
			})
		}
		if closed.Load() || isClosed(err) {
			return net.ErrClosed
		}
		return err
	})
}

func (u *noisy) openSilentConnections() {
	for _, listener := range []string{"api", "native", "kafka"} {
		u.openUntilClosed(func() (net.Conn, error) { return otherHost.DialContext(u.ctx, "tcp", u.ListenerAddr(listener)) })
	}
}

// otherHost connects from its own address, which is all that distinguishes clients before they have authenticated.
var otherHost = &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2)}}

func (u *noisy) openKafkaConnections() {
	// A token is much cheaper to verify than a password.
	token, err := u.withLogin(client.Config{}, noisyUser).Token.Token(u.ctx)
	u.must(err)
	u.openUntilClosed(func() (net.Conn, error) { return dialPlain(u.Addr(), noisyTenant, token) })
}

var errLimitExceeded = &client.Error{Code: client.CodeLimitExceeded}

func (u *noisy) connect(config client.Config) *client.Client {
	u.t.Helper()
	c, err := client.Connect(u.ctx, u.withLogin(config, noisyUser))
	u.must(err)
	u.hold(c)
	return c
}

func (u *noisy) openNativeConnections() {
	config := u.withLogin(client.Config{}, noisyUser)
	u.fill(4, errLimitExceeded, func() error {
		c, err := client.Connect(u.ctx, config)
		if err == nil {
			u.hold(c)
		}
		return err
	})
}

func (u *noisy) subscribe() {
	c := u.connect(client.Config{})
	u.fill(4, errLimitExceeded, func() error {
		// If all received the quiet user's records, reading them would starve the other clients in this process.
		shard := uint32(u.names.Add(1) % sharedPartitions)
		_, err := c.Subscribe(u.ctx, sharedStream, client.SubscribeOptions{Shards: []uint32{shard}})
		return err
	})
}

// stallSubscribers subscribes to a busy stream and reads nothing.
func (u *noisy) stallSubscribers() {
	_, err := u.connect(client.Config{}).Subscribe(u.ctx, sharedStream, client.SubscribeOptions{})
	u.must(err)
	batch := batchOfSize(900_000)
	batch.Codec = raw.Zstd
	// Stop at the limit. Further records would make the queues overflow, which empties them.
	r := u.newRouter(noisyTenant + "/admin")
	u.await("subscriber_queues is full", func() bool {
		for range 4 * len(u.nodes) {
			p := int32(u.accepted.Add(1) % sharedPartitions)
			u.must(r.do(produceRequest(p, p+1, batch)))
		}
		return u.usedPart("subscriber_queues") >= 0.8
	})
}

func batchOfSize(n int) *raw.Batch {
	return raw.NewBatch(time.Now().UnixMilli(), raw.Record{Value: make([]byte, n)})
}

// produceRequest writes batch to the partitions of the shared topic in [first, end).
func produceRequest(first, end int32, batch *raw.Batch) kmsg.Request {
	t, records := kmsg.ProduceRequestTopic{Topic: sharedTopic}, batch.Encode()
	for p := first; p < end; p++ {
		t.Partitions = append(t.Partitions, kmsg.ProduceRequestTopicPartition{Partition: p, Records: records})
	}
	return &kmsg.ProduceRequest{Version: 8, Acks: 1, TimeoutMillis: 10_000, Topics: []kmsg.ProduceRequestTopic{t}}
}

// preload lets the tenant's administrator write batch to every partition.
func (u *noisy) preload(batch *raw.Batch) {
	u.t.Helper()
	r := u.newRouter(noisyTenant + "/admin")
	for p := range int32(sharedPartitions) {
		u.must(r.do(produceRequest(p, p+1, batch)))
	}
}

// sendSlowly starts large requests and never completes them.
func (u *noisy) sendSlowly() {
	frame := frameOf(&kmsg.SyncGroupRequest{GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{
		{MemberAssignment: make([]byte, maxRequestBytes-1<<10)},
	}})
	u.flood(32, frame[:2<<20], make([]byte, 64<<10), false)
	u.awaitShare("kafka_requests", 0.5) // a pool lets one user hold 9/16
}

// fetchRequest reads partitions from offset 0, without a session.
func fetchRequest(partitions ...int32) *kmsg.FetchRequest {
	t := kmsg.FetchRequestTopic{Topic: sharedTopic}
	for _, p := range partitions {
		t.Partitions = append(t.Partitions, kmsg.FetchRequestTopicPartition{Partition: p, PartitionMaxBytes: 1 << 20})
	}
	return &kmsg.FetchRequest{
		Version: 7, ReplicaID: -1, SessionEpoch: -1, MinBytes: 1, MaxBytes: 50 << 20, Topics: []kmsg.FetchRequestTopic{t},
	}
}

// sparePartitions returns the partitions that the first node leads and that the quiet user does not write to.
func (n *target) sparePartitions(c *raw.Conn) (spare []int32) {
	n.t.Helper()
	res, err := c.Do(&kmsg.MetadataRequest{Version: 8, Topics: []kmsg.MetadataRequestTopic{{Topic: new(sharedTopic)}}})
	n.must(err)
	m := res.(*kmsg.MetadataResponse)
	for _, p := range m.Topics[0].Partitions[quietPartitions:] {
		if slices.ContainsFunc(m.Brokers, func(b kmsg.MetadataResponseBroker) bool {
			return b.NodeID == p.Leader && strings.HasSuffix(n.Addr(), fmt.Sprint(":", b.Port))
		}) {
			spare = append(spare, p.Partition)
		}
	}
	if len(spare) == 0 {
		n.t.Fatal("the first node leads no partition")
	}
	return spare
}

func (u *noisy) sparePartitions() []int32 { return u.target.sparePartitions(u.dialHeld()) }

func (u *noisy) parkFetches() {
	req := fetchRequest(u.sparePartitions()...)
	req.MaxWaitMillis = 600_000
	u.flood(100, bytes.Repeat(frameOf(req), 64), frameOf(req), true)
	u.awaitShare("delayed_requests", mostOfAShare)
}

// checkLongPolls checks that the server still waits for records. A consumer would otherwise poll in a busy loop.
func (n *target) checkLongPolls(string) {
	const wait = 200 * time.Millisecond
	for _, user := range quietUsers {
		c := n.dial(user)
		req, start := fetchRequest(n.sparePartitions(c)...), time.Now()
		req.MaxWaitMillis = int32(wait.Milliseconds())
		_, err := c.Do(req)
		if n.must(errors.Join(err, c.Close())); time.Since(start) < wait {
			n.t.Errorf("%s: a fetch did not wait for records", user)
		}
	}
}

func (u *noisy) ignoreResponses() {
	u.preload(batchOfSize(500_000))
	frame := frameOf(fetchRequest(u.sparePartitions()...))
	u.flood(100, bytes.Repeat(frame, 8), frame, false)
	u.awaitShare("kafka_responses", mostOfAShare)
}

var errNoSession = errors.New("no fetch session")

// openFetchSession opens a session for the given number of partitions, which need not exist.
func openFetchSession(c *raw.Conn, partitions int32) error {
	var all []int32
	for p := range partitions {
		all = append(all, p)
	}
	req := fetchRequest(all...)
	req.SessionEpoch, req.MaxBytes = 0, 1
	res, err := c.Do(req)
	if err == nil && res.(*kmsg.FetchResponse).SessionID == 0 {
		return errNoSession
	}
	return err
}

func (u *noisy) openFetchSessions() {
	c := u.dialHeld()
	for _, partitions := range []int32{2000, 1} {
		u.fill(1, errNoSession, func() error { return openFetchSession(c, partitions) })
	}
}

func (n *target) checkFetchSessions(string) {
	for _, user := range quietUsers {
		c := n.dial(user)
		if err := errors.Join(openFetchSession(c, sharedPartitions), c.Close()); err != nil {
			n.t.Errorf("%s: %v", user, err)
		}
	}
}

// publishConstantly keeps many publishes in flight to a shard that the quiet user also writes to.
func (u *noisy) publishConstantly() {
	values := slices.Repeat([][]byte{make([]byte, 10)}, 1000)
	for range 8 {
		p, err := u.connect(client.Config{}).NewPublisher(sharedStream, client.PublisherOptions{})
		u.must(err)
		u.repeat(64, func() {
			if _, err := p.PublishBatchTo(u.ctx, 0, nil, values...); err == nil {
				u.accepted.Add(1)
			}
		})
	}
	u.await("the node responds", func() bool { return u.accepted.Load() > 0 })
}

func (u *noisy) addProducers() {
	first := time.Now().UnixMicro() // far above the IDs that the server assigns
	u.fillKafka(kerr.KafkaStorageError, []int{sharedPartitions}, func(partitions int) kmsg.Request {
		return produceRequest(0, int32(partitions), batchOfSize(1).Idempotent(first+u.names.Add(1), 0, 0))
	})
}

func (u *noisy) joinGroups() {
	u.fillKafka(kerr.GroupMaxSizeReached, []int{256 << 10, 8 << 10, 0}, func(size int) kmsg.Request {
		return &kmsg.JoinGroupRequest{
			Version: 3, Group: u.newName(0), SessionTimeoutMillis: 600_000, RebalanceTimeoutMillis: 600_000,
			ProtocolType: "test", Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "p", Metadata: make([]byte, size)}},
		}
	})
}

// offsetShape describes the offsets that one request commits for the shared topic.
type offsetShape struct{ partitions, metadataBytes int }

func commitRequest(group string, s offsetShape) kmsg.Request {
	t := kmsg.OffsetCommitRequestTopic{Topic: sharedTopic}
	for p := range int32(s.partitions) {
		t.Partitions = append(t.Partitions,
			kmsg.OffsetCommitRequestTopicPartition{Partition: p, Metadata: new(strings.Repeat("m", s.metadataBytes))})
	}
	return &kmsg.OffsetCommitRequest{Version: 7, Group: group, Generation: -1, Topics: []kmsg.OffsetCommitRequestTopic{t}}
}

var nameLengths = []int{30_000, 1000, 0}

func (u *noisy) createGroups() {
	u.fillKafka(kerr.InvalidCommitOffsetSize, nameLengths, func(length int) kmsg.Request {
		return commitRequest(u.newName(length), offsetShape{partitions: 1})
	})
}

func (u *noisy) commitOffsets() {
	u.fillKafka(kerr.InvalidCommitOffsetSize, []int{sharedPartitions, 1}, func(partitions int) kmsg.Request {
		return commitRequest(u.newName(0), offsetShape{partitions, 4000})
	})
}

// addOffsetRequests returns the requests that add offsets to a transaction.
func addOffsetRequests(name string, id int64, epoch int16, group string, s offsetShape) []kmsg.Request {
	t := kmsg.TxnOffsetCommitRequestTopic{Topic: sharedTopic}
	for p := range int32(s.partitions) {
		t.Partitions = append(t.Partitions,
			kmsg.TxnOffsetCommitRequestTopicPartition{Partition: p, Metadata: new(strings.Repeat("m", s.metadataBytes))})
	}
	return []kmsg.Request{
		&kmsg.AddOffsetsToTxnRequest{Version: 3, TransactionalID: name, ProducerID: id, ProducerEpoch: epoch, Group: group},
		&kmsg.TxnOffsetCommitRequest{
			Version: 3, TransactionalID: name, ProducerID: id, ProducerEpoch: epoch, Group: group, Generation: -1,
			Topics: []kmsg.TxnOffsetCommitRequestTopic{t},
		},
	}
}

// topicNameVersions makes franz-go send a TxnOffsetCommit request in the version of addOffsetRequests.
func topicNameVersions() *kversion.Versions {
	v := kversion.Stable()
	v.SetMaxKeyVersion(int16(kmsg.TxnOffsetCommit), 3)
	return v
}

// fillInTransactions commits offsets for new groups with one transactional ID, until that is rejected.
func (u *noisy) fillInTransactions(commit bool, nameLengths []int, s offsetShape) {
	r, name := u.newRouter(noisyUser), "noisy-transaction"
	u.must(r.do(&kmsg.InitProducerIDRequest{TransactionalID: &name, TransactionTimeoutMillis: 600_000}))
	p := r.last.(*kmsg.InitProducerIDResponse)
	for _, length := range nameLengths {
		u.fill(1, kerr.InvalidCommitOffsetSize, func() error {
			requests := addOffsetRequests(name, p.ProducerID, p.ProducerEpoch, u.newName(length), s)
			if commit {
				requests = append(requests, &kmsg.EndTxnRequest{
					Version: 3, TransactionalID: name, ProducerID: p.ProducerID, ProducerEpoch: p.ProducerEpoch, Commit: true,
				})
			}
			for _, req := range requests {
				switch err := r.do(req); {
				case req.Key() == int16(kmsg.AddOffsetsToTxn) && errors.Is(err, kerr.CoordinatorNotAvailable):
					// The transaction's list of groups is charged to the same account, and this is its rejection.
					return kerr.InvalidCommitOffsetSize
				case err != nil:
					return fmt.Errorf("%s: %w", kmsg.NameForKey(req.Key()), err)
				}
			}
			return nil
		})
	}
}

func (u *noisy) createGroupsInTransactions() {
	u.fillInTransactions(true, nameLengths, offsetShape{partitions: 1})
}

func (u *noisy) leaveOffsetsPending() {
	u.fillInTransactions(false, []int{0}, offsetShape{sharedPartitions, 4000})
}

func (u *noisy) initRequest(length int) kmsg.Request {
	return &kmsg.InitProducerIDRequest{TransactionalID: new(u.newName(length)), TransactionTimeoutMillis: 60_000}
}

func (u *noisy) initTransactionalIDs() {
	u.fillKafka(kerr.CoordinatorNotAvailable, nameLengths, u.initRequest)
}

// createQueueGroups creates groups on the shard that the quiet user also needs.
func (u *noisy) createQueueGroups() {
	c := u.connect(client.Config{})
	u.fill(16, errLimitExceeded, func() error {
		_, err := c.Queue(sharedStream, u.newName(0)).Poll(u.ctx, 0, client.PollOptions{})
		return err
	})
}

func (u *noisy) claimJobs() {
	u.preload(raw.NewBatch(time.Now().UnixMilli(), make([]raw.Record, 1000)...))
	c := u.connect(client.Config{})
	u.fill(32, errLimitExceeded, func() error {
		queue := c.Queue(sharedStream, u.newName(0))
		shard := quietPartitions + uint32(u.names.Load())%(sharedPartitions-quietPartitions)
		_, err := queue.Poll(u.ctx, shard, client.PollOptions{MaxJobs: 1000, Visibility: time.Hour})
		return err
	})
}

// putKeys fills a cache of the user's own, because keys are charged to the cache's creator.
func (u *noisy) putKeys() {
	name := u.prefix + "cache"
	_, err := u.felixctlAs(noisyUser, "cache", "create", name)
	u.must(err)
	c := u.connect(client.Config{}).Cache(name)
	u.fill(32, errLimitExceeded, func() error { return c.Put(u.ctx, u.newName(1000), nil, 0) })
}

// putValues writes more than the whole budget to an in-memory cache.
func (u *noisy) putValues() {
	c, value := u.connect(client.Config{Transport: client.TransportTCP}).Cache("noisy-memory"), make([]byte, 500_000)
	u.must(concurrently(make([]int, 16), func(int) (err error) {
		for err == nil && u.accepted.Add(1)*int64(len(value)) < budgetBytes {
			err = c.Put(u.ctx, u.newName(0), value, 0)
		}
		return err
	}))
}

func (u *noisy) createTopics() {
	u.fillKafka(kerr.PolicyViolation, []int{1000, 30, 1}, func(partitions int) kmsg.Request {
		return &kmsg.CreateTopicsRequest{Version: 5, TimeoutMillis: 10_000, Topics: []kmsg.CreateTopicsRequestTopic{
			{Topic: u.newName(0), NumPartitions: int32(partitions), ReplicationFactor: -1},
		}}
	})
}

var entryCounts = []int{20, 1}

func (u *noisy) createACLs() {
	request := func(count int) kmsg.Request {
		req := &kmsg.CreateACLsRequest{Version: 2}
		for range count {
			req.Creations = append(req.Creations, kmsg.CreateACLsRequestCreation{
				ResourceType: kmsg.ACLResourceTypeTopic, ResourcePatternType: kmsg.ACLResourcePatternTypePrefixed,
				ResourceName: u.newName(800), Principal: "User:*", Host: "*",
				Operation: kmsg.ACLOperationRead, PermissionType: kmsg.ACLPermissionTypeAllow,
			})
		}
		return req
	}
	// The server rebuilds the tenant's rules after each change, so send few requests, one at a time.
	r := u.newRouter(noisyUser)
	for _, count := range []int{1000, 100, 10, 1} {
		u.fill(1, kerr.PolicyViolation, func() error { return r.do(request(count)) })
	}
}

func (u *noisy) createUsers() {
	u.fillKafka(kerr.PolicyViolation, entryCounts, func(count int) kmsg.Request {
		req := new(kmsg.AlterUserSCRAMCredentialsRequest)
		for range count {
			req.Upsertions = append(req.Upsertions, kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
				Name: u.newName(0), Mechanism: 1, Iterations: 4096, Salt: make([]byte, 16), SaltedPassword: make([]byte, 32),
			})
		}
		return req
	})
}

func (u *noisy) setQuotas() {
	u.fillKafka(kerr.PolicyViolation, entryCounts, func(count int) kmsg.Request {
		req := new(kmsg.AlterClientQuotasRequest)
		for range count {
			req.Entries = append(req.Entries, kmsg.AlterClientQuotasRequestEntry{
				Entity: []kmsg.AlterClientQuotasRequestEntryEntity{{Type: "client-id", Name: new(u.newName(1000))}},
				Ops:    []kmsg.AlterClientQuotasRequestEntryOp{{Key: "producer_byte_rate", Value: 1}},
			})
		}
		return req
	})
}

func (u *noisy) setGroupConfigs() {
	u.fillKafka(kerr.PolicyViolation, entryCounts, func(count int) kmsg.Request {
		req := new(kmsg.IncrementalAlterConfigsRequest)
		for range count {
			req.Resources = append(req.Resources, kmsg.IncrementalAlterConfigsRequestResource{
				ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: u.newName(800),
				Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
					{Name: "consumer.session.timeout.ms", Value: new("50000")},
				},
			})
		}
		return req
	})
}

// signInRepeatedly signs in until that ends a session, which must be one of the user's own.
func (u *noisy) signInRepeatedly() {
	others := []*http.Client{u.signIn("admin"), u.signIn(quietUsers[0]), u.signIn(quietUsers[1])}
	first, ended := u.signIn(noisyUser), errors.New("the first session has ended")
	u.fill(1, ended, func() error {
		if u.signIn(noisyUser); !strings.Contains(u.load(first, u.apiURL()+"/console/streams", ""), "Sign out") {
			return ended
		}
		return nil
	})
	for _, browser := range others {
		u.checkConsole(browser)
	}
}

// maxLagSeries is the default of kafka.group_lag_series_max.
const maxLagSeries = 1000

func (u *noisy) addLagSeries() {
	u.must(concurrently(make([]int, 16), func(int) (err error) {
		for r := u.newRouter(noisyUser); err == nil && u.accepted.Add(1) < int64(2*maxLagSeries*len(u.nodes)); {
			err = r.do(commitRequest(u.newName(0), offsetShape{partitions: 1}))
		}
		return err
	}))
}

func (n *target) checkLagSeries(group string) {
	metrics := n.metrics()
	if count := strings.Count(metrics, "\nfelix_kafka_group_lag{"); count > maxLagSeries*len(n.nodes) {
		n.t.Errorf("%d lag series", count)
	}
	for _, user := range quietUsers {
		tenant, _ := splitUser(user)
		if !regexp.MustCompile(`felix_kafka_group_lag\{group="` + group + `".*tenant="` + tenant + `"`).MatchString(metrics) {
			n.t.Errorf("%s: the group has no lag series", user)
		}
	}
}

// guessPasswords attacks the password of the quiet user, and continues after it has been throttled.
func (u *noisy) guessPasswords() {
	browser := &http.Client{Transport: &http.Transport{DialContext: otherHost.DialContext, DisableKeepAlives: true}}
	var throttled atomic.Bool
	u.repeat(64, func() {
		url := u.apiURL() + "/v1/tenants/" + noisyTenant + "/token/exchange"
		req, _ := http.NewRequestWithContext(u.ctx, http.MethodPost, url, http.NoBody) // the URL is valid
		req.SetBasicAuth("quiet", u.newName(0))
		if res, err := browser.Do(req); err == nil {
			throttled.CompareAndSwap(false, res.StatusCode == http.StatusTooManyRequests)
			_ = res.Body.Close()
		}
	})
	u.await("an attempt is rejected", throttled.Load)
}

// matchPatterns lists long transactional IDs with a regular expression that is expensive to match.
func (u *noisy) matchPatterns() {
	r := u.newRouter(noisyUser)
	for range 50 {
		u.must(r.do(u.initRequest(30_000)))
	}
	u.saturate(&kmsg.ListTransactionsRequest{
		Version: 2, DurationFilterMillis: -1, TransactionalIDPattern: new(".*(?:x?){100}(?:x*){100}y"),
	})
}

func (u *noisy) sendCompressedBatches() {
	batch := batchOfSize(15 << 20)
	batch.Codec = raw.Zstd
	p := u.sparePartitions()[0]
	u.saturate(produceRequest(p, p+1, batch))
}
