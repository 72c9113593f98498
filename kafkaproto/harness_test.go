package kafkaproto

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"go.uber.org/goleak"
	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/storetest"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
	objectstoretest "github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/internal/peer/peertest"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/tier"
)

// testAuthWait is the harnesses' AuthTimeout. It is longer than wantClosed waits. Otherwise that check would pass for
// every connection that has not authenticated.
const testAuthWait = 5 * time.Minute

// brokerHarness runs a server on a real broker and controller with an in-memory file system. It embeds a connected
// client.
type brokerHarness struct {
	*harness
	b    *broker.Broker
	meta *controller.Controller
	self int32
	*client
}

// createTopics creates topics directly on the broker.
func (h *brokerHarness) createTopics(partitions int32, streams ...string) {
	h.harness.t.Helper()
	for _, s := range streams {
		namespace, stream, err := splitTopicName(s)
		if err != nil {
			h.harness.t.Fatal(err)
		}
		res := h.b.Admin().CreateTopics(h.harness.t.Context(), &Caller{Tenant: "default"},
			[]broker.NewTopic{
				{Namespace: namespace, Stream: stream, Partitions: partitions, ReplicationFactor: 1},
			}, false)
		if res[0].Err != nil {
			h.harness.t.Fatal(res[0].Err)
		}
	}
}

func (h *brokerHarness) findTopic(name string) *metadata.Topic {
	namespace, stream, _ := splitTopicName(name)
	return h.b.Image().Topic("default", namespace, stream)
}

// appendRecords appends one batch with the given timestamps in milliseconds and checks that it is committed.
func (h *brokerHarness) appendRecords(
	topic string, partition int32, producer *recordbatch.Producer, timestamps ...int64,
) {
	h.harness.t.Helper()
	s, err := h.b.Shard(h.findTopic(topic), partition)
	if err != nil {
		h.harness.t.Fatal(err)
	}
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{LeaderEpoch: -1, Producer: producer})
	for i, ts := range timestamps {
		b.Append(ts, fmt.Appendf(nil, "k%d", i), []byte("value"))
	}
	batch, err := b.Build()
	if err != nil {
		h.harness.t.Fatal(err)
	}
	res, err := s.Append(broker.AppendInput{Records: batch})
	if err != nil {
		h.harness.t.Fatal(err)
	}
	if b := s.Bounds(); b.HighWatermark != res.Next {
		h.harness.t.Fatalf("high watermark %d after an append up to %d", b.HighWatermark, res.Next)
	}
}

// newPipeHarness returns a harness without a listener or client, which can run under synctest. Connect with pipe.
func newPipeHarness(t *testing.T, quotas broker.PublishQuotas, change func(*Options)) *brokerHarness {
	t.Helper()
	return startNode(t, openController(t), onlyNode, func(o *broker.Options) { o.Quotas = quotas }, change)
}

var onlyNode = metadata.RegisterNode{ID: "n", KafkaHost: "127.0.0.1", KafkaPort: 9092}

func openController(t *testing.T) *controller.Controller {
	t.Helper()
	meta, err := controller.Open(t.Context(), controller.Options{Store: storetest.OpenMemory})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := meta.Close(); err != nil {
			t.Errorf("close the controller: %v", err)
		}
	})
	return meta
}

