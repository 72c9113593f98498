package controller

import (
	"bytes"
	"errors"
	"testing"

	"github.com/felixlog/felix/metadata"
)

func TestCorruptSnapshotIsRejected(t *testing.T) {
	s := newTestState(t)
	s.applyNext(sampleCommands()[4])
	good := EncodeSnapshot(s.image)
	if _, err := DecodeSnapshot(good, nil); err != nil {
		t.Fatal(err)
	}
	for i := range good {
		bad := bytes.Clone(good)
		bad[i] ^= 1
		if _, err := DecodeSnapshot(bad, nil); !errors.Is(err, ErrCorrupt) {
			t.Errorf("byte %d changed: %v, want ErrCorrupt", i, err)
		}
		if _, err := DecodeSnapshot(good[:i], nil); err == nil {
			t.Errorf("snapshot truncated to %d bytes was accepted", i)
		}
	}
}

// FuzzSnapshot adds a valid checksum to its input and checks that any snapshot that decodes survives a round trip.
func FuzzSnapshot(f *testing.F) {
	s := newState(metadata.NewImage(nil))
	for i, cmd := range append(sampleCommands()[:2], append(sampleStreamCommands(), sampleCommands()...)...) {
		s.apply(uint64(i+1), cmd)
		b := EncodeSnapshot(s.image)
		f.Add(b[:len(b)-4])
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		m, err := DecodeSnapshot(appendChecksum(bytes.Clone(body)), nil)
		if err != nil {
			return
		}
		b := EncodeSnapshot(m)
		again, err := DecodeSnapshot(b, nil)
		if err != nil || !bytes.Equal(EncodeSnapshot(again), b) {
			t.Fatalf("a snapshot does not survive a round trip: %v", err)
		}
	})
}

// The largest snapshot that the cluster limits allow must fit in maxSnapshotBytes.
func TestLargestSnapshotIsReadable(t *testing.T) {
	const (
		number    = 10 // maximum varint size
		tenant    = 2*metadata.MaxDisplayNameLength + metadata.MaxSigningKeys*(maxKeyIDLength+64) + number
		namespace = metadata.MaxNameLength + metadata.MaxDisplayNameLength + 2*number
		topic     = 16 + 3*metadata.MaxTopicLength + metadata.MaxNameLength + 16*number
		partition = (3 + metadata.MaxStreamReplicas) * number
		quota     = metadata.MaxNameLength + 2*metadata.MaxQuotaNameLength + 8*number
		cache     = 16 + 3*metadata.MaxNameLength + metadata.MaxCacheDisplayNameLength + 8*number
		// A rule has up to four non-empty strings, each with a length prefix.
		rules      = 3 * metadata.MaxRuleBytes
		everything = metadata.MaxTenants*tenant + metadata.MaxNamespaces*namespace + metadata.MaxTopics*topic + metadata.MaxPartitions*partition +
			metadata.MaxQuotas*quota + 2*metadata.MaxOverrideBytes + 16*metadata.MaxDeletedTopicIDs +
			metadata.MaxCaches*cache + rules
	)
	if everything > maxSnapshotBytes {
		t.Errorf("the limits allow a snapshot of %d bytes, but maxSnapshotBytes is %d", everything, maxSnapshotBytes)
	}
	t.Logf("at most %d MiB", everything>>20)
}
