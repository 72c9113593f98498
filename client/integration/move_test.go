package integration

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
)

// assignments returns the shards of the load's stream and cache.
func (l *clusterLoad) assignments() []apitypes.Assignment {
	var page struct{ Items []apitypes.Assignment }
	must(l.t, json.Unmarshal(l.seed.CallAPI(http.MethodGet, "/v1/shard-assignments", nil), &page))
	return slices.DeleteFunc(page.Items, func(a apitypes.Assignment) bool { return a.Stream != l.stream.Name })
}

// moveAwayAndBack moves each shard to a node without a replica, and then to its first leader. It calls check after
// both moves.
func (l *clusterLoad) moveAwayAndBack(check func()) {
	var shards []apitypes.Assignment
	testutil.EventuallyWithin(l.t, testTimeout, "the cache is placed", func() bool {
		shards = l.assignments()
		return len(shards) == 2
	})
	var away, back []string
	for _, a := range shards {
		i := slices.IndexFunc(l.cluster.Nodes,
			func(s *servertest.Server) bool { return !slices.Contains(a.Replicas, s.ID()) })
		away, back = append(away, l.cluster.Nodes[i].ID()), append(back, a.Leader)
	}
	for _, leaders := range [][]string{away, back} {
		for i, a := range shards {
			l.seed.CallAPI(http.MethodPost, "/v1/shard-moves", apitypes.MoveRequest{
				TenantID: a.TenantID, Namespace: a.Namespace, Stream: a.Stream, Shard: new(int64), Kind: &a.Kind,
				Destination: leaders[i],
			})
		}
		testutil.EventuallyWithin(l.t, testTimeout, "the moves end", func() bool {
			return slices.EqualFunc(l.assignments(), leaders, func(a apitypes.Assignment, leader string) bool {
				return a.Leader == leader && len(a.Target) == 0
			})
		})
		check()
	}
}

// count increments a counter. It notices an addition that is lost or applied twice.
func (l *clusterLoad) count(ctx context.Context) error {
	for want := int64(1); ; want++ {
		if got, err := l.c.Cache(l.stream.Name).Add(ctx, "count", 1); err != nil || got != want {
			return errors.Join(err, fmt.Errorf("got %d, want %d", got, want))
		}
	}
}

// checkDurableMoves runs all workloads, and checks that entity state, a position and a dead letter move too.
func (l *clusterLoad) checkDurableMoves() {
	t, ctx, q := l.t, l.t.Context(), l.c.Queue(l.stream, "idle")
	first, err := l.c.Commit(ctx, l.stream, client.Commit{
		Event: []byte("0"), Changes: []client.Change{{Key: "k", Value: []byte("v")}},
	})
	must(t, err)
	l.published.Store(1)
	jobs, err := q.Poll(ctx, 0, client.PollOptions{MaxJobs: 1})
	must(t, err)
	must(t, q.DeadLetter(ctx, jobs[0]))
	l.start()
	keepRunning(t, map[string]func(context.Context) error{"count": l.count})
	l.moveAwayAndBack(func() {
		l.awaitProgress()
		if state, err := l.c.State(ctx, l.stream, nil, "k"); err != nil || string(state.Value) != "v" {
			t.Errorf("state: %+v, %v", state, err)
		}
		if info, err := q.Describe(ctx, 0); err != nil || info.Position != first.Offset+1 || info.DeadLetters != 1 {
			t.Errorf("queue: %+v, %v", info, err)
		}
	})
}

// checkInMemoryMoves requires all writes to succeed and a subscription to continue, although the contents are lost.
func (l *clusterLoad) checkInMemoryMoves() {
	sub, err := l.c.Subscribe(l.t.Context(), l.stream, client.SubscribeOptions{})
	must(l.t, err)
	var puts atomic.Int64
	keepRunning(l.t, map[string]func(context.Context) error{
		"publish": l.publish,
		"put": func(ctx context.Context) (err error) {
			for ; err == nil; puts.Add(1) {
				err = l.c.Cache(l.stream.Name).Put(ctx, "k", []byte("v"), time.Minute)
			}
			return err
		},
	})
	l.moveAwayAndBack(func() {
		ctx, before := testContext(l.t), puts.Load()
		for err = nil; !errors.As(err, new(*client.GapError)); _, err = sub.Next(ctx) {
			must(l.t, err)
		}
		readValues(l.t, sub, 1)
		testutil.EventuallyWithin(l.t, testTimeout, "more puts", func() bool { return puts.Load() > before+1 })
	})
}

// An AtMostOnce publisher never retries, so it proves that no publish is rejected. The test needs fake time, because a
// handover can fail writes if the controllers take seconds to record it.
func TestMovesAreInvisibleToClients(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	for name, tc := range map[string]struct {
		replicas    int // 0 for memory only
		consistency string
		guarantee   client.Guarantee
	}{
		"quorum":     {3, "Quorum", client.AtMostOnce},
		"idempotent": {3, "Quorum", client.Idempotent},
		"leader":     {3, "Leader", client.AtMostOnce},
		"single":     {1, "Leader", client.AtMostOnce},
		"memory":     {0, "Leader", client.AtMostOnce},
	} {
		memnet.Run(t, name, func(t *testing.T) {
			if name != "idempotent" {
				testutil.Slow(t)
			}
			memnet.Of(t).SetLatency(time.Millisecond) // calls must be in flight during the handover
			cluster := servertest.StartCluster(t, 4)
			admin := cluster.Nodes[0]
			admin.CallAPI(http.MethodPost, "/v1/placement/pause", nil)
			for kind, path := range map[string]string{"stream": streamsPath, "cache": cachesPath} {
				admin.CallAPI(http.MethodPost, path, map[string]any{
					kind: name, "shards": 1, "durable": tc.replicas > 0, "replication_factor": max(tc.replicas, 1),
					"consistency": tc.consistency,
				})
			}
			l := &clusterLoad{t: t, cluster: cluster, seed: admin, stream: client.Stream{Name: name}, guarantee: tc.guarantee}
			l.c = (&testServer{Server: admin, t: t}).connect(func(c *client.Config) { c.RequestTimeout = testTimeout })
			if tc.replicas > 0 {
				l.checkDurableMoves()
			} else {
				l.checkInMemoryMoves()
			}
		})
	}
}
