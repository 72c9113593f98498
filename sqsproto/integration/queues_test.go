package integration

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestRepeatedCreationComparesOnlyTheGivenAttributes(t *testing.T) {
	testSQS(t, 1, func(_ *testing.T, c *cluster) {
		c.create("dead")
		given := []string{
			`"VisibilityTimeout":"0"`, `"DelaySeconds":"05"`, `"MessageRetentionPeriod":"3600"`, redriveTo("dead", 3),
			`"FifoQueue":"false"`, `"Policy":""`, `"SqsManagedSseEnabled":"false"`, `"ContentBasedDeduplication":"false"`,
		}
		c.create("jobs", given...)
		c.create("jobs", given...)
		c.create("jobs")
		for _, other := range []string{
			`"VisibilityTimeout":"1"`, `"DelaySeconds":"0"`, `"MessageRetentionPeriod":"60"`, redriveTo("dead", 4), `"RedrivePolicy":""`,
		} {
			c.Expect(400, "#QueueNameExists", "CreateQueue", "", creation("jobs", other))
		}
		c.Nodes[0].Restart()
		c.Expect(200, "{}", "SetQueueAttributes", "jobs", `"Attributes":{"MaximumMessageSize":"1024"}`)
		c.expectAttribute("jobs", "DelaySeconds", "5")
		c.expectAttribute("jobs", "MaximumMessageSize", "1024")
		c.expectAttribute("jobs", "MessageRetentionPeriod", "3600")
		c.expectAttribute("jobs", "RedrivePolicy", `{"deadLetterTargetArn":"arn:aws:sqs:eu-west-1:000000000000:dead","maxReceiveCount":3}`)
	})
}

func TestRejectedCreationLeavesNoTopic(t *testing.T) {
	testSQS(t, 1, func(t *testing.T, c *cluster) {
		c.create("dead.fifo", fifo)
		c.createTopic("plain", 1, nil)
		for _, tt := range [][3]string{
			{"q", fifo, "InvalidParameterValue"},
			{"q.fifo", `"FifoQueue":"false"`, "InvalidParameterValue"},
			{"q.fifo", ``, "InvalidParameterValue"},
			{"q.fifo", fifo + `,"DelaySeconds":"1"`, "overtake"},
			{"q", `"ContentBasedDeduplication":"true"`, "InvalidAttributeName"},
			{"q", `"Colour":"red"`, "InvalidAttributeName"},
			{"q", `"DelaySeconds":"901"`, "InvalidAttributeValue"},
			{"q", `"VisibilityTimeout":"-1"`, "InvalidAttributeValue"},
			{"q", `"KmsMasterKeyId":"key"`, "InvalidAttributeValue"},
			{"q", `"SqsManagedSseEnabled":"true"`, "InvalidAttributeValue"},
			{"q", redriveTo("missing", 1), "does not exist"},
			{"q", redriveTo("plain", 1), "does not exist"},
			{"q", redriveTo("q", 1), "must differ"},
			{"q", redriveTo("dead.fifo", 1), "both be FIFO"},
			{"q", redriveTo("dead.fifo", 0), "maxReceiveCount"},
			{"a/q", ``, "InvalidParameterValue"},
			{"__consumer_offsets", ``, "reserved"},
		} {
			if c.Expect(400, tt[2], "CreateQueue", "", creation(tt[0], tt[1])); c.hasTopic("q") || c.hasTopic("q.fifo") {
				t.Fatalf("%v has created a topic", tt)
			}
		}
	})
}

