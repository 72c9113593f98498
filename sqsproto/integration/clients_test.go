package integration

import "testing"

// Real clients have shown the behaviours in this file; see compat/sqs.

func TestFIFOBatchFailsAsAWholeIfAnEntryLacksAnID(t *testing.T) {
	testSQS(t, 1, func(_ *testing.T, c *cluster) {
		c.create("q.fifo", fifo)
		batch := func(second string) string {
			return `"Entries":[{"Id":"a","MessageBody":"a","MessageGroupId":"a","MessageDeduplicationId":"a"},
				{"Id":"b","MessageBody":"b",` + second + `}]`
		}
		c.Expect(400, "#MissingParameter", "SendMessageBatch", "q.fifo", batch(`"MessageDeduplicationId":"b"`))
		c.Expect(400, "#InvalidParameterValue", "SendMessageBatch", "q.fifo", batch(`"MessageGroupId":"b"`))
		c.receive("q.fifo", "")
		c.Expect(200, `"Failed":[]`, "SendMessageBatch", "q.fifo",
			batch(`"MessageGroupId":"b","MessageDeduplicationId":"b"`))
		c.receive("q.fifo", "a b")
	})
}

func TestReceiveAcceptsCelerysSpellingOfAll(t *testing.T) {
	testSQS(t, 1, func(t *testing.T, c *cluster) {
		c.create("q")
		c.Expect(200, "", "SendMessage", "q",
			`"MessageBody":"x","MessageAttributes":{"a":{"DataType":"String","StringValue":"b"}}`)
		m := c.Expect(200, "", "ReceiveMessage", "q",
			`"MessageSystemAttributeNames":["ALL"],"MessageAttributeNames":["ALL"]`).Messages()
		if len(m) != 1 || m[0].Attributes["ApproximateReceiveCount"] != "1" ||
			m[0].MessageAttributes["a"]["StringValue"] != "b" {
			t.Errorf("got %+v", m)
		}
	})
}
