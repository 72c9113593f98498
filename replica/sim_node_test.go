package replica

import (
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/felixlog/felix/controller/liveness"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/metadata"
)

// simNode is a machine and its disk.
type simNode struct {
	sim         *simulation
	name        ids.NodeID
	broker      ids.BrokerID
	incarnation uint64
	directory   int // changes when the disk is wiped
	disk        *vfstest.Mem
	process     *simProcess // the latest, which may be dead
	// unnoticedLoss exempts the node from the checks of the metadata, which does not know that it has lost records.
	unnoticedLoss bool
}

// simProcess is one run of a node. It plays the part of the broker and implements Storage.
type simProcess struct {
	*simNode
	manager   *Manager
	fs        *vfstest.Fault
	journalFS *vfstest.Fault // separate, so that the faults of fs spare the journal
	shared    *log.Shared
	logs      map[ids.ShardID]*log.Log

	dead        bool
	diskFull    bool
	pausedUntil time.Duration
	clockRate   float64 // real time per unit of local time
	wallOffset  time.Duration
	leaseEnd    time.Duration
	ticks       int
	opensAt     time.Duration // when the logs on disk can be opened
	loadsAt     time.Duration // when the first log's service has been loaded; see simulation.loads
	peers       map[ids.BrokerID]*simPeer
	// Each flag is set while the event for that activity is scheduled.
	proposing, working, syncing bool
}

// simPeer is a process's failure detector for another node.
type simPeer struct {
	connected *simProcess // nil while the peer is suspected
	silence   int
	sending   [Lanes]bool
	busyUntil [Lanes]time.Duration // while the connection is carrying records to a slow node
}

// diskFate is the change to a node's disk while it is down.
type diskFate int

const (
	keepDisk diskFate = iota
	loseUnsynced
	wipeDisk
)

// lapTicks is the length of a lap of the redo log.
const lapTicks = 40

var simMetrics = log.NewMetrics(nil)

func (n *simNode) registration(fate diskFate) metadata.RegisterNode {
	directory := n.directory
	if fate == wipeDisk {
		directory++
	}
	return metadata.RegisterNode{
		ID: n.name, PeerAddr: string(n.name), Directory: strconv.Itoa(directory), PreviousIncarnation: n.incarnation,
		Rack:     string(n.name),
		Rebooted: fate == loseUnsynced && !n.sim.commitOnSync, MaxMetadataVersion: metadata.MetadataLatest,
	}
}

// start registers and runs a new process.
func (n *simNode) start(fate diskFate) {
	s := n.sim
	res := s.execute(n.registration(fate))
	s.must(res.Err)
	s.recordFault(0)
	n.broker, n.incarnation = res.Node.Broker, res.Node.Incarnation
	s.countIf(fate != keepDisk, "amnesia")
	switch fate {
	case keepDisk:
	case loseUnsynced:
		n.disk = n.disk.CrashImage(s.rnd)
	case wipeDisk:
		n.disk, n.directory = vfstest.NewMem(), n.directory+1
	}
	p := &simProcess{
		simNode: n, fs: vfstest.NewFault(n.disk), logs: map[ids.ShardID]*log.Log{}, peers: map[ids.BrokerID]*simPeer{},
		journalFS: vfstest.NewFault(n.disk), clockRate: 0.8 + 0.45*s.rnd.Float64(),
	}
	s.must(errors.Join(p.fs.MkdirAll("data", 0o700), p.fs.SyncDir(".")))
	j, err := journal.Open(p.journalFS, "data/journal", journal.Options{})
	s.must(err)
	pool, mode := buf.NewPool(1<<20), log.SyncNone // maintain stands in for periodic syncs
	if s.commitOnSync {
		mode = log.SyncOnCommit
	}
	p.shared = &log.Shared{
		FS: p.fs, Pool: pool, Journal: j, Syncer: log.NewSyncer(mode, time.Hour, 1), Now: p.wallClock,
		Metrics: simMetrics, Tail: log.NewTailCache(nil, 4000, pool, simMetrics), ProducerBatches: 5,
		SyncTransactions: true,
	}
	redo, err := log.OpenRedo(log.RedoOptions{FS: p.fs, Journal: j, Dir: "data/shards", MaxBytes: 128 << 10, Workers: 1})
	s.must(err)
	p.shared.Syncer.UseRedo(redo, func() bool { return s.rounds })
	s.must(p.shared.Init())
	p.manager = NewManager(ManagerOptions{
		Self: n.broker, Storage: p, LeaseDuration: simTiming.Lease(), MaxLag: s.maxLag, TransferBytes: 300,
		LeaseValid: func() bool { return s.now < p.leaseEnd },
		WakeSender: func(b ids.BrokerID, lane Lane, _ int) {
			p.wake(&p.peer(b).sending[lane], func() bool { return p.send(b, lane) })
		},
		WakeProposer: func() { p.wake(&p.proposing, p.propose) },
		WakeWorker:   func() { p.wake(&p.working, p.runJob) },
	})
	n.process = p
	p.manager.ApplyImage(s.image)
	s.after(0, p, p.tick)
}

