package hostile

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
)

// valueBytes is the size of the record values that a validClient produces.
const valueBytes = 100

// validClient is a well-behaved connection that sends small requests one at a time.
type validClient struct {
	o      TrafficOptions
	c      *raw.Conn
	random *rand.Rand
	report *trafficReport
}

func (b *validClient) close() { _ = b.c.Close() }

func (b *validClient) act(time.Time) (string, error) {
	req := b.request()
	name := kmsg.NameForKey(req.Key())
	resp, err := b.c.Do(req)
	if err != nil {
		return name, err
	}
	b.report.Responses++
	return name, kerr.ErrorForCode(firstErrorCode(resp))
}

// request returns a random ApiVersions, Metadata, Produce or Fetch request.
func (b *validClient) request() kmsg.Request {
	switch b.random.IntN(4) {
	case 0:
		return kmsg.NewPtrApiVersionsRequest()
	case 1:
		return metadataRequest(b.o.Topic)
	case 2:
		batch := raw.NewBatch(time.Now().UnixMilli(), raw.Record{Value: make([]byte, valueBytes)})
		return produceRequest(b.o.Topic, 0, batch.Encode())
	default:
		return fetchRequest(b.o.Topic, 0)
	}
}

// firstErrorCode returns the first non-zero error code in resp, or 0.
func firstErrorCode(resp kmsg.Response) int16 {
	switch r := resp.(type) {
	case *kmsg.ApiVersionsResponse:
		return r.ErrorCode
	case *kmsg.MetadataResponse:
		for _, t := range r.Topics {
			if t.ErrorCode != 0 {
				return t.ErrorCode
			}
		}
	case *kmsg.ProduceResponse:
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				if p.ErrorCode != 0 {
					return p.ErrorCode
				}
			}
		}
	case *kmsg.FetchResponse:
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				if p.ErrorCode != 0 {
					return p.ErrorCode
				}
			}
		}
	default:
		panic(fmt.Sprintf("unexpected response type %T", resp))
	}
	return 0
}

// metadataRequest returns a Metadata request for one topic, with auto-creation disabled.
func metadataRequest(topic string) *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.Version = 9
	t := kmsg.NewMetadataRequestTopic()
	t.Topic = kmsg.StringPtr(topic)
	req.Topics = append(req.Topics, t)
	return req
}

// produceRequest returns a Produce request for one batch with acks=all.
func produceRequest(topic string, partition int32, batch []byte) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks, req.TimeoutMillis = 9, -1, 5000
	p := kmsg.NewProduceRequestTopicPartition()
	p.Partition, p.Records = partition, batch
	t := kmsg.NewProduceRequestTopic()
	t.Topic, t.Partitions = topic, append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	return req
}

// fetchRequest returns a non-blocking Fetch request for the first 4 KiB of a partition.
func fetchRequest(topic string, partition int32) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MaxWaitMillis, req.MinBytes, req.MaxBytes = 11, 0, 0, 4096
	req.SessionEpoch = -1
	p := kmsg.NewFetchRequestTopicPartition()
	p.Partition, p.PartitionMaxBytes = partition, 4096
	t := kmsg.NewFetchRequestTopic()
	t.Topic, t.Partitions = topic, append(t.Partitions, p)
	req.Topics = append(req.Topics, t)
	return req
}