func TestOnlyCreatedQueuesAreFoundAndListed(t *testing.T) {
	testSQS(t, 3, func(t *testing.T, c *cluster) {
		c.createTopic("a-topic", 1, nil)
		c.Client.Expect(200, "", "POST /topics/a-topic/queues/sqs/claim", "")
		c.Expect(400, notFound, "GetQueueUrl", "", `"QueueName":"a-topic"`)
		c.Expect(400, notFound, "SendMessage", "a-topic", `"MessageBody":"x"`)
		c.Expect(200, "{}", "ListQueues", "", "")
		for _, name := range []string{"b", "a2", "a1"} {
			c.create(name)
			c.via[1].Expect(200, `"http://`+c.via[1].Addr+"/000000000000/"+name, "GetQueueUrl", "", `"QueueName":"`+name+`"`)
		}
		page := c.via[2].Expect(200, `/a1"],"NextToken":"`, "ListQueues", "", `"QueueNamePrefix":"a","MaxResults":1`)
		_, token, _ := strings.Cut(strings.TrimSuffix(page.Body, "}"), "],")
		c.via[2].Expect(200, `["http://`+c.via[2].Addr+`/000000000000/a2"]}`, "ListQueues", "", `"QueueNamePrefix":"a","MaxResults":1,`+token)
		proxied := c.SQS
		proxied.Headers = []string{"X-Forwarded-Proto: https"}
		proxied.Expect(200, `"https://`, "GetQueueUrl", "", `"QueueName":"b"`)

		c.Nodes[1].Kill()
		c.Nodes[2].Kill()
		c.Expect(200, "/b", "GetQueueUrl", "", `"QueueName":"b"`)
		c.Expect(503, "#ServiceUnavailable", "GetQueueUrl", "", `"QueueName":"unknown"`)
		c.Expect(503, "#ServiceUnavailable", "ListQueues", "", "")
	})
}

func TestAdoptedTopicKeepsItsRecordsAndConfigs(t *testing.T) {
	testSQS(t, 3, func(t *testing.T, c *cluster) {
		c.createTopic("jobs", 3, map[string]*string{"retention.ms": new("86400000")})
		c.produce(&kgo.Record{Topic: "jobs", Partition: 2, Value: []byte("old")})
		c.Expect(400, "older than its queue", "CreateQueue", "", creation("jobs", `"MessageRetentionPeriod":"60"`))
		c.Client.Expect(200, `"exists":false`, "GET /topics/jobs/queues/sqs", "")
		c.create("jobs", `"MessageRetentionPeriod":"86400"`)
		c.Expect(400, "older than its queue", "SetQueueAttributes", "jobs", `"Attributes":{"MessageRetentionPeriod":"60"}`)
		c.create("source")
		c.Expect(400, "is not enabled", "SetQueueAttributes", "source", `"Attributes":{`+redriveTo("jobs", 1)+`}`)
		c.expectAttribute("jobs", "ApproximateNumberOfMessages", "1")
		c.receive("jobs", "old")

		c.send("jobs", "deleted")
		c.Expect(200, "{}", "DeleteQueue", "jobs", "")
		c.via[1].Expect(400, notFound, "SendMessage", "jobs", `"MessageBody":"x"`)
		c.via[2].Expect(400, notFound, "ReceiveMessage", "jobs", "")
		c.Client.Expect(200, `"old"`, "GET /topics/jobs/partitions/2/records", "")
		c.create("jobs")
		c.send("jobs", "new")
		c.receive("jobs", "new")
		c.expectAttribute("jobs", "MessageRetentionPeriod", "86400")
	})
}

func TestFIFOQueueAdoptsOnlyATopicThatDeduplicates(t *testing.T) {
	testSQS(t, 1, func(_ *testing.T, c *cluster) {
		window := map[string]*string{"felix.id.window.ms": new("300000")}
		c.createTopic("wide.fifo", 2, window)
		c.createTopic("long.fifo", 1, nil)
		c.createTopic("good.fifo", 1, window)
		for _, name := range []string{"wide.fifo", "long.fifo"} {
			c.Expect(400, "needs one partition", "CreateQueue", "", creation(name, fifo))
			c.Client.Expect(200, `"exists":false`, "GET /topics/"+name+"/queues/sqs", "")
		}
		c.create("good.fifo", fifo)
		window["cleanup.policy"] = new("compact")
		c.createTopic("compacted.fifo", 1, window)
		c.Expect(400, "is compacted", "CreateQueue", "", creation("compacted.fifo", fifo))
	})
}

