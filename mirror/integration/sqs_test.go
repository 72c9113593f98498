package integration

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
)

func (m *mirrorTarget) sqs() testhttp.SQS {
	return testhttp.SQS{Client: testhttp.Client{T: m.t, Addr: m.nodes[0].Addrs().HTTP}, KeyID: "x", SecretKey: "y"}
}

func TestSQSQueueContinuesOnAStandbyThatItsWorkersHavePolled(t *testing.T) {
	testutil.SlowWithRace(t)
	memnet.Test(t, func(t *testing.T) {
		const queue, creation = "jobs.fifo", `"QueueName":"jobs.fifo","Attributes":{"FifoQueue":"true","ContentBasedDeduplication":"true"}`
		source, m := startTarget(t, 1), startTarget(t, 3)
		primary, standby := source.sqs(), m.sqs()
		send := func(c testhttp.SQS, n int) string {
			return c.Expect(200, "MessageId", "SendMessage", queue, fmt.Sprintf(`"MessageBody":"%d","MessageGroupId":"g"`, n)).Body
		}
		primary.Expect(200, "", "CreateQueue", "", creation)
		m.create(source.nodes[0].Addrs().Kafka, apitypes.MirrorSettings{})
		m.awaitEnd(queue, 0)
		testutil.Within(t, time.Minute, func() error {
			if resp := standby.Call("CreateQueue", "", creation); resp.Status == 503 {
				return errors.New(resp.Body)
			} else if resp.Status != 200 {
				t.Fatal(resp.Body)
			}
			return nil
		})
		for n := range 3 {
			send(primary, n)
			time.Sleep(10 * time.Second)
			standby.Expect(200, "", "CreateQueue", "", creation)
			if got := standby.Expect(200, "", "ReceiveMessage", queue, "").Messages(); len(got) > 0 {
				t.Fatalf("the standby has delivered %+v", got)
			}
			primary.Expect(200, "{}", "DeleteMessage", queue, primary.Expect(200, "Body", "ReceiveMessage", queue, "").Messages()[0].Receipt())
		}
		for _, action := range []string{"PurgeQueue", "DeleteQueue", "SetQueueAttributes"} {
			if resp := standby.Call(action, queue, ""); resp.Status != 503 || !strings.Contains(resp.Body, "mirror") {
				t.Errorf("%s: got %d %s", action, resp.Status, resp.Body)
			}
		}
		sent := send(primary, 3)
		send(primary, 4)
		m.promote(time.Minute)
		m.awaitState(queue, apitypes.MirrorStopped)
		if repeat := send(standby, 3); repeat != sent {
			t.Errorf("the repeat got %s, and the original %s", repeat, sent)
		}
		got := standby.Expect(200, "", "ReceiveMessage", queue, `"MaxNumberOfMessages":10,"WaitTimeSeconds":20`).Messages()
		if len(got) != 1 || got[0].Body != "3" || !strings.Contains(sent, got[0].MessageID) {
			t.Errorf("got %+v", got)
		}
	})
}
