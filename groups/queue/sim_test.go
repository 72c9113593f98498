package queue

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

const simAttempts = 3

// simulation tracks the deliveries and acks that consumers have observed.
type simulation struct {
	*harness
	rand     *rand.Rand
	requests sync.WaitGroup

	mu        sync.Mutex
	held      []Record
	due       map[ids.Offset]time.Time
	attempts  map[ids.Offset][]uint32
	ackSent   map[ids.Offset]bool
	confirmed map[ids.Offset]bool
}

// TestCrashSimulation checks that every job ends acknowledged or as a dead letter, that none is redelivered after a
// confirmed ack, and that none exceeds its attempts or arrives early.
func TestCrashSimulation(t *testing.T) {
	for _, seed := range testutil.SimSeeds(t, 30, 10) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			run(t, Options{MaxAttempts: simAttempts, MaxInFlight: 8}, 0, func(ctx context.Context, h *harness) {
				s := &simulation{
					harness: h, rand: rand.New(rand.NewPCG(seed, 0)), attempts: map[ids.Offset][]uint32{},
					ackSent: map[ids.Offset]bool{}, confirmed: map[ids.Offset]bool{}, due: map[ids.Offset]time.Time{},
				}
				for range testutil.SimSteps(t, 300) {
					s.step(ctx)
					synctest.Wait()
				}
				s.finish(ctx)
			})
		})
	}
}

func (s *simulation) step(ctx context.Context) {
	switch n := s.rand.IntN(100); {
	case n < 7:
		due := time.Now().Add(time.Duration(n) * time.Second)
		s.mu.Lock()
		s.due[s.Term().Bounds().End] = due
		s.mu.Unlock()
		s.schedule(in(time.Until(due)), "")
	case n < 15:
		s.publish(2)
	case n < 40:
		req := PollRequest{MaxRecords: 1 + n%4, Reclaim: true, Consumer: Consumer{Name: "w", Connection: s.rand.Uint64N(3)}}
		s.requests.Go(func() { s.poll(ctx, req) })
	case n < 75:
		s.requests.Go(func() { s.respond(ctx, n < 65) })
	case n < 80:
		time.Sleep(time.Duration(s.rand.IntN(1500)) * time.Millisecond)
	case n < 85:
		s.state.Pause()
	case n < 87:
		s.state.FailAppends(errcode.New(errcode.Overloaded, "the disk is full"))
	case n < 96:
		s.state.FailAppends(nil)
		s.state.Resume()
	default:
		s.crash(ctx, n%2 == 0)
	}
}

// crash fails the pending requests and restarts, with or without the uncommitted end of the state log.
func (s *simulation) crash(ctx context.Context, keepUncommitted bool) {
	committed := projectiontest.NewLog()
	s.ok(s.state.Replica.Term().Scan(ctx, func(batch []byte) error {
		committed.Append(s.t, batch)
		return nil
	}))
	s.state.Resign()
	s.requests.Wait()
	s.s.opts.Host.Close(ctx)
	if keepUncommitted {
		s.state.Lead()
	} else {
		s.state = committed
	}
	s.Queue = s.open(s.state)
}

func (s *simulation) poll(ctx context.Context, req PollRequest) int {
	s.mu.Lock()
	confirmed := maps.Clone(s.confirmed)
	s.mu.Unlock()
	req.Reader = storedReader{s.harness}
	records, _ := s.Poll(ctx, req) // the injected faults cause errors
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, r := range records {
		if early := time.Until(s.due[r.Offset]); early > 0 {
			s.t.Errorf("offset %d arrived %v early", r.Offset, early)
		}
		earlier := s.attempts[r.Offset]
		if confirmed[r.Offset] || r.Attempts > simAttempts || slices.Contains(earlier, r.Attempts) {
			s.t.Errorf("offset %d: got attempt %d after %v; acked: %t", r.Offset, r.Attempts, earlier, confirmed[r.Offset])
		}
		s.attempts[r.Offset] = append(earlier, r.Attempts)
	}
	s.held = append(s.held, records...)
	return len(records)
}

// respond acks or nacks a random delivery, whose claim may have ended.
func (s *simulation) respond(ctx context.Context, ack bool) {
	s.mu.Lock()
	if len(s.held) == 0 {
		s.mu.Unlock()
		return
	}
	i, delay := s.rand.IntN(len(s.held)), time.Duration(s.rand.IntN(2))*time.Second
	r := s.held[i]
	s.held = slices.Delete(s.held, i, i+1)
	s.ackSent[r.Offset] = s.ackSent[r.Offset] || ack
	s.mu.Unlock()
	if !ack {
		_ = s.Nack(ctx, r.Offset, r.Attempts, delay)
	} else if s.Ack(ctx, r.Offset) == nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.confirmed[r.Offset] = true
	}
}

// finish ends the faults, drains the queue and accounts for every record.
func (s *simulation) finish(ctx context.Context) {
	s.crash(ctx, false)
	for s.poll(ctx, PollRequest{MaxRecords: 1, Wait: time.Minute}) > 0 {
		s.respond(ctx, true)
	}
	dead, err := s.deadOffsets(0, MaxListedDeadLetters)
	s.ok(err)
	end := s.Term().Bounds().End
	s.equal(s.info(), Info{Position: end, HighWatermark: end, DeadLetters: len(dead)})
	for offset := range end {
		if !s.ackSent[offset] && !slices.Contains(dead, offset) {
			s.t.Errorf("offset %d was lost after attempts %v", offset, s.attempts[offset])
		}
	}
}
