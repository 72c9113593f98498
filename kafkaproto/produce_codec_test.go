package kafkaproto

import (
	"io/fs"
	"strings"
	"syscall"
	"testing"

	"github.com/felixlog/felix/internal/errcode"
)

func TestProduceErrorOmitsFilePath(t *testing.T) {
	err := errcode.Newf(errcode.Overloaded, "append: %w", &fs.PathError{Path: "/srv/felix", Err: syscall.ENOSPC})
	got := string(appendRecordErrors(nil, err, true))
	if strings.Contains(got, "/srv") || !strings.Contains(got, "no space left on device") {
		t.Errorf("got %q, want the cause without the path", got)
	}
}
