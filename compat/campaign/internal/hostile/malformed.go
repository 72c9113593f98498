package hostile

import (
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
)

const (
	// bombBytes is the decompressed size of a compression bomb. It exceeds the default 16 MiB limit, yet compresses
	// to less than a topic's 1 MiB batch limit even with snappy.
	bombBytes = 17 << 20
	// maxFrameBytes is the server's default request size limit under the campaign's memory budget.
	maxFrameBytes = memoryBudgetBytes / 8
	// tinyElementCount is the length of the array of one-byte elements that badArrayLength sends.
	tinyElementCount = 64 << 10
)

// frameGenerator generates malformed Kafka frames. It is immutable and shared by all attackers.
type frameGenerator struct {
	topic          string
	compactedTopic string // the server decompresses this topic's batches on produce
	apis           []kmsg.ApiVersionsResponseApiKey
	bombs          [][]byte // Produce frames that exceed the decompression limit
	only           string   // if set, the only kind of frame to generate
	validBatch     []byte
}

// newFrameGenerator returns a generator for the APIs that the server supports. It is unused in valid phases.
func newFrameGenerator(o TrafficOptions) (*frameGenerator, error) {
	a := &frameGenerator{topic: o.Topic, compactedTopic: o.CompactedTopic, only: o.Only}
	if o.Kind != phaseHostile {
		return a, nil
	}
	c, err := raw.Dial(o.Addr)
	if err != nil {
		return nil, err
	}
	defer func() { _ = c.Close() }()
	resp, err := c.Do(kmsg.NewPtrApiVersionsRequest())
	if err != nil {
		return nil, fmt.Errorf("list supported APIs: %w", err)
	}
	a.apis = resp.(*kmsg.ApiVersionsResponse).ApiKeys
	a.prepare()
	return a, nil
}

// prepare precomputes the frames that are expensive to build.
func (a *frameGenerator) prepare() {
	a.validBatch = raw.NewBatch(1, raw.Values("hostile")...).Encode()
	zeros := raw.NewBatch(1, raw.Record{Value: make([]byte, bombBytes)})
	for _, codec := range []raw.Codec{raw.Gzip, raw.Snappy, raw.Lz4, raw.Zstd} {
		// An ordinary topic stores the bomb as is. A compacted topic must reject it.
		zeros.Codec = codec
		bomb := zeros.Encode()
		a.bombs = append(a.bombs, a.produce(a.topic, bomb), a.produce(a.compactedTopic, bomb))
	}
}

// produce returns a Produce frame for partition 1, which receives the attacks.
func (a *frameGenerator) produce(topic string, batch []byte) []byte {
	req := produceRequest(topic, 1, batch)
	return request(req.Key(), req.Version, true, req.AppendTo(nil))
}

// request returns a frame with a valid header and an arbitrary body.
func request(key, version int16, flexible bool, body []byte) []byte {
	id := "hostile"
	return raw.Frame(append(raw.AppendHeader(nil, key, version, 7, &id, flexible), body...))
}

// frameKinds lists the kinds of bad frame. "malformed" appears twice for extra weight, because it covers every API.
var frameKinds = []string{"size", "garbage", "malformed", "malformed", "count", "tags", "crc", "bomb"}

// frame returns the kind and bytes of a random bad frame.
func (a *frameGenerator) frame(random *rand.Rand) (string, []byte) {
	kind := frameKinds[random.IntN(len(frameKinds))]
	if a.only != "" {
		kind = a.only
	}
	switch kind {
	case "size":
		return kind, a.badSize(random)
	case "garbage":
		return kind, garbage(random)
	case "malformed":
		return kind, a.malformed(random)
	case "count":
		return kind, badArrayLength(random)
	case "tags":
		return kind, badTagCount(random)
	case "crc":
		return kind, a.corruptBatch(random)
	default:
		return kind, a.bombs[random.IntN(len(a.bombs))]
	}
}

