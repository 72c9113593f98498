package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/admin/action"
	"github.com/felixlog/felix/admin/backup/archive"
	"github.com/felixlog/felix/admin/console/brokers"
	"github.com/felixlog/felix/admin/health"
	"github.com/felixlog/felix/admin/release"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/agreement"
	"github.com/felixlog/felix/controller/raftstore"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/connlimit"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror"
	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
	"github.com/felixlog/felix/server/internal/devmode"
	"github.com/felixlog/felix/server/internal/logsink"
	"github.com/felixlog/felix/server/internal/seed"
)

// Node is a running Felix server. Its methods are safe for concurrent use.
type Node struct {
	config     config.Config
	logger     *zap.Logger   // named "node"
	rootLogger *zap.Logger   // parent of the components' loggers
	log        *logsink.Sink // nil in an embedded node
	registry   *registry
	metrics    *metrics
	tasks      tasks

	// The components, in the order of their startup.
	memory      *budget.Node
	pool        *buf.Pool
	certs       *certs.Store
	descriptors descriptorLimits
	data        dataDir
	admin       *adminServer // nil if the metrics listener is disabled
	listeners   listeners
	peers       *peer.Transport // nil on a standalone node
	rpc         *rpc.Endpoint
	controller  *controller.Controller
	seeder      *seed.Seeder
	liveness    livenessState
	clock       agreement.Clock
	agreement   *agreement.Checker
	catalog     *catalogWriter
	auth        authenticators
	tierStore   objectstore.Store // nil without tiered storage
	shared      *log.Shared
	broker      *broker.Broker // nil without the broker role
	services    services

	stopReclaim func() // stops evicting borrowed memory
	closeOnce   sync.Once
	closeErr    error
}

// nodeOptions holds the dependencies of a node.
type nodeOptions struct {
	Logger *zap.Logger
	// StartTime is when the process started. If zero, the startup duration metric is not set.
	StartTime time.Time
	// Now is the clock. The default is time.Now.
	Now func() time.Time
	// These are the fields of config.Loaded.
	DefaultListeners, LocalhostListeners map[string]bool
	// Log is the output of Logger. It is nil in an embedded node.
	Log *logsink.Sink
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
		tasks: tasks{failed: make(chan error, 4)},
	}
	n.metrics, n.clock.Wall = newMetrics(n.registry), opts.Now
	n.certs = certs.NewStore(&n.config, n.registry, n.logger, opts.Now)
	n.data = dataDir{config: &n.config, logger: n.logger, member: datadir.Member{Config: &n.config, Logger: n.logger}}
	n.data.disk = vfs.DiskFrom(ctx)
	n.services = services{config: &n.config, logger: n.logger, registry: n.registry, metrics: n.metrics}
	n.listeners.config, n.listeners.logger, n.liveness.logger = &n.config, n.logger, n.logger
	n.listeners.defaults, n.listeners.advertised = opts.DefaultListeners, new(advertisedHosts)
	n.listeners.localhost = opts.LocalhostListeners
	n.log = opts.Log
	n.registry.MustRegister(n.log)
	n.initMemory(ctx)
	ctx, n.tasks.cancelStartup = context.WithCancelCause(ctx)
	if err := n.open(ctx, opts); err != nil {
		if cause := context.Cause(ctx); errors.Is(cause, raftstore.ErrContradicted) {
			err = cause
		}
		return nil, errors.Join(err, n.data.refuseIfDuplicate(err), n.abortStartup(ctx))
	}
	if !opts.StartTime.IsZero() {
		n.metrics.startSeconds.Set(opts.Now().Sub(opts.StartTime).Seconds())
	}
	return n, nil
}

