package clients

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/internal/testutil"
)

const modelPartitions = 3

// modelRecord is a record or a transaction marker that a partition should contain.
type modelRecord struct {
	offset     int64
	key, value string
	marker     bool
	aborted    bool // belongs to an aborted transaction, or is its marker
}

func (m modelRecord) matches(r agent.Record) bool {
	if m.marker {
		return r.Offset == m.offset
	}
	return r.Offset == m.offset && string(r.Key) == m.key && string(r.Value) == m.value
}

// topicModel writes to a topic, and predicts its contents from the acknowledgements alone.
type topicModel struct {
	t          *testing.T
	topic      string
	producer   *kgo.Client // not idempotent, so compaction has no reason to keep its empty batches
	partitions [modelPartitions][]modelRecord
}

func newTopicModel(t *testing.T, configs map[string]string) *topicModel {
	m := &topicModel{t: t, topic: newTopic(t, modelPartitions, configs)}
	m.producer = m.newProducer(kgo.DisableIdempotentWrite())
	return m
}

func (m *topicModel) newProducer(opts ...kgo.Opt) *kgo.Client {
	return dial(m.t, append(opts, kgo.DefaultProduceTopic(m.topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerBatchMaxBytes(2<<20), kgo.ProducerLinger(0),
		kgo.MetadataMinAge(100*time.Millisecond))...)
}

func (m *topicModel) setConfig(name, value string) {
	m.t.Helper()
	config := map[string]string{name: value}
	call(m.t, client(m.t, "franz-go"), agent.Request{Op: agent.OpAlter, Topic: m.topic, Config: config})
}

// produce writes one batch for each key to every partition. Each value is unique, and padded by padBytes.
func (m *topicModel) produce(cl *kgo.Client, padBytes int, keys ...string) (written [modelPartitions][]modelRecord) {
	m.t.Helper()
	for _, key := range keys {
		var records []*kgo.Record
		for p := range int32(modelPartitions) {
			value := fmt.Appendf(nil, "<value %d>%s", nameCounter.Add(1), strings.Repeat("x", padBytes))
			records = append(records, &kgo.Record{Partition: p, Key: []byte(key), Value: value})
		}
		testutil.Must(m.t, cl.ProduceSync(m.t.Context(), records...).FirstErr())
		for p, r := range records {
			written[p] = append(written[p], modelRecord{offset: r.Offset, key: key, value: string(r.Value)})
		}
	}
	return written
}

// write calls produce with the default producer, and adds the records to the model.
func (m *topicModel) write(padBytes int, keys ...string) {
	m.t.Helper()
	for p, records := range m.produce(m.producer, padBytes, keys...) {
		m.partitions[p] = append(m.partitions[p], records...)
	}
}

// writeUnique writes count records with new keys to every partition.
func (m *topicModel) writeUnique(count, padBytes int) {
	m.t.Helper()
	for range count {
		m.write(padBytes, fmt.Sprint("key-", nameCounter.Add(1)))
	}
}

func (m *topicModel) writeOne() { m.writeUnique(1, 0) }

// begin writes keys in a transaction. The records join the model when the transaction ends. Nothing else may be
// written until then.
func (m *topicModel) begin(keys ...string) (end func(kgo.TransactionEndTry)) {
	m.t.Helper()
	cl := m.newProducer(kgo.TransactionalID(m.topic), kgo.TransactionTimeout(10*time.Minute))
	testutil.Must(m.t, cl.BeginTransaction())
	written := m.produce(cl, 0, keys...)
	return func(outcome kgo.TransactionEndTry) {
		m.t.Helper()
		testutil.Must(m.t, cl.EndTransaction(m.t.Context(), outcome))
		awaitTransaction(m.t, m.topic)
		for p, records := range written {
			marker := modelRecord{offset: records[len(records)-1].offset + 1, marker: true}
			for _, r := range append(records, marker) {
				r.aborted = outcome == kgo.TryAbort
				m.partitions[p] = append(m.partitions[p], r)
			}
		}
	}
}

// visible returns the records that a reader must deliver. See reader.unfiltered.
func (m *topicModel) visible(unfiltered bool) (visible [modelPartitions][]modelRecord) {
	for p, records := range m.partitions {
		for _, r := range records {
			if unfiltered || !r.marker && !r.aborted {
				visible[p] = append(visible[p], r)
			}
		}
	}
	return visible
}

// compact removes overwritten records and aborted transactions from the model, and waits until the server has done the
// same. It keeps commit markers, so each committed transaction must have a key that is not overwritten.
func (m *topicModel) compact() {
	m.t.Helper()
	for p, records := range m.partitions {
		latest := map[string]int64{}
		for _, r := range records {
			if !r.aborted {
				latest[r.key] = r.offset
			}
		}
		m.partitions[p] = slices.DeleteFunc(records, func(r modelRecord) bool {
			overwritten := !r.marker && r.offset != latest[r.key]
			return r.aborted || overwritten
		})
	}
	testutil.Within(m.t, time.Minute, func() error {
		m.writeOne() // a marker is removed only by a second pass, which requires a write
		return m.compareStored()
	})
}

// compareStored checks that the server stores as many records and markers as the model.
func (m *topicModel) compareStored() (err error) {
	for p, records := range m.partitions {
		stored := 0
		for _, b := range fetchBatches(m.t, m.topic, int32(p), 0) {
			stored += int(b.count)
		}
		if stored != len(records) {
			err = errors.Join(err, fmt.Errorf("partition %d has %d records in the batches %s, want %d",
				p, stored, m.layout(int32(p)), len(records)))
		}
	}
	return err
}

// layout describes the batches of a partition, with one letter each: D for data, M for a marker, and the lower-case
// letter if the batch is empty.
func (m *topicModel) layout(partition int32) string {
	var letters strings.Builder
	for _, b := range fetchBatches(m.t, m.topic, partition, 0) {
		letter := "D"
		if b.control {
			letter = "M"
		}
		if b.count == 0 {
			letter = strings.ToLower(letter)
		}
		letters.WriteString(letter)
	}
	return letters.String()
}

// requireLayout fails the test unless the layout of every partition matches a regular expression.
func (m *topicModel) requireLayout(pattern string) {
	m.t.Helper()
	for p := range int32(modelPartitions) {
		layout := m.layout(p)
		if !regexp.MustCompile(pattern).MatchString(layout) {
			m.t.Fatalf("partition %d has the batches %s, want a match of %s", p, layout, pattern)
		}
	}
}
