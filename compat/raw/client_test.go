package raw_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/raw"
	"github.com/felixlog/felix/internal/testutil"
)

// client is a Kafka connection that fails the test on I/O and decoding errors.
type client struct {
	t *testing.T
	*raw.Conn
}

// dial opens a plaintext connection to the shared server. It is closed when the test ends.
func dial(t *testing.T) *client { return dialAddr(t, server.Addr()) }

func dialAddr(t *testing.T, addr string) *client {
	t.Helper()
	c, err := raw.Dial(addr)
	if err != nil {
		t.Fatalf("dial %s: %v", addr, err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return &client{t: t, Conn: c}
}

// dialTLS opens a TLS connection that trusts the shared server's root certificate.
func dialTLS(t *testing.T, addr string) *client {
	t.Helper()
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(server.RootPEM()) {
		t.Fatal("no root certificate")
	}
	c, err := tls.DialWithDialer(&net.Dialer{Timeout: raw.Timeout}, "tcp", addr, &tls.Config{RootCAs: roots})
	if err != nil {
		t.Fatalf("TLS to %s: %v", addr, err)
	}
	t.Cleanup(func() { _ = c.Close() })
	return &client{t: t, Conn: raw.NewConn(c)}
}

// await polls until done returns true and fails the test after 30 s.
func await(t *testing.T, what string, done func() bool) {
	t.Helper()
	testutil.EventuallyWithin(t, 30*time.Second, what, done)
}

// do sends a request and returns its response.
func do[R kmsg.Response](c *client, req kmsg.Request) R {
	c.t.Helper()
	resp, err := c.Do(req)
	if err != nil {
		c.t.Fatalf("%v", err)
	}
	return resp.(R)
}

// try is like do, but returns nil and "closed, no bytes" if the server closes the connection.
func (c *client) try(req kmsg.Request) (kmsg.Response, string) {
	c.t.Helper()
	resp, err := c.Do(req)
	switch {
	case err == nil:
		return resp, ""
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF), strings.Contains(err.Error(), "reset"),
		strings.Contains(err.Error(), "broken pipe"):
		return nil, "closed, no bytes"
	default:
		c.t.Fatal(err)
		return nil, ""
	}
}

// codeName formats an error code as "0" or, for example, "CORRUPT_MESSAGE (2)".
func codeName(code int16) string {
	if code == 0 {
		return "0"
	}
	e := kerr.TypedErrorForCode(code)
	if e == nil {
		return fmt.Sprintf("unknown error (%d)", code)
	}
	return fmt.Sprintf("%s (%d)", e.Message, code)
}

// codeNames formats error codes with codeName, separated by semicolons.
func codeNames(codes ...int16) string {
	out := make([]string, len(codes))
	for i, c := range codes {
		out[i] = codeName(c)
	}
	return strings.Join(out, "; ")
}

var (
	topicCount      atomic.Int64
	topicPrefix     = fmt.Sprintf("x%d", time.Now().UnixNano()%1e9)
	nonAlphanumeric = regexp.MustCompile(`[^A-Za-z0-9]+`)
)

// uniqueName returns an unused topic name in the namespace "raw".
func uniqueName(t *testing.T) string {
	return fmt.Sprintf("raw.%s-%s-%d", nonAlphanumeric.ReplaceAllString(t.Name(), "-"), topicPrefix, topicCount.Add(1))
}

// newTopic creates a uniquely named topic and returns its name. Each config has the form name=value.
func (c *client) newTopic(partitions int32, configs ...string) string {
	c.t.Helper()
	topic := uniqueName(c.t)
	c.createTopic(topic, partitions, configs...)
	return topic
}

func (c *client) createTopic(topic string, partitions int32, configs ...string) kmsg.CreateTopicsResponseTopic {
	c.t.Helper()
	req := createRequest(topic, partitions, 1)
	for _, config := range configs {
		key, value, _ := strings.Cut(config, "=")
		rc := kmsg.NewCreateTopicsRequestTopicConfig()
		rc.Name, rc.Value = key, &value
		req.Topics[0].Configs = append(req.Topics[0].Configs, rc)
	}
	resp := do[*kmsg.CreateTopicsResponse](c, req)
	if got := resp.Topics[0]; got.ErrorCode != 0 {
		c.t.Fatalf("create %s: %s %s", topic, codeName(got.ErrorCode), stringOrNull(got.ErrorMessage))
	}
	await(c.t, "a leader of every partition of "+topic, func() bool {
		m := c.metadata(9, topic).Topics[0]
		return m.ErrorCode == 0 && len(m.Partitions) == int(partitions) &&
			!slices.ContainsFunc(m.Partitions, func(p kmsg.MetadataResponseTopicPartition) bool {
				return p.ErrorCode != 0
			})
	})
	// Kafka can list a leader in Metadata before it has created the log.
	await(c.t, "every leader of "+topic+" to serve", func() bool {
		for partition := range partitions {
			if c.listOffsets(7, topic, partition, -1).ErrorCode != 0 {
				return false
			}
		}
		return true
	})
	return resp.Topics[0]
}

// createRequest builds a CreateTopics v7 request for one topic.
func createRequest(topic string, partitions int32, factor int16) *kmsg.CreateTopicsRequest {
	req := kmsg.NewPtrCreateTopicsRequest()
	req.Version, req.TimeoutMillis = 7, 10000
	rt := kmsg.NewCreateTopicsRequestTopic()
	rt.Topic, rt.NumPartitions, rt.ReplicationFactor = topic, partitions, factor
	req.Topics = append(req.Topics, rt)
	return req
}

func stringOrNull(s *string) string {
	if s == nil {
		return "<null>"
	}
	return *s
}

// metadata requests metadata for the given topics, or all topics if none are given, without requesting auto-creation.
func (c *client) metadata(version int16, topics ...string) *kmsg.MetadataResponse {
	c.t.Helper()
	return do[*kmsg.MetadataResponse](c, metadataRequest(version, topics...))
}

func metadataRequest(version int16, topics ...string) *kmsg.MetadataRequest {
	req := kmsg.NewPtrMetadataRequest()
	req.Version = version
	for _, topic := range topics {
		rt := kmsg.NewMetadataRequestTopic()
		rt.Topic = kmsg.StringPtr(topic)
		req.Topics = append(req.Topics, rt)
	}
	return req
}

// topicID looks up a topic's ID with Metadata.
func (c *client) topicID(topic string) [16]byte {
	c.t.Helper()
	m := c.metadata(12, topic).Topics[0]
	if m.ErrorCode != 0 || m.TopicID == [16]byte{} {
		c.t.Fatalf("metadata of %s: %s, id %x", topic, codeName(m.ErrorCode), m.TopicID)
	}
	return m.TopicID
}

// partitionData holds the encoded records for one partition of a Produce request.
type partitionData struct {
	partition int32
	records   []byte
}

// produceRequest builds a Produce request for one topic.
func produceRequest(version, acks int16, topic string, parts ...partitionData) *kmsg.ProduceRequest {
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks, req.TimeoutMillis = version, acks, 5000
	rt := kmsg.NewProduceRequestTopic()
	rt.Topic = topic
	for _, p := range parts {
		rp := kmsg.NewProduceRequestTopicPartition()
		rp.Partition, rp.Records = p.partition, p.records
		rt.Partitions = append(rt.Partitions, rp)
	}
	req.Topics = append(req.Topics, rt)
	return req
}

// produce sends records to one partition with acks=-1, Produce v9.
func (c *client) produce(topic string, partition int32, records []byte) kmsg.ProduceResponseTopicPartition {
	c.t.Helper()
	return c.produceWith(9, -1, topic, partition, records)
}

func (c *client) produceWith(
	version, acks int16, topic string, partition int32, records []byte,
) kmsg.ProduceResponseTopicPartition {
	c.t.Helper()
	resp := do[*kmsg.ProduceResponse](c, produceRequest(version, acks, topic, partitionData{partition, records}))
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		c.t.Fatalf("produce to one partition: unexpected response %+v", resp.Topics)
	}
	return resp.Topics[0].Partitions[0]
}