func TestConcurrentCreationsAndADeletionLoseNoLaterMessage(t *testing.T) {
	testSQS(t, 3, func(t *testing.T, c *cluster) {
		c.createTopic("adopted", 3, nil)
		for round := range 6 {
			name := []string{"owned", "adopted"}[round%2]
			var creators sync.WaitGroup
			for i, via := range c.via {
				creators.Go(func() {
					created, sent := via.Call("CreateQueue", "", creation(name)), c.via[(i+1)%3].Call("SendMessage", name, fmt.Sprintf(`"MessageBody":"%d"`, round))
					if created.Status != 200 || sent.Status != 200 {
						t.Errorf("round %d: %s %s", round, created.Body, sent.Body)
					}
				})
			}
			creators.Wait()
			c.receive(name, fmt.Sprintf("%d %[1]d %[1]d", round))
			c.via[round%3].Expect(200, "{}", "DeleteQueue", name, "")
			if c.via[round%3].Client.Call("GET /topics/"+name+"/partitions", "").Status == 200 != (name == "adopted") {
				t.Fatalf("only the topic that was created with its queue must be deleted, and this is %s", name)
			}
		}
	})
}

func TestQueueThatAnotherProtocolHasDeletedTakesNoMessageUntilItIsCreated(t *testing.T) {
	testSQS(t, 1, func(t *testing.T, c *cluster) {
		c.create("jobs")
		c.send("jobs", "old")
		c.deleteNatively("jobs")
		for _, action := range []string{"SendMessage", "ReceiveMessage", "PurgeQueue", "GetQueueUrl", "GetQueueAttributes"} {
			c.Expect(400, notFound, action, "jobs", `"MessageBody":"skipped","QueueName":"jobs"`)
		}
		c.Expect(200, "{}", "ListQueues", "", "")
		c.create("jobs", `"MessageRetentionPeriod":"3600"`)
		c.expectAttribute("jobs", "MessageRetentionPeriod", "3600")
		c.send("jobs", "new")
		c.receive("jobs", "new")
		if c.Expect(200, "{}", "DeleteQueue", "jobs", ""); c.hasTopic("jobs") {
			t.Error("the queue no longer owns its topic")
		}
	})
}

func TestMessageDoesNotReviveADeletedQueueOnAnAddedPartition(t *testing.T) {
	testSQS(t, 1, func(t *testing.T, c *cluster) {
		c.create("jobs")
		c.deleteNatively("jobs")
		_, err := kadm.NewClient(c.kafka()).CreatePartitions(t.Context(), 7, "jobs")
		testutil.Must(t, err)
		for range 32 {
			c.Expect(400, notFound, "SendMessage", "jobs", `"MessageBody":"skipped"`)
		}
	})
}

func TestQueueThatIsCreatedAgainGetsTheRetentionThatItOnlyReported(t *testing.T) {
	testSQS(t, 1, func(t *testing.T, c *cluster) {
		c.create("jobs")
		c.expectAttribute("jobs", "MessageRetentionPeriod", "604800")
		c.deleteNatively("jobs")
		c.create("jobs", `"MessageRetentionPeriod":"604800"`)
		if got := c.topicConfig("jobs", "retention.ms"); got.Source != kmsg.ConfigSourceDynamicTopicConfig {
			t.Errorf("the retention is %s, from %v", got.MaybeValue(), got.Source)
		}
	})
}

func (c *cluster) topicConfig(topic, name string) kadm.Config {
	described, err := kadm.NewClient(c.kafka()).DescribeTopicConfigs(c.T.Context(), topic)
	testutil.Must(c.T, err)
	configs := described[0].Configs
	return configs[slices.IndexFunc(configs, func(c kadm.Config) bool { return c.Key == name })]
}

func TestRepeatedCreationOptsInOnlyItsOwnUndecidedDeadLetterQueue(t *testing.T) {
	testSQS(t, 1, func(t *testing.T, c *cluster) {
		const accepts = metadata.ConfigAcceptsDeadLetters
		c.create("dead")
		c.create("other")
		c.create("jobs", redriveTo("dead", 1))
		_, err := kadm.NewClient(c.kafka()).AlterTopicConfigs(t.Context(),
			[]kadm.AlterConfig{{Name: accepts, Value: new("false")}}, "dead")
		testutil.Must(t, err)
		c.create("jobs", redriveTo("dead", 1))
		c.Expect(400, "#QueueNameExists", "CreateQueue", "", creation("jobs", redriveTo("other", 1)))
		for _, topic := range []string{"dead", "other"} {
			if got := c.topicConfig(topic, accepts); got.MaybeValue() != "false" {
				t.Errorf("%s accepts dead letters", topic)
			}
		}
	})
}

