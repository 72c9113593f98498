package mirror

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"reflect"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kmsg"
	"go.uber.org/zap"
	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/pace"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/mirror/connector"
	"github.com/felixlog/felix/mirror/mirrortypes"
	"github.com/felixlog/felix/queue"
	"github.com/felixlog/felix/queue/schedule"
	"github.com/felixlog/felix/schemas/importer"
)

// Options configures a Service. All fields but Broker, Groups, LocalQueues and Registerer are required.
type Options struct {
	Controller broker.Metadata
	Leading    func() bool    // reports whether this node leads the controllers
	Broker     *broker.Broker // nil without the broker role
	RPC        *rpc.Endpoint
	Nodes      func() []rpc.Target // returns this node, the live brokers and the controllers' leader

	Gate      *Gate
	Groups    *groups.Coordinator // nil without a Kafka listener
	Queues    queue.Remote
	Schedules schedule.Remote
	// LocalQueues is nil without the broker role.
	LocalQueues *queue.Service
	// Registry returns the API of the schema registry, with all permissions in the mirror's tenant.
	Registry func(*metadata.Mirror) http.Handler

	// FreeBytes returns what the brokers' disks can store in total before they are nearly full. ok is false if that is
	// unknown.
	FreeBytes func(context.Context) (bytes int64, ok bool)

	DefaultReplicationFactor func() int
	MaxBatchBytes            int            // the largest batch that replicas and readers accept
	Memory                   *budget.Budget // for fetch responses

	Logger     *zap.Logger
	Registerer prometheus.Registerer
	Now        func() time.Time // the cluster's time, which other nodes compare with theirs
}

// Service runs this node's part of every mirror. It is safe for concurrent use.
type Service struct {
	opts    Options
	dialer  network.Dialer
	metrics *metrics

	mu      sync.Mutex
	mirrors map[string]*running
}

// running holds the tasks of one mirror.
type running struct {
	copier  *copier // nil without the broker role
	tracker *tracker

	settings *metadata.Mirror // used only by Run
	control  *client          // used only by Run; nil while paused, after a failover, or with invalid settings
	stop     func()           // waits for the tasks
}

// disconnect closes the mirror's client, if it has one. The tasks must have stopped.
func (r *running) disconnect() {
	if r.control != nil {
		r.control.Close()
		r.control = nil
	}
}

// New returns a Service that dials on the network of ctx. It starts nothing.
func New(ctx context.Context, opts Options) *Service {
	opts.Logger = opts.Logger.Named("mirror")
	s := &Service{opts: opts, dialer: network.DialerOr(ctx, &net.Dialer{}), mirrors: map[string]*running{}}
	s.metrics = newMetrics(opts.Registerer, s)
	return s
}

