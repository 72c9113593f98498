package controller

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"

	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// gatedStore blocks proposals until gate is closed.
type gatedStore struct {
	Store
	gate chan struct{}
}

func (s gatedStore) Propose(ctx context.Context, entry []byte) (any, error) {
	<-s.gate
	return s.Store.Propose(ctx, entry)
}

func TestProposalsAreBatchedAndRetriedWhenStale(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := openController(t)
		store := gatedStore{c.store, make(chan struct{})}
		c.store = store
		cmd := metadata.AllocateProducerIDs{Count: 1}
		results := make([]metadata.Result, 4)
		for i := range results {
			go func() { results[i], _ = c.Propose(t.Context(), cmd) }()
			synctest.Wait()
		}
		// An entry from an earlier leader commits first and takes ID 0.
		other := newState(c.Image())
		other.applyNext(cmd)
		if _, err := store.Store.Propose(t.Context(), mustEncodeEntry(c.Image(), other.image)); err != nil {
			t.Fatal(err)
		}
		close(store.gate)
		synctest.Wait()
		for i, res := range results {
			if res.First != int64(i+1) || i > 0 && res.Version != results[0].Version+1 {
				t.Errorf("proposal %d got ID %d at version %d", i, res.First, res.Version)
			}
		}
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		if _, err := c.Propose(t.Context(), cmd); !errors.Is(err, ErrClosed) {
			t.Errorf("after Close: %v", err)
		}
	})
}

func TestFloodOfProposalsDelaysOthersByOneCommit(t *testing.T) {
	testutil.SlowWithRace(t)
	synctest.Test(t, func(t *testing.T) {
		c := openController(t)
		store := gatedStore{c.store, make(chan struct{})}
		c.store = store
		propose := func(user string) uint64 {
			cmd := metadata.CreateNamespace{Tenant: "default", Name: "n"}
			res, err := c.Propose(t.Context(), metadata.Guarded{Tenant: "default", User: user, Command: cmd})
			if err != nil {
				t.Error(err)
			}
			return res.Version
		}
		for range 4 * maxBatchCommands {
			go propose("greedy")
		}
		synctest.Wait()
		start, committed := c.Image().Version(), uint64(0)
		go func() { committed = propose("colleague") }()
		synctest.Wait()
		close(store.gate)
		synctest.Wait()
		if committed != start+2 || c.slots.Used() != 0 {
			t.Errorf("committed in entry %d, want 2; %d slots are in use", committed-start, c.slots.Used())
		}
	})
}
