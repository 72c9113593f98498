package broker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/groups"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/txn"
)

const (
	simProducers  = 6
	simTxnShards  = 3
	simTxnTimeout = 4 * time.Second // longer than the skew of the clocks
	// simWritePrefix starts the value of each record. The number of the write follows.
	simWritePrefix = "write "
)

var (
	simGroup = groups.Key{Tenant: "t", Group: "g"}

	errSimUnreachable = errcode.New(errcode.NotLeader, "the leader is not running")
	errSimGaveUp      = errors.New("the producer did not repeat the request")
	errSimNotEnlisted = errors.New("the transaction does not include the shard")
)

// txnOutcome is what a producer knows about its transaction.
type txnOutcome string

const (
	txnCommitted txnOutcome = "committed"
	txnAborted   txnOutcome = "aborted"
	txnAbandoned txnOutcome = "abandoned" // the producer never requested a commit
	txnRejected  txnOutcome = "rejected"  // the only request to commit was rejected
	txnFenced    txnOutcome = "fenced"    // a successor was initialized before the request to commit
	txnUnknown   txnOutcome = "unknown"
)

type simTxn struct {
	outcome txnOutcome
	writes  []int64 // the numbers of its records and offsets, including those that were not acknowledged
}

// txnHistory tracks every transaction, and what read_committed readers have seen.
type txnHistory struct {
	sim     *projectionSim
	topic   *metadata.Topic
	idle    chan *simProducer
	zombies sync.WaitGroup // fenced producers that still try to commit

	mu   sync.Mutex
	txns []simTxn
	seen [simTxnShards][]int64 // the longest sequence of writes that a reader saw in each shard
}

// simProducer follows the protocol of a Kafka client, and performs the front end's part of each request.
type simProducer struct {
	h         *txnHistory
	rnd       *rand.Rand
	key       txn.Key
	bumps     bool // use the flow of KIP-890 instead of the classic one
	id        txn.Producer
	ready     bool // id may start a transaction
	sequences [simTxnShards]int32
}

// newTxnHistory creates a topic and the coordinators' topics, and spreads their leaders over the brokers.
func newTxnHistory(s *projectionSim) *txnHistory {
	spread := func(t *metadata.Topic) {
		t.Consistency, t.ReplicationFactor = metadata.ConsistencyQuorum, 3
		for i := range t.Partitions {
			replicas := []ids.BrokerID{1, 2, 3, 1, 2}[i%3:][:3:3]
			t.Partitions[i] = metadata.Partition{Leader: replicas[0], Replicas: replicas}
		}
	}
	s.deciding = make(chan ids.BrokerID)
	h := &txnHistory{sim: s, idle: make(chan *simProducer, simProducers)}
	h.topic = s.addStream(s.t, "t", "orders", true, simTxnShards, spread)
	for _, n := range []metadata.NewTopic{metadata.TransactionsTopic(), metadata.GroupsTopic()} {
		t := &metadata.Topic{
			ID: n.ID, Tenant: n.Tenant, Namespace: n.Namespace, Name: n.Name, Durable: true, Internal: true,
			Partitions: make([]metadata.Partition, n.Partitions), Overrides: simCompaction,
		}
		spread(t)
		s.update(func(b *metadata.Builder) { s.must(b.PutTopic(t)) })
	}
	for i := range simProducers {
		h.idle <- h.newProducer(s.rnd, i%2 == 0)
	}
	return h
}

// newProducer returns a producer with an unused transactional ID.
func (h *txnHistory) newProducer(rnd *rand.Rand, bumps bool) *simProducer {
	return &simProducer{
		h: h, rnd: rand.New(rand.NewPCG(rnd.Uint64(), 0)), bumps: bumps, id: txn.NoProducer,
		key: txn.Key{Tenant: "t", ID: strconv.FormatUint(rnd.Uint64(), 36)},
	}
}