// Run follows the mirrors in the metadata until ctx is done. It must return before the broker is closed.
func (s *Service) Run(ctx context.Context) {
	defer statusMethod.Handle(s.opts.RPC, s.serveStatus)()
	defer copyGroupMethod.Handle(s.opts.RPC, s.serveCopyGroup)()
	defer copiedGroupsMethod.Handle(s.opts.RPC, s.serveCopiedGroups)()
	defer appliedMethod.Handle(s.opts.RPC, s.serveApplied)()
	defer s.apply(ctx, metadata.NewImage(nil))
	for ctx.Err() == nil {
		changed := s.opts.Controller.Changed()
		s.apply(ctx, s.opts.Controller.Image())
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// apply starts and stops tasks to match image. Only Run writes s.mirrors, so it reads the map without the lock.
func (s *Service) apply(ctx context.Context, image *metadata.Image) {
	for name, r := range s.mirrors {
		if m := image.Mirror(name); m == nil || m.Tenant != r.settings.Tenant || m.ClusterID != r.settings.ClusterID {
			r.stop()
			r.disconnect()
			s.metrics.remove(name)
			s.mu.Lock()
			delete(s.mirrors, name)
			s.mu.Unlock()
		}
	}
	for m := range image.Mirrors() {
		r := s.mirrors[m.Name]
		switch {
		case r == nil:
			r = &running{tracker: &tracker{
				opts: &s.opts, dialer: s.dialer, logger: s.opts.Logger.With(zap.String("mirror", m.Name)),
				schedules: scheduleCopies{turn: make(chan struct{}, 1)},
			}}
			if s.opts.Broker != nil {
				r.copier = newCopier(&s.opts, m, s.metrics)
			}
			s.mu.Lock()
			s.mirrors[m.Name] = r
			s.mu.Unlock()
		case equalIgnoringReservations(r.settings, m):
			r.settings = m
			continue
		default:
			r.stop()
		}
		s.start(ctx, r, m)
	}
}

// start starts the tasks of r with the settings m. Any earlier tasks must have stopped.
func (s *Service) start(ctx context.Context, r *running, m *metadata.Mirror) {
	// Keep the client across other changes, such as a promotion. It has discovered all of the source's brokers, whereas
	// a new client would know only the bootstrap addresses, which may be down by now.
	active := !m.Paused && !m.Cutover.FailedOver
	sourceChanged := r.settings != nil && !reflect.DeepEqual(m.Source, r.settings.Source)
	if !active || sourceChanged {
		r.disconnect()
	}
	control := r.control
	if active && control == nil {
		var err error
		if control, err = s.connect(m, new(pace.Clock)); err != nil { // another node has accepted these settings
			s.opts.Logger.Error("cannot start a mirror: change its settings", zap.String("mirror", m.Name), zap.Error(err))
			control = nil
		}
	}
	ctx, cancel := context.WithCancel(ctx)
	var tasks sync.WaitGroup
	tasks.Go(func() { r.tracker.run(ctx, m, control) })
	if r.copier != nil {
		tasks.Go(func() { r.copier.run(ctx, m, control) })
	}
	r.settings, r.control, r.stop = m, control, func() {
		cancel()
		tasks.Wait()
	}
}

func (s *Service) connect(m *metadata.Mirror, clock *pace.Clock) (*client, error) {
	src, err := s.newSource(m, clock)
	if err != nil {
		return nil, err
	}
	return src.connect(src.addrs, clock)
}

// Now returns the cluster's time.
func (s *Service) Now() time.Time { return s.opts.Now() }

// Validate checks the settings of m without connecting. Its errors are meant for the user.
func (s *Service) Validate(ctx context.Context, m *metadata.Mirror) error {
	_, sourceErr := s.newSource(m, new(pace.Clock))
	_, topicsErr := selectNames(ctx, m.Topics, m.ExcludeTopics, nil)
	_, groupsErr := selectNames(ctx, m.Groups, m.ExcludeGroups, nil)
	var registryErr error
	if m.Registry.URL != "" {
		_, _, registryErr = newSourceRegistry(s.dialer, new(pace.Clock), m, importer.NewPacer())
	}
	return cmp.Or(sourceErr, topicsErr, groupsErr, registryErr)
}

// Check connects to every broker of m's source, and returns what m would copy. It sets m.Reserved, and
// m.ClusterID if that is empty. Its errors are meant for the user, and contain no secret.
func (s *Service) Check(ctx context.Context, m *metadata.Mirror) (mirrortypes.MirrorPlan, error) {
	plan, err := s.checkSource(ctx, m)
	if err != nil {
		return plan, err
	}
	warning, err := s.compareRegistries(ctx, m)
	if warning != "" {
		plan.Warnings = append(plan.Warnings, warning)
	}
	return plan, err
}

func (s *Service) checkSource(ctx context.Context, m *metadata.Mirror) (plan mirrortypes.MirrorPlan, _ error) {
	clock := new(pace.Clock)
	ctx, cancel := clock.WithTimeout(ctx, checkTimeout)
	defer cancel()
	image := s.opts.Controller.Image()
	if err := s.checkBrokers(ctx, clock, m, image.ClusterID()); err != nil {
		return plan, err
	}
	if err := s.checkRegistry(ctx, clock, m); err != nil {
		return plan, err
	}
	control, err := s.connect(m, clock)
	if err != nil {
		return plan, err
	}
	defer control.Close()
	// Metadata has worked, but a service that imitates Kafka may offer only an older Fetch.
	versions, err := control.versions(ctx)
	if err != nil {
		return plan, err
	}
	if newest, _ := versions.LookupMaxKeyVersion(kmsg.Fetch.Int16()); newest < minFetchVersion {
		return plan, errors.New(connector.TooOld("the source"))
	}
	d, err := discover(ctx, control, image, m, true)
	if err != nil {
		return plan, err
	}
	m.Reserved = d.awaited
	return s.plan(ctx, control, m, d), nil
}

// checkBrokers requires one of the given addresses to work, and then all that the source advertises.
func (s *Service) checkBrokers(ctx context.Context, clock *pace.Clock, m *metadata.Mirror, ownClusterID string) error {
	src, err := s.newSource(m, clock)
	if err != nil {
		return err
	}
	first, err := src.identifyAny(ctx)
	if err != nil {
		return err
	}
	if *first.ClusterID == ownClusterID {
		return errors.New("the address leads to this cluster itself: give that of the source")
	}
	m.ClusterID, src.clusterID = *first.ClusterID, *first.ClusterID
	const maxConcurrentChecks = 16
	var group errgroup.Group
	group.SetLimit(maxConcurrentChecks)
	for i := range first.Brokers {
		group.Go(func() error {
			addr := brokerAddr(&first.Brokers[i])
			if _, err := src.identify(ctx, addr); err != nil {
				return fmt.Errorf("the source advertises the address %s (see its advertised.listeners), but %w", addr, err)
			}
			return nil
		})
	}
	return group.Wait()
}

// identifyAny calls identify for all addresses at once, and returns the first success or the last error.
func (s *source) identifyAny(ctx context.Context) (resp *kmsg.MetadataResponse, err error) {
	type result struct {
		resp *kmsg.MetadataResponse
		err  error
	}
	var calls sync.WaitGroup
	defer calls.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan result, len(s.addrs))
	for _, addr := range s.addrs {
		calls.Go(func() {
			resp, err := s.identify(ctx, addr)
			results <- result{resp, err}
		})
	}
	for range s.addrs {
		r := <-results
		if resp, err = r.resp, r.err; err == nil {
			break
		}
	}
	return resp, err
}
