// Package integration tests sqsproto on whole nodes.
package integration

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/servertest"
	"github.com/felixlog/felix/server/testcluster"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	fifo       = `"FifoQueue":"true"`
	everything = `"AttributeNames":["All"],"MessageAttributeNames":["All"],"MaxNumberOfMessages":10`
	notFound   = "#QueueDoesNotExist"
)

// cluster has a client for each node, with a dummy key. Its own methods use the first.
type cluster struct {
	testhttp.SQS
	*servertest.Cluster
	via []testhttp.SQS
}

func testSQS(t *testing.T, nodes int, test func(*testing.T, *cluster), options ...servertest.Option) {
	if nodes > 1 {
		testutil.SlowWithRace(t)
	}
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := &cluster{Cluster: testcluster.Start(t, nodes, options...)}
		for _, n := range c.Nodes {
			c.via = append(c.via, testhttp.SQS{Client: testhttp.Client{T: t, Addr: n.Addrs().HTTP}, KeyID: "x", SecretKey: "y"})
		}
		c.SQS = c.via[0]
		test(t, c)
	})
}

func creation(name string, attributes ...string) string {
	return fmt.Sprintf(`"QueueName":%q,"Attributes":{%s}`, name, strings.Join(attributes, ","))
}

func (c *cluster) create(name string, attributes ...string) {
	c.T.Helper()
	c.Expect(200, "/000000000000/"+name, "CreateQueue", "", creation(name, attributes...))
}

func (c *cluster) send(queue string, bodies ...string) {
	c.T.Helper()
	for _, body := range bodies {
		c.Expect(200, "MessageId", "SendMessage", queue, `"MessageBody":"`+body+`"`)
	}
}

// receive fails the test unless it gets the messages with exactly these bodies, separated by spaces.
func (c *cluster) receive(queue, bodies string) []testhttp.Message {
	c.T.Helper()
	messages := c.Expect(200, "", "ReceiveMessage", queue, everything).Messages()
	var got []string
	for _, m := range messages {
		got = append(got, m.Body)
	}
	if strings.Join(got, " ") != bodies {
		c.T.Fatalf("%s: received %q, want %q", queue, got, bodies)
	}
	return messages
}

func (c *cluster) expectAttribute(queue, name, value string) {
	c.T.Helper()
	c.Expect(200, fmt.Sprintf("%q:%q", name, value), "GetQueueAttributes", queue, `"AttributeNames":["`+name+`"]`)
}

func redriveTo(target string, count int) string {
	return fmt.Sprintf(`"RedrivePolicy":"{\"deadLetterTargetArn\":\"arn:aws:sqs:r:1:%s\",\"maxReceiveCount\":\"%d\"}"`, target, count)
}

func (c *cluster) kafka(opts ...kgo.Opt) *kgo.Client {
	return testcluster.DialKafka(c.T, c.KafkaAddrs(), opts...)
}

func (c *cluster) createTopic(name string, partitions int32, configs map[string]*string) {
	_, err := kadm.NewClient(c.kafka()).CreateTopic(c.T.Context(), partitions, -1, configs, name)
	testutil.Must(c.T, err)
}

func (c *cluster) produce(records ...*kgo.Record) {
	testutil.Must(c.T, c.kafka().ProduceSync(c.T.Context(), records...).FirstErr())
}

func (c *cluster) hasTopic(name string) bool {
	return c.Client.Call("GET /topics/"+name+"/partitions", "").Status == 200
}