// call sends a request to the leader of a shard according to a random node, whose metadata may be stale. It repeats
// the request after each error that a client retries. unknown reports that a failed attempt may have taken effect.
func (p *simProducer) call(id ids.ShardID, request func(*simProcess) error) (unknown bool, err error) {
	s := p.h.sim
	for start := time.Now(); time.Since(start) < time.Minute; {
		time.Sleep(time.Duration(p.rnd.IntN(40)) * time.Millisecond)
		s.clock.Add(1)
		image := s.hosts[ids.BrokerID(1+p.rnd.IntN(3))].Image()
		err = errSimUnreachable
		if host := s.hosts[image.TopicByID(id.Topic).Partitions[id.Partition].Leader]; host != nil {
			if process := host.process.Load(); process != nil {
				err = request(process)
			}
		}
		switch kind := errcode.Of(err); {
		case err == nil && p.rnd.IntN(10) == 0:
			unknown = true // the response was lost
		case err == nil, errors.Is(err, errSimNotEnlisted), errors.Is(err, txn.ErrInvalidState),
			kind == errcode.ProducerFenced, kind == errcode.InvalidProducerEpoch,
			kind == errcode.InvalidProducerIDMapping:
			return unknown, err
		case errors.Is(err, errSimGaveUp):
			return true, err
		case coordinatorFailed(err):
			unknown = true
		}
	}
	s.t.Errorf("a request to shard %v failed for a minute: %v", id, err)
	return true, err
}

func coordinatorFailed(err error) bool {
	return errors.Is(err, txn.ErrNotCoordinator) || errors.Is(err, txn.ErrNotAvailable)
}

func (p *simProducer) callCoordinator(request func(*simProcess) error) (unknown bool, _ error) {
	id := ids.ShardID{Topic: metadata.TransactionsTopicID, Partition: txn.ShardOf(p.key)}
	return p.call(id, request)
}

// init obtains a new epoch. A producer that has one tries to recover it (KIP-360), and otherwise starts afresh.
func (p *simProducer) init() {
	var next txn.Producer
	_, err := p.callCoordinator(func(n *simProcess) (err error) {
		next, err = n.txns.Init(p.h.sim.t.Context(), p.key, "", p.id, int32(simTxnTimeout.Milliseconds()))
		return err
	})
	p.id, p.ready, p.sequences = next, err == nil, [simTxnShards]int32{}
}

// add adds a shard to the transaction, unless the shard's leader does so (KIP-890).
func (p *simProducer) add(id ids.ShardID) (err error) {
	if !p.bumps {
		_, err = p.callCoordinator(func(n *simProcess) error {
			return n.txns.Add(p.h.sim.t.Context(), p.key, p.id, []ids.ShardID{id})
		})
	}
	return err
}

func (p *simProducer) enlist(n *simProcess, id ids.ShardID) (coordinatorEpoch int32, _ error) {
	res, err := n.txns.Enlist(p.h.sim.t.Context(),
		&txn.Enlistment{Key: p.key, Producer: p.id, Partitions: []ids.ShardID{id}, Add: p.bumps})
	if len(res.Missing) > 0 {
		err = errSimNotEnlisted
	}
	return res.CoordinatorEpoch, err
}

// appendRecord makes one attempt to commit a record. verify runs if the record would open a transaction.
func (p *simProducer) appendRecord(n *simProcess, id ids.ShardID, write int64, verify func() error) error {
	ctx := p.h.sim.t.Context()
	shard, err := n.b.Leaders().AwaitShard(ctx, id, time.Time{})
	if err != nil {
		return err
	}
	verification, opens := shard.BeginVerification(p.id.ID, p.id.Epoch)
	if opens {
		if err := verify(); err != nil {
			return err
		}
	}
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{
		Producer:      &recordbatch.Producer{ID: p.id.ID, Epoch: p.id.Epoch, BaseSequence: p.sequences[id.Partition]},
		Transactional: true,
	})
	b.Append(time.Now().UnixMilli(), nil, fmt.Append(nil, simWritePrefix, write))
	in := AppendInput{RequireAll: true, Verification: verification}
	in.Records, _ = b.Build() // Append rejects an invalid batch
	res, err := shard.Append(in)
	if err != nil {
		return err
	}
	return shard.block(ctx, shard.term.Await, &Waiter{Until: res.Next, Level: res.Level}, ErrQuorumTimeout)
}

func (p *simProducer) writeRecord(write int64) error {
	id := p.h.topic.Shard(p.rnd.Int32N(simTxnShards))
	if err := p.add(id); err != nil {
		return err
	}
	_, err := p.call(id, func(n *simProcess) error {
		return p.appendRecord(n, id, write, func() error {
			_, err := p.enlist(n, id)
			return err
		})
	})
	p.sequences[id.Partition]++
	return err
}