// badSize returns a frame with an invalid length prefix.
func (a *frameGenerator) badSize(random *rand.Rand) []byte {
	switch random.IntN(4) {
	case 0:
		return []byte("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
	case 1:
		return []byte{22, 3, 1, 0, 200, 1, 0, 0, 196, 3, 3} // a TLS handshake
	default:
		sizes := []uint32{0, 1, 4, 0xffffffff, 0x80000000, maxFrameBytes + 1, 0x7fffffff}
		return append(binary.BigEndian.AppendUint32(nil, sizes[random.IntN(len(sizes))]), 0, 3, 0, 9)
	}
}

// garbage returns a frame of random bytes with a plausible API key and version.
func garbage(random *rand.Rand) []byte {
	b := make([]byte, 8+random.IntN(400))
	for i := range b {
		b[i] = byte(random.UintN(256))
	}
	binary.BigEndian.PutUint16(b, uint16(random.UintN(95)))
	binary.BigEndian.PutUint16(b[2:], uint16(random.UintN(12)))
	return raw.Frame(b)
}

// malformed returns a corrupted request for a random supported API and version.
func (a *frameGenerator) malformed(random *rand.Rand) []byte {
	req, version := kmsg.Request(nil), int16(0)
	for req == nil {
		api := a.apis[random.IntN(len(a.apis))]
		req = kmsg.RequestForKey(api.ApiKey)
		version = api.MinVersion + int16(random.IntN(int(api.MaxVersion-api.MinVersion)+1))
	}
	// Fill in common requests so that there is more to corrupt. Admin requests stay empty, because a corrupted one
	// might still be valid and modify a topic.
	switch req.Key() {
	case int16(kmsg.Produce):
		req = produceRequest(a.topic, 1, a.validBatch)
	case int16(kmsg.Fetch):
		req = fetchRequest(a.topic, 1)
	case int16(kmsg.Metadata):
		req = metadataRequest(a.topic)
	}
	req.SetVersion(version)
	frame := request(req.Key(), version, req.IsFlexible(), req.AppendTo(nil))
	return raw.Frame(corrupt(random, frame[4:]))
}

// corrupt randomly mutates a request, leaving its API key and version intact.
func corrupt(random *rand.Rand, b []byte) []byte {
	const kept = 4 // API key and version
	at := func() int { return kept + random.IntN(len(b)-kept) }
	switch random.IntN(5) {
	case 0:
		return b[:max(at(), 8)]
	case 1:
		for range 1 + random.IntN(8) {
			b[at()] ^= 1 << random.UintN(8)
		}
		return b
	case 2:
		return slices.Insert(b, at(), 0xff, 0xff, 0xff, 0xff, 0x0f)
	case 3:
		i := min(at(), len(b)-4)
		binary.BigEndian.PutUint32(b[i:], 0x7fffffff)
		return b
	default:
		i := at()
		return slices.Delete(b, i, min(i+1+random.IntN(4), len(b)))
	}
}

// badArrayLength returns a request with an array that is longer than the frame or has invalid one-byte elements.
func badArrayLength(random *rand.Rand) []byte {
	huge := []byte{0x7f, 0xff, 0xff, 0xff}
	switch random.IntN(5) {
	case 0: // Metadata: topics
		return request(3, 1, false, append(huge, 0, 1, 'a'))
	case 1: // Produce: partitions
		return request(0, 3, false, append([]byte{0xff, 0xff, 0, 1, 0, 0, 0x13, 0x88, 0, 0, 0, 1, 0, 1, 'a'}, huge...))
	case 2: // CreateTopics: configs
		return request(19, 2, false, append([]byte{0, 0, 0, 1, 0, 1, 'a', 0, 0, 0, 1, 0, 1, 0, 0, 0, 0}, huge...))
	case 3: // Fetch: topics
		return request(1, 4, false,
			append([]byte{0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 1, 0}, 0x10, 0, 0, 0))
	default: // Metadata: one invalid topic per byte
		return request(3, 9, true,
			append(binary.AppendUvarint(nil, tinyElementCount+1), make([]byte, tinyElementCount)...))
	}
}

// badTagCount returns a request with an impossibly large tagged-field count in its header, body or a nested struct.
func badTagCount(random *rand.Rand) []byte {
	id := "hostile"
	count := binary.AppendUvarint(nil, []uint64{1 << 28, 1<<32 - 1}[random.IntN(2)])
	switch random.IntN(3) {
	case 0:
		return raw.Frame(append(raw.AppendHeader(nil, 3, 12, 7, &id, false), count...))
	case 1:
		return request(18, 3, true, append([]byte{2, 'a', 2, 'b'}, count...))
	default:
		return request(3, 12, true, append(append([]byte{2}, append(make([]byte, 16), 2, 'a')...), count...))
	}
}

// corruptBatch returns a Produce frame whose batch has a wrong CRC, record count or length.
func (a *frameGenerator) corruptBatch(random *rand.Rand) []byte {
	b := slices.Clone(a.validBatch)
	switch random.IntN(3) {
	case 0:
		b[21+random.IntN(len(b)-21)] ^= 1 << random.UintN(8)
	case 1:
		binary.BigEndian.PutUint32(b[57:], 0x7fffffff) // records
		raw.Seal(b)
	default:
		binary.BigEndian.PutUint32(b[8:], random.Uint32()) // length
	}
	return a.produce(a.topic, b)
}

// partialFrame returns an incomplete frame: either a huge length with a short body, or a truncated request.
func (a *frameGenerator) partialFrame(random *rand.Rand) []byte {
	if random.IntN(2) == 0 {
		claim := 1<<20 + uint32(random.Int64N(maxFrameBytes-1<<20))
		return append(binary.BigEndian.AppendUint32(nil, claim), a.produce(a.topic, a.validBatch)[4:]...)
	}
	frame := a.produce(a.topic, a.validBatch)
	return frame[:1+random.IntN(len(frame)-1)]
}
