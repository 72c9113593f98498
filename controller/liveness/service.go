package liveness

import (
	"context"
	"sync"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

var heartbeatMethod = rpc.NewMethod[Heartbeat, rpc.Empty]("Liveness.Heartbeat", rpc.Liveness)

// Controller is the part of *controller.Controller that this package uses.
type Controller interface {
	Image() *metadata.Image
	Changed() <-chan struct{}
	Sync(ctx context.Context) error
	Leadership() (controller.Leadership, <-chan struct{})
	VerifyLeader(ctx context.Context, term uint64) error
	Propose(ctx context.Context, cmd metadata.Command) (metadata.Result, error)
	ProposeAsLeader(ctx context.Context, term uint64, cmd metadata.Command) (metadata.Result, error)
	CallLeader(ctx context.Context, call func(context.Context, rpc.Target) error) error
}

// Options configures Serve and NewAgent. All fields are required.
type Options struct {
	Controller Controller
	RPC        *rpc.Endpoint
	Timing     Timing
	Metrics    *Metrics
	Logger     *zap.Logger
}

// service runs a Monitor during each term in which this node leads the controllers.
type service struct {
	Options
	wake chan struct{}

	mu      sync.Mutex
	term    uint64
	monitor *Monitor
}

// Serve responds to heartbeats and commits failovers whenever this node is the controller leader, until ctx is done.
func Serve(ctx context.Context, opts Options) {
	s := &service{Options: opts, wake: make(chan struct{}, 1)}
	defer heartbeatMethod.Handle(s.RPC, s.serveHeartbeat)()
	for ctx.Err() == nil {
		l, changed := s.Controller.Leadership()
		var tick <-chan time.Time
		if l.Local {
			s.step(ctx, l.Term)
			tick = time.After(TickInterval)
		}
		select {
		case <-tick:
		case <-s.wake:
		case <-changed:
		case <-ctx.Done():
		}
	}
}

// withMonitor calls f with the monitor of term, unless a later term has started.
func (s *service) withMonitor(term uint64, f func(*Monitor, time.Time, *metadata.Image)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	image, now := s.Controller.Image(), time.Now()
	if s.monitor == nil || term > s.term {
		s.term, s.monitor = term, NewMonitor(now, image, s.Timing)
	}
	if term == s.term {
		f(s.monitor, now, image)
	}
}

func (s *service) step(ctx context.Context, term uint64) {
	var cmd metadata.UpdateFleet
	var needed bool
	s.withMonitor(term, func(m *Monitor, now time.Time, image *metadata.Image) { cmd, needed = m.Step(now, image) })
	if !needed {
		return
	}
	before := s.Controller.Image()
	if _, err := s.Controller.ProposeAsLeader(ctx, term, cmd); err == nil {
		s.report(before, s.Controller.Image())
	} else {
		s.Metrics.updateFailures.Inc()
		s.Logger.Debug("cannot record node liveness", zap.Error(err))
	}
	s.withMonitor(term, func(m *Monitor, _ time.Time, _ *metadata.Image) { m.Finish() })
}

// report logs and counts the nodes whose state has changed.
func (s *service) report(before, after *metadata.Image) {
	for _, old := range before.Nodes() {
		n, _ := after.Node(old.Broker)
		if from, to := stateOf(old), stateOf(n); from != to {
			level := zap.WarnLevel
			if n.Available() {
				level = zap.InfoLevel
			}
			s.Metrics.transitions.WithLabelValues(from, to).Inc()
			s.Logger.Log(level, "node changed state", zap.String("node_id", string(n.ID)), zap.String("from", from),
				zap.String("to", to), zap.Int("shards_led_before", before.Load(n.Broker).Leaders),
				zap.Int("shards_led", after.Load(n.Broker).Leaders))
		}
	}
}

func (s *service) serveHeartbeat(ctx context.Context, from ids.NodeID, h Heartbeat) (rpc.Empty, error) {
	if len(h.Suspects) > len(s.Controller.Image().Nodes()) {
		return rpc.Empty{}, errcode.New(errcode.InvalidRequest, "malformed heartbeat")
	}
	h.Node = from
	err := error(controller.ErrNotController)
	l, _ := s.Controller.Leadership()
	if l.Local {
		s.withMonitor(l.Term, func(m *Monitor, now time.Time, image *metadata.Image) { err = m.Heartbeat(now, image, h) })
		signal(s.wake)
	}
	if err != nil {
		return rpc.Empty{}, err
	}
	// Any successor is elected after this check, so it starts to wait after the heartbeat was sent.
	return rpc.Empty{}, s.Controller.VerifyLeader(ctx, l.Term)
}

func signal(c chan struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
