package httpproto

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/sync/errgroup"

	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/broker/route"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

const (
	// maxBatchBytes limits the body of a request with several records.
	maxBatchBytes = 8 << 20
	// maxConcurrentOperations limits those of one request.
	maxConcurrentOperations = 32
	// recordOverhead is the most bytes that a record without headers takes beside its key and value.
	recordOverhead = 20
	// positionBytes is the usual size of a position in JSON.
	positionBytes = 80

	confluentType = "application/vnd.kafka.v2+json"
)

// newRecord is a record to publish, and its outcome.
type newRecord struct {
	key, value []byte
	headers    []recordbatch.RecordHeader
	partition  int32
	placement  broker.Placement // the rule that has chosen partition, if any
	id         string           // empty for none; see setID
	givenMs    int64            // the timestamp that the sender has chosen, or 0
	// source is the input from which a schema has encoded value, or nil. A repeat of the ID must have the same one.
	source []byte
	// encodeErr is why source has no value. It rejects the record unless that is a repeat.
	encodeErr error
	index     int // in the request

	found       bool // a search for its ID has set the outcome
	duplicate   bool
	offset      ids.Offset // NoOffset in a topic that is only in memory
	timestampMs int64      // 0 if unknown
	err         error
}

func (r *newRecord) place(t *metadata.Topic, rule broker.Placement) {
	r.placement, r.partition = rule, rule.Partition(len(t.Partitions))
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
	op, err := c.authorizeWrite()
	if err = cmp.Or(err, c.rejectConfluentType()); err != nil {
		return response{}, err
	}
	r, err := c.recordInQuery()
	if err == nil {
		err = c.encodeBody(&op, r) // first, because a write that is rejected must not leave a topic behind
	}
	if err != nil && r != nil && r.source != nil && c.mayBeRepeat(&op) {
		r.encodeErr, err = err, nil // the schema may have changed since the original was stored
	}
	if err != nil {
		return response{}, err
	}
	t, err := c.openTopic(&op, r)
	if err != nil {
		return response{}, err
	}
	if id, err := c.idempotencyKey(t); err != nil {
		return response{}, err
	} else if id != "" {
		r.setID(id)
	}
	switch {
	case c.query.Has("partition"):
		r.partition, err = c.checkPartition(t, int64(r.partition))
	case r.key == nil && r.id != "":
		r.place(t, broker.PlaceByID(r.id))
	case r.key == nil:
		r.partition = c.s.opts.Router.AnyPartition(t)
	default:
		r.place(t, broker.PlaceByKey(t, r.key))
	}
	if err == nil && r.source == nil {
		limit := batchLimit(t)
		if r.id != "" {
			limit = maxValueBytes // the topic's limit may have been higher when the original was stored
		}
		r.value, err = c.body(limit)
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
	body := r.position().appendJSON(make([]byte, 0, positionBytes))
	return response{status: http.StatusOK, body: append(body, '\n')}, nil
}

// authorizeWrite precedes the reading of a body and the creation of a topic.
func (c *call) authorizeWrite() (operation, error) {
	op := operation{Kind: opPublish}
	op.Namespace, op.Name = ids.ParseStreamName(c.r.PathValue("topic"))
	err := c.s.authorize(c.client, &op)
	return op, err
}

// rejectConfluentType keeps a batch that was sent to the wrong path from being stored with another meaning.
func (c *call) rejectConfluentType() error {
	if strings.HasPrefix(strings.ToLower(c.r.Header.Get("Content-Type")), "application/vnd.kafka.") {
		return unsupportedType("the Content-Type is that of a batch in Confluent's format: send it to POST /topics/TOPIC")
	}
	return nil
}

func placeAsKafka(_ *metadata.Topic, key []byte) broker.Placement {
	return broker.Placement{Routing: metadata.RoutingMurmur2, Key: key}
}

func deliveryHeader(unixMs int64) recordbatch.RecordHeader {
	return recordbatch.RecordHeader{Key: []byte(recordbatch.DeliverAtHeader), Value: strconv.AppendInt(nil, unixMs, 10)}
}

// position is the response to a write. It is also a valid cancelRequest.
type position struct {
	Partition   int32  `json:"partition"`
	Offset      *int64 `json:"offset"`
	TimestampMs int64  `json:"timestamp_ms,omitempty"`
	Duplicate   *bool  `json:"duplicate,omitempty"` // only if the record's ID was checked
}

// appendJSON is like json.Marshal, which is too slow for a batch of small records.
func (p position) appendJSON(dst []byte) []byte {
	dst = append(strconv.AppendInt(append(dst, `{"partition":`...), int64(p.Partition), 10), `,"offset":`...)
	if p.Offset == nil {
		dst = append(dst, "null"...)
	} else {
		dst = strconv.AppendInt(dst, *p.Offset, 10)
	}
	if p.TimestampMs != 0 {
		dst = strconv.AppendInt(append(dst, `,"timestamp_ms":`...), p.TimestampMs, 10)
	}
	if p.Duplicate != nil {
		dst = strconv.AppendBool(append(dst, `,"duplicate":`...), *p.Duplicate)
	}
	return append(dst, '}')
}

func (r *newRecord) position() position {
	if r.err != nil || r.offset == ids.NoOffset {
		return position{Partition: r.partition}
	}
	p := position{Partition: r.partition, Offset: new(int64(r.offset)), TimestampMs: r.timestampMs}
	if r.id != "" {
		p.Duplicate = &r.duplicate
	}
	return p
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
		r.headers = append(r.headers, deliveryHeader(c.s.opts.ClusterNow().UnixMilli()+delay))
	}
	return r, cmp.Or(partitionErr, delayErr)
}

