package integration

import (
	"fmt"
	"maps"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/server/servertest"
)

func TestKafkaRecordsBecomeValidMessages(t *testing.T) {
	testSQS(t, 3, func(t *testing.T, c *cluster) {
		c.create("q.fifo", fifo)
		header := func(name, value string) kgo.RecordHeader { return kgo.RecordHeader{Key: name, Value: []byte(value)} }
		c.produce(&kgo.Record{Topic: "q.fifo", Key: []byte("a key"), Value: []byte{0xff, 0}, Headers: []kgo.RecordHeader{
			header("twice", "first"), header("twice", "last"), header("binary", "\x00"), header("empty", ""),
			header("bad name", "x"), header("felix-own", "x"), header("lie", "text"), header("felix-sqs-types", `{"lie":"Number"}`),
		}}, &kgo.Record{Topic: "q.fifo"})
		messages := c.receive("q.fifo", "/wA= ")
		want := map[string]map[string]string{
			"twice": {"DataType": "String", "StringValue": "last"}, "binary": {"DataType": "Binary", "BinaryValue": "AA=="},
			"lie": {"DataType": "String", "StringValue": "text"}, "felix-encoding": {"DataType": "String", "StringValue": "base64"},
		}
		if got := messages[0].MessageAttributes; !reflect.DeepEqual(got, want) {
			t.Errorf("got %v, want %v", got, want)
		}
		if hashed, keyless := messages[0].Attributes["MessageGroupId"], messages[1]; len(hashed) != 64 ||
			keyless.Attributes["MessageGroupId"] != keyless.MessageID {
			t.Errorf("got the groups %q and %v", hashed, keyless)
		}
	})
}

func TestMessageIsARecordWithItsAttributesAsHeaders(t *testing.T) {
	testSQS(t, 3, func(t *testing.T, c *cluster) {
		c.create("jobs")
		for i, via := range c.via { // one of them is the leader
			sent := via.Expect(200, "", "SendMessage", "jobs", `"MessageBody":"ö","MessageGroupId":"g","MessageAttributes":{
				"n":{"DataType":"Number.int","StringValue":"1"},"s.t":{"DataType":"String","StringValue":"x"},
				"b":{"DataType":"Binary","BinaryValue":"YQ=="}},
				"MessageSystemAttributes":{"AWSTraceHeader":{"DataType":"String","StringValue":"Root=1"}}`)
			c.SQS = c.via[(i+1)%3]
			m := c.receive("jobs", "ö")[0]
			if !strings.Contains(sent.Body, m.MessageID) || m.Attributes["AWSTraceHeader"] != "Root=1" ||
				m.MessageAttributes["n"]["DataType"] != "Number.int" || m.MessageAttributes["b"]["BinaryValue"] != "YQ==" {
				t.Errorf("sent %s, and received %+v", sent.Body, m)
			}
		}
		time.Sleep(time.Minute)
		c.Expect(200, `"MessageAttributes":{"s.t":{"DataType":"String","StringValue":"x"}}`, "ReceiveMessage", "jobs", `"MessageAttributeNames":["s.*"]`)
		r := c.kafka(kgo.ConsumeTopics("jobs")).PollRecords(t.Context(), 1).Records()[0]
		headers := map[string]string{}
		for _, h := range r.Headers {
			headers[h.Key] = string(h.Value)
		}
		want := map[string]string{"n": "1", "s.t": "x", "b": "a", "felix-sqs-trace": "Root=1", "felix-sqs-types": `{"b":"Binary","n":"Number.int"}`}
		if string(r.Key) != "g" || string(r.Value) != "ö" || !maps.Equal(headers, want) {
			t.Errorf("got %q %q %v", r.Key, r.Value, headers)
		}
	})
}

