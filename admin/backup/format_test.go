package backup

import (
	"encoding/json"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
)

func sampleManifest(version int) *Manifest {
	const id = "20260101T000000.000Z"
	object := func(n byte) Object { return Object{Name: dataDir + id + "/" + checksum([]byte{n}), Bytes: int64(n)} }
	l := Log{
		ID:     LogID{ids.ShardID{Topic: ids.TopicID{1}, Partition: 7, Kind: ids.QueueLog}},
		Origin: Origin{Start: 3, Base: 2, BaseEpoch: 1}, Producers: object(11), End: 19, Epoch: 9, PurgedEnd: 6,
		Chunks: []Chunk{{Object: object(12), End: 10}, {Object: object(13), End: 19}},
	}
	m := &Manifest{Version: version, ID: id, ClusterID: "cluster", Metadata: object(14)}
	if version >= tieredFormatVersion {
		m.Development, l.ID.Kind, l.Tail = true, ids.RecordLog, Tail{Term: 15, Checksum: "tail"}
		l.Local = LocalPart{Base: 16, BaseEpoch: 8, Producers: object(17)}
	}
	m.Logs = []Log{l}
	return m
}

func withChecksum(text string) []byte { return []byte(checksum([]byte(text)) + "\n" + text) }

func TestManifestFormatIsStable(t *testing.T) {
	for version := FormatVersion; version <= tieredFormatVersion; version++ {
		want := sampleManifest(version)
		written, err := Seal(want)
		testutil.Must(t, err)
		got, err := decodeManifest(testutil.Fixture(t, fmt.Sprint("manifest-", version), written))
		testutil.ExpectDecoded(t, want, got, err)
	}
}

func TestDamagedManifestIsRejected(t *testing.T) {
	stored, err := Seal(sampleManifest(FormatVersion))
	testutil.Must(t, err)
	for i := range stored {
		stored[i] ^= 1
		if _, err := decodeManifest(stored); !IsCorrupt(err) {
			t.Errorf("a flipped bit in byte %d was not detected", i)
		}
		stored[i] ^= 1
	}
}

func FuzzManifest(f *testing.F) {
	seed, err := json.Marshal(sampleManifest(tieredFormatVersion))
	testutil.Must(f, err)
	f.Add(string(seed))
	f.Fuzz(func(t *testing.T, text string) {
		m, err := decodeManifest(withChecksum(text))
		if err != nil {
			return
		}
		again, err := Seal(m)
		if err == nil {
			_, err = decodeManifest(again)
		}
		if err != nil {
			t.Fatal(err)
		}
	})
}

func TestManifestThatCouldNotBeReadIsNotWritten(t *testing.T) {
	// The offsets have the most digits that a log of this size can plausibly have.
	chunk := Chunk{Object{dataDir + newID(time.Now()) + "/" + checksum(nil), 4 << 20}, 1e15}
	m := &Manifest{Version: FormatVersion, Metadata: chunk.Object, Logs: []Log{{End: chunk.End, Chunks: []Chunk{chunk}}}}
	b, err := seal(m, MaxObjectBytes)
	if _, tooLarge := seal(m, len(b)-1); err != nil || !errors.Is(tooLarge, errTooLarge) {
		t.Errorf("got %v and %v", err, tooLarge)
	}
	entry, err := json.Marshal(chunk)
	if need := MaxBytes / chunk.Bytes * int64(len(entry)+1); err != nil || need > MaxObjectBytes {
		t.Errorf("the manifest of the largest backup has %d bytes: %v", need, err)
	}
}

// Prune deletes a damaged backup, but not an incompatible one.
func TestLaterFormatIsNotDamage(t *testing.T) {
	for _, text := range []string{`{"version":99}`, `{"logs":[{"id":"later"}],"metadata":[],"version":99}`} {
		_, err := decodeManifest(withChecksum(text))
		testutil.ExpectNewerFormat(t, err)
		if !errors.Is(err, errIncompatible) {
			t.Errorf("%s: got %v, want errIncompatible", text, err)
		}
	}
}