// publish stores the records and sets their outcomes. Those of one partition keep their order. After an error, it has
// stored none.
func (c *call) publish(op operation, t *metadata.Topic, records []*newRecord) error {
	// Reading the body may have taken long.
	if err := cmp.Or(c.reauthorize(&op), c.chargeQuota(metadata.ProducerByteRate, 0)); err != nil {
		return err
	}
	c.addTraceContext(t, records)
	keepsTimestamps := !t.Config.LogAppendTime
	for i, r := range records {
		r.index = i
		if !keepsTimestamps {
			r.givenMs = 0
		}
	}
	if err := c.publishTo(op, t, records); err != nil {
		return err
	}
	for again, grown := c.placeAgain(t, records); len(again) > 0; again, grown = c.placeAgain(grown, again) {
		if err := c.publishTo(op, grown, again); err != nil {
			for _, r := range again { // other records may be stored, so this cannot fail the request
				r.err = err
			}
		}
	}
	return nil
}

// publishTo is one attempt of publish, for records that were placed among the partitions of t.
func (c *call) publishTo(op operation, t *metadata.Topic, records []*newRecord) error {
	hasIDs := records[0].id != ""
	if hasIDs && c.s.opts.Broker.Image().MetadataVersion() >= metadata.MetadataV4 {
		op.PlacedAmong = int32(len(t.Partitions))
		if err := c.findMoved(op, t, records); err != nil {
			return err
		}
	}
	byPartition, err := c.prepare(&op, t, records, !hasIDs)
	// A rejection means that the records are not stored, so it must not be for a repeat. If a leader is unavailable,
	// the sender tries again anyway.
	if hasIDs && err != nil && !isLeaderUnavailable(err) {
		if err = c.findOriginals(op, records); err == nil {
			byPartition, err = c.prepare(&op, t, records, true)
		}
	}
	if err != nil {
		return err
	}
	total := 0
	for _, r := range records {
		total += r.payloadBytes()
	}
	_ = c.chargeQuota(metadata.ProducerByteRate, total) // it rejects the next request
	forEachPartition(byPartition, func(list []*newRecord) { c.publishInOrder(op, batchLimit(t), list) })
	return nil
}

func isLeaderUnavailable(err error) bool {
	kind := errcode.Of(err)
	return kind.HTTP().Status == http.StatusServiceUnavailable && kind != errcode.Overloaded
}

// forEachPartition calls f concurrently, and waits for all calls.
func forEachPartition(byPartition map[int32][]*newRecord, f func([]*newRecord)) {
	var group errgroup.Group
	group.SetLimit(maxConcurrentOperations)
	for _, list := range byPartition {
		if len(byPartition) == 1 {
			f(list)
			return
		}
		group.Go(func() error {
			f(list)
			return nil
		})
	}
	_ = group.Wait() // no call fails
}

