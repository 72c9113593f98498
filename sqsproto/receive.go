package sqsproto

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json/v2"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/await"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/service"
)

const (
	receiveAction  = "ReceiveMessage"
	maxWaitSeconds = 20
	// Celery gives up on a response after 20 seconds. The timeout also covers the wait for a leader.
	maxWait, receiveTimeout = 19500 * time.Millisecond, 19900 * time.Millisecond
	// failurePause keeps a worker from spinning while its receives fail.
	failurePause = time.Second

	// encodingAttribute marks a body that is in base64, because the record's value is not valid in SQS.
	encodingAttribute = "felix-encoding"
	sourceHeader      = "__dlq.errors.topic"
)

type receiveRequest struct {
	queueRequest
	MaxNumberOfMessages, VisibilityTimeout, WaitTimeSeconds            *int
	AttributeNames, MessageSystemAttributeNames, MessageAttributeNames []string
}

type message struct {
	MessageID              string `json:"MessageId"`
	ReceiptHandle          string
	MD5OfBody              string
	Body                   string
	Attributes             map[string]string    `json:",omitempty"`
	MD5OfMessageAttributes string               `json:",omitempty"`
	MessageAttributes      map[string]attribute `json:",omitempty"`
}

type receiveResponse struct {
	Messages []message `json:",omitempty"`
}

func receiveMessage(c *call, req *receiveRequest) (any, error) {
	name, err := req.name()
	if err := cmp.Or(err, checkRange("MaxNumberOfMessages", req.MaxNumberOfMessages, 1, maxBatchEntries),
		checkRange(visibilityTimeout, req.VisibilityTimeout, 0, maxVisibilitySeconds),
		checkRange("WaitTimeSeconds", req.WaitTimeSeconds, 0, maxWaitSeconds)); err != nil {
		return nil, err
	}
	claim := service.ClaimCall{
		Limit: *cmp.Or(req.MaxNumberOfMessages, new(1)), Worker: c.client.Address.String(), Anonymous: true,
	}
	if req.VisibilityTimeout != nil {
		claim.Visibility = visibilityOf(*req.VisibilityTimeout)
	}
	ctx, cancel := context.WithTimeout(c.ctx, receiveTimeout)
	defer cancel()
	var claimed service.Claimed
	err = c.s.opts.Queues.SQS(ctx, c).Use(auth.ConsumeQueue, name, func(q *metadata.SQSQueue, x *service.Session) error {
		if err := c.chargeQuota(metadata.ConsumerByteRate, 0); err != nil {
			return err
		}
		seconds := *cmp.Or(req.WaitTimeSeconds, new(q.Number(metadata.SQSWaitSeconds)))
		claimed, err = x.Claim(claim, c.s.opts.Waits, min(time.Duration(seconds)*time.Second, maxWait))
		return err
	})
	res := receiveResponse{Messages: make([]message, 0, len(claimed.Jobs))}
	bytes := 0
	for i := range claimed.Jobs {
		res.Messages = append(res.Messages, c.messageOf(name, &claimed.Jobs[i], req))
		bytes += claimed.Jobs[i].Bytes()
	}
	_ = c.chargeQuota(metadata.ConsumerByteRate, bytes) // it rejects the next request
	return res, err
}

// pauseFailedReceive precedes the empty response to a receive that has failed, but may succeed later.
func (c *call) pauseFailedReceive(start time.Time, cause error) {
	if c.ctx.Err() == nil {
		c.s.failedReceives.Inc()
		c.s.peerLog.Warn("a receive returns no messages, because it has failed", zap.Error(cause))
	}
	c.s.opts.Memory.Release(&c.memory)
	_ = await.Sleep(c.ctx, failurePause-time.Since(start)) // ends early only if the client has left
}