// startNode registers a node and starts its broker and server, whose options configure and change modify.
func startNode(
	t *testing.T, meta *controller.Controller, node metadata.RegisterNode, configure func(*broker.Options),
	change func(*Options),
) *brokerHarness {
	t.Helper()
	res, err := meta.Propose(t.Context(), node)
	if err != nil || res.Err != nil {
		t.Fatal(err, res.Err)
	}
	fs := vfstest.NewMem()
	j, err := journal.Open(fs, "data/journal", journal.Options{})
	if err != nil {
		t.Fatal(err)
	}
	syncer := log.NewSyncer(log.SyncPeriodic, time.Second, 1)
	syncer.Start()
	brokerOpts := broker.Options{
		Metadata: meta, Self: res.Node.Broker, Dir: "data/shards", AutoCreateNamespaces: true, DefaultPartitions: 2,
		MaintenanceInterval: 24 * time.Hour,
		Shared:              &log.Shared{FS: fs, Journal: j, Syncer: syncer, Pool: buf.NewPool(1 << 20), Now: time.Now},
	}
	configure(&brokerOpts)
	b, err := broker.New(brokerOpts)
	if err != nil {
		t.Fatal(err)
	}
	if err := b.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	opts := Options{
		Broker: b, Pool: buf.NewPool(64 << 20), AutoCreate: true, Registerer: prometheus.NewRegistry(),
		Listener:    Listener{Anonymous: &Caller{Tenant: "default", Principal: "anonymous"}},
		AuthTimeout: testAuthWait,
	}
	if change != nil {
		change(&opts)
	}
	srv, err := New(opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
		defer cancel()
		if err := srv.Close(ctx); err != nil {
			t.Errorf("close: %v", err)
		}
		if err := b.Close(ctx); err != nil {
			t.Errorf("close: %v", err)
		}
		syncer.Close()
		if err := j.Close(); err != nil {
			t.Errorf("close the journal: %v", err)
		}
	})
	return &brokerHarness{harness: &harness{t: t, srv: srv}, b: b, meta: meta, self: int32(res.Node.Broker)}
}

// clusterHarness runs brokers that replicate to each other and share an object store. It needs synctest.
type clusterHarness struct {
	*brokerHarness // broker 1
	t              *testing.T
	nodes          map[ids.BrokerID]*brokerHarness // each has a connected client
	store          *objectstoretest.Memory
}

// validLease is a broker.Lease that never expires.
type validLease struct{}

func (validLease) Valid() bool              { return true }
func (validLease) Remaining() time.Duration { return time.Minute }

// newClusterHarness starts one broker for each zone. Their IDs count from 1.
func newClusterHarness(t *testing.T, zones ...string) *clusterHarness {
	t.Helper()
	h := &clusterHarness{t: t, nodes: map[ids.BrokerID]*brokerHarness{}, store: objectstoretest.NewMemory()}
	meta, peers := openController(t), peertest.NewNetwork(t)
	for i, zone := range zones {
		id := ids.NodeID(fmt.Sprint("n", i+1))
		node := metadata.RegisterNode{
			ID: id, KafkaHost: string(id), KafkaPort: 9092, Rack: zone, PeerAddr: peertest.Addr(id),
			MaxMetadataVersion: metadata.MetadataLatest,
		}
		if zone == zoneWithoutListener {
			node.KafkaHost, node.KafkaPort = "", 0
		}
		n := startNode(t, meta, node, func(o *broker.Options) {
			o.MaintenanceInterval, o.HoldTime, o.MaxHeld = time.Second, time.Second, 8
			o.Tier = tier.Config{Store: h.store, CacheDir: "data/cache", CacheBytes: 1 << 30}
			o.Cluster = &broker.ClusterOptions{
				Peers: peers.Start(id), Lease: validLease{}, LeaseDuration: time.Minute, Cores: 1,
				DiskStalled: func() bool { return false }, OnHung: func(bool) {}, OnSuspects: func([]ids.BrokerID) {},
				Sync:           func(context.Context) error { return nil },
				ConfirmCleanup: func(context.Context, time.Time) error { return nil },
			}
		}, nil)
		n.client = n.pipe()
		h.nodes[ids.BrokerID(n.self)] = n
	}
	h.brokerHarness = h.nodes[1]
	time.Sleep(time.Second) // the nodes connect and check the store
	return h
}

// zoneWithoutListener is the zone of a node that has no Kafka listener.
const zoneWithoutListener = "no-listener"

// createAssigned creates topic "a" with the given replicas for each partition, leader first.
func (h *clusterHarness) createAssigned(configs map[string]string, replicas ...[]ids.BrokerID) {
	h.t.Helper()
	topics := []broker.NewTopic{{Namespace: "default", Stream: "a", Assignment: replicas, Configs: configs}}
	if res := h.b.Admin().CreateTopics(h.t.Context(), &Caller{Tenant: "default"}, topics, false); res[0].Err != nil {
		h.t.Fatal(res[0].Err)
	}
	time.Sleep(time.Second) // the followers come into sync
}

// leaderOf returns a partition of topic "a", which the node must lead.
func (h *brokerHarness) leaderOf(partition int32) *broker.Shard {
	h.harness.t.Helper()
	s, err := h.b.Shard(h.findTopic("a"), partition)
	if err != nil {
		h.harness.t.Fatal(err)
	}
	return s
}