// prepare groups the records that were not found, and checks that all of them can be stored. It may set op.Kind. A
// rejection for a schema ID is counted only if isFinal.
func (c *call) prepare(
	op *operation, t *metadata.Topic, records []*newRecord, isFinal bool,
) (map[int32][]*newRecord, error) {
	byPartition, stored := map[int32][]*newRecord{}, recordbatch.HeaderSize
	nowMs := c.s.opts.ClusterNow().UnixMilli()
	for _, r := range records {
		if r.found {
			continue
		}
		if r.encodeErr != nil {
			return nil, r.encodeErr
		}
		if err := r.check(t, nowMs); err != nil {
			reason := strings.TrimPrefix(errcode.ClientMessage(err), "record 0: ") // times are checked in a batch of one
			return nil, errcode.Newf(errcode.Of(err), "record %d: %s", r.index, reason)
		}
		stored += r.maxStoredBytes()
		byPartition[r.partition] = append(byPartition[r.partition], r)
	}
	// A leader accepts or rejects a single record batch as a whole, but validates records with IDs one by one.
	hasIDs := records[0].id != ""
	isSplit := len(byPartition) > 1 || stored > batchLimit(t) || hasIDs && len(records) > broker.MaxIDsPerPublication
	if isSplit || hasIDs && len(records) > 1 {
		if err := c.checkSchemaIDs(t, records, isFinal); err != nil {
			return nil, err
		}
	}
	if !isSplit {
		return byPartition, nil
	}
	switch err := c.admit(*op, byPartition); {
	case err == nil:
		op.Kind = opPublishAdmitted
	case errcode.ClientMessage(err) == errcode.ClientMessage(route.ErrMalformed):
		// A leader runs a version without opAdmit, so each part is checked as it is written.
	case errcode.Of(err).HTTP() == errcode.HTTPOutcomeUnknown:
		return nil, route.ErrLeaderSilent
	default:
		return nil, err
	}
	return byPartition, nil
}

// check returns the error with which a leader would reject r.
func (r *newRecord) check(t *metadata.Topic, nowMs int64) error {
	switch {
	case r.maxStoredBytes() > batchLimit(t)-recordbatch.HeaderSize:
		return errcode.Newf(errcode.BatchTooLarge, "its %d bytes and its overhead exceed the topic's "+
			"max.message.bytes, or the limit of %d", r.payloadBytes(), maxValueBytes)
	case r.key == nil && t.Config.CleanupCompact:
		return invalidf("a compacted topic requires a key")
	case r.givenMs == 0 && (len(r.headers) == 0 || !broker.DelayLimit(t.Config, t.Durable, nowMs).Enabled):
		return nil
	}
	b := recordbatch.NewBuilder(nil, recordbatch.BuilderOptions{})
	b.Append(cmp.Or(r.givenMs, nowMs), nil, nil, r.headers...)
	batch, err := b.Build()
	if err != nil {
		return err
	}
	return broker.CheckTimes(t, batch, r.givenMs != 0, nowMs)
}

// admit asks the leader of each partition whether it can be written. It stores nothing.
func (c *call) admit(op operation, byPartition map[int32][]*newRecord) error {
	op.Kind = opAdmit
	group, ctx := errgroup.WithContext(c.ctx)
	group.SetLimit(maxConcurrentOperations)
	for partition := range byPartition {
		group.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			_, err := c.run(partition, op)
			return err
		})
	}
	return group.Wait()
}

var errNotAttempted = errcode.New(errcode.NotReady, "not stored, because an earlier record of the partition has failed")

// publishInOrder stores the records of one partition, in batches of up to limit bytes.
func (c *call) publishInOrder(op operation, limit int, records []*newRecord) {
	maxRecords := len(records)
	if records[0].id != "" {
		maxRecords = broker.MaxIDsPerPublication
	}
	// No retry can store a record whose ID is reused, so the records after it keep their order anyway.
	failed := func(r *newRecord) bool { return r.err != nil && errcode.Of(r.err) != errcode.IDReused }
	for len(records) > 0 {
		n, size := 0, recordbatch.HeaderSize
		for ; n < min(len(records), maxRecords) && size+records[n].maxStoredBytes() <= limit; n++ {
			size += records[n].maxStoredBytes()
		}
		batch, rest := records[:n], records[n:]
		c.publishOneBatch(op, batch, size)
		if slices.ContainsFunc(batch, failed) {
			for _, r := range rest {
				r.err = errNotAttempted
			}
			return
		}
		records = rest
	}
}

