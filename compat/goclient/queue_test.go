package goclient

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/raw"
)

// batchWithWrongOffset returns a compressed batch that declares one offset, but whose record has offset delta 50.
func batchWithWrongOffset(t *testing.T) []byte {
	const lengthAt, crcAt, attributesAt, headerSize = 8, 17, 21, 61
	plain := batchOfSize(1).Encode()
	plain[headerSize+3] = 50 << 1
	buf := bytes.NewBuffer(bytes.Clone(plain[:headerSize]))
	z := gzip.NewWriter(buf)
	_, err := z.Write(plain[headerSize:])
	must(t, errors.Join(err, z.Close()))
	b := buf.Bytes()
	binary.BigEndian.PutUint16(b[attributesAt:], uint16(raw.Gzip))
	binary.BigEndian.PutUint32(b[lengthAt:], uint32(len(b)-lengthAt-4))
	binary.BigEndian.PutUint32(b[crcAt:], crc32.Checksum(b[attributesAt:], crc32.MakeTable(crc32.Castagnoli)))
	return b
}

func TestQueueDeadLettersUndeliverableRecords(t *testing.T) {
	f := newCluster(t)
	short, large := batchOfSize(1), batchOfSize(13<<20)
	short.Codec, short.Count, short.LastOffsetDelta = raw.Zstd, new(int32(3)), new(int32(2))
	large.Codec = raw.Zstd
	t.Run("missing_records", func(t *testing.T) { checkUndeliverable(t, f, short.Encode(), "[0 1 4]", 2, 3) })
	t.Run("wrong_offset", func(t *testing.T) { checkUndeliverable(t, f, batchWithWrongOffset(t), "[0 2]", 1) })
	t.Run("larger_than_a_frame", func(t *testing.T) { checkUndeliverable(t, f, large.Encode(), "[0 2]", 1) })
}

// checkUndeliverable produces batch between two valid records, and consumes the stream as a queue.
func checkUndeliverable(t *testing.T, f *cluster, batch []byte, wantJobs string, wantDead ...int64) {
	// With a retention time, the server would decompress the batch to check its delivery times, and find the damage.
	config := streamConfig{kafka: map[string]*string{"retention.ms": new("-1")}}
	ctx, l := timeoutContext(t), &memoryLoad{t: t, f: f, topic: f.createStream(t, config)}
	batches := [][]byte{batchOfSize(1).Encode(), batch, batchOfSize(1).Encode()}
	l.send(1, len(batches), func(i int) kmsg.Request { return produceRequest(l.topic, 1, batches[i]) })
	q := newNativeClient(t, f).c.Queue(stream(l.topic), "g")
	drain := func(want string) {
		t.Helper()
		var delivered []int64
		for range 3 {
			jobs, err := q.Poll(ctx, 0, client.PollOptions{MaxJobs: 3, Visibility: time.Hour})
			must(t, err)
			for _, j := range jobs {
				delivered = append(delivered, j.Offset)
			}
		}
		dead, err := q.DeadLetters(ctx, 0)
		must(t, err)
		hasOffset := func(l client.DeadLetter, offset int64) bool { return l.Offset == offset }
		if fmt.Sprint(delivered) != want || !slices.EqualFunc(dead, wantDead, hasOffset) {
			t.Fatalf("got jobs %v and dead letters %v, want %s and %v", delivered, dead, want, wantDead)
		}
	}
	drain(wantJobs)
	must(t, q.Redrive(ctx, 0, wantDead[0]))
	drain("[]")
}
