package sqsproto

import (
	"cmp"
	"encoding/json/v2"
	"maps"
	"slices"
	"strconv"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/service"
)

const (
	maxAttributes   = 10
	maxDelaySeconds = 900
	// maxBatchBytes limits the sum of the messages in a batch.
	maxBatchBytes = 1 << 20
)

// newMessage is a message to send.
type newMessage struct {
	entry                   // only in a batch
	MessageBody             string
	DelaySeconds            *int
	MessageAttributes       map[string]attribute
	MessageSystemAttributes map[string]attribute
	DeduplicationID         string `json:"MessageDeduplicationId"`
	GroupID                 string `json:"MessageGroupId"`
}

// size returns the bytes that count toward MaximumMessageSize.
func (m *newMessage) size() int {
	n := len(m.MessageBody)
	for name, a := range m.MessageAttributes {
		n += len(name) + len(a.DataType) + len(a.StringValue) + len(a.BinaryValue)
	}
	return n
}

// check returns an error unless q accepts m, which must have its required IDs.
func (m *newMessage) check(q *metadata.SQSQueue) error {
	switch limit := q.Number(metadata.SQSMaxMessageBytes); {
	case m.MessageBody == "":
		return missing("MessageBody")
	case m.size() > limit:
		return invalidf("One or more parameters are invalid. Reason: Message must be shorter than %d bytes.", limit)
	case !isText(m.MessageBody):
		return newError(invalidMessageContents, "the body has a character that SQS does not allow: encode it in base64")
	case len(m.MessageAttributes) > maxAttributes:
		return invalidf("a message can have at most %d attributes", maxAttributes)
	case m.GroupID != "" && !isToken(m.GroupID), m.DeduplicationID != "" && !isToken(m.DeduplicationID):
		return invalidf("MessageGroupId and MessageDeduplicationId can have at most %d letters, digits and punctuation marks",
			maxTokenBytes)
	}
	return cmp.Or(checkRange("DelaySeconds", m.DelaySeconds, 0, maxDelaySeconds), m.checkOrder(q), m.checkAttributes())
}

func (m *newMessage) checkOrder(q *metadata.SQSQueue) error {
	switch fifo := q.FIFO(); {
	case !fifo && m.DeduplicationID != "":
		return invalidf("only a FIFO queue takes a MessageDeduplicationId")
	case fifo && m.DelaySeconds != nil && *m.DelaySeconds > 0:
		return metadata.ErrDelayedFIFO
	}
	return nil
}

// checkRequiredIDs returns an error if m lacks an ID that q requires. As in SQS, that fails its whole batch.
func (m *newMessage) checkRequiredIDs(q *metadata.SQSQueue) error {
	switch {
	case !q.FIFO():
		return nil
	case m.GroupID == "":
		return missing("MessageGroupId")
	case m.DeduplicationID == "" && q.Attribute(metadata.SQSContentDeduplication) != "true":
		return invalidf("The queue should either have ContentBasedDeduplication enabled or MessageDeduplicationId " +
			"provided explicitly")
	}
	return nil
}

func (m *newMessage) checkAttributes() error {
	for name, a := range m.MessageAttributes {
		if !isAttributeName(name) {
			return invalidf("the attribute name %.64q is invalid: use letters, digits, hyphens, underscores and single dots "+
				"between them, and do not start with AWS., Amazon., felix-, felix. or __dlq.", name)
		}
		if err := a.check(name); err != nil {
			return err
		}
	}
	for name, a := range m.MessageSystemAttributes {
		if name != traceAttribute || a.DataType != stringType || len(a.StringValue) > maxTraceBytes {
			return invalidf("the only system attribute is %s, a String of up to %d bytes", traceAttribute, maxTraceBytes)
		}
		if err := a.check(name); err != nil {
			return err
		}
	}
	return nil
}

// maxTraceBytes limits a trace header, which does not count toward the size of its message.
const maxTraceBytes = 4096