// publishOneBatch stores records of one partition with one operation, and sets their outcomes. Their batch has at most
// size bytes.
func (c *call) publishOneBatch(op operation, records []*newRecord, size int) {
	b := recordbatch.NewBuilder(make([]byte, 0, size), recordbatch.BuilderOptions{})
	nowMs := c.s.opts.ClusterNow().UnixMilli()
	for _, r := range records {
		r.timestampMs = cmp.Or(r.givenMs, nowMs)
		b.Append(r.timestampMs, r.key, r.value, r.headers...)
		op.PayloadBytes += r.payloadBytes()
		op.KeepTimestamps = op.KeepTimestamps || r.givenMs != 0
	}
	op.IDs = recordIDs(records)
	var res result
	var err error
	if op.Batch, err = b.Build(); err == nil {
		res, err = c.run(records[0].partition, op)
	}
	if err == nil && len(res.Published) != len(op.IDs) {
		err = route.ErrNoResponse
	}
	for i, r := range records {
		switch {
		case err != nil:
			r.err = err
		case r.id != "":
			o := res.Published[i]
			r.err, r.offset, r.timestampMs, r.duplicate = o.Err, o.Offset, o.TimestampMs, o.Duplicate
		case res.Offset == ids.NoOffset:
			r.offset = ids.NoOffset
		default:
			r.offset = res.Offset + ids.Offset(i)
			if !op.KeepTimestamps || res.TimestampMs != 0 { // the topic may just have changed to LogAppendTime
				r.timestampMs = res.TimestampMs
			}
		}
		// The leader knows only the index in this batch.
		if e, ok := errors.AsType[*errcode.RecordError](r.err); ok && e.Index >= 0 && int(e.Index) < len(records) {
			r.err = &errcode.RecordError{Code: e.Code, Index: int32(records[e.Index].index), Text: e.Text}
		}
	}
}

// produceRecords stores records that have the format of a read.
func produceRecords(c *call) (response, error) {
	op, err := c.authorizeWrite()
	if err = cmp.Or(err, c.rejectConfluentType()); err != nil {
		return response{}, err
	}
	body, err := c.body(maxBatchBytes)
	if err != nil {
		return response{}, err
	}
	records, err := parseRecords(body, c.s.opts.ClusterNow().UnixMilli(), c.elementReserver())
	if err == nil {
		err = c.publishBatch(op, records, broker.PlaceByKey)
	}
	if err != nil {
		return response{}, err
	}
	return c.batchResponse(records, false)
}

// produceBatch stores records that have the format of Confluent's REST proxy.
func produceBatch(c *call) (response, error) {
	op, err := c.authorizeWrite()
	if err != nil {
		return response{}, err
	}
	const jsonType, binaryType = "application/vnd.kafka.json.v2+json", "application/vnd.kafka.binary.v2+json"
	mediaType, _, _ := mime.ParseMediaType(c.r.Header.Get("Content-Type"))
	mediaType = strings.Replace(mediaType, ".v1+", ".v2+", 1) // the two versions produce in the same way
	if mediaType != jsonType && mediaType != binaryType && mediaType != confluentType {
		return response{}, unsupportedType("set Content-Type to " + jsonType + " or " + binaryType +
			", or send one value to /topics/TOPIC/records, or several records to /topics/TOPIC/batch")
	}
	body, err := c.body(maxBatchBytes)
	if err != nil {
		return response{}, err
	}
	records, err := parseBatch(body, mediaType != jsonType, c.elementReserver())
	if err == nil {
		err = c.publishBatch(op, records, placeAsKafka)
	}
	if err != nil {
		return response{}, err
	}
	return c.batchResponse(records, true)
}