// hookedBackend lets a test act in the middle of a request to a real broker.
type hookedBackend struct {
	brokerAdapter
	wrapShard func(sh shard, partition int32) shard // if not nil, replaces the shards of this leader
	afterRead func()                                // if not nil, runs when records are charged to a client quota
}

func (b hookedBackend) Shard(t *metadata.Topic, partition int32) (shard, error) {
	sh, err := b.brokerAdapter.Shard(t, partition)
	if err == nil && b.wrapShard != nil {
		sh = b.wrapShard(sh, partition)
	}
	return sh, err
}

func (b hookedBackend) ChargeClientQuota(c *Caller, client string, rate metadata.QuotaRate, bytes int) time.Duration {
	if bytes > 0 && b.afterRead != nil {
		b.afterRead()
	}
	return b.brokerAdapter.ChargeClientQuota(c, client, rate, bytes)
}

// pipe opens an in-memory connection.
func (h *harness) pipe() *client {
	near, far := net.Pipe()
	h.srv.admit(far, &h.srv.opts.Listener)
	return &client{t: h.t, nc: near}
}

// pipeFrom is like pipe for a client with the given IP address.
func (h *harness) pipeFrom(ip string) *client {
	near, far := net.Pipe()
	h.srv.admit(remoteIPConn{far, ip}, &h.srv.opts.Listener)
	return &client{t: h.t, nc: near}
}

// onlyCaller returns the identity of the server's only connection.
func (h *harness) onlyCaller() *Caller {
	h.t.Helper()
	h.srv.mu.Lock()
	defer h.srv.mu.Unlock()
	all := slices.Collect(h.srv.conns.All())
	if len(all) != 1 {
		h.t.Fatalf("%d connections, want 1", len(all))
	}
	return all[0].currentCaller()
}

func newBrokerHarness(t *testing.T, change func(*Options)) *brokerHarness {
	t.Helper()
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	h := newPipeHarness(t, broker.PublishQuotas{}, change)
	h.listen(&serving)
	h.client = h.dial()
	return h
}

// userHarness is a brokerHarness whose clients are users, to which the stored access rules apply. Every user has the
// PLAIN password "secret". The harness runs under memnet.Test.
type userHarness struct {
	*brokerHarness
	t     *testing.T
	audit *auditTrail
}

// The objects of rules about the whole default tenant. Append them to an action.
const (
	onTenant  = " tenant:default"
	onCluster = " kafka-cluster:default/kafka-cluster"
)

// newUserHarness returns a harness whose user "admin" manages the default tenant and its access rules.
func newUserHarness(t *testing.T, change func(*Options)) *userHarness {
	t.Helper()
	h := &userHarness{t: t}
	h.brokerHarness = newBrokerHarness(t, func(o *Options) {
		o.Access, h.audit = access.New(localMetadata{o.Broker}, time.Now), recordAudit(o)
		o.Anonymous, o.Verifier = nil, anyUserVerifier{o.Access}
		if change != nil {
			change(o)
		}
	})
	h.grant("admin", "tenant.manage"+onTenant, "rbac.view"+onTenant, "rbac.policy.manage"+onTenant)
	return h
}

// localMetadata is the access.Metadata of a standalone broker.
type localMetadata struct{ *broker.Broker }

func (localMetadata) Sync(context.Context) error { return nil }

// anyUserVerifier accepts the password "secret" for every user of the default tenant, without the cost of hashing it.
type anyUserVerifier struct{ users *access.Authority }

func (v anyUserVerifier) VerifyPlain(_ context.Context, _ netip.Addr, user, password string) (Identity, error) {
	if password != "secret" {
		return Identity{}, access.ErrBadCredentials
	}
	source, err := v.users.Identify("default", metadata.UserPrefix+user, auth.Origin{})
	return Identity{Source: source}, err
}

// realVerifiers returns the verifiers that a node would use with the options of a userHarness.
func realVerifiers(o *Options) Verifiers {
	return Verifiers{&access.Authenticator{Image: o.Broker.Image, Users: o.Access, DefaultTenant: "default"}}
}

// propose changes the metadata. It does not call Server.Apply.
func (h *brokerHarness) propose(cmd metadata.Command) {
	t := h.harness.t
	t.Helper()
	if res, err := h.meta.Propose(t.Context(), cmd); err != nil || res.Err != nil {
		t.Fatal(err, res.Err)
	}
}

