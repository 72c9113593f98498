package projection_test

import (
	"cmp"
	"errors"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/replica"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

const (
	self, otherNode = projectiontest.Self, projectiontest.Self + 1
	commitTimeout   = 5 * time.Second // the default
)

var (
	stateLog = ids.ShardID{Topic: ids.TopicID{1}, Kind: ids.QueueLog}
	// otherTopic always exists, and this node leads its only shard.
	otherTopic = &metadata.Topic{ID: ids.TopicID{2}, Partitions: []metadata.Partition{{Leader: self}}}

	errNotLeader = &errcode.NotLeaderError{Leader: int32(otherNode)}
	errIO        = errcode.New(errcode.StorageFailed, "test: write /secret/path: input/output error")
)

type options = projection.Options[*resumable]

// hostFixture runs resumable counters in the queue logs of a topic. The methods of fixture address stateLog.
type hostFixture struct {
	fixture
	shards    *projection.Shards[*resumable]
	memory    *budget.Budget
	durable   bool // for the next assignment
	topic     atomic.Pointer[metadata.Topic]
	termErr   atomic.Pointer[error] // replaces the log's term
	followErr atomic.Pointer[error] // replaces the follower's term

	opened, created, stopped, applied atomic.Int32

	mu     sync.Mutex
	logs   map[int32]*projectiontest.Log // by partition
	hooks  map[string]func() error
	calls  []string // to the machines, except Apply and Deadline
	latest weak.Pointer[resumable]
}

type resumable struct {
	counters
	f    *hostFixture
	id   ids.ShardID
	term *replica.Term
}

func (m *resumable) Apply(tx *projection.Tx, r *projection.Record) error {
	if err := m.f.runHook("Apply"); err != nil {
		return err
	}
	m.f.applied.Add(1)
	return m.counters.Apply(tx, r)
}

func (m *resumable) Start(*projection.Tx) error    { return m.f.called("Start") }
func (m *resumable) Suspend(*projection.Tx, error) { _ = m.f.called("Suspend") }

func (m *resumable) Deadline() time.Time {
	_ = m.f.runHook("Deadline")
	return m.counters.Deadline()
}

func (m *resumable) Tick(tx *projection.Tx) {
	_ = m.f.called("Tick")
	m.counters.Tick(tx)
}

func (m *resumable) Resume(term *replica.Term) {
	m.term = term
	if term == nil {
		_ = m.f.called("Resume(nil)")
	} else {
		_ = m.f.called("Resume")
	}
}

// Stop takes effect in a deferred function, which is where a real machine fails its parked requests.
func (m *resumable) Stop(tx *projection.Tx, _ error) {
	f := m.f
	_ = f.called("Stop")
	tx.Defer(func() { f.stopped.Add(1) })
}

// runEmptyHost runs test in a synctest bubble, with a host that has no services and has not started.
func runEmptyHost(t *testing.T, test func(*hostFixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := &hostFixture{
			fixture: fixture{t: t}, memory: budget.New(1 << 30),
			logs: map[int32]*projectiontest.Log{}, hooks: map[string]func() error{},
		}
		f.log = f.logOf(0)
		f.do = func(request func(*counters, *projection.Tx) error) error {
			return f.shards.Do(stateLog, func(m *resumable, tx *projection.Tx) error { return request(&m.counters, tx) })
		}
		f.assign(self, 1)
		f.host = projection.NewHost(projection.HostOptions{
			Self: self, Topic: f.topicByID, Term: f.term, Following: f.following,
		})
		test(f)
		f.host.Close(t.Context())
		f.wantMachines(f.created.Load(), 0)
		if used := f.memory.Used(); used != 0 {
			t.Errorf("%d bytes are still charged after Close", used)
		}
	})
}

// runHost runs test with a started host, which has not been notified of any term.
func runHost(t *testing.T, opts options, test func(*hostFixture)) {
	t.Helper()
	runEmptyHost(t, func(f *hostFixture) {
		f.shards = f.register(opts)
		f.host.Start()
		test(f)
	})
}

// runLeader runs test with a machine that has been loaded from an empty log.
func runLeader(t *testing.T, test func(*hostFixture)) {
	t.Helper()
	runHost(t, options{}, func(f *hostFixture) {
		f.notify()
		test(f)
	})
}

// register adds a service, which uses all queue logs unless opts has a topic.
func (f *hostFixture) register(opts options) *projection.Shards[*resumable] {
	if opts.Topic == (ids.TopicID{}) {
		opts.Selects = func(_ *metadata.Topic, kind ids.LogKind) bool { return kind == stateLog.Kind }
	}
	opts.Memory = f.memory
	opts.New = func(r *projection.Runtime[*resumable], _ *metadata.Topic, term *replica.Term) (*resumable, error) {
		if err := f.called("New"); err != nil {
			return nil, err
		}
		f.created.Add(1)
		m := &resumable{counters{values: map[string]int{}}, f, r.ID(), term}
		f.mu.Lock()
		defer f.mu.Unlock()
		f.latest = weak.Make(m)
		return m, nil
	}
	return projection.Register(f.host, opts)
}