// job returns the record for m, which q must accept.
func (m *newMessage) job(q *metadata.SQSQueue, nowMs int64) *service.NewJob {
	j := &service.NewJob{Value: []byte(m.MessageBody)}
	add := func(name string, value []byte) {
		j.Headers = append(j.Headers, recordbatch.RecordHeader{Key: []byte(name), Value: value})
	}
	types := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(m.MessageAttributes)) {
		a := m.MessageAttributes[name]
		if add(name, a.value()); a.DataType != stringType {
			types[name] = a.DataType
		}
	}
	if len(types) > 0 {
		text, _ := json.Marshal(types, json.Deterministic(true)) // check has accepted the text
		add(typesHeader, text)
	}
	if trace, ok := m.MessageSystemAttributes[traceAttribute]; ok {
		add(traceHeader, trace.value())
	}
	if delay := *cmp.Or(m.DelaySeconds, new(q.Number(metadata.SQSDelaySeconds))); delay > 0 {
		add(recordbatch.DeliverAtHeader, strconv.AppendInt(nil, nowMs+1000*int64(delay), 10))
	}
	if m.GroupID != "" {
		j.Key = []byte(m.GroupID)
	}
	if q.FIFO() {
		id := m.DeduplicationID
		if id == "" {
			id = sha256Of(j.Value)
		}
		var scope []byte
		if q.Attribute(metadata.SQSDeduplicationScope) == "messageGroup" {
			scope = j.Key
		}
		j.ID = broker.NewRecordID(id, scope, nil) // without the value, because a repeat succeeds whatever its body
		add(broker.RecordIDHeader, []byte(id))
	}
	return j
}

// sentMessage is the result for a newMessage.
type sentMessage struct {
	ID                           string `json:"Id,omitempty"`
	MessageID                    string `json:"MessageId"`
	MD5OfMessageBody             string
	MD5OfMessageAttributes       string `json:",omitempty"`
	MD5OfMessageSystemAttributes string `json:",omitempty"`
	SequenceNumber               string `json:",omitempty"`
}

func (m *newMessage) result(queue string, j *service.NewJob) sentMessage {
	res := sentMessage{
		ID: m.ID, MessageID: messageID(queue, j.Partition, j.Offset, j.TimestampMs), MD5OfMessageBody: md5Of(j.Value),
		MD5OfMessageAttributes:       md5OfAttributes(m.MessageAttributes),
		MD5OfMessageSystemAttributes: md5OfAttributes(m.MessageSystemAttributes),
	}
	if metadata.IsFIFO(queue) {
		res.SequenceNumber = sequenceNumber(j.Offset)
	}
	return res
}

// send stores the valid messages in their order. It returns a job with an outcome for each message, or an error if it
// has stored none.
func (c *call) send(queue string, messages []newMessage) (jobs []*service.NewJob, _ error) {
	err := c.queues().Use(auth.PublishToQueue, queue, func(q *metadata.SQSQueue, x *service.Session) error {
		if err := c.chargeQuota(metadata.ProducerByteRate, 0); err != nil {
			return err
		}
		for i := range messages {
			if err := messages[i].checkRequiredIDs(q); err != nil {
				return err
			}
		}
		jobs = make([]*service.NewJob, len(messages))
		var valid []*service.NewJob
		bytes, nowMs := 0, c.s.opts.ClusterNow().UnixMilli()
		for i := range messages {
			if err := messages[i].check(q); err != nil {
				jobs[i] = &service.NewJob{Err: err}
				continue
			}
			jobs[i] = messages[i].job(q, nowMs)
			valid, bytes = append(valid, jobs[i]), bytes+jobs[i].PayloadBytes()
		}
		_ = c.chargeQuota(metadata.ProducerByteRate, bytes) // it rejects the next request
		return x.Publish(valid)
	})
	return jobs, err
}

type sendRequest struct {
	queueRequest
	newMessage
}

func sendMessage(c *call, req *sendRequest) (any, error) {
	name, err := req.name()
	if err != nil {
		return nil, err
	}
	jobs, err := c.send(name, []newMessage{req.newMessage})
	if err != nil {
		return nil, err
	}
	return req.result(name, jobs[0]), jobs[0].Err
}

type sendBatchRequest struct {
	queueRequest
	Entries []newMessage
}

func sendMessageBatch(c *call, req *sendBatchRequest) (any, error) {
	name, err := req.name()
	if err := cmp.Or(err, checkEntries(req.Entries)); err != nil {
		return nil, err
	}
	total := 0
	for i := range req.Entries {
		total += req.Entries[i].size()
	}
	if total > maxBatchBytes {
		return nil, newError(batchRequestTooLong, "Batch requests cannot be longer than %d bytes. You have sent %d bytes.",
			maxBatchBytes, total)
	}
	jobs, err := c.send(name, req.Entries)
	if err != nil {
		return nil, err
	}
	errs := make([]error, len(jobs))
	for i, j := range jobs {
		errs[i] = j.Err
	}
	return resultOf(c, req.Entries, errs, func(i int) sentMessage { return req.Entries[i].result(name, jobs[i]) })
}