func TestBadRequestGetsItsErrorAndStoresNothing(t *testing.T) {
	testSQS(t, 1, func(t *testing.T, c *cluster) {
		c.create("q", `"MaximumMessageSize":"1024"`)
		c.create("q.fifo", fifo)
		c.create("other")
		c.send("other", "x")
		foreign := c.receive("other", "x")[0].Receipt()
		entries := func(n int, body string) string {
			var list []string
			for i := range n {
				list = append(list, fmt.Sprintf(`{"Id":"%d","MessageBody":"%s"}`, i, body))
			}
			return `"Entries":[` + strings.Join(list, ",") + "]"
		}
		attribute := func(name, dataType, value string) string {
			return fmt.Sprintf(`"MessageBody":"x","MessageAttributes":{%q:{"DataType":%q,"StringValue":%q}}`, name, dataType, value)
		}
		const invalid, prefix = "InvalidParameterValue", "AWS.SimpleQueueService."
		for _, tt := range [][4]string{
			{"SendMessage", "q", `"MessageBody":`, invalid},
			{"SendMessage", "q", `"MessageBody":1`, invalid},
			{"SendMessage", "q", "\"MessageBody\":\"\xf6\"", invalid},
			{"SendMessage", "q", `"MessageBody":"` + strings.Repeat("x", 1025) + `"`, invalid},
			{"SendMessage", "q", `"MessageBody":"` + strings.Repeat("x", 8<<20) + `"`, invalid},
			{"SendMessage", "q", `"MessageBody":"\u0000"`, "InvalidMessageContents"},
			{"SendMessage", "q", ``, "MissingParameter"},
			{"SendMessage", "", `"MessageBody":"x"`, "MissingParameter"},
			{"SendMessage", "none", `"MessageBody":"x"`, prefix + "NonExistentQueue"},
			{"SendMessage", "q", `"MessageBody":"x","DelaySeconds":901`, invalid},
			{"SendMessage", "q", `"MessageBody":"x","MessageDeduplicationId":"d"`, invalid},
			{"SendMessage", "q", attribute("felix-deliver-at", "String", "1"), invalid},
			{"SendMessage", "q", attribute("felix.commit", "String", "1"), invalid},
			{"SendMessage", "q", attribute("a", "Number", "one"), invalid},
			{"SendMessage", "q", attribute("a", "Text", "x"), invalid},
			{"SendMessage", "q", attribute("a", "String", ""), invalid},
			{"SendMessage", "q.fifo", `"MessageBody":"x","MessageDeduplicationId":"d"`, "MissingParameter"},
			{"SendMessage", "q.fifo", `"MessageBody":"x","MessageGroupId":"g"`, invalid},
			{"SendMessage", "q.fifo", `"MessageBody":"x","MessageGroupId":"g","MessageDeduplicationId":"d","DelaySeconds":1`, invalid},
			{"SendMessageBatch", "q", entries(0, ""), prefix + "EmptyBatchRequest"},
			{"SendMessageBatch", "q", entries(11, "x"), prefix + "TooManyEntriesInBatchRequest"},
			{"SendMessageBatch", "q", `"Entries":[` + strings.Repeat("{},", 2<<20) + "{}]", prefix + "TooManyEntriesInBatchRequest"},
			{"SendMessageBatch", "q", entries(2, strings.Repeat("x", 600_000)), prefix + "BatchRequestTooLong"},
			{"SendMessageBatch", "q", `"Entries":[{"Id":"a","MessageBody":"x"},{"Id":"a"}]`, prefix + "BatchEntryIdsNotDistinct"},
			{"SendMessageBatch", "q", `"Entries":[{"Id":"a.b","MessageBody":"x"}]`, prefix + "InvalidBatchEntryId"},
			{"ReceiveMessage", "q", `"MaxNumberOfMessages":11`, invalid},
			{"ReceiveMessage", "q", `"WaitTimeSeconds":21`, invalid},
			{"DeleteMessage", "q", `"ReceiptHandle":"x"`, "ReceiptHandleIsInvalid"},
			{"DeleteMessage", "q", foreign, "ReceiptHandleIsInvalid"},
			{"ChangeMessageVisibility", "q", foreign + `,"VisibilityTimeout":1`, "ReceiptHandleIsInvalid"},
			{"ChangeMessageVisibility", "other", foreign, "MissingParameter"},
			{"GetQueueAttributes", "q", `"AttributeNames":["Colour"]`, "InvalidAttributeName"},
			{"TagQueue", "q", ``, prefix + "UnsupportedOperation"},
		} {
			if got := c.Expect(400, `"__type":"com.amazonaws.sqs#`, tt[0], tt[1], tt[2]).Header.Get("X-Amzn-Query-Error"); got != tt[3]+";Sender" {
				t.Errorf("%s %.80s: got %s, want %s", tt[0], tt[2], got, tt[3])
			}
		}
		c.receive("q", "")
		c.receive("q.fifo", "")
		c.Client.Expect(400, "query protocol", "POST /", "Action=ListQueues", "Authorization: AWS4-HMAC-SHA256 Credential=x")
		c.Client.Expect(403, "#AccessDenied", "POST /", "{}", "X-Amz-Target: AmazonSQS.ListQueues", "Origin: http://page")
	})
}

