package broker

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

// simulation runs random publishers from several tenants against durable and ephemeral shards while it stalls syncs,
// stalls writes and injects write errors. It then checks that:
//   - every acknowledged publish was written exactly once, except that OnAccept publishes may be lost;
//   - no rejected publish was written;
//   - each publisher's records are in order within a shard;
//   - every publish completed exactly once.
type simulation struct {
	tb     *testBroker
	rnd    *rand.Rand
	disk   *vfstest.Fault
	gate   *gateFS
	shards []*Shard

	mu   sync.Mutex
	sent []*sentPublish
}

// sentPublish records one publish made by the simulation and its result.
type sentPublish struct {
	shard, publisher, number int
	mode                     PublishMode
	seq                      uint64 // sequence number plus 1, or 0 if not idempotent
	completions              int
	result                   PublishResult
}

func (s *sentPublish) value() string { return fmt.Sprintf("%d.%d", s.publisher, s.number) }

func TestSimPublish(t *testing.T) {
	testutil.SlowWithRace(t)
	for _, seed := range testutil.SimSeeds(t, 40, 8) {
		t.Run(fmt.Sprint("seed_", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { simulate(t, seed) })
		})
	}
}

// simulate runs TestSimPublish for one seed.
func simulate(t *testing.T, seed uint64) {
	rnd := rand.New(rand.NewPCG(seed, 99))
	mem := vfstest.NewMem()
	s := &simulation{rnd: rnd, disk: vfstest.NewFault(mem)}
	s.gate = &gateFS{FS: s.disk}
	mode := []log.SyncMode{log.SyncPeriodic, log.SyncOnCommit}[seed%2]
	s.tb = newTestBroker(t, newStubMetadata(), s.gate, mode, func(o *Options) {
		o.PublishQueueDepth, o.PublishWorkers = 2+rnd.IntN(8), 1+rnd.IntN(4)
		o.CommitConcurrency = 1 + rnd.IntN(6)
		o.TenantPublishBytes, o.publishBytes = int64(500+rnd.IntN(5000)), int64(2000+rnd.IntN(10_000))
		if rnd.IntN(2) == 0 {
			o.Quotas = PublishQuotas{Default: PublishRate{Messages: 50, Bytes: 50_000}, Burst: time.Second}
		}
	})
	for tenant := range 3 {
		for _, durable := range []bool{true, false} {
			topic := s.tb.meta.addStream(t, string(rune('t'+tenant)), fmt.Sprint("d-", durable), durable, 2)
			for p := range int32(2) {
				s.shards = append(s.shards, s.tb.shard(t, topic, p))
			}
		}
	}
	stop := make(chan struct{})
	var faults, publishers sync.WaitGroup
	faults.Go(func() { s.injectFaults(t, rand.New(rand.NewPCG(seed, 1)), stop) })
	for p := range simPublishers {
		publishers.Go(func() { s.runPublisher(t, p, rand.New(rand.NewPCG(seed, uint64(100+p)))) })
	}
	publishers.Go(func() { s.runKafkaProducer(t, simPublishers, rand.New(rand.NewPCG(seed, 200))) })
	publishers.Wait()
	close(stop)
	faults.Wait()
	time.Sleep(30 * time.Second)
	synctest.Wait()
	s.check(t)
	s.tb.close()
}

// injectFaults randomly blocks syncs, stalls shards and fails writes until stop is closed.
func (s *simulation) injectFaults(t *testing.T, rnd *rand.Rand, stop chan struct{}) {
	for {
		select {
		case <-stop:
			return
		case <-time.After(time.Duration(rnd.IntN(50)) * time.Millisecond):
		}
		switch rnd.IntN(4) {
		case 0:
			unblock := s.gate.blockSyncs()
			time.Sleep(time.Duration(rnd.IntN(3000)) * time.Millisecond)
			unblock()
		case 1:
			sh := s.shards[rnd.IntN(len(s.shards))]
			gate := make(chan struct{})
			w := &Waiter{Until: sh.Bounds().End + 1, Notify: func(error) { <-gate }}
			if _, err := sh.Wait(w); err != nil {
				t.Error(err)
			}
			time.Sleep(time.Duration(rnd.IntN(3000)) * time.Millisecond)
			sh.CancelWait(w)
			close(gate)
		case 2:
			s.disk.Clear()
			s.disk.Add(vfstest.Rule{Nth: 1 + rnd.Int64N(3), Err: syscall.ENOSPC, ShortWrite: true, Match: func(op vfstest.Op) bool {
				return op.Kind == vfstest.OpWrite && strings.HasSuffix(op.Path, ".log")
			}})
		}
	}
}

