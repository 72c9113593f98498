package recovery

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"path/filepath"
	"testing"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/raftstore"
)

// An error stops both startup and repair, whereas a finding would let a repair replace the log.
func TestOlderMetadataIsNotTreatedAsDamage(t *testing.T) {
	dir, snapshot := t.TempDir(), []byte("FLXMETA\n\x04")
	snapshot = binary.LittleEndian.AppendUint32(snapshot, crc32.Checksum(snapshot, crc32.MakeTable(crc32.Castagnoli)))
	if err := raftstore.Create(filepath.Join(dir, raftName), "node-1", 1, snapshot); err != nil {
		t.Fatal(err)
	}
	if _, err := Check(dir); !errors.Is(err, controller.ErrUnsupported) {
		t.Errorf("got %v, want ErrUnsupported", err)
	}
}
