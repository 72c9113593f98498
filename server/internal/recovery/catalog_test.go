package recovery

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/log/journal"
)

func FuzzDecodeCatalog(f *testing.F) {
	c, err := controller.Open(f.Context(), controller.Options{Store: controller.Draft(nil)})
	if err != nil {
		f.Fatal(err)
	}
	seed := Catalog{Image: c.Image(), Journal: journal.Position{File: 2, Bytes: 300}}.encode()
	if _, err := decodeCatalog(seed); errors.Join(err, c.Close()) != nil {
		f.Fatalf("decode or close failed: %v", err)
	}
	f.Add(seed[:len(seed)-crc32.Size])
	f.Fuzz(func(t *testing.T, body []byte) {
		b := binary.BigEndian.AppendUint32(slices.Clone(body), crc32.Checksum(body, castagnoli))
		got, err := decodeCatalog(b)
		if err != nil {
			return
		}
		if again, err := decodeCatalog(got.encode()); err != nil || again.Journal != got.Journal {
			t.Errorf("round trip: got %v, %v, want %v", again.Journal, err, got.Journal)
		}
		b[len(b)/2] ^= 1
		if _, err := decodeCatalog(b); !errors.Is(err, errCatalogCorrupt) {
			t.Errorf("flipped bit: got %v", err)
		}
	})
}
