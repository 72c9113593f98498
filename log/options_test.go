package log

import (
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/buf"
	"github.com/felixlog/felix/internal/vfs/vfstest"
)

func TestSharedRequiredFieldsAndDefaults(t *testing.T) {
	if _, err := Open(Options{Shared: &Shared{}}); err == nil || !strings.Contains(err.Error(), "FS") {
		t.Errorf("%v", err)
	}
	e := newEnv(t, vfstest.NewMem())
	s := &Shared{FS: e.fs, Pool: buf.NewPool(1), Syncer: NewSyncer(SyncNone, 0, 0), Journal: e.journal}
	if err := s.Init(); err != nil {
		t.Fatal(err)
	}
	if s.Files == nil || s.Tail == nil || s.Metrics == nil || s.Now == nil || s.MaxProducers != DefaultMaxProducers ||
		s.ProducerBatches != DefaultProducerBatches || s.ProducerExpiry != 24*time.Hour ||
		s.MaxDecodedBytes != 16<<20 || s.Syncer.Mode() != SyncNone {
		t.Errorf("%+v", s)
	}
}
