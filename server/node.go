package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/zap"
	"golang.org/x/net/netutil"
	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/admin/api"
	"github.com/felixlog/felix/admin/backup/archive"
	"github.com/felixlog/felix/admin/console"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/cache/service"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/liveness"
	"github.com/felixlog/felix/felixproto"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/groups/queue"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/diskreserve"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/kafkaproto"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
	"github.com/felixlog/felix/server/internal/devmode"
	"github.com/felixlog/felix/server/internal/recovery"
	"github.com/felixlog/felix/txn"
)

// Node is a running Felix server. Its methods are safe for concurrent use.
type Node struct {
	config     config.Config
	logger     *zap.Logger // named "node"
	rootLogger *zap.Logger // parent of the components' loggers
	registry   *prometheus.Registry
	metrics    *metrics
	admin      *adminServer // nil if the metrics listener is disabled

	lock       *datadir.Lock
	peers      *peer.Transport // nil on a standalone node
	rpc        *rpc.Endpoint
	journal    *journal.Journal
	controller *controller.Controller
	catalog    *catalogWriter
	fleet      fleetState
	clock      clusterClock
	agent      *liveness.Agent // nil on a standalone node and without the broker role
	shared     *log.Shared
	pool       *buf.Pool
	memory     *budget.Node
	broker     *broker.Broker      // nil without the broker role
	kafka      *kafkaproto.Server  // nil if disabled
	router     *route.Router       // nil if the native listener is disabled
	caches     *service.Caches     // nil if the native listener is disabled
	queues     *queue.Service      // nil if the native listener is disabled
	native     *felixproto.Server  // nil if disabled
	groups     *groups.Coordinator // nil if the Kafka listener is disabled
	api        *api.Server         // nil if the API and bootstrap listeners are disabled
	console    *console.Console    // nil if it or the API listener is disabled
	txns       *txn.Service        // nil without the broker role
	stopTxns   func()              // stops the orphan check
	verifiers  verifiers
	access     *access.Authority
	audit      *audit.Log
	// stopMetadataWatch stops watchMetadata. It is nil until the watch starts.
	stopMetadataWatch context.CancelFunc
	tls               *tls.Config        // cached by clientTLS
	certReloads       []func()           // one per certificate in use; appended to only during startup
	stopTokenRenewal  context.CancelFunc // nil outside development mode

	descriptors   descriptorLimits
	reserve       *diskreserve.Reserve
	stopDiskWatch func() // nil until watchDiskSpace is called
	stopReclaim   func() // stops evicting borrowed memory

	clean          bool               // the previous shutdown was clean
	recovered      bool               // no log awaits crash recovery, so a shutdown may be recorded as clean
	membership     datadir.Membership // zero on a standalone node
	addrs          Addresses
	kafkaListeners []kafkaListener
	consoleKafka   *pipeListener // nil if the Kafka listener is disabled

	// failed receives the error of each listener that stops unexpectedly. It has one slot per listener.
	failed chan error
	wg     sync.WaitGroup

	closeOnce sync.Once
	closeErr  error
}

// nodeOptions holds the dependencies of a node.
type nodeOptions struct {
	Logger *zap.Logger
	// StartTime is when the process started. If zero, the startup duration metric is not set.
	StartTime time.Time
	// Now is the clock. The default is time.Now.
	Now func() time.Time
}

// openNode starts a node and returns when the listeners are serving, every shard on disk has been opened or rejected,
// and the ready file is written. Canceling ctx aborts the startup.
//
// Listeners are bound before any data is opened, so that early clients wait in the accept backlog instead of getting
// a connection error.
func openNode(ctx context.Context, c config.Config, opts nodeOptions) (*Node, error) {
	if opts.Now == nil {
		opts.Now = time.Now
	}
	if c.Development && c.APIListen != "" && c.HasRole(config.RoleController) {
		devmode.EnableBootstrap(&c.API)
	}
	n := &Node{
		config: c, logger: opts.Logger.Named("node"), rootLogger: opts.Logger, registry: newRegistry(),
		failed: make(chan error, 4),
	}
	n.metrics, n.clock.wall = newMetrics(n.registry), opts.Now
	n.initMemory(ctx)
	if err := n.open(ctx, opts); err != nil {
		return nil, errors.Join(err, n.abortStartup(ctx))
	}
	if !opts.StartTime.IsZero() {
		n.metrics.startSeconds.Set(opts.Now().Sub(opts.StartTime).Seconds())
	}
	return n, nil
}

