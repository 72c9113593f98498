package txn

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/budget"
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

func TestIDsOfADeletedTenantAreAbortedAndDeleted(t *testing.T) {
	run(t, func(ctx context.Context, f *fixture) {
		purge := func(lastDeletion uint64) {
			b := metadata.NewBuilder(metadata.NewImage(nil))
			b.SetLastTenantDeletion(lastDeletion)
			f.purgeDeletedTenants(b.Build(lastDeletion))
			synctest.Wait()
		}
		purge(key.Incarnation - 1) // the image is older than the tenant
		f.want(f.Add(ctx, key, f.producer, partitions), nil)
		purge(key.Incarnation + 1)
		f.wantMarker(bumped(f.producer), false)
		purge(key.Incarnation + 1)
		f.failOver()
		f.want(errorOf(f.Describe(ctx, key)), ErrNotFound)
	})
}
