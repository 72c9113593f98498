package hostile

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
)

// newTestGenerator returns a frameGenerator for every API that kmsg supports.
func newTestGenerator() *frameGenerator {
	a := &frameGenerator{topic: "t", compactedTopic: "u"}
	for key := range int16(kmsg.MaxKey) {
		if req := kmsg.RequestForKey(key); req != nil {
			a.apis = append(a.apis, kmsg.ApiVersionsResponseApiKey{ApiKey: key, MaxVersion: req.MaxVersion()})
		}
	}
	a.prepare()
	return a
}

func TestFramesAreDeterministicAndCoverAllKinds(t *testing.T) {
	a := newTestGenerator()
	draw := func(seed uint64) ([]string, [][]byte) {
		random := rand.New(rand.NewPCG(seed, 0))
		var names []string
		var frames [][]byte
		for range 2000 {
			name, frame := a.frame(random)
			names, frames = append(names, name), append(frames, frame)
		}
		return names, frames
	}
	names, frames := draw(1)
	again, framesAgain := draw(1)
	kinds := map[string]int{}
	for i, name := range names {
		kinds[name]++
		if again[i] != name || !bytes.Equal(framesAgain[i], frames[i]) {
			t.Fatalf("frame %d of the same seed differs: %s and %s", i, name, again[i])
		}
		// Every kind except "size" has a correct length prefix.
		if name != "size" && int(binary.BigEndian.Uint32(frames[i])) != len(frames[i])-4 {
			t.Errorf("%s: frame of %d bytes has length prefix %d", name, len(frames[i])-4,
				binary.BigEndian.Uint32(frames[i]))
		}
	}
	for _, kind := range []string{"size", "garbage", "malformed", "count", "tags", "crc", "bomb"} {
		if kinds[kind] < 100 {
			t.Errorf("%d of 2000 frames are %s", kinds[kind], kind)
		}
	}
}

func TestCompressionBombsFitBatchLimit(t *testing.T) {
	a := newTestGenerator()
	if len(a.bombs) != 8 {
		t.Fatalf("%d bombs, want one per codec and topic", len(a.bombs))
	}
	for _, frame := range a.bombs {
		var req kmsg.ProduceRequest
		req.Version = 9
		id := "hostile"
		body := frame[4+len(raw.AppendHeader(nil, 0, 9, 7, &id, true)):]
		if err := req.ReadFrom(body); err != nil {
			t.Fatal(err)
		}
		batches, err := raw.ParseBatches(req.Topics[0].Partitions[0].Records)
		if err != nil || len(batches) != 1 || !batches[0].CRCValid {
			t.Fatalf("%d batches, %v", len(batches), err)
		}
		records, err := batches[0].Records()
		if err != nil || len(records) != 1 || len(records[0].Value) != bombBytes {
			t.Errorf("%v: %d records, %v", batches[0].Codec(), len(records), err)
		}
		if len(frame) > 1<<20 {
			t.Errorf("%v: %d bytes exceeds the batch size limit", batches[0].Codec(), len(frame))
		}
	}
}

func TestPartialFramesAreIncomplete(t *testing.T) {
	a := newTestGenerator()
	random := rand.New(rand.NewPCG(1, 0))
	for range 1000 {
		b := a.partialFrame(random)
		if len(b) == 0 || len(b) >= 4 && int(binary.BigEndian.Uint32(b)) <= len(b)-4 {
			t.Fatalf("frame % x is empty or complete", b)
		}
	}
}
