package integration

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/felixproto/wire"
	"github.com/felixlog/felix/internal/network"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
)

// newUpdateServer returns a server with two shards that accepts every nack, dead letter, extension and cancellation. It
// calls commit before it responds to a request for the given number of jobs.
func newUpdateServer(t *testing.T, commit func(_ wire.UpdateAction, shard uint32, jobs int)) *fakeServer {
	const maxVisibleMillis = 60_000
	f := newFakeServer(t, "a")
	f.shards = 2
	f.onRequest = func(st *fakeStream, m wire.Message) bool {
		switch m := m.(type) {
		case *wire.GroupUpdateBatch:
			commit(m.Action, m.Shard, len(m.Offsets))
			st.send(&wire.GroupUpdateResults{Results: make([]uint16, len(m.Offsets)), MaxVisibleMillis: maxVisibleMillis})
		case *wire.GroupCancel:
			commit("", m.Shard, 1)
			st.send(&wire.GroupCancelResult{Outcome: string(client.JobCancelled)})
		default:
			return false
		}
		return true
	}
	return f
}

// updateAll calls update concurrently for the given number of jobs.
func updateAll(t *testing.T, jobs int64, update func(client.Job) error) {
	var wg sync.WaitGroup
	for offset := range jobs {
		wg.Go(func() {
			if err := update(client.Job{Offset: offset, Attempts: 1}); err != nil {
				t.Errorf("job %d: %v", offset, err)
			}
		})
	}
	wg.Wait()
}

// socketCounter is a network that records the highest number of TCP connections that were open at once.
type socketCounter struct {
	network.Network

	mu         sync.Mutex
	open, most int
}

func (n *socketCounter) add(delta int) (most int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.open += delta
	n.most = max(n.most, n.open)
	return n.most
}

func (n *socketCounter) DialContext(ctx context.Context, kind, addr string) (net.Conn, error) {
	nc, err := n.Network.DialContext(ctx, kind, addr)
	if err != nil {
		return nil, err
	}
	n.add(1)
	return countedSocket{nc, sync.OnceFunc(func() { n.add(-1) })}, nil
}

type countedSocket struct {
	net.Conn
	closed func()
}

func (s countedSocket) Close() error {
	s.closed()
	return s.Conn.Close()
}

// distantTCPQueue returns the queue "g" of the topic "jobs" for a distant client. The test fails if that
// client has more than maxSockets at a time.
func distantTCPQueue(t *testing.T, cfg client.Config, roundTrip time.Duration, maxSockets int) *client.Queue {
	memnet.Of(t).SetLatency(roundTrip / 2)
	sockets := &socketCounter{Network: memnet.Of(t)}
	cfg.Transport = client.TransportTCP
	c, err := client.Connect(network.With(t.Context(), sockets), cfg)
	must(t, err)
	t.Cleanup(func() {
		must(t, c.Close())
		if most := sockets.add(0); most > maxSockets {
			t.Errorf("the client had %d sockets, want at most %d", most, maxSockets)
		}
	})
	return c.Queue(client.Stream{Name: "jobs"}, "g")
}

func TestDistantWorkerKeepsItsClaimsWithFewSockets(t *testing.T) {
	for name, c := range map[string]struct {
		client.WorkOptions
		shards, maxSockets int
	}{
		"handlers":    {client.WorkOptions{Concurrency: 2000}, 3, 24},
		"prefetch":    {client.WorkOptions{Concurrency: 500, Prefetch: 5000}, 3, 24},
		"many shards": {client.WorkOptions{Concurrency: 2000}, 200, 5 * 200},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			if c.shards > 3 {
				testutil.Slow(t)
			}
			o := c.WorkOptions
			jobs := o.Concurrency + o.Prefetch
			s := startServer(t)
			p, err := s.connect().NewPublisher(s.CreateStream("jobs", c.shards), client.PublisherOptions{})
			must(t, err)
			for i := range jobs {
				must(t, p.PublishAsync(testContext(t), client.Record{Key: fmt.Append(nil, i)}, func(client.Ack, error) {}))
			}
			must(t, p.Close(testContext(t)))
			errFailed := errors.New("failed")
			o.Visibility, o.RetryDelay, o.OnError = 5*time.Second, time.Hour, func(err error) {
				if !errors.Is(err, errFailed) && !errors.Is(err, client.ErrDeadLetter) {
					t.Error(err)
				}
			}
			var runs atomic.Int64
			workUntil(t, distantTCPQueue(t, s.ClientConfig(), 80*time.Millisecond, c.maxSockets), o, jobs, func() error {
				n := runs.Add(1)
				time.Sleep(time.Duration(int64(o.Concurrency)*(1+n%4)) * time.Millisecond)
				return []error{nil, errFailed, client.ErrDeadLetter}[n%3]
			})
		})
	}
}