// writeOffset commits an offset for the partition with the number of the write, so that no later one replaces it.
func (p *simProducer) writeOffset(write int64) error {
	id := ids.ShardID{Topic: metadata.GroupsTopicID, Partition: new(groups.Coordinator).ShardOf(simGroup)}
	if err := p.add(id); err != nil {
		return err
	}
	_, err := p.call(id, func(n *simProcess) error {
		itemErrs, err := n.groups.CommitInTransaction(&groups.TxnCommitRequest{
			CommitRequest: groups.CommitRequest{
				Key: simGroup, Generation: -1, RetentionMs: -1,
				Offsets: []groups.OffsetCommit{{Topic: p.h.topic.ID, Partition: int32(write), Offset: write}},
			},
			ProducerID: p.id.ID, ProducerEpoch: p.id.Epoch,
			Verify: func() (int32, error) { return p.enlist(n, id) },
		})
		return cmp.Or(err, errors.Join(itemErrs...))
	})
	return err
}

// write adds up to n records and offsets to t, and reports whether all were acknowledged.
func (p *simProducer) write(t *simTxn, n int) bool {
	for range n {
		write, number := p.writeRecord, p.h.sim.clock.Add(1)
		if p.rnd.IntN(4) == 0 {
			write = p.writeOffset
		}
		t.writes = append(t.writes, number)
		if write(number) != nil {
			return false
		}
	}
	return true
}

func (p *simProducer) end(commit bool) txnOutcome {
	var next txn.Producer
	unknown, err := p.callCoordinator(func(n *simProcess) (err error) {
		retries := p.rnd.IntN(4) > 0
		if commit && p.ready { // a fenced producer causes no decision
			select {
			case p.h.sim.deciding <- n.b.Self():
				retries = p.rnd.IntN(4) == 0 // a retry would repair a decision that the fault has lost
			default:
			}
		}
		next, err = n.txns.End(p.h.sim.t.Context(), p.key, p.id, commit, p.bumps)
		if coordinatorFailed(err) && !retries {
			return errSimGaveUp
		}
		return err
	})
	p.ready = err == nil
	if p.ready && next != p.id {
		p.id, p.sequences = next, [simTxnShards]int32{}
	}
	switch {
	case err == nil && commit:
		return txnCommitted
	case err == nil:
		return txnAborted
	case !commit:
		return txnAbandoned
	case unknown:
		return txnUnknown
	}
	return txnRejected
}

func (h *txnHistory) record(t simTxn) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.txns = append(h.txns, t)
}

// transact runs one transaction of an idle producer.
func (h *txnHistory) transact(_ *simProcess, rnd *rand.Rand) {
	p := <-h.idle
	defer func() { h.idle <- p }()
	if !p.ready {
		p.init()
		return
	}
	t := simTxn{outcome: txnAbandoned}
	switch choice := rnd.IntN(20); {
	case !p.write(&t, 1+rnd.IntN(4)):
		p.ready = false
	case choice == 0:
		p = h.newProducer(rnd, p.bumps) // only the timeout ends the transaction
	case choice == 1:
		time.Sleep(time.Duration(rnd.Int64N(int64(simTxnTimeout + time.Second)))) // the commit races with the timeout
		t.outcome = p.end(true)
	case choice <= 4:
		zombie := p
		p = h.newProducer(rnd, p.bumps)
		p.key = zombie.key
		p.init()
		h.zombies.Go(func() { zombie.commitFenced(t) })
		return
	default:
		t.outcome = p.end(choice > 8)
	}
	h.record(t)
}

// commitFenced continues t while a successor uses the transactional ID.
func (p *simProducer) commitFenced(t simTxn) {
	t.outcome, p.ready = txnFenced, false
	time.Sleep(time.Duration(p.rnd.IntN(200)) * time.Millisecond)
	if p.rnd.IntN(2) == 0 && p.write(&t, 1) {
		p.h.sim.t.Errorf("fenced producer %v wrote %v", p.id, t.writes)
	}
	if p.end(true) == txnCommitted {
		p.h.sim.t.Errorf("fenced producer %v committed %v", p.id, t.writes)
	}
	p.h.record(t)
}

// endOrphans runs the search for orphans much more often than a server, so that it races with live transactions.
// Sometimes it first creates an orphan, by opening a transaction that no coordinator knows.
func (h *txnHistory) endOrphans(n *simProcess, rnd *rand.Rand) {
	s := h.sim
	if rnd.IntN(10) == 0 {
		write := s.clock.Add(1)
		p := simProducer{h: h, id: txn.Producer{ID: 1<<30 + write}}
		_ = p.appendRecord(n, h.topic.Shard(rnd.Int32N(simTxnShards)), write, func() error { return nil })
		h.record(simTxn{txnAbandoned, []int64{write}})
	}
	_ = n.txns.EndOrphans(s.t.Context()) // fails while a coordinator is unavailable
	time.Sleep(time.Duration(rnd.IntN(500)) * time.Millisecond)
}