// kill ends the process. It may be called in the middle of a disk operation, whose remainder then has no effect.
func (p *simProcess) kill() {
	if !p.dead {
		p.sim.trace("kill %d", p.broker)
		p.dead, p.disk = true, p.disk.ProcessKillImage()
		p.countStats()
		p.sim.recordFault(0)
	}
}

func (p *simProcess) countStats() {
	st := p.manager.Stats()
	for name, n := range map[string]int64{
		"term": st.Terms, "handover": st.Handovers, "fetch": st.Fetches, "truncation": st.Truncations,
		"reset": st.Resets, "conflict": st.Conflicts, "retransmission": st.Retransmissions, "repair": st.Repairs,
	} {
		p.sim.counts[name] += int(n)
	}
}

func (p *simProcess) paused() bool { return p.sim.now < p.pausedUntil }

// drifted returns the real duration of d on the process's clock.
func (p *simProcess) drifted(d time.Duration) time.Duration {
	return time.Duration(float64(d) * p.clockRate)
}

// wake emulates a goroutine that calls work until it returns false.
func (p *simProcess) wake(scheduled *bool, work func() bool) {
	if *scheduled {
		return
	}
	*scheduled = true
	p.sim.after(p.sim.latency()/4, p, func() {
		*scheduled = false
		if work() {
			p.wake(scheduled, work)
		}
	})
}

// wakeSyncer must follow every append.
func (p *simProcess) wakeSyncer() {
	if p.sim.commitOnSync {
		p.wake(&p.syncing, func() bool { p.shared.Syncer.RunQueued(); return false })
	}
}

func (p *simProcess) peer(b ids.BrokerID) *simPeer {
	if p.peers[b] == nil {
		p.peers[b] = &simPeer{}
	}
	return p.peers[b]
}

func (p *simProcess) tick() {
	s := p.sim
	s.after(p.drifted(TickInterval), p, p.tick)
	suspects := p.ping()
	if p.ticks%4 == 0 {
		p.heartbeat(suspects)
		p.offerImage()
	}
	p.ticks++
	p.reportLoad()
	p.manager.Tick()
	p.shared.Syncer.RunQueued()
	if p.ticks%lapTicks == 0 {
		p.shared.Syncer.EndLap()
	}
	if len(s.models) > 0 && s.chance(30) {
		m := pick(s, s.models)
		s.after(0, p, func() { p.maintain(m) })
	}
}

// ping updates the manager's peers and returns the suspected ones.
func (p *simProcess) ping() (suspects []ids.BrokerID) {
	for _, n := range p.sim.nodes {
		peer, other := p.peer(n.broker), n.process
		if other.dead || other.paused() || !p.sim.network.connects(p.broker, n.broker) {
			if peer.silence++; peer.silence < 7 && !other.dead {
				continue
			}
			other, suspects = nil, append(suspects, n.broker)
		} else {
			peer.silence = 0
		}
		if other != p && other != peer.connected {
			peer.connected = other
			p.manager.SetPeer(n.broker, other != nil)
		}
	}
	return suspects
}

func (p *simProcess) heartbeat(suspects []ids.BrokerID) {
	s := p.sim
	leaseEnd := s.now + p.drifted(simTiming.Lease())
	h := liveness.Heartbeat{
		Node: p.name, Incarnation: p.incarnation, ImageVersion: p.manager.image.Load().Version(), Suspects: suspects,
	}
	s.transmit(p, nil, func() {
		if s.monitor.Heartbeat(s.clock(), s.image, h) == nil {
			s.transmit(nil, p, func() { p.leaseEnd = max(p.leaseEnd, leaseEnd) })
		}
	})
}

func (p *simProcess) offerImage() {
	if img := p.sim.image; img != p.manager.image.Load() {
		p.sim.transmit(nil, p, func() { p.applyImage(img) })
	}
}

func (p *simProcess) applyImage(img *metadata.Image) {
	if img.Version() > p.manager.image.Load().Version() {
		p.manager.ApplyImage(img)
	}
}

func (p *simProcess) propose() bool {
	s := p.sim
	pending := p.manager.Proposals()
	for _, l := range pending.Missing {
		cmd := metadata.ReportMissingLogs{Broker: p.broker, Logs: []metadata.MissingLog{l}}
		s.transmit(p, nil, func() {
			if s.execute(cmd).Items[0].Err == nil {
				img := s.image
				s.after(s.latency(), p, func() { p.applyImage(img); p.manager.ConfirmMissing(l.Shard) })
			}
		})
	}
	if changes := pending.Changes; len(changes) > 0 {
		proposedAt := p.ticks
		p.countUnreadyHandovers(changes)
		s.transmit(p, nil, func() {
			before := s.image
			s.execute(metadata.AlterPartitions{Broker: p.broker, Changes: changes})
			for _, m := range s.models {
				m.checkReturns(p, proposedAt, before.TopicByID(m.id.Topic).Partitions[0].TermStart)
			}
		})
	}
	for _, id := range pending.Lost {
		cmd := metadata.ReportLostReplicas{Broker: p.broker, Shards: []ids.ShardID{id}}
		s.transmit(p, nil, func() {
			if s.tolerates(cmd, p.broker) && s.execute(cmd).Items[0].Err == nil {
				s.counts["discard"]++
				img := s.image
				s.after(s.latency(), p, func() { p.applyImage(img); p.manager.Discard(id) })
			}
		})
	}
	return false
}

