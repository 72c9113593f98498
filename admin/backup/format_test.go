package backup

import (
	"encoding/json"
	"errors"
	"testing"
	"time"
)

const (
	sampleObject = `"name":"data/20260101T000000.000Z/` +
		`e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855","bytes":5`
	sampleManifest = `{"version":4,"id":"20260101T000000.000Z","cluster_id":"c","metadata":{` + sampleObject + `},"logs":[` +
		`{"id":"01000000-0000-0000-0000-000000000000/3.queue","start":3,"base":2,"base_epoch":1,"producers":{` +
		sampleObject + `},"end":9,"epoch":4,"purged_end":6,"chunks":[{` + sampleObject + `,"end":9}]}]}` + "\n"
)

func withChecksum(text string) []byte { return []byte(checksum([]byte(text)) + "\n" + text) }

func TestManifestFormatIsStable(t *testing.T) {
	stored := withChecksum(sampleManifest)
	m, err := decodeManifest(stored)
	if err != nil {
		t.Fatal(err)
	}
	if again, err := Seal(m); err != nil || string(again) != string(stored) {
		t.Errorf("encoded as %s, %v", again, err)
	}
	for i := range stored {
		stored[i] ^= 1
		if _, err := decodeManifest(stored); err == nil {
			t.Errorf("a flipped bit in byte %d was not detected", i)
		}
		stored[i] ^= 1
	}
}

func FuzzManifest(f *testing.F) {
	f.Add(sampleManifest)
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