// readShard reads a whole shard as a read_committed consumer, and checks that it agrees with all earlier reads. It
// reports whether the shard has no open transaction and no uncommitted record.
func (h *txnHistory) readShard(n *simProcess, partition int32) (writes []int64, settled bool) {
	t := h.sim.t
	shard := n.b.ShardIfOpen(n.b.Image().TopicByID(h.topic.ID), partition)
	if shard == nil {
		return nil, false
	}
	bounds := shard.Bounds()
	chunks, _, err := shard.Committed().Read(context.Background(), 0, 1<<20, true, nil)
	if err != nil {
		return nil, false
	}
	for _, value := range chunkValues(t, chunks, 0) {
		if number, ok := strings.CutPrefix(value, simWritePrefix); ok {
			write, _ := strconv.ParseInt(number, 10, 64) // 0 belongs to no transaction
			writes = append(writes, write)
		}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	seen := h.seen[partition]
	if common := min(len(seen), len(writes)); !slices.Equal(seen[:common], writes[:common]) {
		t.Errorf("shard %d: one reader saw %v, and another %v", partition, seen, writes)
	}
	if len(writes) > len(seen) {
		h.seen[partition] = writes
	}
	return writes, bounds.LastStable == bounds.End
}

func (h *txnHistory) read(n *simProcess, rnd *rand.Rand) {
	h.readShard(n, rnd.Int32N(simTxnShards))
	time.Sleep(100 * time.Millisecond)
}

// visibleWrites waits until no transaction is open in any shard, and returns how often each write is visible.
func (h *txnHistory) visibleWrites() map[int64]int {
	s, visible := h.sim, map[int64]int{}
	for partition := range int32(simTxnShards) {
		s.onLeader(fmt.Sprint("the last stable offset of shard ", partition), func(n *simProcess) bool {
			writes, settled := h.readShard(n, partition)
			if !settled {
				_ = n.txns.EndOrphans(s.t.Context())
				time.Sleep(200 * time.Millisecond)
			}
			return settled && len(writes) == len(h.seen[partition])
		})
		for _, write := range h.seen[partition] {
			visible[write]++
		}
	}
	var offsets []groups.CommittedOffset
	s.onLeader("stable offsets", func(n *simProcess) bool {
		unstable, err := n.groups.ConfirmStable(simGroup)
		if err != nil || len(unstable) > 0 {
			return false
		}
		offsets, err = n.groups.AllOffsets(simGroup)
		return err == nil
	})
	for _, o := range offsets {
		visible[o.Offset]++
	}
	s.counts["offsets"] += len(offsets)
	return visible
}

// finish checks that each transaction is visible once or not at all, as its producer was told.
func (h *txnHistory) finish() {
	s := h.sim
	h.zombies.Wait()
	visible := h.visibleWrites()
	if len(visible) == 0 {
		s.t.Error("no transaction was committed")
	}
	for _, t := range h.txns {
		s.counts[string(t.outcome)]++
		want := 0
		if t.outcome == txnCommitted || t.outcome == txnUnknown && visible[t.writes[0]] > 0 {
			want = 1
		}
		for _, write := range t.writes {
			if got := visible[write]; got != want {
				s.t.Errorf("write %d of %s transaction %v is visible %d times", write, t.outcome, t.writes, got)
			}
		}
	}
}

func TestSimTransactions(t *testing.T) {
	testutil.SlowWithRace(t)
	counts, steps := map[string]int{}, int64(0)
	for _, seed := range testutil.SimSeeds(t, 2, 1) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			mode := []log.SyncMode{log.SyncOnCommit, log.SyncPeriodic, log.SyncPeriodic, log.SyncNone}[seed%4]
			runCluster(t, mode, quorumStream, func(_ *testing.T, c *testCluster) {
				s := newProjectionSim(c, seed, counts)
				defer s.close()
				h := newTxnHistory(s)
				s.run(h.transact, h.transact, h.endOrphans, h.read)
				h.finish()
				steps += s.clock.Load()
			})
		})
	}
	t.Logf("%d steps: %v", steps, counts)
}
