package felixproto

import (
	"fmt"
	"io/fs"
	"strings"
	"syscall"
	"testing"

	"go.uber.org/zap"
	"go.uber.org/zap/zaptest/observer"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/log"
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