// messageOf converts a job that any protocol may have written.
func (c *call) messageOf(queue string, j *service.Job, req *receiveRequest) message {
	r := j.Record
	m := message{
		MessageID: messageID(queue, j.Partition, j.Offset, r.TimestampMs), ReceiptHandle: j.Receipt, Body: string(r.Value),
	}
	headers := make(map[string][]byte, len(r.Headers)) // has the last value of each name
	for _, h := range r.Headers {
		headers[string(h.Key)] = h.Value
	}
	m.MessageAttributes = attributesOf(headers, req.MessageAttributeNames)
	if !isText(m.Body) {
		// The worker gets this attribute even if it has not asked for it, or it would misread the body.
		m.Body = base64.StdEncoding.EncodeToString(r.Value)
		m.MessageAttributes[encodingAttribute] = attribute{DataType: stringType, StringValue: "base64"}
	}
	m.MD5OfBody, m.MD5OfMessageAttributes = md5Of([]byte(m.Body)), md5OfAttributes(m.MessageAttributes)
	if wanted := slices.Concat(req.AttributeNames, req.MessageSystemAttributeNames); len(wanted) > 0 {
		m.Attributes = c.systemAttributes(queue, j, m.MessageID, headers)
		if !slices.ContainsFunc(wanted, isAll) {
			maps.DeleteFunc(m.Attributes, func(name, _ string) bool { return !slices.Contains(wanted, name) })
		}
	}
	return m
}

// isAll ignores case, because Celery asks for every attribute as "ALL".
func isAll(name string) bool { return strings.EqualFold(name, all) }

// attributesOf returns the headers that are valid attributes, and whose names match one of patterns.
func attributesOf(headers map[string][]byte, patterns []string) map[string]attribute {
	attributes := map[string]attribute{}
	if len(patterns) == 0 {
		return attributes
	}
	var types map[string]string
	if text := headers[typesHeader]; text != nil {
		_ = json.Unmarshal(text, &types) // any writer can set it, so each type is checked below
	}
	for name, value := range headers {
		matches := func(pattern string) bool {
			prefix, isPrefix := strings.CutSuffix(pattern, ".*")
			return isAll(pattern) || pattern == "*" || pattern == name || isPrefix && strings.HasPrefix(name, prefix)
		}
		if len(value) == 0 || !isAttributeName(name) || !slices.ContainsFunc(patterns, matches) {
			continue
		}
		for _, dataType := range []string{types[name], stringType, binaryType} {
			a := attribute{DataType: dataType}
			if a.baseType() == binaryType {
				a.BinaryValue = value
			} else {
				a.StringValue = string(value)
			}
			if dataType != "" && a.check(name) == nil {
				attributes[name] = a
				break
			}
		}
	}
	return attributes
}

func (c *call) systemAttributes(queue string, j *service.Job, id string, headers map[string][]byte) map[string]string {
	attributes := map[string]string{
		"SentTimestamp":           strconv.FormatInt(j.Record.TimestampMs, 10),
		"ApproximateReceiveCount": strconv.FormatUint(uint64(j.Attempts), 10),
	}
	switch key := j.Record.Key; {
	case key != nil:
		attributes["MessageGroupId"] = tokenOf(key)
	case metadata.IsFIFO(queue): // frameworks require a group, and such a job is in order with no other
		attributes["MessageGroupId"] = id
	}
	if metadata.IsFIFO(queue) {
		attributes["SequenceNumber"], attributes["MessageDeduplicationId"] = sequenceNumber(j.Offset), id
		if given := headers[broker.RecordIDHeader]; given != nil {
			attributes["MessageDeduplicationId"] = tokenOf(given)
		}
	}
	if trace := string(headers[traceHeader]); trace != "" && isText(trace) {
		attributes[traceAttribute] = trace
	}
	if source := string(headers[sourceHeader]); source != "" && isText(source) {
		attributes["DeadLetterQueueSourceArn"] = c.queueARN(source)
	}
	return attributes
}

// tokenOf returns a valid group ID or deduplication ID that stands for text.
func tokenOf(text []byte) string {
	if isToken(string(text)) {
		return string(text)
	}
	return sha256Of(text)
}