func (f *hostFixture) topicByID(id ids.TopicID) *metadata.Topic {
	t := f.topic.Load()
	_ = f.runHook("Topic")
	switch id {
	case stateLog.Topic:
		return t
	case otherTopic.ID:
		return otherTopic
	}
	return nil
}

func (f *hostFixture) term(id ids.ShardID) (*replica.Term, error) {
	f.opened.Add(1)
	term, err := f.logOf(id.Partition).Term()
	if replaced := f.termErr.Load(); replaced != nil {
		term, err = nil, *replaced
	}
	return term, cmp.Or(f.runHook("Term"), err)
}

// following returns the term of a follower. The test's log cannot receive records from a leader, so for as long as it
// leads, its own term takes the place of the follower's, and fixture.store takes the place of replication.
func (f *hostFixture) following(id ids.ShardID) (*replica.Term, error) {
	l := f.logOf(id.Partition)
	term, err := l.Term()
	switch t, replaced := f.topic.Load(), f.followErr.Load(); {
	case replaced != nil:
		term, err = nil, *replaced
	case t != nil && t.Partitions[id.Partition].Leader == self:
		term, err = nil, replica.ErrNotFollowing
	case err != nil:
		term, err = l.Replica.Following()
	}
	_ = f.runHook("Following")
	return term, err
}

func (f *hostFixture) logOf(partition int32) *projectiontest.Log {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.logs[partition] == nil {
		f.logs[partition] = projectiontest.NewLog()
	}
	return f.logs[partition]
}

// on sets or removes the hook of a machine's method, or of a function in the host's or the service's options. The
// host's functions run it after they have determined their result. An error from the hook fails the call.
func (f *hostFixture) on(call string, hook func() error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.hooks[call] = hook
}

// once is like on, but only for the next call.
func (f *hostFixture) once(call string, hook func() error) {
	f.on(call, func() error {
		f.on(call, nil)
		return hook()
	})
}

// block delays the next call until release, which then waits for the consequences.
func (f *hostFixture) block(call string) (release func(result error)) {
	results := make(chan error, 1)
	f.once(call, func() error { return <-results })
	return func(result error) {
		results <- result
		synctest.Wait()
	}
}

// forbid fails the test if the call is made during work.
func (f *hostFixture) forbid(call, problem string, work func()) {
	f.t.Helper()
	var made atomic.Bool
	f.on(call, func() error { made.Store(true); return nil })
	work()
	synctest.Wait()
	f.on(call, nil)
	if made.Load() {
		f.t.Error(problem)
	}
}

func (f *hostFixture) runHook(call string) error {
	f.mu.Lock()
	hook := f.hooks[call]
	f.mu.Unlock()
	if hook == nil {
		return nil
	}
	return hook()
}

func (f *hostFixture) called(call string) error {
	f.mu.Lock()
	f.calls = append(f.calls, call)
	f.mu.Unlock()
	return f.runHook(call)
}

// wantCalls checks the calls that the machines have received since the last check.
func (f *hostFixture) wantCalls(want ...string) {
	f.t.Helper()
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.calls, want) {
		f.t.Errorf("the machines received the calls %v, want %v", f.calls, want)
	}
	f.calls = nil
}

func (f *hostFixture) latestMachine() weak.Pointer[resumable] {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.latest
}

func (f *hostFixture) runtime() *projection.Runtime[*resumable] {
	f.t.Helper()
	r, err := f.shards.Runtime(stateLog)
	f.wantErr(err, nil)
	return r
}

func (f *hostFixture) assign(leader ids.BrokerID, since ids.LeaderEpoch) {
	p := metadata.Partition{Leader: leader, TermStart: since}
	f.topic.Store(&metadata.Topic{ID: stateLog.Topic, Durable: f.durable, Partitions: []metadata.Partition{p}})
}

// assignShards gives the topic one shard for each leader.
func (f *hostFixture) assignShards(leaders ...ids.BrokerID) {
	t := &metadata.Topic{ID: stateLog.Topic, Durable: f.durable}
	for _, leader := range leaders {
		t.Partitions = append(t.Partitions, metadata.Partition{Leader: leader})
	}
	f.topic.Store(t)
}

// shard returns a queue log of the topic.
func shard(partition int32) ids.ShardID {
	return ids.ShardID{Topic: stateLog.Topic, Partition: partition, Kind: stateLog.Kind}
}

