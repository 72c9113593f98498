package broker

import (
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log"
)

// newDiskBroker starts a test broker on the real file system.
func newDiskBroker(t testing.TB) *testBroker {
	t.Helper()
	t.Chdir(t.TempDir())
	return newTestBroker(t, newStubMetadata(), vfs.OS{}, log.SyncPeriodic)
}

// BenchmarkPublishInline measures a publish to an idle shard, which runs entirely on the calling goroutine.
func BenchmarkPublishInline(b *testing.B) {
	for _, tc := range []struct {
		name    string
		durable bool
		mode    PublishMode
	}{{"ephemeral", false, OnAccept}, {"durable_on_commit", true, OnCommit}} {
		b.Run(tc.name, func(b *testing.B) {
			tb := newDiskBroker(b)
			s := tb.shard(b, tb.meta.addStream(b, "t", "s", tc.durable, 1), 0)
			raw := nativeBatch(b, tb.pool, strings.Repeat("x", 100))
			p := inlinePublication(b, s, tc.mode)
			b.ReportAllocs()
			b.SetBytes(100)
			for b.Loop() {
				p.Batch = tb.pool.Get(len(raw.Bytes()))
				copy(p.Batch.Bytes(), raw.Bytes())
				tb.b.Publish(p)
			}
		})
	}
}

func inlinePublication(t testing.TB, s *Shard, mode PublishMode) *Publication {
	return &Publication{
		Caller: testCaller, Shard: s, Records: 1, Bytes: 100, Mode: mode, Expected: ids.NoOffset,
		Done: func(_ *Publication, r PublishResult) {
			if r.Err != nil {
				t.Error(r.Err)
			}
		},
	}
}
