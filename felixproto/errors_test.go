package felixproto

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"strings"
	"syscall"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/felixproto/transport"
	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/vfs/vfstest"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/journal"
)

func TestStorageErrorPathGoesToLogAndNotToClient(t *testing.T) {
	const path = "/srv/felix/shards/0.log"
	cause := &fs.PathError{Op: "write", Path: path, Err: syscall.EIO}
	for _, err := range []error{
		cause,
		errcode.Newf(errcode.Overloaded, "append: %w", cause),
		errcode.Newf(errcode.StorageFailed, "%s is missing", path),
		markReadRetryable(cause),
		markReadRetryable(&log.CorruptionError{File: path}),
	} {
		core, logs := observer.New(zap.InfoLevel)
		s := &Server{peerLog: zap.New(core)}
		if message := s.failureOf(err).Message; message == "" || strings.Contains(message, path) {
			t.Errorf("client sees %q for %v", message, err)
		}
		if logs.Len() != 1 || !strings.Contains(fmt.Sprint(logs.All()[0].ContextMap()), path) {
			t.Errorf("log has %v, want the path", logs.All())
		}
	}
}

// abandonedStream is a stream that its client has closed.
type abandonedStream struct {
	transport.Stream
	cause error
}

func (s abandonedStream) Context() context.Context {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(s.cause)
	return ctx
}

func TestRequestThatItsClientAbandonsIsNotLogged(t *testing.T) {
	core, logs := observer.New(zap.InfoLevel)
	closed := errors.New("closed by the client")
	st := &stream{c: &conn{s: &Server{peerLog: zap.New(core)}}, out: abandonedStream{cause: closed}}
	st.failure(markReadRetryable(closed))
	st.failure(closed)
	if st.failure(syscall.EIO); logs.Len() != 1 {
		t.Errorf("log has %v, want only the I/O error", logs.All())
	}
}

func TestDamageThatAwaitsRepairMakesTheShardUnavailable(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	disk := vfstest.NewMem()
	j, err := journal.Open(disk, "journal", journal.Options{})
	must(err)
	l, err := log.Open(log.Options{
		Shared: &log.Shared{FS: disk, Pool: buf.NewPool(0), Journal: j, Syncer: log.NewSyncer(log.SyncNone, 0, 1)},
		Dir:    "shards/t/0", Replicated: func() bool { return true },
	})
	must(err)
	defer l.Close(false)
	must(l.AppendTransfer(&log.Transfer{End: 1, CompactedEnd: 1}))
	f, err := disk.OpenFile("shards/t/0/00000000000000000000.log", os.O_RDWR|os.O_TRUNC, 0)
	must(errors.Join(err, f.Close()))
	_, _, err = l.Read(0, 1, 1, true, nil)
	s := &Server{peerLog: zap.NewNop()}
	if got := s.failureOf(markReadRetryable(err)); got.Code != "shard_unavailable" {
		t.Errorf("got %+v for %v", got, err)
	}
}