func doNothing(*resumable, *projection.Tx) error { return nil }

// wantLoaded checks which logs of a service have a machine.
func (f *hostFixture) wantLoaded(s *projection.Shards[*resumable], want ...ids.ShardID) {
	f.t.Helper()
	synctest.Wait()
	var got []ids.ShardID
	s.EachLoaded(func(m *resumable, _ *projection.Tx) { got = append(got, m.id) })
	slices.SortFunc(got, ids.ShardID.Compare)
	if !slices.Equal(got, want) {
		f.t.Errorf("the loaded logs are %v, want %v", got, want)
	}
}

func (f *hostFixture) notify() {
	f.host.TermChanged(stateLog)
	synctest.Wait()
}

// lapse ends the term while this node remains the assigned leader, as a lease expiry does.
func (f *hostFixture) lapse() {
	f.termErr.Store(new(error(replica.ErrLeaseExpired)))
	f.log.Resign()
	f.notify()
}

func (f *hostFixture) renew() {
	f.termErr.Store(nil)
	f.log.Lead()
	f.notify()
}

// increment adds 1 to the counter and returns its previous committed value.
func (f *hostFixture) increment() (before int) {
	f.t.Helper()
	f.wantErr(f.shards.Do(stateLog, func(m *resumable, tx *projection.Tx) error {
		before = m.values["a"]
		m.increment(tx, "a")
		return nil
	}), nil)
	return before
}

func (f *hostFixture) wantMachines(created, alive int32) {
	f.t.Helper()
	if c, s := f.created.Load(), f.stopped.Load(); c != created || c-s != alive {
		f.t.Errorf("%d machines were created and %d are alive, want %d and %d", c, c-s, created, alive)
	}
}

func TestHostLoadsOnlyLedLogsOfAService(t *testing.T) {
	runHost(t, options{}, func(f *hostFixture) {
		f.host.MetadataChanged()
		f.host.TermChanged(stateLog.WithKind(ids.RecordLog))
		f.assign(otherNode, 1)
		f.notify()
		if f.opened.Load() != 0 {
			f.t.Error("the host opened a log")
		}
		f.assign(self, 1)
		f.notify()
		f.wantMachines(1, 1)
	})
}

func TestMachineResumesWithTheWritesThatWereInFlight(t *testing.T) {
	runHost(t, options{}, func(f *hostFixture) {
		f.notify()
		f.increment()
		f.log.Pause()
		f.increment()
		f.lapse()
		f.renew()
		f.wantErr(f.shards.Each(func(*resumable, *projection.Tx) {}), projection.ErrLoading) // until the write commits
		f.log.Resume()
		synctest.Wait()
		if got := f.increment(); got != 2 {
			f.t.Errorf("the counter is %d, want 2", got)
		}
		f.wantMachines(1, 1)
		f.lapse() // Close must stop a suspended machine too
	})
}

func TestMachineIsReplacedIfAnotherNodeMayHaveLed(t *testing.T) {
	runHost(t, options{}, func(f *hostFixture) {
		f.notify()
		f.lapse()
		f.assign(self, f.log.Replica.Epoch()+1)
		f.renew()
		f.wantMachines(2, 1)
	})
}

func TestMachineThatRunsAheadIsNeverKept(t *testing.T) {
	runHost(t, options{Model: projection.RunAhead}, func(f *hostFixture) {
		f.notify()
		f.log.FailAppends(errDiskFull)
		f.increment()
		synctest.Wait()
		f.wantMachines(2, 1)
		f.lapse()
		f.wantMachines(2, 0)
	})
}

func TestSuspendedMachineIsStoppedWhenAnotherNodeLeads(t *testing.T) {
	runHost(t, options{}, func(f *hostFixture) {
		f.notify()
		f.lapse()
		f.wantMachines(1, 1)
		f.termErr.Store(nil)
		f.assign(otherNode, 2)
		f.notify()
		f.wantMachines(1, 0)
	})
}

func TestDeletedTopicLosesItsRuntime(t *testing.T) {
	runHost(t, options{}, func(f *hostFixture) {
		f.notify()
		f.host.DropDeleted(f.t.Context())
		f.wantMachines(1, 1)
		f.topic.Store(nil)
		f.host.DropDeleted(f.t.Context())
		f.notify() // the end of the term may be reported late
		f.wantMachines(1, 0)
		if _, err := f.shards.Runtime(stateLog); errcode.Of(err) != errcode.UnknownShard {
			f.t.Errorf("got %v, want an unknown shard", err)
		}
	})
}

