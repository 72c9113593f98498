package sqsproto

import (
	"net/http"
	"testing"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/queue/service"
)

func newQueue(name string) *metadata.SQSQueue {
	namespace, stream := ids.ParseStreamName(name)
	return &metadata.SQSQueue{Topic: &metadata.Topic{Namespace: namespace, Name: stream}}
}

// FuzzSendRequest checks that a message that is accepted is received as it was sent.
func FuzzSendRequest(f *testing.F) {
	f.Add([]byte(`{"QueueUrl":"http://h/0/q","Entries":[{"Id":"a","MessageBody":"ö","MessageGroupId":"g","DelaySeconds":1,
		"MessageAttributes":{"n":{"DataType":"Number.x","StringValue":"1e3"},"b":{"DataType":"Binary","BinaryValue":"AA=="}}}]}`))
	f.Add([]byte(`{"Entries":[{},null]}`))
	c, q := &call{r: &http.Request{}}, newQueue("q")
	f.Fuzz(func(t *testing.T, body []byte) {
		var req sendBatchRequest
		if decode(body, &req) != nil || checkEntries(req.Entries) != nil {
			return
		}
		_, _ = req.name()
		for _, m := range req.Entries {
			if m.check(q) != nil {
				continue
			}
			j := m.job(q, 0)
			job := &service.Job{Record: &service.JobRecord{Key: j.Key, Value: j.Value, Headers: j.Headers}}
			got, sent := c.messageOf("q", job, &receiveRequest{MessageAttributeNames: []string{all}}), m.result("q", j)
			if got.Body != m.MessageBody || got.MD5OfMessageAttributes != sent.MD5OfMessageAttributes {
				t.Errorf("sent %+v, and received %+v", m, got)
			}
		}
	})
}

func FuzzQueueAttributes(f *testing.F) {
	f.Add([]byte(`{"QueueName":"q.fifo","Attributes":{"FifoQueue":"true","VisibilityTimeout":"1",
		"RedrivePolicy":"{\"deadLetterTargetArn\":\"a:b\",\"maxReceiveCount\":1}"}}`))
	f.Fuzz(func(t *testing.T, body []byte) {
		var req createQueueRequest
		if decode(body, &req) != nil {
			return
		}
		if _, canonical, err := parseAttributes(req.QueueName, req.Attributes); err == nil {
			if _, _, err := parseAttributes(req.QueueName, canonical); err != nil && metadata.IsFIFO(req.QueueName) {
				t.Errorf("the canonical form %q is invalid: %v", canonical, err)
			}
		}
	})
}

// FuzzForeignRecord checks that whatever another protocol has written becomes a message that SQS could have sent.
func FuzzForeignRecord(f *testing.F) {
	f.Add([]byte("a key"), []byte{0xff}, []byte("name"), []byte{0}, []byte(`{"name":"Number"}`))
	c := &call{r: &http.Request{}}
	f.Fuzz(func(t *testing.T, key, value, name, header, types []byte) {
		job := &service.Job{Record: &service.JobRecord{Key: key, Value: value, Headers: []recordbatch.RecordHeader{
			{Key: name, Value: header}, {Key: []byte(typesHeader), Value: types},
		}}}
		m := c.messageOf("q.fifo", job, &receiveRequest{MessageAttributeNames: []string{all}, AttributeNames: []string{all}})
		if !isText(m.Body) || !isToken(m.Attributes["MessageGroupId"]) || !isToken(m.Attributes["MessageDeduplicationId"]) {
			t.Errorf("got %+v", m)
		}
		for name, a := range m.MessageAttributes {
			if err := a.check(name); err != nil {
				t.Error(err)
			}
		}
	})
}
