package rawkafka

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Positions of the fields in a record batch header.
const (
	lengthAt          = 8
	lengthEnd         = 12
	crcAt             = 17
	attributesAt      = 21
	lastOffsetDeltaAt = 23
	firstTimestampAt  = 27
	maxTimestampAt    = 35
	producerIDAt      = 43
	producerEpochAt   = 51
	sequenceAt        = 53
	batchHeaderBytes  = 61
)

// headroom is the space before a batch for the rest of a Produce request, so that one write sends both.
const headroom = 512

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Batch is a record batch that is encoded once and sent many times. It is not safe for concurrent use.
type Batch struct {
	Records int32
	buf     []byte // headroom, then the batch
}

// NewBatch encodes as many of values as fit into maxBytes, and at least one.
func NewBatch(values [][]byte, maxBytes int) *Batch {
	var body []byte
	b := &Batch{}
	for ; ; b.Records++ {
		r := kmsg.Record{OffsetDelta: b.Records, Value: values[int(b.Records)%len(values)]}
		r.Length = int32(len(r.AppendTo(nil)) - 1) // exclude the one-byte length placeholder
		more := r.AppendTo(body)
		if b.Records > 0 && batchHeaderBytes+len(more) > maxBytes {
			break
		}
		body = more
	}
	header := kmsg.RecordBatch{
		Length: int32(batchHeaderBytes - lengthEnd + len(body)), PartitionLeaderEpoch: -1, Magic: 2,
		LastOffsetDelta: b.Records - 1, NumRecords: b.Records, Records: body,
	}
	b.buf = header.AppendTo(make([]byte, headroom))
	return b
}

// Stamp sets the producer, the sequence number and the current time, and returns the encoded batch.
func (b *Batch) Stamp(p Producer, sequence int32) []byte {
	batch, now := b.buf[headroom:], uint64(time.Now().UnixMilli())
	binary.BigEndian.PutUint64(batch[firstTimestampAt:], now)
	binary.BigEndian.PutUint64(batch[maxTimestampAt:], now)
	binary.BigEndian.PutUint64(batch[producerIDAt:], uint64(p.ID))
	binary.BigEndian.PutUint16(batch[producerEpochAt:], uint16(p.Epoch))
	binary.BigEndian.PutUint32(batch[sequenceAt:], uint32(sequence))
	binary.BigEndian.PutUint32(batch[crcAt:], crc32.Checksum(batch[attributesAt:], castagnoli))
	return batch
}

// Producer identifies an idempotent producer.
type Producer struct {
	ID    int64
	Epoch int16
}

// Partition names a partition of a topic.
type Partition struct {
	Topic string
	Index int32
}

// InitProducer requests a producer ID. It retries while a new broker allocates its first block of IDs.
func (c *Conn) InitProducer(timeout time.Duration) (Producer, error) {
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version = 1
	for start := time.Now(); ; time.Sleep(10 * time.Millisecond) {
		resp, err := c.Do(req, timeout)
		if err != nil {
			return Producer{}, err
		}
		r := resp.(*kmsg.InitProducerIDResponse)
		if err := kerr.ErrorForCode(r.ErrorCode); !kerr.IsRetriable(err) || time.Since(start) > timeout {
			return Producer{r.ProducerID, r.ProducerEpoch}, err
		}
	}
}

// produceVersion is the last version in which a request ends with its batch.
const produceVersion = 8

// SendBatch writes an acks=all Produce request without copying b. The caller must call ReceiveAck for each request.
func (c *Conn) SendBatch(to Partition, b *Batch, p Producer, sequence int32, timeout time.Duration) error {
	size := len(b.Stamp(p, sequence))
	c.sent++
	c.out = c.f.AppendRequest(c.out[:0], &kmsg.ProduceRequest{
		Version: produceVersion, Acks: -1, TimeoutMillis: int32(timeout.Milliseconds()),
		Topics: []kmsg.ProduceRequestTopic{{
			Topic: to.Topic, Partitions: []kmsg.ProduceRequestTopicPartition{{Partition: to.Index}},
		}},
	}, c.sent)
	binary.BigEndian.PutUint32(c.out, uint32(len(c.out)-4+size))
	binary.BigEndian.PutUint32(c.out[len(c.out)-4:], uint32(size))
	frame := b.buf[headroom-len(c.out):]
	copy(frame, c.out)
	if err := c.c.SetWriteDeadline(time.Now().Add(timeout)); err != nil {
		return err
	}
	_, err := c.c.Write(frame)
	return err
}

// ReceiveAck reads the response to the oldest SendBatch, and returns an error unless the batch was accepted.
func (c *Conn) ReceiveAck(timeout time.Duration) error {
	resp, err := c.Receive(&kmsg.ProduceRequest{Version: produceVersion}, timeout)
	if err != nil {
		return err
	}
	topics := resp.(*kmsg.ProduceResponse).Topics
	if len(topics) != 1 || len(topics[0].Partitions) != 1 {
		return errors.New("the Produce response does not have exactly one partition")
	}
	return kerr.ErrorForCode(topics[0].Partitions[0].ErrorCode)
}

// Fetch requests up to 1 MiB, the Java consumer's default, without waiting. The result is valid until the next call.
func (c *Conn) Fetch(from Partition, offset int64, timeout time.Duration) (*kmsg.FetchResponseTopicPartition, error) {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MinBytes, req.MaxBytes, req.SessionEpoch = 11, 1, 50<<20, -1
	req.MaxWaitMillis = 500 // otherwise a reader of tiered records would spin during each download
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.FetchOffset, p.PartitionMaxBytes = from.Index, offset, 1<<20
	req.Topics = []kmsg.FetchRequestTopic{{Topic: from.Topic, Partitions: []kmsg.FetchRequestTopicPartition{p}}}
	resp, err := c.Do(req, timeout)
	if err != nil {
		return nil, err
	}
	f := resp.(*kmsg.FetchResponse)
	if f.ErrorCode != 0 || len(f.Topics) != 1 || len(f.Topics[0].Partitions) != 1 {
		return nil, fmt.Errorf("fetch error code %d, %d topics", f.ErrorCode, len(f.Topics))
	}
	return &f.Topics[0].Partitions[0], kerr.ErrorForCode(f.Topics[0].Partitions[0].ErrorCode)
}

// SkipBatches returns the offset after the complete batches in b, which must be consecutive and start at offset.
func SkipBatches(b []byte, offset int64) (int64, error) {
	for len(b) >= batchHeaderBytes {
		size := lengthEnd + int(binary.BigEndian.Uint32(b[lengthAt:]))
		if base := int64(binary.BigEndian.Uint64(b)); base != offset || size < batchHeaderBytes {
			return 0, fmt.Errorf("batch of %d bytes at offset %d, want offset %d", size, base, offset)
		}
		if size > len(b) {
			break
		}
		offset += int64(binary.BigEndian.Uint32(b[lastOffsetDeltaAt:])) + 1
		b = b[size:]
	}
	return offset, nil
}
