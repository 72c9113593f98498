package txn

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/budget"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// wantRelease runs r. want is the start of the reported result, or empty if nothing must be reported.
func (f *fixture) wantRelease(r budget.Release, want string) {
	f.t.Helper()
	var got string
	r.Report = func(name, kept string) { got = name + ": " + kept }
	f.want(f.Release(f.t.Context(), shardID(ShardOf(key)), &r), nil)
	if !strings.HasPrefix(got, want) || want == "" && got != "" {
		f.t.Fatalf("got %q, want %q", got, want)
	}
}

func TestReleaseKeepsAnIDWhileItsOutcomeMayBeNeeded(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		owner := budget.Owner{Tenant: key.Tenant}
		f.want(f.Add(ctx, key, f.producer, partitions), nil)
		f.wantRelease(budget.Release{Owner: owner, Force: true}, "payments: has an open transaction")
		f.unreachable.Store(true)
		f.must(f.End(ctx, key, f.producer, true, false))
		f.wantRelease(budget.Release{Owner: owner, Force: true}, "payments: has an open transaction")
		f.unreachable.Store(false)
		f.wantMarker(f.producer, true)
		synctest.Wait()
		f.wantRelease(budget.Release{Owner: owner}, "payments: was used")

		time.Sleep(releaseDelay)
		f.wantRelease(budget.Release{Owner: budget.Owner{Tenant: key.Tenant, User: "other"}}, "")
		f.wantRelease(budget.Release{Owner: budget.Owner{Tenant: "other"}}, "")
		f.wantRelease(budget.Release{Owner: owner, DryRun: true}, "payments: ")
		f.must(f.End(ctx, key, f.producer, true, false)) // a retry still learns the outcome
		f.wantRelease(budget.Release{Owner: owner}, "payments: ")
		f.failOver()
		f.want(f.Add(ctx, key, f.producer, partitions), ErrUnknownProducer)
	})
}

func TestReleaseDeletesAtOnceAnIDThatHasEndedNoTransaction(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		f.wantRelease(budget.Release{Owner: budget.Owner{Tenant: key.Tenant}}, "payments: ")
		f.want(errorOf(f.Describe(ctx, key)), ErrNotFound)
	})
}

func TestConcurrentReleasesDeleteEachIDOnce(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		keys := f.initLong(2) // one tombstone fills the write queue, so that a release waits before the next
		reported, results := make(chan string, 4), make(chan error)
		f.log.Pause()
		for range 2 {
			go func() {
				results <- f.Release(ctx, shardID(ShardOf(key)), &budget.Release{
					Owner: budget.Owner{Tenant: key.Tenant, User: "long"}, Report: func(name, _ string) { reported <- name },
				})
			}()
			synctest.Wait()
		}
		f.log.Resume()
		f.want(<-results, nil)
		f.want(<-results, nil)
		if len(reported) != len(keys) || slices.ContainsFunc(keys, f.exists) {
			t.Errorf("%d IDs were reported, want %d, or one remains", len(reported), len(keys))
		}
	}, withAccountLimit(1<<20))
}

// purge applies metadata that has no tenants, and whose latest deletion of one has the given version.
func (f *fixture) purge(lastDeletion uint64) {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.SetLastTenantDeletion(lastDeletion)
	f.purgeDeletedTenants(b.Build(lastDeletion))
	synctest.Wait()
}

func TestIDsOfADeletedTenantAreAbortedAndDeleted(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		start := time.Now()
		f.purge(key.Incarnation - 1) // the image is older than the tenant
		f.want(f.Add(ctx, key, f.producer, partitions), nil)
		f.purge(key.Incarnation + 1)
		f.wantMarker(bumped(f.producer), false)
		testutil.ExpectElapsed(t, start, 0)
		f.purge(key.Incarnation + 1)
		f.failOver()
		f.want(errorOf(f.Describe(ctx, key)), ErrNotFound)
	})
}

func TestIDOfADeletedTenantStaysUntilItsMarkersAreWritten(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		f.unreachable.Store(true)
		f.want(f.Add(ctx, key, f.producer, partitions), nil)
		f.must(f.End(ctx, key, f.producer, true, false))
		f.purge(key.Incarnation + 1)
		f.failOver()
		f.wantState(PrepareCommit, f.producer)
		f.unreachable.Store(false)
		f.wantMarker(f.producer, true)
	})
}
