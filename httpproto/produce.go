package httpproto

import (
	"bytes"
	"cmp"
	"encoding/json"
	"math/rand/v2"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/routing"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

const (
	// maxBatchBytes and maxBatchRecords limit a request in the format of Confluent's REST proxy.
	maxBatchBytes   = 8 << 20
	maxBatchRecords = 10_000
	// maxConcurrentOperations limits those of one request.
	maxConcurrentOperations = 32
	// recordOverhead is the most bytes that a record without headers takes beside its key and value.
	recordOverhead = 20

	confluentType = "application/vnd.kafka.v2+json"
)

// newRecord is a record to publish, and its outcome.
type newRecord struct {
	key, value []byte
	headers    []recordbatch.RecordHeader
	partition  int32

	offset ids.Offset // NoOffset in a topic that is only in memory
	err    error
}

func (r *newRecord) payloadBytes() int {
	n := len(r.key) + len(r.value)
	for _, h := range r.headers {
		n += len(h.Key) + len(h.Value)
	}
	return n
}

// maxStoredBytes returns an upper limit of the size of r in a batch.
func (r *newRecord) maxStoredBytes() int { return r.payloadBytes() + recordOverhead*(1+len(r.headers)) }

// batchLimit returns the size of the largest batch for t.
func batchLimit(t *metadata.Topic) int { return min(int(t.Config.MaxMessageBytes), maxValueBytes) }

func produceOne(c *call) (response, error) {
	op := operation{Kind: opPublish}
	r, err := c.recordInQuery()
	if err != nil {
		return response{}, err
	}
	t, err := c.openTopic(&op)
	if err != nil {
		return response{}, err
	}
	switch {
	case c.query.Has("partition"):
		r.partition, err = checkPartition(t, int64(r.partition))
	case r.key == nil:
		r.partition = c.anyPartition(t)
	case t.Routing == metadata.RoutingMurmur2:
		r.partition = int32(routing.Kafka(r.key, uint32(len(t.Partitions))))
	default:
		r.partition = broker.Route(t, r.key, true)
	}
	if err == nil {
		r.value, err = c.body(batchLimit(t))
	}
	if err != nil {
		return response{}, err
	}
	if c.query.Get("tombstone") == "true" {
		if len(r.value) > 0 {
			return response{}, invalidf("a tombstone has no body")
		}
		r.value = nil
	}
	if err := c.publish(op, t, []*newRecord{r}); err != nil || r.err != nil {
		return response{}, cmp.Or(err, r.err)
	}
	return jsonResponse(http.StatusOK, position{r.partition, r.storedAt()}), nil
}

type position struct {
	Partition int32  `json:"partition"`
	Offset    *int64 `json:"offset"`
}

func (r *newRecord) storedAt() *int64 {
	if r.err != nil || r.offset == ids.NoOffset {
		return nil
	}
	return new(int64(r.offset))
}

// recordInQuery returns a record without its value.
func (c *call) recordInQuery() (*newRecord, error) {
	partition, partitionErr := c.number("partition", 0, metadata.MaxPartitions, 0)
	delay, delayErr := c.number("delay_ms", 0, maxDuration.Milliseconds(), 0)
	r := &newRecord{partition: int32(partition)}
	if c.query.Has("key") {
		r.key = append([]byte{}, c.query.Get("key")...)
	}
	if text := c.query.Get("tombstone"); c.query.Has("tombstone") && text != "true" && text != "false" {
		return nil, invalidf("tombstone must be true or false")
	}
	for _, text := range c.query["header"] {
		name, value, hasValue := bytes.Cut([]byte(text), []byte(":"))
		if !hasValue || string(name) == recordbatch.CommitHeader {
			return nil, invalidf("a header must have the form NAME:VALUE, with a name other than %s", recordbatch.CommitHeader)
		}
		r.headers = append(r.headers, recordbatch.RecordHeader{Key: name, Value: value})
	}
	if delay > 0 {
		due := strconv.AppendInt(nil, c.s.opts.ClusterNow().UnixMilli()+delay, 10)
		r.headers = append(r.headers, recordbatch.RecordHeader{Key: []byte(recordbatch.DeliverAtHeader), Value: due})
	}
	return r, cmp.Or(partitionErr, delayErr)
}

// anyPartition returns a random partition that has a leader.
func (c *call) anyPartition(t *metadata.Topic) int32 {
	image, first := c.s.opts.Broker.Image(), rand.N(len(t.Partitions))
	for i := range t.Partitions {
		p := (first + i) % len(t.Partitions)
		if node, _ := image.Node(t.Partitions[p].Leader); node.Available() && image.Offline(t, &t.Partitions[p]) == metadata.Online {
			return int32(p)
		}
	}
	return int32(first)
}

// publish stores the records and sets their outcomes. Those of one partition keep their order. After an error, it has
// stored none.
func (c *call) publish(op operation, t *metadata.Topic, records []*newRecord) error {
	byPartition, total := map[int32][]*newRecord{}, 0
	for _, r := range records {
		if r.maxStoredBytes() > batchLimit(t)-recordbatch.HeaderSize {
			return errcode.Newf(errcode.BatchTooLarge, "a record of %d bytes and its overhead exceed the topic's "+
				"max.message.bytes, or the limit of %d", r.payloadBytes(), maxValueBytes)
		}
		byPartition[r.partition], total = append(byPartition[r.partition], r), total+r.payloadBytes()
	}
	// Reading the body may have taken long.
	if err := cmp.Or(c.reauthorize(&op), c.chargeQuota(metadata.ProducerByteRate, 0)); err != nil {
		return err
	}
	_ = c.chargeQuota(metadata.ProducerByteRate, total) // it rejects the next request
	if len(byPartition) == 1 {
		c.publishInOrder(op, batchLimit(t), records)
		return nil
	}
	var group errgroup.Group
	group.SetLimit(maxConcurrentOperations)
	for _, list := range byPartition {
		group.Go(func() error {
			c.publishInOrder(op, batchLimit(t), list)
			return nil
		})
	}
	return group.Wait()
}

var errNotAttempted = errcode.New(errcode.NotReady, "not stored, because an earlier record of the partition has failed")

// publishInOrder stores the records of one partition, in batches of up to limit bytes.
func (c *call) publishInOrder(op operation, limit int, records []*newRecord) {
	for len(records) > 0 {
		n, size := 0, recordbatch.HeaderSize
		for ; n < len(records) && size+records[n].maxStoredBytes() <= limit; n++ {
			size += records[n].maxStoredBytes()
		}
		b, now := recordbatch.NewBuilder(make([]byte, 0, size), recordbatch.BuilderOptions{}), time.Now().UnixMilli()
		op.PayloadBytes = 0
		for _, r := range records[:n] {
			b.Append(now, r.key, r.value, r.headers...)
			op.PayloadBytes += r.payloadBytes()
		}
		var res result
		var err error
		if op.Batch, err = b.Build(); err == nil {
			res, err = c.run(records[0].partition, op)
		}
		for i, r := range records[:n] {
			r.err, r.offset = err, res.Offset
			if res.Offset != ids.NoOffset {
				r.offset += ids.Offset(i)
			}
		}
		if records = records[n:]; err != nil {
			for _, r := range records {
				r.err = errNotAttempted
			}
			return
		}
	}
}

// confluentRecord is a record in version 2 of the API of Confluent's REST proxy. That ignores unknown fields.
type confluentRecord struct {
	Key, Value json.RawMessage
	Partition  *int64
}

// confluentRecords stops decoding at maxBatchRecords, because an empty record takes far more memory than text.
type confluentRecords []confluentRecord

// UnmarshalJSON implements json.Unmarshaler.
func (list *confluentRecords) UnmarshalJSON(text []byte) error {
	d := json.NewDecoder(bytes.NewReader(text))
	if token, _ := d.Token(); token != json.Delim('[') {
		return invalidf("records must be an array")
	}
	for *list = nil; d.More(); {
		if len(*list) == maxBatchRecords {
			return errcode.Newf(errcode.RecordListTooLarge, "a request can have at most %d records", maxBatchRecords)
		}
		var r *confluentRecord
		if err := d.Decode(&r); err != nil || r == nil {
			return cmp.Or(err, invalidf("a record must be an object"))
		}
		*list = append(*list, *r)
	}
	return nil
}

// parseBatch decodes a request of Confluent's format. A record without a partition gets -1.
func parseBatch(body []byte, isBinary bool) (records []*newRecord, _ error) {
	var req struct{ Records confluentRecords }
	if err := json.Unmarshal(body, &req); errcode.Of(err) == errcode.RecordListTooLarge {
		return nil, err
	} else if err != nil {
		return nil, malformedJSON(err)
	}
	if len(req.Records) == 0 {
		return nil, invalidf(`the body must have the form {"records":[{"value":...}]}`)
	}
	for i, given := range req.Records {
		key, keyErr := embeddedBytes(given.Key, isBinary)
		value, valueErr := embeddedBytes(given.Value, isBinary)
		if cmp.Or(keyErr, valueErr) != nil {
			return nil, invalidf("the key and value of record %d must be base64 strings or null", i)
		}
		if err := checkRange("partition", given.Partition, 0, metadata.MaxPartitions); err != nil {
			return nil, err
		}
		records = append(records, &newRecord{key: key, value: value, partition: int32(*cmp.Or(given.Partition, new(int64(-1))))})
	}
	return records, nil
}

// embeddedBytes returns the stored form of a key or value.
func embeddedBytes(text json.RawMessage, isBinary bool) (data []byte, _ error) {
	var out bytes.Buffer
	switch {
	case len(text) == 0 || string(text) == "null":
		return nil, nil
	case isBinary && text[0] != '"':
		return nil, invalidf("not a string")
	case isBinary:
		err := json.Unmarshal(text, &data)
		return data, err
	case text[0] == '"' && bytes.ContainsRune(text, '\\'):
		// The proxy encodes a string again, so the partition of a key does not depend on how its sender escapes it.
		var s string
		e := json.NewEncoder(&out)
		e.SetEscapeHTML(false)
		if json.Unmarshal(text, &s) == nil && !strings.ContainsRune(s, '\uFFFD') && e.Encode(s) == nil {
			return bytes.TrimSuffix(out.Bytes(), []byte("\n")), nil
		}
	}
	err := json.Compact(&out, text)
	return out.Bytes(), err
}

func produceBatch(c *call) (response, error) {
	op := operation{Kind: opPublish}
	// Authorize before reading the body, and create no topic for a malformed one.
	op.Namespace, op.Name = ids.ParseStreamName(c.r.PathValue("topic"))
	if err := c.s.authorize(c.client, &op); err != nil {
		return response{}, err
	}
	const jsonType, binaryType = "application/vnd.kafka.json.v2+json", "application/vnd.kafka.binary.v2+json"
	mediaType, _, _ := mime.ParseMediaType(c.r.Header.Get("Content-Type"))
	mediaType = strings.Replace(mediaType, ".v1+", ".v2+", 1) // the two versions produce in the same way
	if mediaType != jsonType && mediaType != binaryType && mediaType != confluentType {
		return response{}, unsupportedType("set Content-Type to " + jsonType + " or " + binaryType +
			", or send one value to /topics/TOPIC/records")
	}
	body, err := c.body(maxBatchBytes)
	if err != nil {
		return response{}, err
	}
	records, err := parseBatch(body, mediaType != jsonType)
	if err != nil {
		return response{}, err
	}
	t, err := c.openTopic(&op)
	if err == nil {
		err = c.choosePartitions(t, records)
	}
	if err == nil {
		err = c.publish(op, t, records)
	}
	if err != nil {
		return response{}, err
	}
	return c.batchResponse(records)
}

func (c *call) choosePartitions(t *metadata.Topic, records []*newRecord) (err error) {
	keyless := c.anyPartition(t)
	for _, r := range records {
		switch {
		case c.r.PathValue("partition") != "":
			r.partition, err = c.partitionInPath(t)
		case r.partition >= 0:
			r.partition, err = checkPartition(t, int64(r.partition))
		case r.key != nil:
			r.partition = int32(routing.Kafka(r.key, uint32(len(t.Partitions))))
		default:
			r.partition = keyless
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Confluent's codes for a record that has failed.
const confluentFailure, confluentRetriable = 50002, 50003

func (c *call) batchResponse(records []*newRecord) (response, error) {
	// Many senders check only the status, so a request that has stored nothing must not seem to have succeeded.
	if !slices.ContainsFunc(records, func(r *newRecord) bool { return r.err == nil }) {
		unknown := func(r *newRecord) bool { return errcode.Of(r.err).HTTP() == errcode.HTTPOutcomeUnknown }
		return response{}, records[max(slices.IndexFunc(records, unknown), 0)].err
	}
	type recordResult struct {
		position
		ErrorCode *int    `json:"error_code"`
		Error     *string `json:"error"`
		Code      string  `json:"code,omitempty"`
	}
	results := make([]recordResult, len(records))
	for i, r := range records {
		results[i].position = position{r.partition, r.storedAt()}
		if r.err != nil {
			e, code := c.errorOf(r.err), confluentFailure
			if e.Status >= http.StatusTooManyRequests {
				code = confluentRetriable
			}
			results[i].ErrorCode, results[i].Error, results[i].Code = &code, &e.message, e.Code
		}
	}
	resp := jsonResponse(http.StatusOK, map[string]any{"offsets": results, "key_schema_id": nil, "value_schema_id": nil})
	resp.contentType = confluentType
	return resp, nil
}