// runPublisher sends native publishes to random shards, sometimes waiting for the result.
func (s *simulation) runPublisher(t *testing.T, number int, rnd *rand.Rand) {
	next := map[int]uint64{} // next sequence number by shard
	idempotent := number%4 == 0
	for i := range publishesEach(t) {
		p := &sentPublish{shard: rnd.IntN(len(s.shards)), publisher: number, number: i, mode: PublishMode(rnd.IntN(3))}
		sh := s.shards[p.shard]
		a := make(chan struct{}, 2)
		pub := s.tb.newPublication(t, sh, p.mode, func(r PublishResult) {
			s.mu.Lock()
			p.completions++
			p.result = r
			s.mu.Unlock()
			a <- struct{}{}
		}, append([]string{p.value()}, strings.Split(strings.Repeat("z", rnd.IntN(4)), "")...)...)
		caller := &Caller{Tenant: sh.Topic().Tenant, Principal: "p"}
		pub.Caller, pub.Wait = caller, rnd.IntN(2) == 0
		if idempotent {
			pub.Producer, pub.Sequence = producerID(caller, uint64(number)), next[p.shard]
			p.seq = next[p.shard] + 1
		}
		s.mu.Lock()
		s.sent = append(s.sent, p)
		s.mu.Unlock()
		s.tb.b.Publish(pub)
		if idempotent {
			<-a // advance the sequence only once the batch is known to be written
			a <- struct{}{}
			if p.result.Err == nil {
				next[p.shard]++
			} else if s.retry(t, sh, p, caller, rnd) {
				next[p.shard]++
			}
		}
		switch rnd.IntN(6) {
		case 0:
			<-a
		case 1:
			time.Sleep(time.Duration(rnd.IntN(100)) * time.Millisecond)
		}
	}
}

// runKafkaProducer appends Kafka batches to random durable shards.
func (s *simulation) runKafkaProducer(t *testing.T, number int, rnd *rand.Rand) {
	for i := range publishesEach(t) {
		p := &sentPublish{shard: rnd.IntN(len(s.shards)), publisher: number, number: i, mode: OnCommit, completions: 1}
		sh := s.shards[p.shard]
		if !sh.Durable() {
			continue
		}
		batch := nativeBatch(t, s.tb.pool, p.value())
		recordbatch.SetTimestamps(batch.Bytes(), time.Now().UnixMilli(), false)
		recordbatch.UpdateCRC(batch.Bytes())
		res, err := sh.Append(AppendInput{Records: batch.Bytes(), Owner: batch})
		batch.Release()
		if p.result = (PublishResult{Offset: res.Base, Err: err}); err != nil {
			p.result.Offset = ids.NoOffset
		}
		s.mu.Lock()
		s.sent = append(s.sent, p)
		s.mu.Unlock()
		time.Sleep(time.Duration(rnd.IntN(100)) * time.Millisecond)
	}
}

// retry resends a failed idempotent publish up to five times and reports whether it is known to be written.
func (s *simulation) retry(t *testing.T, sh *Shard, p *sentPublish, caller *Caller, rnd *rand.Rand) bool {
	for range 5 {
		time.Sleep(time.Duration(rnd.IntN(1000)) * time.Millisecond)
		a := newResultChan()
		pub := s.tb.newPublication(t, sh, OnCommit, a.complete, p.value())
		pub.Caller, pub.Producer, pub.Sequence = caller, producerID(caller, uint64(p.publisher)), p.seq-1
		s.tb.b.Publish(pub)
		r := <-a
		if r.Err == nil || sequenceErrorText(r.Err) == "sequence_reused" { // the original had more records
			s.mu.Lock()
			p.result = PublishResult{Offset: r.Offset}
			s.mu.Unlock()
			return true
		}
	}
	// The outcome remains unknown.
	s.mu.Lock()
	p.result.Err = errcode.New(errcode.Unacknowledged, "retries exhausted")
	s.mu.Unlock()
	return false
}