// mustProduce produces records and returns their base offset. It fails the test on error.
func (c *client) mustProduce(topic string, partition int32, records []byte) int64 {
	c.t.Helper()
	p := c.produce(topic, partition, records)
	if p.ErrorCode != 0 {
		c.t.Fatalf("produce to %s/%d: %s %s", topic, partition, codeName(p.ErrorCode), stringOrNull(p.ErrorMessage))
	}
	return p.BaseOffset
}

// now returns the current time in Unix milliseconds.
func now() int64 { return time.Now().UnixMilli() }

// valueBatch returns an encoded batch with one record per value, timestamped now.
func valueBatch(v ...string) []byte { return raw.NewBatch(now(), raw.Values(v...)...).Encode() }

// fetchRequest builds a sessionless Fetch v12 request for one partition, with a max wait of 0.
func fetchRequest(topic string, partition int32, offset int64) *kmsg.FetchRequest {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.MaxWaitMillis, req.MinBytes, req.MaxBytes = 12, 0, 1, 50<<20
	req.ReplicaID, req.SessionID, req.SessionEpoch = -1, 0, -1
	rt := kmsg.NewFetchRequestTopic()
	rt.Topic = topic
	rt.Partitions = append(rt.Partitions, fetchPartition(partition, offset))
	req.Topics = append(req.Topics, rt)
	return req
}

