package recovery

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/controller/raftstore"
	"github.com/felixlog/felix/internal/testutil"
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

func TestLaterFormatsStopStartupAndRepair(t *testing.T) {
	sum := func(b string) string {
		return string(binary.BigEndian.AppendUint32(nil, crc32.Checksum([]byte(b), castagnoli)))
	}
	zeros := func(n int) string { return strings.Repeat("\x00", n) }
	header := func(version string) string {
		b := "FELIXJNL\x00" + version + zeros(9) + "\x01" + zeros(7) + "\x28" + zeros(8)
		return b + sum(b)
	}
	const journalFile = "journal/00000000000000000001.journal"
	record, catalog := "\x00\x00\x63"+zeros(9), catalogMagic+"\x00\x02"+zeros(16)
	for name, file := range map[string]struct{ name, content string }{
		"journal version": {journalFile, header("\x03")},
		"journal record":  {journalFile, header("\x02") + sum(record) + record},
		"catalog":         {catalogName, catalog + sum(catalog)},
		"identity":        {identityName, `{"node_id":{"name":"a"},"version":2}`},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			testutil.Must(t, writeFile(filepath.Join(dir, file.name), strings.NewReader(file.content)))
			_, err := Check(dir)
			testutil.ExpectNewerFormat(t, err)
		})
	}
}