func TestCancellationsUseALimitedNumberOfSockets(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newUpdateServer(t, func(wire.UpdateAction, uint32, int) {})
		// A socket that is being closed overlaps with its successor.
		q, ctx := distantTCPQueue(t, f.config(), 80*time.Millisecond, 2*17+4), testContext(t)
		updateAll(t, 1000, func(j client.Job) error { return errorOf(q.Cancel(ctx, 0, j.Offset)) })
	})
}

func TestCancellationDoesNotWaitForAnotherShard(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		available := make(chan struct{})
		f := newUpdateServer(t, func(_ wire.UpdateAction, shard uint32, _ int) {
			if shard == 0 {
				<-available
			}
		})
		q, ctx := f.connect().Queue(client.Stream{Name: "jobs"}, "g"), testContext(t)
		var blocked sync.WaitGroup
		defer blocked.Wait()
		defer close(available)
		blocked.Go(func() { updateAll(t, 200, func(j client.Job) error { return errorOf(q.Cancel(ctx, 0, j.Offset)) }) })
		time.Sleep(time.Second)
		short, cancel := context.WithTimeout(ctx, time.Second)
		defer cancel()
		updateAll(t, 3, func(j client.Job) error { return errorOf(q.Cancel(short, 1, j.Offset)) })
	})
}

func TestCallersShareOneRouteLookupEvenIfItFails(t *testing.T) {
	for _, fails := range []bool{true, false} {
		memnet.Run(t, fmt.Sprint("fails ", fails), func(t *testing.T) {
			var lookups atomic.Int64
			f := newUpdateServer(t, func(wire.UpdateAction, uint32, int) {})
			update := f.onRequest
			f.onRequest = func(st *fakeStream, m wire.Message) bool {
				if _, ok := m.(*wire.StreamShards); !ok {
					return update(st, m)
				}
				lookups.Add(1)
				time.Sleep(time.Second)
				if fails {
					st.send(&wire.Error{Failure: wire.Failure{Code: "forbidden", Retry: "fatal"}})
				}
				return fails
			}
			q, ctx := f.connect().Queue(client.Stream{Name: "jobs"}, "g"), testContext(t)
			// The caller that starts the first lookup gives up while the others wait for it.
			short, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
			defer cancel()
			var first sync.WaitGroup
			defer first.Wait()
			first.Go(func() {
				if err := q.Nack(short, client.Job{}, 0); !errors.Is(err, context.DeadlineExceeded) {
					t.Errorf("got %v", err)
				}
			})
			time.Sleep(50 * time.Millisecond)
			updateAll(t, 100, func(j client.Job) error {
				if err := q.Nack(ctx, j, 0); errors.Is(err, client.ErrForbidden) != fails || !fails && err != nil {
					return fmt.Errorf("got %w", err)
				}
				return nil
			})
			if n := lookups.Load(); n != 2 {
				t.Errorf("the client made %d lookups", n)
			}
		})
	}
}