func fetchPartition(partition int32, offset int64) kmsg.FetchRequestTopicPartition {
	rp := kmsg.NewFetchRequestTopicPartition()
	rp.Partition, rp.FetchOffset, rp.PartitionMaxBytes = partition, offset, 50<<20
	rp.CurrentLeaderEpoch, rp.LastFetchedEpoch, rp.LogStartOffset = -1, -1, -1
	return rp
}

// fetch fetches one partition starting at offset.
func (c *client) fetch(topic string, partition int32, offset int64) kmsg.FetchResponseTopicPartition {
	c.t.Helper()
	return c.fetchOne(fetchRequest(topic, partition, offset))
}

// fetchOne sends a single-partition Fetch request and returns that partition's result.
func (c *client) fetchOne(req *kmsg.FetchRequest) kmsg.FetchResponseTopicPartition {
	c.t.Helper()
	resp := do[*kmsg.FetchResponse](c, req)
	if resp.ErrorCode != 0 || len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		c.t.Fatalf("fetch of one partition: %s, %+v", codeName(resp.ErrorCode), resp.Topics)
	}
	return resp.Topics[0].Partitions[0]
}

// fetchBatches fetches once from offset, parses the batches and checks their CRCs.
func (c *client) fetchBatches(topic string, partition int32, offset int64) []raw.FetchedBatch {
	c.t.Helper()
	p := c.fetch(topic, partition, offset)
	if p.ErrorCode != 0 {
		c.t.Fatalf("fetch %s/%d from %d: %s", topic, partition, offset, codeName(p.ErrorCode))
	}
	stored, err := raw.ParseBatches(p.RecordBatches)
	if err != nil {
		c.t.Fatalf("fetch %s/%d from %d: %v", topic, partition, offset, err)
	}
	for _, s := range stored {
		if !s.CRCValid {
			c.t.Errorf("batch %d of %s/%d has an invalid CRC", s.BaseOffset, topic, partition)
		}
	}
	return stored
}

