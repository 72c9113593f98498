package projection_test

import (
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/replica/projection"
	"github.com/felixlog/felix/replica/projection/projectiontest"
)

type view struct {
	releaseTime time.Duration
	releases    atomic.Int32
}

func (v *view) Release() {
	time.Sleep(v.releaseTime)
	v.releases.Add(1)
}

type viewFixture struct {
	*projection.Views[*view]
	t    *testing.T
	host *projection.Host
}

func runViews(t *testing.T, test func(*viewFixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		host := projectiontest.NewHost(2, true, nil)
		f := &viewFixture{projection.RegisterViews[*view](host), t, host}
		host.Start()
		test(f)
	})
}

func (f *viewFixture) get(partition int32) *view {
	f.t.Helper()
	v, err := f.Get(ids.ShardID{Partition: partition}, func() *view { return new(view) })
	testutil.Must(f.t, err)
	return v
}

func (f *viewFixture) wantReleases(v *view, want int32) {
	f.t.Helper()
	if got := v.releases.Load(); got != want {
		f.t.Errorf("the view was released %d times, want %d", got, want)
	}
}

// The next term may have other records at the same offsets.
func TestViewLastsUntilTheTermOfItsLogChanges(t *testing.T) {
	runViews(t, func(f *viewFixture) {
		f.host.TermChanged(ids.ShardID{})
		old, other := f.get(0), f.get(1)
		if f.get(0) != old || old == other {
			f.t.Error("a log does not have one view of its own")
		}
		f.host.TermChanged(ids.ShardID{})
		synctest.Wait()
		f.wantReleases(old, 1)
		if all := f.All(); !slices.Equal(all, []*view{other}) {
			f.t.Errorf("got %d views, want only that of the other log", len(all))
		}
		if f.get(0) == old {
			f.t.Error("a released view is in use again")
		}
	})
}

func TestSlowReleaseDelaysCloseButNotTheBroker(t *testing.T) {
	runViews(t, func(f *viewFixture) {
		slow, other, start := f.get(0), f.get(1), time.Now()
		slow.releaseTime = time.Minute
		f.host.TermChanged(ids.ShardID{})
		testutil.ExpectElapsed(f.t, start, 0)
		f.Close()
		f.wantReleases(slow, 1)
		f.wantReleases(other, 1)
		if _, err := f.Get(ids.ShardID{}, func() *view { return new(view) }); !errors.Is(err, projection.ErrClosed) {
			f.t.Errorf("Get after Close returned %v", err)
		}
	})
}

func TestConcurrentNotificationsReleaseAViewOnce(t *testing.T) {
	runViews(t, func(f *viewFixture) {
		v := f.get(0)
		// Get calls this under the host's lock, so all notifications find the view before any of them can remove it.
		_, err := f.Get(ids.ShardID{Partition: 1}, func() *view {
			queueUp(func(int) { f.host.TermChanged(ids.ShardID{}) })
			return new(view)
		})
		testutil.Must(f.t, err)
		synctest.Wait()
		f.wantReleases(v, 1)
	})
}