// pull returns the next messages of all lanes.
func (p *simProcess) pull(to ids.BrokerID) []Message {
	return p.manager.Pull(to, CatchUp, 0, p.manager.Pull(to, Live, 0, nil))
}

func (p *simProcess) send(to ids.BrokerID, lane Lane) (more bool) {
	s, receiver := p.sim, p.sim.node(to).process
	peer, transferTime := p.peer(to), time.Duration(0)
	if wait := peer.busyUntil[lane] - s.now; wait > 0 { // backpressure, as from a full socket buffer
		peer.sending[lane] = true
		s.after(wait, p, func() {
			peer.sending[lane] = false
			p.manager.opts.WakeSender(to, lane, 0)
		})
		return false
	}
	for _, msg := range p.manager.Pull(to, lane, 0, nil) {
		var data []byte
		for _, c := range msg.Transfer.Chunks {
			data = append(data, c.Data...)
		}
		msg.Transfer.Release()
		msg.Transfer.Chunks = []log.Chunk{{Data: data}}
		s.network.lastSend = s.now
		if len(data) > 0 && s.network.narrow[route{p.broker, to}] {
			continue
		}
		transferTime += s.network.transferTime(to, len(data))
		s.transmitOn(lane, transferTime, p, receiver, func() { receiver.receive(p.broker, &msg) })
	}
	peer.busyUntil[lane] = s.now + transferTime
	queues := p.manager.peer(to)
	if lane == Live {
		return queues.live[0].len() > 0
	}
	return queues.inSync.len()+queues.lagging.len() > 0
}

func (p *simProcess) receive(from ids.BrokerID, msg *Message) {
	if p.sim.tracing {
		p.sim.trace("%d->%d log %d.%d type=%d epoch=%d seq=%d health=%d logs=%v expect=%v end=%d commit=%d keep=%v",
			from, p.broker, msg.Shard.Topic[0], msg.Shard.Kind, msg.Type, msg.Epoch, msg.Seq, msg.Health, msg.Logs,
			msg.Expect, max(msg.Transfer.End, msg.Reset.Base), msg.Commit, msg.Keep)
	}
	r := p.replica(msg.Shard)
	stale, before := r != nil && msg.Epoch < r.shard.epoch, Position{}
	if stale {
		before = r.position
	}
	var done Completions
	p.manager.Receive(from, msg, &done)
	done.Notify()
	p.sim.require(!stale || r.position == before, "FenceHolds: a message of an old epoch changed a log")
	if msg.payloadBytes() > 0 {
		p.wakeSyncer()
	}
}

// maintain syncs a log, or runs its retention and compaction.
func (p *simProcess) maintain(m *logModel) {
	l := p.logs[m.id]
	switch {
	case l == nil:
	case p.sim.chance(50):
		_ = errors.Join(l.Sync(), p.shared.Journal.WriteMarks()) // the disk may be full
	default:
		p.startCleanup(m)
		_, _ = l.Maintain(context.Background())
		if !p.dead && p.sim.chance(20) {
			m.checkRecords(p)
		}
	}
}

// replica returns nil if the process does not hold the log.
func (p *simProcess) replica(id ids.ShardID) *Replica {
	if s := p.manager.shards[id.WithKind(ids.RecordLog)]; s != nil && s.held {
		return s.logs[id.Kind]
	}
	return nil
}

func simDir(id ids.ShardID) string { return "data/shards/" + id.String() }

func (p *simProcess) Exists(id ids.ShardID) bool {
	_, err := p.fs.Stat(simDir(id))
	return err == nil || p.shared.Journal.Get(id).Mark > 0
}

func (p *simProcess) LogOptions(id ids.ShardID) log.Options {
	return log.Options{
		Shared: p.shared, Dir: simDir(id), Shard: id, Replicated: func() bool { return true },
		Config: p.localConfig(id),
	}
}

func (p *simProcess) Reopen(id ids.ShardID) error { return p.Open(id) }

func (p *simProcess) Open(id ids.ShardID) error {
	if p.logs[id] != nil {
		return nil
	}
	var r *Replica
	opts := p.LogOptions(id)
	opts.OnDurable = func(end ids.Offset, err error) { r.OnDurable(end, err) }
	opts.OnCorruption = func() { p.foundDamage(id) }
	l, err := log.Open(opts)
	if err != nil {
		if errors.As(err, new(*log.CorruptionError)) {
			p.sim.trace("%v", err)
			p.foundDamage(id)
		}
		return err
	}
	if r, err = p.manager.Attach(id, l, p.sim.commitOnSync); err != nil {
		return errors.Join(err, l.Close(false))
	}
	p.logs[id] = l
	return nil
}

func (p *simProcess) Drop(id ids.ShardID) error {
	if l := p.logs[id]; l != nil {
		delete(p.logs, id)
		return l.Drop()
	}
	return p.shared.Journal.Drop(id)
}