// publishBatch opens the topic, chooses the partitions and calls publish.
func (c *call) publishBatch(
	op operation, records []*newRecord, byKey func(*metadata.Topic, []byte) broker.Placement,
) error {
	if text := c.r.PathValue("partition"); text != "" {
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return invalidf("the partition must be a number")
		}
		if n < 0 || n > metadata.MaxPartitions {
			n = metadata.MaxPartitions // no topic has it
		}
		for _, r := range records {
			r.partition = int32(n)
		}
	}
	t, err := c.openTopic(&op, records...)
	if err != nil {
		return err
	}
	key, err := c.identifyBatch(t, records)
	if err != nil {
		return err
	}
	keyless := c.s.opts.Router.AnyPartition(t)
	for _, r := range records {
		switch {
		case r.partition >= 0:
			r.partition, err = c.checkPartition(t, int64(r.partition))
		case r.key != nil:
			r.place(t, byKey(t, r.key))
		case r.id != "":
			r.place(t, broker.PlaceByID(cmp.Or(key, r.id))) // with one key, they stay in one partition
		default:
			r.partition = keyless
		}
		if err != nil {
			return err
		}
	}
	return c.publish(op, t, records)
}

// Confluent's codes for a record that has failed.
const confluentFailure, confluentRetriable = 50002, 50003

// batchResponse has the status 200 only if every record was stored, because many senders check nothing else.
func (c *call) batchResponse(records []*newRecord, isConfluent bool) (response, error) {
	if err := batchError(records); err != nil {
		return response{}, err
	}
	resp, body := response{status: http.StatusOK}, append(make([]byte, 0, positionBytes*(1+len(records))), '{')
	if slices.ContainsFunc(records, func(r *newRecord) bool { return r.err != nil }) {
		resp.status = http.StatusInternalServerError
		remedy := "repeat those that have an error in offsets"
		if records[0].id != "" {
			// An ID that is derived from Idempotency-Key depends on the index of its record.
			remedy = "repeat the whole request, unless the only error in offsets is id_reused"
		}
		body = append(body, `"code":"partially_stored","error_code":50001,`+
			`"message":"only some records were stored: `+remedy+`",`...)
	}
	body = append(c.appendResults(append(body, `"offsets":[`...), records, isConfluent), ']')
	if isConfluent {
		resp.contentType, body = confluentType, append(body, `,"key_schema_id":null,"value_schema_id":null`...)
	}
	resp.body = append(body, "}\n"...)
	return resp, nil
}

// batchError returns the error for a whole batch, or nil if the sender needs the outcome of each record.
func batchError(records []*newRecord) error {
	var unknown, invalid error
	hasDuplicate := false
	for _, r := range records {
		switch status := errcode.Of(r.err).HTTP(); {
		case r.err == nil && !r.duplicate:
			return nil
		case r.err == nil:
			hasDuplicate = true
		case status == errcode.HTTPOutcomeUnknown:
			unknown = cmp.Or(unknown, r.err)
		case status.Status == http.StatusBadRequest, status.Status == http.StatusRequestEntityTooLarge:
			invalid = cmp.Or(invalid, r.err)
		}
	}
	switch {
	case !hasDuplicate:
		return cmp.Or(unknown, invalid, records[0].err)
	case unknown != nil:
		return nil //nolint:nilerr // the record's own outcome has it
	default:
		// This request has stored nothing, and a repeat would fail in the same way.
		return invalid
	}
}

type recordResult struct {
	position
	ErrorCode *int    `json:"error_code"`
	Error     *string `json:"error"`
	Code      string  `json:"code,omitempty"`
}

// appendResults encodes the outcomes. Only the first failure of a partition has a message, which limits their size.
func (c *call) appendResults(body []byte, records []*newRecord, isConfluent bool) []byte {
	explained := map[int32]bool{}
	for i, r := range records {
		res := recordResult{position: r.position()}
		if isConfluent {
			res.TimestampMs, res.Duplicate = 0, nil // some of its clients reject unknown fields
		}
		if r.err != nil {
			e, code := c.errorOf(r.err), confluentFailure
			if e.Status >= http.StatusTooManyRequests {
				code = confluentRetriable
			}
			res.ErrorCode, res.Error, res.Code = &code, &e.Code, e.Code
			if !explained[r.partition] {
				res.Error, explained[r.partition] = &e.message, true
			}
		}
		if i > 0 {
			body = append(body, ',')
		}
		if r.err == nil && !isConfluent {
			body = res.position.appendJSON(body)
			continue
		}
		text, _ := json.Marshal(res) // this type cannot fail
		body = append(body, text...)
	}
	return body
}