// A coordinator must complete transactions and expire groups even if no client uses the shard.
func TestLedShardsOfAnInternalTopicAreLoadedFromStartOn(t *testing.T) {
	runEmptyHost(t, func(f *hostFixture) {
		f.assignShards(self, otherNode)
		first, second := f.topic.Load().Shard(0), f.topic.Load().Shard(1)
		f.shards = f.register(options{Topic: first.Topic})
		notCreatedYet := f.register(options{Topic: ids.TopicID{3}})
		f.host.TermChanged(first)
		f.host.MetadataChanged()
		f.wantLoaded(f.shards) // the service may still be under construction
		f.host.Start()
		f.wantLoaded(f.shards, first)

		f.assignShards(self, self)
		f.host.MetadataChanged()
		f.host.TermChanged(first.WithKind(ids.QueueLog))
		f.host.TermChanged(otherTopic.Shard(0))
		f.wantLoaded(f.shards, first, second)
		f.wantLoaded(notCreatedYet)
	})
}

func TestHostCreatesNoRuntimeForALogThatItNeitherLeadsNorKeepsAStandbyOf(t *testing.T) {
	for name, c := range map[string]struct{ standby, durable, want bool }{
		"standby of a durable log":    {true, true, true},
		"standby of an in-memory log": {true, false, false},
		"service without standbys":    {false, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			runHost(t, options{Standby: c.standby}, func(f *hostFixture) {
				f.durable = c.durable
				f.assign(otherNode, 1)
				f.notify()
				// Each asks about the term of every runtime that is not loaded.
				_ = f.shards.Each(func(*resumable, *projection.Tx) {})
				if got := f.opened.Load() > 0; got != c.want {
					f.t.Errorf("the follower has a runtime: %t, want %t", got, c.want)
				}
			})
		})
	}
}

func TestNotificationForAShardThatIsNotInTheMetadataIsIgnored(t *testing.T) {
	runHost(t, options{Standby: true}, func(f *hostFixture) {
		f.host.TermChanged(shard(1))
		f.topic.Store(nil)
		f.notify()
		f.wantCalls()
	})
}

// Two writers would each take the other's records for corruption.
func TestLogBelongsToOneService(t *testing.T) {
	runLeader(t, func(f *hostFixture) {
		second := f.register(options{})
		if _, err := second.Runtime(stateLog); errcode.Of(err) != errcode.Internal {
			f.t.Errorf("a second service asked for the log and got %v", err)
		}
		f.wantErr(second.Do(stateLog, doNothing), projection.ErrNotLoaded)
		r, err := second.Runtime(otherTopic.Shard(0))
		f.wantErr(err, nil)
		f.wantErr(r.LoadAndDo(f.t.Context(), doNothing), nil)
		f.wantLoaded(second, r.ID())
		f.wantLoaded(f.shards, stateLog)

		second.Close(f.t.Context())
		f.wantMachines(2, 1)
		f.wantLoaded(f.shards, stateLog)
		_, err = second.Runtime(r.ID())
		f.wantErr(err, projection.ErrClosed)
	})
}

const queuedCallers = 4

// queueUp starts several callers while the host is locked, and gives them time to reach its lock. They then all read
// the host's table before any of them can change it.
func queueUp(call func(i int)) {
	for i := range queuedCallers {
		go call(i)
	}
	for range 1000 {
		runtime.Gosched() // synctest.Wait cannot wait for a mutex
	}
}

func TestConcurrentFirstRequestsShareOneRuntime(t *testing.T) {
	runHost(t, options{}, func(f *hostFixture) {
		runtimes, errs := make([]*projection.Runtime[*resumable], queuedCallers), make([]error, queuedCallers)
		f.once("Topic", func() error {
			queueUp(func(i int) { runtimes[i], errs[i] = f.shards.Runtime(stateLog) })
			return nil
		})
		_, err := f.shards.Runtime(otherTopic.Shard(0))
		synctest.Wait()
		f.wantErr(errors.Join(append(errs, err)...), nil)
		if len(slices.Compact(runtimes)) != 1 {
			f.t.Error("one log has several runtimes")
		}
	})
}

func TestStalledLogsDoNotAddUpTheirTimeoutsAtClose(t *testing.T) {
	runHost(t, options{}, func(f *hostFixture) {
		f.assignShards(self, self, self)
		for p := range int32(3) {
			f.host.TermChanged(shard(p))
			f.logOf(p).Pause()
		}
		synctest.Wait()
		f.shards.EachLoaded(func(m *resumable, tx *projection.Tx) { m.increment(tx, "a") })
		start := time.Now()
		f.host.Close(f.t.Context())
		testutil.ExpectElapsed(f.t, start, commitTimeout)
		f.notify()
		f.wantMachines(3, 0)
		_, err := f.shards.Runtime(stateLog)
		f.wantErr(err, projection.ErrClosed)
	})
}
