package broker

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
)

// wantFault checks the fault of a broker's only shard.
func (tb *testBroker) wantFault(t *testing.T, want Fault) {
	t.Helper()
	got := NoFault
	for _, f := range tb.b.Faults().List() {
		got = f.Fault
	}
	if got != want {
		t.Errorf("got fault %s, want %s", got, want)
	}
}

func TestUnreadableShardIsOfflineUntilItOpens(t *testing.T) {
	for errno, want := range map[syscall.Errno]Fault{
		syscall.EACCES: FaultOffline, syscall.EIO: FaultOffline, syscall.EMFILE: NoFault,
	} {
		synctest.Test(t, func(t *testing.T) {
			disk := vfstest.NewFault(vfstest.NewMem())
			tb := newTestBroker(t, newStubMetadata(), disk, log.SyncNone)
			topic := tb.meta.addStream(t, "t", "orders", true, 1)
			disk.Add(vfstest.Rule{Err: errno, Match: func(op vfstest.Op) bool { return op.Kind == vfstest.OpReadDir }})
			if _, err := tb.b.Shard(topic, 0); err == nil {
				t.Fatalf("shard opened despite %v", errno)
			}
			tb.wantFault(t, want)
			disk.Clear()
			time.Sleep(openRetryInterval)
			tb.b.MaintainOnce(t.Context())
			tb.wantFault(t, NoFault)
		})
	}
}

func TestUnwritableShardIsReadOnly(t *testing.T) {
	for name, tc := range map[string]struct {
		ops           []vfstest.OpKind
		err           error
		during, after Fault
	}{
		"failed write": {[]vfstest.OpKind{vfstest.OpWrite}, syscall.EROFS, FaultReadOnly, NoFault},
		"full disk":    {[]vfstest.OpKind{vfstest.OpWrite}, syscall.ENOSPC, NoFault, NoFault},
		"failed sync":  {[]vfstest.OpKind{vfstest.OpSync, vfstest.OpDatasync}, syscall.EIO, FaultReadOnly, FaultReadOnly},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := vfstest.NewFault(vfstest.NewMem())
				tb := newTestBroker(t, newStubMetadata(), disk, log.SyncOnCommit)
				s := tb.shard(t, tb.meta.addStream(t, "t", "orders", true, 1), 0)
				tb.mustPublish(t, s, "a")
				disk.Add(vfstest.Rule{Err: tc.err, Match: func(op vfstest.Op) bool {
					return slices.Contains(tc.ops, op.Kind) && strings.HasSuffix(op.Path, ".log")
				}})
				<-tb.publish(t, s, OnCommit, "b")
				synctest.Wait()
				tb.wantFault(t, tc.during)
				disk.Clear()
				<-tb.publish(t, s, OnCommit, "c")
				tb.wantFault(t, tc.after)
			})
		})
	}
}