func (c *cluster) deleteNatively(queue string) {
	native, err := client.Connect(memnet.Context(c.T), c.Nodes[0].ClientConfig())
	testutil.Must(c.T, err)
	defer func() { _ = native.Close() }()
	_, err = native.Queue(client.Stream{Name: queue}, "sqs").Delete(c.T.Context(), 0)
	testutil.Must(c.T, err)
}

func TestDeadLetterWaitsWhileItsQueueIsDeleted(t *testing.T) {
	testSQS(t, 1, func(_ *testing.T, c *cluster) {
		c.create("dead")
		for _, deleteTarget := range []func(){
			func() { c.deleteNatively("dead") }, func() { c.Expect(200, "{}", "DeleteQueue", "dead", "") },
		} {
			c.create("jobs", redriveTo("dead", 1))
			deleteTarget()
			c.send("jobs", "m")
			c.receive("jobs", "m")
			time.Sleep(2 * time.Minute)
			c.create("dead")
			c.create("jobs", redriveTo("dead", 1))
			time.Sleep(2 * time.Minute)
			c.Expect(200, "{}", "DeleteMessage", "dead", c.receive("dead", "m")[0].Receipt())
		}
		c.Expect(200, "{}", "DeleteQueue", "dead", "")
		c.createTopic("dead", 1, nil)
		c.create("jobs", redriveTo("dead", 1)) // although this target cannot opt in
	})
}

func TestAdoptionKeepsTheSettingsThatSomeoneHasChosen(t *testing.T) {
	testSQS(t, 1, func(_ *testing.T, c *cluster) {
		c.createTopic("jobs", 1, nil)
		c.Nodes[0].CallAPI("PATCH", "/v1/tenants/default/namespaces/default/streams/jobs/queue-groups/sqs/settings",
			map[string]any{"order": "key"})
		c.create("jobs")
		for _, body := range []string{"first", "second"} {
			c.Expect(200, "", "SendMessage", "jobs", `"MessageGroupId":"g","MessageBody":"`+body+`"`)
		}
		c.receive("jobs", "first")
	})
}

func TestPurgeFinishesTheMessagesButKeepsTheirRecords(t *testing.T) {
	testSQS(t, 1, func(_ *testing.T, c *cluster) {
		c.create("jobs")
		c.send("jobs", "claimed")
		claimed := c.receive("jobs", "claimed")[0]
		c.send("jobs", "ready")
		c.Expect(200, "{}", "PurgeQueue", "jobs", "")
		c.Expect(200, "{}", "DeleteMessage", "jobs", claimed.Receipt())
		c.send("jobs", "later")
		time.Sleep(time.Minute)
		c.receive("jobs", "later")
		c.Client.Expect(200, `"ready"`, "GET /topics/jobs/partitions/0/records", "")
	})
}

func TestFIFOQueueRecognizesARepeatAfterItsTopicHasGrown(t *testing.T) {
	testSQS(t, 3, func(t *testing.T, c *cluster) {
		c.create("q.fifo", fifo)
		sendAll := func() (responses []string) {
			for i := range 8 {
				fields := fmt.Sprintf(`"MessageBody":"m","MessageGroupId":"%d","MessageDeduplicationId":"%[1]d"`, i)
				responses = append(responses, c.via[i%3].Expect(200, "MessageId", "SendMessage", "q.fifo", fields).Body)
			}
			return responses
		}
		first := sendAll()
		c.Nodes[0].CallAPI("PATCH", "/v1/tenants/default/namespaces/q/streams/fifo/queue-groups/sqs/settings", map[string]any{"order": "none"})
		res, err := kadm.NewClient(c.kafka()).UpdatePartitions(t.Context(), 4, "q.fifo")
		testutil.Must(t, err)
		testutil.Must(t, res.Error())
		time.Sleep(time.Second)
		if again := sendAll(); !slices.Equal(first, again) {
			t.Errorf("got %q, want %q", again, first)
		}
	})
}