func (n *Node) open(ctx context.Context, opts nodeOptions) error {
	// A wrong certificate path or key is a common mistake. Report it before creating files or binding ports.
	if err := certs.Check(&n.config); err != nil {
		return err
	}
	if err := n.limitDescriptors(); err != nil {
		return err
	}
	fresh, err := n.openDataDir(opts.Now())
	if err != nil {
		return err
	}
	if err := certs.PrepareSharedCA(ctx, &n.config, opts.Now()); err != nil {
		return err
	}
	if err := n.openAdmin(ctx); err != nil {
		return err
	}
	if err := n.bindKafka(ctx); err != nil {
		return err
	}
	native, err := n.bindNative(ctx)
	if err != nil {
		return errors.Join(err, n.unbindKafka())
	}
	apis, err := n.bindAPI(ctx)
	if err != nil {
		native.Close()
		return errors.Join(err, n.unbindKafka())
	}
	if err := n.openData(ctx, opts, native); err != nil {
		native.Close()
		return errors.Join(err, n.unbindKafka(), apis.close())
	}
	n.serveCalls(ctx)
	n.serveConsolePeers()
	if fresh && n.peers == nil { // a member has claimed the directory in recordCluster
		err := datadir.Claim(n.config.DataDir, n.config.NodeID, n.config.Kafka.DefaultNamespace, n.membership)
		if err != nil {
			return errors.Join(err, apis.close())
		}
	}
	if n.config.Development {
		if err := n.startDevMode(ctx, opts.Now); err != nil {
			return errors.Join(err, apis.close())
		}
	}
	// Serve the API only after the development key is published, so that it never rejects a development token.
	if err := n.serveAPI(apis, opts.Now); err != nil {
		return errors.Join(err, apis.close())
	}
	n.warnIfNoSigningKeys()
	if n.admin != nil {
		n.admin.setState(serving)
	}
	if n.config.ReadyFile != "" {
		if err := writeReady(n.config.ReadyFile, n.addrs); err != nil {
			return err
		}
	}
	n.logger.Info("serving", zap.String("node_id", n.config.NodeID), zap.String("kafka", n.addrs.Kafka),
		zap.String("native", n.addrs.Native),
		zap.String("api", n.addrs.API), zap.String("metrics", n.addrs.Metrics),
		zap.String("data_dir", n.config.DataDir), zap.String("start", n.startKind(fresh)))
	return nil
}

// serveCalls lets the components respond to the API and the console of every node, including this one.
func (n *Node) serveCalls(ctx context.Context) {
	n.fleet.stops = append(n.fleet.stops, api.ServeReport(n.rpc, n.ownReport), n.brokers().ServeUsage(n.measureUsage))
	if n.broker == nil {
		return
	}
	n.runFleetTask(ctx, func(ctx context.Context) { n.brokers().TrackUsage(ctx, n.broker) })
	n.fleet.stops = append(n.fleet.stops, n.brokers().ServeWatermarks(n.broker), archive.Serve(n.rpc, n.broker, n.txns),
		console.ServeBroker(n.rpc, n.registry, n.nativeCertificate))
	if n.queues != nil {
		n.fleet.stops = append(n.fleet.stops, n.queueLister().Serve(n.queues, n.broker.Files().HasLog, n.broker.Term))
	}
}

func (n *Node) brokers() broker.Cluster { return broker.Cluster{RPC: n.rpc, Image: n.controller.Image} }

// openDataDir locks and checks the data directory. fresh reports that it has no owner yet.
func (n *Node) openDataDir(now time.Time) (fresh bool, err error) {
	if n.lock, err = datadir.Acquire(n.config.DataDir); err != nil {
		return false, err
	}
	if err := n.openReserve(); err != nil {
		return false, err
	}
	if err := recovery.Prepare(n.config.DataDir, n.config.NodeID, now, n.logger); err != nil {
		return false, err
	}
	if err := n.loadMembership(); err != nil {
		return false, err
	}
	return datadir.CheckOwner(n.config.DataDir, n.config.NodeID, n.config.Kafka.DefaultNamespace)
}

// warnIfNoSigningKeys logs how to create the first signing key if clients need tokens but no tenant can issue one.
// Otherwise the operator would see only authentication failures.
func (n *Node) warnIfNoSigningKeys() {
	k := &n.config.Kafka
	byToken := n.native != nil || n.api != nil || n.kafka != nil && k.AnonymousTenant == "" && len(k.PlainUsers) == 0
	initialized := func(t *metadata.Tenant) bool { return len(t.Keys) > 0 || t.AdminCreated }
	if !byToken || slices.ContainsFunc(n.controller.Image().Tenants(), initialized) {
		return
	}
	if n.config.API.Bootstrap {
		n.logger.Info("no tenant has a signing key yet; initialize a tenant to issue tokens", zap.String("method", "POST"),
			zap.String("path", "/internal/bootstrap/tenants/{tenant}/initialize"),
			zap.String("bootstrap", n.addrs.Bootstrap))
		return
	}
	n.logger.Warn("no tenant has a signing key, so token authentication will fail: " +
		"set admin.secret_file, as felix init does, or initialize a tenant with FELIX_BOOTSTRAP_ENABLED")
}

// startKind describes how the previous run ended, for the startup log entry.
func (n *Node) startKind(fresh bool) string {
	switch {
	case fresh:
		return "first"
	case n.clean:
		return "after a clean stop"
	default:
		return "after a crash"
	}
}

