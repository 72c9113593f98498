package broker

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log"
)

// wantFault checks the fault of a broker's only shard.
func (tb *testBroker) wantFault(t *testing.T, want Fault) {
	t.Helper()
	got := NoFault
	for _, f := range tb.b.Faults() {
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
			disk := vfs.NewFault(vfs.NewMem())
			tb := newTestBroker(t, newStubMetadata(), disk, log.SyncNone)
			topic := tb.meta.addStream(t, "t", "orders", true, 1)
			disk.Add(vfs.Rule{Err: errno, Match: func(op vfs.Op) bool { return op.Kind == vfs.OpReadDir }})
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
		ops           []vfs.OpKind
		err           error
		during, after Fault
	}{
		"failed write": {[]vfs.OpKind{vfs.OpWrite}, syscall.EROFS, FaultReadOnly, NoFault},
		"full disk":    {[]vfs.OpKind{vfs.OpWrite}, syscall.ENOSPC, NoFault, NoFault},
		"failed sync":  {[]vfs.OpKind{vfs.OpSync, vfs.OpDatasync}, syscall.EIO, FaultReadOnly, FaultReadOnly},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				disk := vfs.NewFault(vfs.NewMem())
				tb := newTestBroker(t, newStubMetadata(), disk, log.SyncOnCommit)
				s := tb.shard(t, tb.meta.addStream(t, "t", "orders", true, 1), 0)
				tb.mustPublish(t, s, "a")
				disk.Add(vfs.Rule{Err: tc.err, Match: func(op vfs.Op) bool {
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