// grant stores a user's rules, each of which has the form "ACTION OBJECT".
func (h *userHarness) grant(user string, rules ...string) {
	h.t.Helper()
	for _, rule := range rules {
		i := strings.LastIndex(rule, " ")
		h.propose(metadata.PutPolicy{Policy: metadata.Policy{
			Tenant: "default", Subject: metadata.UserPrefix + user, Action: rule[:i], Object: rule[i+1:],
		}})
	}
}

// revoke ends a user's sessions. It does not call Server.Apply.
func (h *userHarness) revoke(user string) {
	h.t.Helper()
	h.propose(metadata.RevokePrincipal{Revocation: metadata.Revocation{
		Tenant: "default", Principal: metadata.UserPrefix + user, At: time.Now().Unix(),
	}})
}

// connectAs grants the rules to a user and returns a connection that has authenticated as that user.
func (h *userHarness) connectAs(user string, rules ...string) *client {
	h.t.Helper()
	h.grant(user, rules...)
	c := h.dial()
	c.authenticateAs(user)
	return c
}

// auditTrail holds the entries of a server's audit log.
type auditTrail struct{ logs *observer.ObservedLogs }

// recordAudit enables the audit log in o.
func recordAudit(o *Options) *auditTrail {
	core, logs := observer.New(zap.InfoLevel)
	o.Audit = audit.New(zap.New(core), nil, time.Now)
	return &auditTrail{logs}
}

// want checks the entries since the previous call. An entry has the form "MESSAGE: PRINCIPAL", followed by the request
// and the object of a change or denial.
func (a *auditTrail) want(t *testing.T, want ...string) {
	t.Helper()
	var got []string
	for _, entry := range a.logs.TakeAll() {
		text, fields := entry.Message+":", entry.ContextMap()
		for _, key := range []string{"principal", "operation", "action", "object"} {
			if value, _ := fields[key].(string); value != "" {
				text += " " + value
			}
		}
		got = append(got, text)
	}
	if !slices.Equal(got, want) {
		t.Errorf("audit log has %q, want %q", got, want)
	}
}

// permissionSet grants the permissions listed as "action namespace/stream", or "action /group".
type permissionSet map[string]bool

func (r permissionSet) Allowed(a broker.Action, namespace, stream string) bool {
	var list []auth.Permission
	for entry := range r {
		action, object, _ := strings.Cut(entry, " ")
		p := auth.Permission{Object: auth.Object{Tenant: "t"}}
		p.Action, _ = auth.ParseAction(action)
		switch ns, name, _ := strings.Cut(object, "/"); {
		case p.Action == auth.TenantManage:
		case p.Action == auth.NamespaceManage:
			p.Object.Kind, p.Object.Namespace = auth.NamespaceObject, ns
		case ns == "":
			p.Object.Kind, p.Object.Leaf = auth.KafkaGroupObject, name
		default:
			p.Object.Kind, p.Object.Namespace, p.Object.Name = auth.StreamObject, ns, name
		}
		list = append(list, p)
	}
	return broker.KafkaCallerOf(&auth.Identity{Tenant: "t", Grants: auth.NewGrants("t", list)}).Allowed(a, namespace, stream)
}

// withPermissions gives anonymous clients exactly the listed permissions in the default tenant.
func withPermissions(list ...string) func(*Options) {
	r := permissionSet{}
	for _, s := range list {
		r[s] = true
	}
	return func(o *Options) { o.Anonymous = &Caller{Tenant: "default", Permissions: r} }
}

// harness runs a server on a fakeBackend.
type harness struct {
	t       testing.TB
	backend *fakeBackend
	srv     *Server
	addr    string
}

// listen serves on a free port. Wait for serving only after the server has been closed.
func (h *harness) listen(serving *sync.WaitGroup) {
	h.t.Helper()
	ln, err := network.BinderOr(memnet.Context(h.t), &net.ListenConfig{}).Listen(h.t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		h.t.Fatal(err)
	}
	serving.Go(func() {
		if err := h.srv.Serve(ln); !errors.Is(err, ErrServerClosed) {
			h.t.Errorf("serve: %v", err)
		}
	})
	h.addr = ln.Addr().String()
}