// fetchRecords returns all records from offset to the end of the partition.
func (c *client) fetchRecords(topic string, partition int32, offset int64) []raw.Record {
	c.t.Helper()
	var out []raw.Record
	for {
		stored := c.fetchBatches(topic, partition, offset)
		if len(stored) == 0 {
			return out
		}
		for _, s := range stored {
			records, err := s.Records()
			if err != nil {
				c.t.Fatal(err)
			}
			for _, r := range records {
				if r.Offset >= offset {
					out = append(out, r)
				}
			}
			offset = s.BaseOffset + int64(s.LastOffsetDelta) + 1
		}
	}
}

// storedValues returns all record values in a partition, in order and separated by commas.
func (c *client) storedValues(topic string, partition int32) string {
	c.t.Helper()
	var out []string
	for _, r := range c.fetchRecords(topic, partition, c.mustListOffset(topic, partition, -2)) {
		out = append(out, string(r.Value))
	}
	return strings.Join(out, ",")
}

// listOffsets sends ListOffsets for one partition and timestamp.
func (c *client) listOffsets(
	version int16, topic string, partition int32, timestamp int64,
) kmsg.ListOffsetsResponseTopicPartition {
	c.t.Helper()
	resp := do[*kmsg.ListOffsetsResponse](c, listOffsetsRequest(version, topic, partition, timestamp))
	return resp.Topics[0].Partitions[0]
}

func listOffsetsRequest(version int16, topic string, partition int32, timestamp int64) *kmsg.ListOffsetsRequest {
	req := kmsg.NewPtrListOffsetsRequest()
	req.Version, req.ReplicaID, req.TimeoutMillis = version, -1, 5000
	rt := kmsg.NewListOffsetsRequestTopic()
	rt.Topic = topic
	rp := kmsg.NewListOffsetsRequestTopicPartition()
	rp.Partition, rp.Timestamp, rp.CurrentLeaderEpoch = partition, timestamp, -1
	rt.Partitions = append(rt.Partitions, rp)
	req.Topics = append(req.Topics, rt)
	return req
}

// mustListOffset returns the offset for a timestamp (-1 for latest, -2 for earliest). It fails the test on error.
func (c *client) mustListOffset(topic string, partition int32, timestamp int64) int64 {
	c.t.Helper()
	p := c.listOffsets(7, topic, partition, timestamp)
	if p.ErrorCode != 0 {
		c.t.Fatalf("list offsets of %s/%d: %s", topic, partition, codeName(p.ErrorCode))
	}
	return p.Offset
}

// producerID allocates a producer ID with InitProducerId.
func (c *client) producerID() int64 {
	c.t.Helper()
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version, req.TransactionTimeoutMillis = 4, 60000
	var resp *kmsg.InitProducerIDResponse
	// Kafka briefly returns COORDINATOR_LOAD_IN_PROGRESS after startup.
	await(c.t, "a producer id", func() bool {
		resp = do[*kmsg.InitProducerIDResponse](c, req)
		return resp.ErrorCode != kerr.CoordinatorLoadInProgress.Code
	})
	if resp.ErrorCode != 0 || resp.ProducerEpoch != 0 || resp.ProducerID < 0 {
		c.t.Fatalf("producer id: %s, id %d epoch %d", codeName(resp.ErrorCode), resp.ProducerID, resp.ProducerEpoch)
	}
	return resp.ProducerID
}

// newFranzClient returns a franz-go client for the shared server. It is closed when the test ends.
func newFranzClient(t *testing.T, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	cl, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(server.Addr())}, opts...)...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(cl.Close)
	return cl
}

// consume reads n records of a partition with franz-go.
func consume(t *testing.T, topic string, partition int32, from int64, n int) []*kgo.Record {
	t.Helper()
	cl := newFranzClient(t, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{
		topic: {partition: kgo.NewOffset().At(from)},
	}))
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	var out []*kgo.Record
	for len(out) < n {
		fetches := cl.PollFetches(ctx)
		for _, e := range fetches.Errors() {
			t.Fatalf("consume %s/%d after %d records: %v", topic, partition, len(out), e.Err)
		}
		out = append(out, fetches.Records()...)
	}
	return out
}