func TestSingleUpdatesAreRepeatedIfTheServerDidNotExecuteThem(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const jobs = 100
		var requests atomic.Int64
		var redrives [jobs]atomic.Int64
		var revoked sync.Map
		f := newFakeServer(t, "a")
		f.onRequest = func(st *fakeStream, m wire.Message) bool {
			redrive, ok := m.(*wire.GroupRedrive)
			if _, ignored := revoked.Load(st); !ok || ignored {
				return ok
			}
			if requests.Add(1) == 10 {
				revoked.Store(st, true)
				st.send(&wire.Error{Failure: wire.Failure{Code: string(client.CodeRevoked), Retry: "retry"}})
				return true
			}
			redrives[redrive.Offset].Add(1)
			st.send(&wire.CacheOK{})
			return true
		}
		memnet.Of(t).SetLatency(distantRoundTrip / 2)
		c := f.connect(func(cfg *client.Config) { cfg.Transport = client.TransportTCP })
		q, ctx := c.Queue(client.Stream{Name: "jobs"}, "g"), testContext(t)
		var wg sync.WaitGroup
		for i := range redrives {
			wg.Go(func() {
				if err := q.Redrive(ctx, 0, int64(i)); err != nil || redrives[i].Load() != 1 {
					t.Errorf("redrive %d was executed %d times, and returned %v", i, redrives[i].Load(), err)
				}
			})
		}
		wg.Wait()
	})
}

func TestJobUpdatesDoNotWaitInLineForSlowCommits(t *testing.T) {
	const jobs, commitTime = 900, 100 * time.Millisecond
	for _, transport := range []client.Transport{client.TransportQUIC, client.TransportTCP} {
		memnet.Run(t, string(transport), func(t *testing.T) {
			f := newUpdateServer(t, func(wire.UpdateAction, uint32, int) { time.Sleep(commitTime) })
			c := f.connect(func(cfg *client.Config) { cfg.Transport = transport })
			q, ctx := c.Queue(client.Stream{Name: "jobs"}, "g"), testContext(t)
			for name, update := range map[string]func(client.Job) error{
				"Nack":       func(j client.Job) error { return q.Nack(ctx, j, 0) },
				"DeadLetter": func(j client.Job) error { return q.DeadLetter(ctx, j) },
				"Extend": func(j client.Job) error {
					granted, err := q.Extend(ctx, j, time.Duration(j.Offset+1)*time.Second)
					if err == nil && granted != min(time.Duration(j.Offset+1)*time.Second, time.Minute) {
						return fmt.Errorf("was granted %v", granted)
					}
					return err
				},
			} {
				start := time.Now()
				updateAll(t, jobs, update)
				if took := time.Since(start); took > 3*commitTime {
					t.Errorf("%s took %v for %d jobs", name, took, jobs)
				}
			}
		})
	}
}

func TestExtensionWaitsNeitherForNacksNorForAnotherShard(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newUpdateServer(t, func(action wire.UpdateAction, shard uint32, _ int) {
			if action != wire.UpdateExtend || shard != 0 {
				time.Sleep(time.Second)
			}
		})
		c := f.connect(func(cfg *client.Config) { cfg.Transport = client.TransportTCP })
		q, ctx := c.Queue(client.Stream{Name: "jobs"}, "g"), testContext(t)
		var wg sync.WaitGroup
		defer wg.Wait()
		wg.Go(func() { updateAll(t, 100, func(j client.Job) error { return q.Nack(ctx, j, 0) }) })
		wg.Go(func() {
			updateAll(t, 10, func(client.Job) error { return errorOf(q.Extend(ctx, client.Job{Shard: 1}, time.Hour)) })
		})
		time.Sleep(100 * time.Millisecond)
		start := time.Now()
		must(t, errorOf(q.Extend(ctx, client.Job{}, time.Hour)))
		if took := time.Since(start); took > 100*time.Millisecond {
			t.Errorf("the extension took %v", took)
		}
	})
}