func (n *Node) open(ctx context.Context, opts nodeOptions) (err error) {
	// A wrong certificate path or key is a common mistake. Report it before creating files or binding ports.
	if err := certs.Check(&n.config); err != nil {
		return err
	}
	if n.tierStore, err = openTierStore(ctx, &n.config); err != nil {
		return err
	}
	if n.descriptors, err = limitDescriptors(&n.config, n.logger); err != nil {
		return err
	}
	fresh, err := n.data.open(n.registry, opts.Now())
	if err != nil {
		return err
	}
	if err := certs.PrepareCA(ctx, &n.config, opts.Now(), n.logger); err != nil {
		return err
	}
	if err := n.openAdmin(ctx); err != nil {
		return err
	}
	if err := n.listeners.bind(ctx); err != nil {
		return err
	}
	if err := n.openData(ctx, opts); err != nil {
		return errors.Join(err, n.listeners.closeClients(), n.listeners.closeAPI())
	}
	n.startMirrors(ctx)
	n.serveCalls(ctx) // before the logs are opened, so that status can show that step
	if err := n.openShards(ctx); err != nil {
		return errors.Join(err, n.listeners.closeClients(), n.listeners.closeAPI())
	}
	if err := n.openAPI(ctx, fresh, opts.Now); err != nil {
		return errors.Join(err, n.listeners.closeAPI())
	}
	n.warnIfNoSigningKeys()
	n.tasks.run(ctx, n.certs.Monitor)
	n.services.setHTTPReady(true)
	if n.admin != nil {
		n.admin.setState(serving)
	}
	addrs := n.Addrs()
	if n.config.ReadyFile != "" {
		if err := writeReady(n.config.ReadyFile, addrs); err != nil {
			return err
		}
	}
	n.logger.Info("serving", zap.String("node_id", n.config.NodeID), zap.String("kafka", addrs.Kafka),
		zap.String("native", addrs.Native), zap.String("api", addrs.API), zap.String("metrics", addrs.Metrics),
		zap.String("schema_registry", addrs.SchemaRegistry), zap.String("http", addrs.HTTP),
		zap.String("data_dir", n.config.DataDir), zap.String("start", n.data.startKind(fresh)))
	return nil
}

// openTierStore returns the store that a test has put in ctx, or else the configured store, or nil.
func openTierStore(ctx context.Context, c *config.Config) (objectstore.Store, error) {
	if replaced := objectstore.From(ctx); replaced != nil {
		return replaced, nil
	}
	return c.TieredStorage.OpenStore()
}

// openAPI completes what the API depends on, and serves it.
func (n *Node) openAPI(ctx context.Context, fresh bool, now func() time.Time) error {
	consoleBrokers := n.connectBrokers(brokers.ConsoleService, n.auth.broker)
	apiBrokers := n.connectBrokers(brokers.APIService, n.auth.api)
	if fresh && n.peers == nil { // a member has claimed the directory in RecordCluster
		err := datadir.Claim(n.config.DataDir, n.config.NodeID, datadir.Membership{})
		if err != nil {
			return err
		}
	}
	if n.config.Development {
		if err := n.startDevMode(ctx, now); err != nil {
			return err
		}
	}
	// Serve the API only after the development key is published, so that it never rejects a development token.
	if err := n.serveAPI(consoleBrokers, apiBrokers, now); err != nil {
		return err
	}
	if n.services.console != nil {
		n.tasks.run(ctx, n.services.console.Run)
	}
	return nil
}