// check compares each shard's records with the results that the publishers received.
func (s *simulation) check(t *testing.T) {
	for i, sh := range s.shards {
		written := map[string]ids.Offset{}
		last := map[int]int{}
		start := sh.Bounds().Start
		for k, v := range readValues(t, sh, start) {
			if v == "z" {
				continue
			}
			if _, twice := written[v]; twice {
				t.Errorf("shard %d: %s is written twice", i, v)
			}
			written[v] = start + ids.Offset(k)
			publisher, number, _ := strings.Cut(v, ".")
			p, _ := strconv.Atoi(publisher)
			n, _ := strconv.Atoi(number)
			if before, ok := last[p]; ok && before >= n {
				t.Errorf("shard %d: %s was written after its publisher's record %d", i, v, before)
			}
			last[p] = n
		}
		for _, p := range s.sent {
			if p.shard == i {
				s.checkOne(t, p, sh, written, start)
			}
		}
	}
}

// checkOne verifies that p's result agrees with whether and where it was written.
func (s *simulation) checkOne(t *testing.T, p *sentPublish, sh *Shard, written map[string]ids.Offset, start ids.Offset) {
	at, there := written[p.value()]
	if p.completions != 1 {
		t.Errorf("%s completed %d times", p.value(), p.completions)
	}
	r := p.result
	onAccept := p.seq == 0 && p.mode == OnAccept
	switch kind := errcode.Of(r.Err); {
	case r.Err == nil && !there && !onAccept && start == 0:
		t.Errorf("%s was acknowledged but lost", p.value())
	case r.Err == nil && r.Offset != ids.NoOffset && there && r.Offset != at:
		t.Errorf("%s is at offset %d but was acknowledged at %d", p.value(), at, r.Offset)
	case r.Err == nil && r.Offset == ids.NoOffset && sh.Durable() && (p.mode == OnCommit || p.seq > 0):
		t.Errorf("%s was acknowledged without an offset", p.value())
	case r.Err != nil && there && kind != errcode.Unacknowledged && kind != errcode.QuorumTimeout:
		t.Errorf("%s was rejected with %v but written", p.value(), r.Err)
	}
	var o *OverloadError
	if errors.As(r.Err, &o) && o.RetryAfter <= 0 {
		t.Errorf("%s was rejected without a retry delay: %v", p.value(), r.Err)
	}
}

// This runs the simulation's checks on the real clock, to give the race detector more interleavings.
func TestConcurrentPublishersInRealTime(t *testing.T) {
	tb := newTestBroker(t, newStubMetadata(), vfstest.NewMem(), log.SyncPeriodic, withQueue(4, 2), func(o *Options) {
		o.PublishQueueWait = time.Millisecond
	})
	s := &simulation{tb: tb}
	for tenant := range 2 {
		topic := tb.meta.addStream(t, string(rune('t'+tenant)), "s", tenant == 0, 2)
		for p := range int32(2) {
			s.shards = append(s.shards, tb.shard(t, topic, p))
		}
	}
	var wg sync.WaitGroup
	for number := range 6 {
		rnd := rand.New(rand.NewPCG(5, uint64(number)))
		wg.Go(func() {
			for i := range 500 {
				p := &sentPublish{shard: rnd.IntN(4), publisher: number, number: i, mode: PublishMode(rnd.IntN(3))}
				s.mu.Lock()
				s.sent = append(s.sent, p)
				s.mu.Unlock()
				wg.Add(1)
				pub := tb.newPublication(t, s.shards[p.shard], p.mode, func(r PublishResult) {
					s.mu.Lock()
					p.completions++
					p.result = r
					s.mu.Unlock()
					wg.Done()
				}, p.value())
				pub.Wait = i%2 == 0
				tb.b.Publish(pub)
			}
		})
	}
	wg.Wait()
	tb.b.writes.scheduler.Close(t.Context(), nil) // wait for queued OnAccept publishes
	s.check(t)
}

const simPublishers = 8

// publishesEach returns the number of publishes per publisher. One simulation step is one native publish.
func publishesEach(t *testing.T) int { return testutil.SimSteps(t, 480) / simPublishers }