func closeListener(ln net.Listener) error {
	if ln == nil {
		return nil
	}
	if err := ln.Close(); err != nil && !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// openAdmin starts the metrics listener. It runs early so that probes work during startup.
func (n *Node) openAdmin(ctx context.Context) error {
	if n.config.MetricsListen == "" {
		return nil
	}
	ln, err := listen(ctx, n.config.MetricsListen)
	if err != nil {
		return listenError("metrics", "metrics-listen", err)
	}
	n.admin = newAdminServer(n.registry, n.metrics, n.logger, config.IsLoopback(ln.Addr().String()))
	n.admin.faults, n.admin.diskFull = n.countFaults, n.reserve.Full
	n.admin.problem = n.replicationProblem
	n.admin.serve(context.WithoutCancel(ctx), netutil.LimitListener(ln, n.descriptors.httpConnections), n.logger)
	n.addrs.Metrics = ln.Addr().String()
	return nil
}

// listenError wraps a bind error. If the port is in use, it names the flag that changes it.
func listenError(name, flag string, err error) error {
	if errors.Is(err, unix.EADDRINUSE) {
		return fmt.Errorf("listen for %s: %w: is another node running? Choose another port with --%s", name, err, flag)
	}
	return fmt.Errorf("listen for %s: %w", name, err)
}

// listen binds a TCP address. Unlike net.Listen, it treats 0.0.0.0 as IPv4 only.
func listen(ctx context.Context, addr string) (net.Listener, error) {
	network := "tcp"
	if at, err := netip.ParseAddrPort(addr); err == nil && at.Addr().Is4() {
		network = "tcp4"
	}
	var lc net.ListenConfig
	return lc.Listen(ctx, network, addr)
}

// openData opens the journal, controller and broker, and starts serving clients. native is the native listener, or nil.
func (n *Node) openData(ctx context.Context, opts nodeOptions, native *felixproto.Listener) error {
	if err := n.openPeers(ctx, opts.Now); err != nil {
		return err
	}
	n.rpc = rpc.NewEndpoint(ids.NodeID(n.config.NodeID), n.peers)
	n.fleet.stops = append(n.fleet.stops, liveness.ServeWallClock(n.rpc, n.clock.wall))
	if err := n.openJournal(); err != nil {
		return err
	}
	if n.clean { // the marker is consumed, and the wait for the controllers may be interrupted
		n.recordIncarnation(n.membership.Incarnation)
	}
	if err := n.openController(ctx); err != nil {
		return err
	}
	self, err := n.register(ctx)
	if err != nil {
		return err
	}
	if err := n.startAgreement(ctx); err != nil {
		return fmt.Errorf("store the node's settings: %w", err)
	}
	if !n.config.Development {
		if err := n.devKeyring().Revoke(ctx, devmode.Files{Dir: n.config.DevDir()}); err != nil {
			return err
		}
	}
	if err := n.ensureFirstAdmin(ctx, opts.Now()); err != nil {
		return fmt.Errorf("create the administrator from admin.secret_file: %w", err)
	}
	n.startCatalog(ctx)
	if err := n.openAccess(opts.Now); err != nil {
		return err
	}
	n.watchDiskSpace(ctx) // before any record is accepted
	if !n.config.HasRole(config.RoleBroker) {
		return nil
	}
	return n.startBroker(ctx, self, opts, native)
}

// startBroker opens the shards and serves the client protocols.
func (n *Node) startBroker(ctx context.Context, self ids.BrokerID, opts nodeOptions, native *felixproto.Listener) error {
	if err := n.openBroker(self, opts.Now); err != nil {
		return err
	}
	n.startHeartbeats(ctx)
	if len(n.kafkaListeners) > 0 {
		if err := n.openGroups(ctx, opts.Now); err != nil {
			return err
		}
	}
	n.openTransactions(ctx)
	if len(n.kafkaListeners) > 0 {
		if err := n.serveKafka(opts.Now); err != nil {
			return err
		}
	}
	if native != nil {
		if err := n.serveNative(ctx, native, opts.Now); err != nil {
			return err
		}
	}
	n.watchMetadata(ctx)
	// Shards open while the listeners are already serving. A shard that a client requests is opened on demand.
	if err := n.broker.Start(ctx); err != nil {
		return fmt.Errorf("open shards: %w", err)
	}
	n.recovered = ctx.Err() == nil || n.recovered
	if faults := n.broker.Faults().List(); len(faults) > 0 {
		remedy := "fix any I/O errors above, or stop the node and run felix log repair"
		if n.config.Cluster.Enabled() {
			remedy = "replicated shards are repaired from other nodes; check the rest with felixctl cluster status"
		}
		n.logger.Error("some shards are offline or damaged: "+remedy, zap.Int("shards", len(faults)))
	}
	return nil
}

func (n *Node) path(parts ...string) string {
	return filepath.Join(append([]string{n.config.DataDir}, parts...)...)
}

// Addrs returns the bound addresses.
func (n *Node) Addrs() Addresses { return n.addrs }

// Failed returns a channel that receives an error if a listener stops unexpectedly. The caller should then close the
// node.
func (n *Node) Failed() <-chan error { return n.failed }