// serveCalls lets the components respond to the probes, and to the API and the console of every node.
func (n *Node) serveCalls(ctx context.Context) {
	h := &health.Node{
		ID: n.rpc.Self().ID, Version: Version, IsController: n.config.HasRole(config.RoleController),
		Controller: n.controller, Agreement: n.agreement, Heartbeats: n.liveness.options.Metrics,
		Broker: n.broker, Agent: n.liveness.agent, Memory: n.memory, QueueWarnings: n.queueWarnings,
		StopGate: &n.liveness.stopGate, UnusedVolume: n.config.UnusedVolume, MirrorWarnings: n.services.mirrors.Warnings,
		NoCluster: n.config.NoCluster, LogNotices: n.log.Notices, OutOfInodes: n.data.reserve.OutOfInodes,
		Certificates: n.certs.Findings, Authorities: n.certs.Authorities,
		Shortage: n.liveness.mover.Shortage, TransactionWarnings: func() []string { return n.services.txns.Warnings() },
	}
	if n.peers != nil {
		h.LookupNotices = n.peers.Notices
	}
	if n.admin != nil {
		n.admin.faults, n.admin.diskFull, n.admin.problem = h.Faults, n.data.reserve.Full, h.Problem
		n.admin.behind = h.Behind
		n.admin.opening.Store(new(h.Opening))
	}
	n.tasks.onStop(h.Serve(n.rpc), n.brokers().ServeUsage(n.measureUsage))
	if n.broker == nil {
		return
	}
	n.tasks.run(ctx, func(ctx context.Context) { n.brokers().TrackUsage(ctx, n.broker.Quotas().Accounts().SetUsage) })
	n.tasks.onStop(n.brokers().ServeWatermarks(n.broker), archive.Serve(n.rpc, n.broker, n.services.txns),
		brokers.Serve(n.rpc, n.registry.activity, n.nativeCertificate), n.brokers().ServeSchemaRejections(n.broker),
		n.brokers().ServeOldestRecords(n.broker))
	n.tasks.onStop(release.Node{
		Broker: n.broker, Transactions: n.services.txns.Coordinator,
		Groups: n.services.groups, Queues: n.services.localQueues,
	}.Serve(n.rpc))
	n.tasks.onStop(action.Node{
		Broker: n.broker, Queues: n.services.queues, MaxDecodedBytes: n.maxStoredDecodedBytes(),
		CacheKeys: func(id ids.ShardID) (int64, bool) { return n.services.caches.Keys(id) },
	}.Serve(n.rpc))
	lags := n.services.lags
	lags.Queues = n.services.localQueues.EachLag
	if n.services.groups != nil {
		lags.Groups = n.services.groups.EachLag
	}
	n.tasks.onStop(lags.Serve(n.rpc))
	n.tasks.run(ctx, lags.Run)
	n.tasks.run(ctx, n.services.localQueues.Run)
	n.tasks.run(ctx, n.services.queues.Run)
	n.tasks.onStop(n.queueLister().Serve(n.services.localQueues, n.broker.Files().HasLog, n.broker.Term),
		n.queueLister().ServeCopies(n.services.localQueues, n.appendDeadLetters),
		n.services.groups.ServeSubscriptions(n.rpc),
		n.services.queues.Schedules().Serve(n.rpc))
}

// measureUsage adds this node's quota usage to report.
func (n *Node) measureUsage(report metadata.UsageReport) {
	if n.broker != nil {
		n.broker.MeasureUsage(report)
	}
	if n.services.caches != nil {
		n.services.caches.MeasureUsage(report)
	}
}

func (n *Node) clusterHealth() health.Cluster {
	return health.Cluster{
		RPC: n.rpc, Image: n.controller.Image, Seeds: controllerSeeds(&n.config), Members: n.controller.KnownMembers,
	}
}

func (n *Node) brokers() broker.Cluster { return broker.Cluster{RPC: n.rpc, Image: n.controller.Image} }

// openAdmin starts the metrics listener. It runs early so that probes work during startup.
func (n *Node) openAdmin(ctx context.Context) error {
	if n.config.MetricsListen == "" {
		return nil
	}
	addr := n.listeners.moveIfBusy(ctx, "metrics_bind", n.config.MetricsListen)
	ln, err := n.listeners.listen(ctx, "metrics_bind", addr)
	if err != nil {
		return listenError("metrics", "metrics-listen", err)
	}
	n.admin = newAdminServer(n.registry.Registry, n.metrics, n.logger, config.IsLoopback(ln.Addr().String()))
	if n.config.Development {
		n.admin.server.Handler = n.listeners.allowedHosts().Protect(n.admin.server.Handler)
	}
	limited := connlimit.Listen(ln, connlimit.Options{Max: n.descriptors.httpConnections})
	n.admin.serve(context.WithoutCancel(ctx), limited, n.logger)
	n.listeners.addrs.Metrics = ln.Addr().String()
	return nil
}

// listenError wraps a bind error. If the port is in use, it names the flag that changes it.
func listenError(name, flag string, err error) error {
	if errors.Is(err, unix.EADDRINUSE) {
		return fmt.Errorf("listen for %s: %w: is another node running? Choose another port with --%s", name, err, flag)
	}
	return fmt.Errorf("listen for %s: %w", name, err)
}