func (h *harness) dial() *client {
	h.t.Helper()
	nc, err := network.DialerOr(memnet.Context(h.t), &net.Dialer{}).DialContext(h.t.Context(), "tcp", h.addr)
	if err != nil {
		h.t.Fatal(err)
	}
	h.t.Cleanup(func() { nc.Close() })
	return &client{t: h.t, nc: nc}
}

// newHarness starts a server on a free port. change, if not nil, modifies its options. By default clients are
// anonymous members of testTenant.
func newHarness(t testing.TB, change func(*Options)) *harness {
	t.Helper()
	var serving sync.WaitGroup
	t.Cleanup(serving.Wait)
	h := newFakePipeHarness(t, change)
	h.listen(&serving)
	return h
}

// newFakePipeHarness is like newHarness but has no listener, so it can run under synctest. Connect with pipe.
func newFakePipeHarness(t testing.TB, change func(*Options)) *harness {
	t.Helper()
	opts := Options{
		Pool: buf.NewPool(64 << 20), AutoCreate: true, Registerer: prometheus.NewRegistry(), AuthTimeout: testAuthWait,
	}
	if change != nil {
		change(&opts)
	}
	if opts.Verifier == nil && opts.Anonymous == nil {
		opts.Anonymous = &Caller{Tenant: testTenant, Principal: "anonymous"}
	}
	node := newFakeBackend()
	srv, err := newServer(opts, node)
	if err != nil {
		t.Fatal(err)
	}
	h := &harness{t: t, backend: node, srv: srv}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if err := srv.Close(ctx); err != nil {
			t.Errorf("close: %v", err)
		}
		if used := srv.requestMemory.Used(); used != 0 {
			t.Errorf("leaked %d bytes of request memory", used)
		}
		if n := srv.metrics.inFlight.Load(); n != 0 {
			t.Errorf("%d requests are still in flight", n)
		}
		if used := srv.responseMemory.Used(); used != 0 {
			t.Errorf("leaked %d bytes of response memory", used)
		}
		for id, s := range node.shards {
			if n := s.unreleased.Load(); n != 0 {
				t.Errorf("leaked %d chunks of partition %d", n, id.Partition)
			}
		}
	})
	return h
}

// runFake runs test under synctest, against a fake backend that leads topic "a" with the given number of partitions.
func runFake(
	t *testing.T, partitions int, change func(*Options), test func(*testing.T, *harness, *client, []*fakeShard),
) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		h := newFakePipeHarness(t, change)
		topic := h.backend.addTopic("default", "a", partitions)
		var shards []*fakeShard
		for i := range int32(partitions) {
			shards = append(shards, h.backend.shard(topic, i))
		}
		test(t, h, h.pipe(), shards)
	})
}

// fillRequestMemory leaves only enough memory to read small requests, until release is called.
func (h *harness) fillRequestMemory() (release func()) {
	h.t.Helper()
	var held budget.Reservation
	if err := h.srv.requestMemory.Acquire(h.t.Context(), &held, h.srv.opts.memoryBytes/2-8<<10); err != nil {
		h.t.Fatal(err)
	}
	return func() { h.srv.requestMemory.Release(&held) }
}

// wantMetrics checks the values of counters, and the number of observations of histograms. A key is the name of a
// metric, followed by its label values in the order of the label names.
func (h *harness) wantMetrics(want map[string]float64) {
	h.t.Helper()
	families, err := h.srv.opts.Registerer.(prometheus.Gatherer).Gather()
	if err != nil {
		h.t.Fatal(err)
	}
	got := map[string]float64{}
	for _, family := range families {
		for _, m := range family.GetMetric() {
			key := family.GetName()
			for _, label := range m.GetLabel() {
				key += " " + label.GetValue()
			}
			got[key] = m.GetCounter().GetValue() + float64(m.GetHistogram().GetSampleCount())
		}
	}
	for key, value := range want {
		if got[key] != value {
			h.t.Errorf("%s is %v, want %v", key, got[key], value)
		}
	}
}

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func counterValue(t *testing.T, c prometheus.Counter) float64 {
	t.Helper()
	var m dto.Metric
	if err := c.Write(&m); err != nil {
		t.Fatal(err)
	}
	return m.Counter.GetValue()
}
