package goclient

import (
	"fmt"
	"testing"
	"time"
)

// record is a record consumed by a testClient.
type record struct {
	shard  uint32
	offset int64
	value  string
	at     time.Time // the record's timestamp, if requested
}

// position is the acknowledged location of a record, or of the first record in a batch.
type position struct {
	shard  uint32
	offset int64
}

// testClient is the common interface of the native and Kafka clients. Its methods fail the test on error.
type testClient interface {
	// name is "native" or "kafka".
	name() string
	// publish writes values as one batch and waits for the ack. The native hash of key selects the shard.
	publish(t *testing.T, stream string, key []byte, values ...string) position
	// writer returns an asynchronous writer that preserves order.
	writer(t *testing.T, stream string) writer
	// subscribe reads one shard, starting at an offset, fromEarliest or fromLatest.
	subscribe(t *testing.T, stream string, shard uint32, from int64) reader
	// bounds returns a shard's start and end offsets.
	bounds(t *testing.T, stream string, shard uint32) (start, end int64)
	// offsetAt returns the offset of the first record at or after the given time, or -1 if there is none.
	offsetAt(t *testing.T, stream string, shard uint32, at time.Time) int64
}

const (
	fromEarliest = -2
	fromLatest   = -1
)

// writer publishes records asynchronously.
type writer interface {
	// send queues a record. If done is not nil, it is called when the record is acknowledged.
	send(key []byte, value string, done func(position))
	// flush waits until all records are acknowledged.
	flush()
}

// reader reads one shard.
type reader interface {
	// next returns the next record, reconnecting if necessary.
	next() record
	close()
}

// readN reads n records.
func readN(r reader, n int) []record {
	out := make([]record, n)
	for i := range out {
		out[i] = r.next()
	}
	return out
}

// newClients returns a client for each protocol, keyed by protocol name.
func newClients(t *testing.T, f *cluster) map[string]testClient {
	t.Helper()
	return map[string]testClient{"native": newNativeClient(t, f), "kafka": newKafkaClient(t, f)}
}

// wantSequence checks that the records' offsets and values both count up starting at from.
func wantSequence(t *testing.T, got []record, from int) {
	t.Helper()
	for i, r := range got {
		if r.offset != int64(from+i) || r.value != fmt.Sprint(from+i) {
			t.Fatalf("got %+v, want record %d", r, from+i)
		}
	}
}

// forEachProtocol runs f as a subtest with a native client and with a Kafka client of the shared cluster.
func forEachProtocol(t *testing.T, f func(t *testing.T, s testClient)) {
	t.Helper()
	for name, s := range newClients(t, shared) {
		t.Run(name, func(t *testing.T) { f(t, s) })
	}
}