// openData opens the journal, controller and broker, and starts serving clients.
func (n *Node) openData(ctx context.Context, opts nodeOptions) error {
	if err := n.openPeers(ctx); err != nil {
		return err
	}
	n.rpc = rpc.NewEndpoint(ids.NodeID(n.config.NodeID), n.peers)
	n.tasks.onStop(agreement.ServeWallClock(n.rpc, opts.Now))
	if err := n.data.openJournal(n.rootLogger.Named("journal")); err != nil {
		return err
	}
	if err := n.data.replayRedo(n.diskConcurrency(), n.rootLogger.Named("log")); err != nil {
		return err
	}
	if err := n.untilRevoked(ctx, n.openController); err != nil {
		return err
	}
	auditLog := audit.New(n.rootLogger, n.registry, opts.Now)
	if err := n.auth.open(n.controller, &n.config, auditLog, n.clock.Corrected); err != nil {
		return err
	}
	n.auth.access.UseLogger(n.rootLogger.Named("access"))
	n.auth.signatures = access.NewSignatures(n.auth.access, n.controller, n.rpc)
	if n.config.HasRole(config.RoleController) {
		n.tasks.onStop(n.auth.signatures.Serve())
	}
	if err := n.authorizeBrokers(opts.Now); err != nil {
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
		err := n.seeder.DevKeyring().Revoke(ctx, devmode.Files{Dir: n.config.DevDir()})
		if err != nil && !errors.Is(err, controller.ErrControllersOnly) { // the controllers revoke the keys themselves
			return err
		}
	}
	if err := n.seeder.EnsureFirstAdmin(ctx, opts.Now()); err != nil {
		return fmt.Errorf("create the administrator from admin.secret_file: %w", err)
	}
	n.startCatalog(ctx)
	n.services.mirrorGate = mirror.NewGate(n.controller.Image, n.rootLogger)
	n.data.watchSpace(ctx, &n.tasks) // before any record is accepted
	if !n.config.HasRole(config.RoleBroker) {
		return n.openSchemas(opts.Now)
	}
	return n.startBroker(ctx, self, opts)
}

// startBroker creates the broker and serves the client protocols.
func (n *Node) startBroker(ctx context.Context, self ids.BrokerID, opts nodeOptions) error {
	if err := n.openBroker(ctx, self, opts.Now); err != nil {
		return err
	}
	if err := createInitialTopics(ctx, n.broker, &n.config); err != nil {
		return err
	}
	n.liveness.startHeartbeats(ctx, &n.tasks, n.broker)
	n.services.lags = &brokers.LagRecorder{Now: n.clock.Now}
	forwarded, err := n.forwardedClients(opts.Now)
	if err != nil {
		return err
	}
	n.openRouting(forwarded, opts.Now)
	n.openQueues(opts.Now)
	if len(n.listeners.kafka) > 0 {
		if err := n.openGroups(ctx, opts.Now); err != nil {
			return err
		}
	}
	n.openTransactions(ctx)
	if len(n.listeners.kafka) > 0 {
		if err := n.serveKafka(opts.Now); err != nil {
			return err
		}
	}
	if err := n.openSchemas(opts.Now); err != nil {
		return err
	}
	if err := n.openHTTP(forwarded); err != nil {
		return err
	}
	if n.listeners.native != nil {
		if err := n.serveNative(ctx, opts.Now); err != nil {
			return err
		}
	}
	s := &n.services
	s.stopMetadataWatch = n.tasks.start(ctx, func(ctx context.Context) { s.watchMetadata(ctx, n.broker) })
	return nil
}

// openShards opens the logs on disk while the listeners are already serving.
func (n *Node) openShards(ctx context.Context) error {
	if n.broker == nil {
		return nil
	}
	if err := n.broker.Start(ctx); err != nil {
		return fmt.Errorf("open shards: %w", err)
	}
	n.data.recovered = ctx.Err() == nil || n.data.recovered
	if faults := n.broker.Faults().List(); len(faults) > 0 {
		remedy := "fix any I/O errors above, or stop the node and run felix log repair"
		if n.config.Cluster.Enabled() {
			remedy = "replicated shards are repaired from other nodes; check the rest with felixctl cluster status"
		}
		n.logger.Error("some shards are offline or damaged: "+remedy, zap.Int("shards", len(faults)))
	}
	return nil
}

// Addrs returns the bound addresses.
func (n *Node) Addrs() Addresses { return n.listeners.addrs }

// Failed returns a channel that receives an error if a listener stops unexpectedly. The caller should then close the
// node.
func (n *Node) Failed() <-chan error { return n.tasks.failed }