func TestEntriesOfABatchFailSeparately(t *testing.T) {
	testSQS(t, 1, func(_ *testing.T, c *cluster) {
		c.createTopic("jobs", 1, map[string]*string{"max.message.bytes": new("2000"), "cleanup.policy": new("compact")})
		c.create("jobs")
		large := strings.Repeat("x", 1200)
		c.Expect(200, `"Failed":[{"Id":"empty","SenderFault":true,"Code":"MissingParameter"`, "SendMessageBatch", "jobs", `"Entries":[
			{"Id":"a","MessageBody":"a","MessageGroupId":"1"},{"Id":"empty"},{"Id":"keyless","MessageBody":"no"},
			{"Id":"huge","MessageBody":"`+large+large+`","MessageGroupId":"2"},
			{"Id":"b","MessageBody":"`+large+`","MessageGroupId":"3"},{"Id":"c","MessageBody":"`+large+`","MessageGroupId":"4"}]`)
		m := c.receive("jobs", "a "+large+" "+large)
		c.Expect(200, `{"Successful":[{"Id":"a"},{"Id":"b"}],"Failed":[{"Id":"x",`, "ChangeMessageVisibilityBatch", "jobs", `"Entries":[
			{"Id":"a","VisibilityTimeout":0,`+m[0].Receipt()+`},{"Id":"x","VisibilityTimeout":0,"ReceiptHandle":"x"},
			{"Id":"b","VisibilityTimeout":600,`+m[1].Receipt()+`}]`)
		c.Expect(200, `{"Successful":[{"Id":"c"}],"Failed":[]}`, "DeleteMessageBatch", "jobs", `"Entries":[{"Id":"c",`+m[2].Receipt()+`}]`)
		time.Sleep(time.Minute)
		c.receive("jobs", "a")
	})
}

func TestStaleReceiptChangesNothing(t *testing.T) {
	testSQS(t, 1, func(_ *testing.T, c *cluster) {
		c.create("jobs")
		c.send("jobs", "m")
		old := c.receive("jobs", "m")[0]
		time.Sleep(31 * time.Second)
		current := c.receive("jobs", "m")[0]
		c.Expect(200, "{}", "DeleteMessage", "jobs", old.Receipt())
		c.Expect(400, "#MessageNotInflight", "ChangeMessageVisibility", "jobs", old.Receipt()+`,"VisibilityTimeout":0`)
		c.expectAttribute("jobs", "ApproximateNumberOfMessagesNotVisible", "1")
		c.Expect(200, "{}", "DeleteMessage", "jobs", current.Receipt())
		c.expectAttribute("jobs", "ApproximateNumberOfMessagesNotVisible", "0")
	})
}

func TestDelayOfAMessageOverridesThatOfItsQueue(t *testing.T) {
	testSQS(t, 1, func(_ *testing.T, c *cluster) {
		c.create("jobs", `"DelaySeconds":"10"`)
		c.send("jobs", "default")
		c.Expect(200, "", "SendMessage", "jobs", `"MessageBody":"now","DelaySeconds":0`)
		c.Expect(200, "", "SendMessage", "jobs", `"MessageBody":"late","DelaySeconds":20`)
		c.receive("jobs", "now")
		c.expectAttribute("jobs", "ApproximateNumberOfMessagesDelayed", "2")
		time.Sleep(11 * time.Second)
		c.receive("jobs", "default")
		time.Sleep(10 * time.Second)
		c.receive("jobs", "late")
	})
}

func TestLongPollEndsWithAMessageOrBeforeTwentySeconds(t *testing.T) {
	testSQS(t, 3, func(t *testing.T, c *cluster) {
		c.create("jobs", `"ReceiveMessageWaitTimeSeconds":"20"`)
		for _, via := range c.via {
			start := time.Now()
			if via.Expect(200, "{}", "ReceiveMessage", "jobs", ""); time.Since(start).Round(time.Second/2) != 19500*time.Millisecond {
				t.Errorf("an empty receive took %v", time.Since(start))
			}
			start = time.Now()
			time.AfterFunc(time.Second, func() { c.Call("SendMessage", "jobs", `"MessageBody":"m"`) })
			m := via.Expect(200, `"Body":"m"`, "ReceiveMessage", "jobs", "").Messages()[0]
			if via.Expect(200, "{}", "DeleteMessage", "jobs", m.Receipt()); time.Since(start) > 2*time.Second {
				t.Errorf("the message arrived after %v", time.Since(start))
			}
		}
	})
}