func TestNacksAreNotLostWhenFurtherStreamsCannotBeOpened(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		const jobs = 100
		var nacks, opened atomic.Int64
		f := newUpdateServer(t, func(_ wire.UpdateAction, _ uint32, n int) {
			time.Sleep(time.Millisecond)
			nacks.Add(int64(n))
		})
		c := f.connect(func(cfg *client.Config) {
			cfg.Transport = client.TransportTCP
			cfg.Token = client.TokenFunc(func(context.Context) (string, error) { // each new stream needs the token
				if opened.Add(1) > 5 {
					return "", errors.New("no further streams")
				}
				return "t", nil
			})
		})
		q, ctx := c.Queue(client.Stream{Name: "jobs"}, "g"), testContext(t)
		updateAll(t, jobs, func(j client.Job) error { return q.Nack(ctx, j, 0) })
		if nacks.Load() != jobs {
			t.Errorf("the server executed %d of %d nacks", nacks.Load(), jobs)
		}
	})
}

func TestBatchedNacksAreRepeatedOnlyIfTheServerDidNotExecuteThem(t *testing.T) {
	for name, c := range map[string]struct {
		response wire.Message
		want     error
	}{
		"revoked":  {&wire.Error{Failure: wire.Failure{Code: string(client.CodeRevoked), Retry: "retry"}}, nil},
		"draining": {&wire.Error{Failure: wire.Failure{Code: string(client.CodeDraining), Retry: "retry"}}, nil},
		"redirect": {&wire.NotLeader{Owner: wire.Owner{NodeID: "b"}}, nil},
		"lost": {
			&wire.Error{Failure: wire.Failure{Code: string(client.CodeLeadershipLost), Retry: "outcome_unknown"}},
			client.ErrOutcomeUnknown,
		},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			var batches atomic.Int64
			var nacks [2500]atomic.Int64
			var rejected sync.Map
			f := newFakeServer(t, "a")
			f.onRequest = func(st *fakeStream, m wire.Message) bool {
				batch, ok := m.(*wire.GroupUpdateBatch)
				switch {
				case !ok:
				case batches.Add(1) == 2:
					for _, offset := range batch.Offsets {
						rejected.Store(int(offset), true)
					}
					st.send(c.response)
				default:
					for _, offset := range batch.Offsets {
						nacks[offset].Add(1)
					}
					st.send(&wire.GroupUpdateResults{Results: make([]uint16, len(batch.Offsets))})
				}
				return ok
			}
			q, ctx := f.connect().Queue(client.Stream{Name: "jobs"}, "g"), testContext(t)
			var wg sync.WaitGroup
			for i := range nacks {
				wg.Go(func() {
					err, want, times := q.Nack(ctx, client.Job{Offset: int64(i)}, 0), error(nil), int64(1)
					if _, ok := rejected.Load(i); ok && c.want != nil {
						want, times = c.want, 0
					}
					if !errors.Is(err, want) || nacks[i].Load() != times {
						t.Errorf("nack %d was executed %d times, and returned %v", i, nacks[i].Load(), err)
					}
				})
			}
			wg.Wait()
		})
	}
}

func TestBusyStreamIsReplacedIfTheTokenChangesAndFromTimeToTime(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		f := newUpdateServer(t, func(wire.UpdateAction, uint32, int) {})
		var token atomic.Value
		token.Store("first")
		c := f.connect(func(cfg *client.Config) {
			cfg.Token = client.TokenFunc(func(context.Context) (string, error) { return token.Load().(string), nil })
		})
		q, ctx := c.Queue(client.Stream{Name: "jobs"}, "g"), testContext(t)
		// rejectedAfter makes requests until one needs a new stream that the server rejects.
		rejectedAfter := func() time.Duration {
			start := time.Now()
			for time.Since(start) < time.Minute && q.Nack(ctx, client.Job{}, 0) == nil {
				time.Sleep(100 * time.Millisecond)
			}
			return time.Since(start)
		}
		must(t, q.Nack(ctx, client.Job{}, 0))
		f.withLock(func() { f.tokens = map[string]bool{"first": true} })
		token.Store("second")
		if took := rejectedAfter(); took > 1100*time.Millisecond {
			t.Errorf("the new token applied after %v", took)
		}
		token.Store("first")
		must(t, q.Nack(ctx, client.Job{}, 0))
		f.withLock(func() { f.tokens = map[string]bool{} })
		if took := rejectedAfter(); took < 15*time.Second || took > 31*time.Second {
			t.Errorf("the expired token was used for %v", took)
		}
	})
}