func TestReceiveFromAnUnavailableQueueReturnsNoMessagesSlowly(t *testing.T) {
	testSQS(t, 3, func(t *testing.T, c *cluster) {
		c.create("jobs")
		c.send("jobs", "m")
		c.Nodes[1].Kill()
		c.Nodes[2].Kill()
		time.Sleep(time.Minute)
		for _, queue := range []string{"jobs", "unknown"} {
			start := time.Now()
			if c.receive(queue, ""); time.Since(start) < time.Second || time.Since(start) >= 20*time.Second {
				t.Errorf("the receive took %v", time.Since(start))
			}
		}
		c.Expect(503, "#ServiceUnavailable", "SendMessageBatch", "jobs", `"Entries":[{"Id":"a","MessageBody":"x"}]`)
		testhttp.Client{T: t, Addr: c.Nodes[0].Addrs().Metrics}.Expect(200, "felix_sqs_failed_receives_total 2", "GET /metrics", "")
	}, servertest.WithSetting("metrics_bind", "127.0.0.1:0"))
}

func TestFIFOQueueKeepsItsGroupsAndIDsThroughAFailover(t *testing.T) {
	testSQS(t, 3, func(t *testing.T, c *cluster) {
		c.create("q.fifo", fifo, `"ContentBasedDeduplication":"true"`, `"VisibilityTimeout":"3600"`)
		send := func(fields string) string {
			return strings.Split(c.Expect(200, "MessageId", "SendMessage", "q.fifo", fields).Body, `"`)[3]
		}
		first := send(`"MessageBody":"a1","MessageGroupId":"a","MessageDeduplicationId":"id"`)
		send(`"MessageBody":"a2","MessageGroupId":"a"`)
		send(`"MessageBody":"b1","MessageGroupId":"b"`)
		claimed := c.receive("q.fifo", "a1 b1")
		for i, n := range c.Nodes { // one of them is the leader
			n.Kill()
			time.Sleep(30 * time.Second)
			c.SQS = c.via[(i+1)%3]
			if repeat := send(`"MessageBody":"other","MessageGroupId":"c","MessageDeduplicationId":"id"`); repeat != first {
				t.Errorf("the repeat is %s, and the original %s", repeat, first)
			}
			send(`"MessageBody":"b1","MessageGroupId":"c"`)
			c.receive("q.fifo", "")
			n.Restart()
			time.Sleep(30 * time.Second)
		}
		c.Expect(200, "{}", "DeleteMessage", "q.fifo", claimed[0].Receipt())
		c.receive("q.fifo", "a2")
		c.Expect(200, "{}", "SetQueueAttributes", "q.fifo", `"Attributes":{"DeduplicationScope":"messageGroup"}`)
		for _, group := range []string{"x", "y", "x"} {
			send(`"MessageBody":"scoped","MessageGroupId":"` + group + `"`)
		}
		c.receive("q.fifo", "scoped scoped")
		c.expectAttribute("q.fifo", "ApproximateNumberOfMessages", "0")
	})
}

func TestFailingMessageMovesToTheDeadLetterQueue(t *testing.T) {
	testSQS(t, 3, func(t *testing.T, c *cluster) {
		c.create("dead")
		c.create("jobs", redriveTo("dead", 2))
		c.send("jobs", "m")
		for range 2 {
			c.receive("jobs", "m")
			time.Sleep(31 * time.Second)
		}
		c.receive("jobs", "")
		if m := c.receive("dead", "m")[0]; m.Attributes["DeadLetterQueueSourceArn"] != "arn:aws:sqs:eu-west-1:000000000000:jobs" ||
			len(m.MessageAttributes) > 0 {
			t.Errorf("got %+v", m)
		}
		c.Client.Expect(200, `"dead":0`, "GET /topics/jobs/queues/sqs", "")
	})
}

func TestMessageWithoutAPolicyNeverRunsOutOfAttempts(t *testing.T) {
	testSQS(t, 1, func(_ *testing.T, c *cluster) {
		c.create("dead")
		c.create("jobs", redriveTo("dead", 1))
		c.Expect(200, "{}", "SetQueueAttributes", "jobs", `"Attributes":{"RedrivePolicy":""}`)
		c.send("jobs", "m")
		releases := 20_000
		if testing.Short() {
			releases = 20 // more than a node's default
		}
		for range releases {
			c.Expect(200, `"Body":"m"`, "ReceiveMessage", "jobs", `"VisibilityTimeout":0`)
			time.Sleep(2 * time.Millisecond)
		}
		c.Expect(200, fmt.Sprintf(`"ApproximateReceiveCount":"%d"`, releases+1), "ReceiveMessage", "jobs", everything)
	})
}

func TestSuspectThatBacksOffDelaysNoOtherRetry(t *testing.T) {
	testSQS(t, 1, func(_ *testing.T, c *cluster) {
		c.create("dead")
		c.create("jobs", redriveTo("dead", 2))
		c.send("jobs", "a", "b")
		c.receive("jobs", "a b")
		time.Sleep(31 * time.Second)
		c.receive("jobs", "a") // a last attempt is delivered alone
		c.receive("jobs", "b")
	})
}
