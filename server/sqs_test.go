package server

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

// sqsUser creates a user, and returns its client of the broker-only node.
func (c *splitCluster) sqsUser(tenant, name string, permissions ...string) testhttp.SQS {
	var created apitypes.UserSecret
	c.check(json.Unmarshal([]byte(c.request(c.controller, http.StatusCreated, "POST /v1/tenants/"+tenant+"/users?key_pair=true",
		c.token("admin", auth.AudienceControlPlane), `{"name":"`+name+`"}`)), &created))
	for _, p := range permissions {
		c.grant(tenant, name, p)
	}
	return testhttp.SQS{
		Client: testhttp.Client{T: c.t, Addr: c.broker.Addrs().HTTP},
		KeyID:  created.KeyPair.AccessKeyID, SecretKey: created.KeyPair.SecretAccessKey,
	}
}

// grant adds a rule of the form "ACTION OBJECT".
func (c *splitCluster) grant(tenant, user, rule string) {
	i := strings.LastIndexByte(rule, ' ')
	res, err := c.controller.seeder.Propose(c.t.Context(), metadata.PutPolicy{Policy: metadata.Policy{
		Tenant: tenant, Subject: "user:" + user, Action: rule[:i], Object: rule[i+1:],
	}})
	c.check(errors.Join(err, res.Err, c.broker.controller.Sync(c.t.Context())))
}

func TestEachSQSActionNeedsItsPermissionOnABrokerOnlyNode(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startSplitCluster(t)
		other := c.addBroker()
		root := c.sqsUser("default", "root", "tenant.manage tenant:default")
		if c.broker.controller.Image().Tenant("default").KeyPairSeed != nil {
			t.Fatal("the broker can derive every secret key")
		}
		const batch = `"Entries":[{"Id":"a","MessageBody":"m","ReceiptHandle":"x","VisibilityTimeout":1}]`
		requests := []struct{ roles, action, fields string }{
			{"publisher", "SendMessage", `"MessageBody":"m"`},
			{"publisher", "SendMessageBatch", batch},
			{"worker", "ReceiveMessage", ""},
			{"worker", "DeleteMessage", `"ReceiptHandle":"x"`},
			{"worker", "DeleteMessageBatch", batch},
			{"worker", "ChangeMessageVisibility", `"ReceiptHandle":"x","VisibilityTimeout":1`},
			{"worker", "ChangeMessageVisibilityBatch", batch},
			{"publisher worker manager", "GetQueueUrl", ""},
			{"publisher worker manager", "GetQueueAttributes", `"AttributeNames":["All"]`},
			{"manager", "SetQueueAttributes", `"Attributes":{"DelaySeconds":"0"}`},
			{"manager", "CreateQueue", ""},
			{"manager", "PurgeQueue", ""},
			{"", "DeleteQueue", ""}, // this also deletes the topic
		}
		for i := range 4 { // each broker leads some
			queue := fmt.Sprint("q", i)
			root.Expect(200, queue, "CreateQueue", "", `"QueueName":"`+queue+`"`)
			for role, permission := range map[string]string{
				"publisher": "stream.publish stream:default/default/" + queue, "reader": "stream.subscribe stream:default/default/" + queue,
				"worker": "group.consume group:default/default/" + queue + "/sqs", "manager": "group.manage group:default/default/" + queue + "/sqs",
				"stranger": "group.consume group:default/default/" + queue + "/other",
			} {
				user := c.sqsUser("default", role+queue, permission)
				c.check(other.controller.Sync(t.Context())) // a leader checks a forwarded request again
				for _, r := range requests {
					resp := user.Call(r.action, queue, strings.TrimSuffix(`"QueueName":"`+queue+`",`+r.fields, ","))
					allowed := resp.Status == 200 || strings.Contains(resp.Body, "#ReceiptHandleIsInvalid")
					if want := strings.Contains(r.roles, role); allowed != want || !want && !strings.Contains(resp.Body, "#AccessDenied") {
						t.Errorf("%s by the %s: got %d %s", r.action, role, resp.Status, resp.Body)
					}
				}
				if listed := user.Expect(200, "", "ListQueues", "", "").Body; (strings.Count(listed, "/q") == 1) !=
					strings.Contains("publisher worker manager", role) {
					t.Errorf("the %s lists %s", role, listed)
				}
				user.Expect(403, "the stream missing/fifo", "GetQueueUrl", "", `"QueueName":"missing.fifo"`)
			}
			root.Expect(200, "", "PurgeQueue", queue, "")
			root.Expect(200, "", "SendMessage", queue, `"MessageBody":"kept"`)
			m := root.Expect(200, "kept", "ReceiveMessage", queue, "").Messages()[0]
			root.Expect(200, "{}", "DeleteMessage", queue, m.Receipt())
		}
		root.Expect(200, "{}", "SetQueueAttributes", "q0", `"Attributes":{"RedrivePolicy":"{\"deadLetterTargetArn\":\"q1\"}"}`)
		m := c.controller.controller.Image()
		if target, err := metadata.DeadLetterTargetOf(m, m.SQSQueue("default", "q0").Topic, "sqs"); !strings.Contains(target.Author, "root") {
			t.Errorf("the dead-letter target is %+v, %v", target, err)
		}
		root.Expect(200, "{}", "DeleteQueue", "q0", "")
		if c.audited("administrative change", "user:root") == 0 {
			t.Error("the controller has audited no change")
		}
	})
}

func TestSQSClientSeesOnlyWhatItsTenantAndItsDenialsAllow(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startSplitCluster(t)
		root := c.sqsUser("default", "root", "tenant.manage tenant:default")
		root.Expect(200, "", "CreateQueue", "", `"QueueName":"jobs"`)
		const counts, settings = "ApproximateNumberOfMessages", "VisibilityTimeout"
		for i, tt := range [][2]string{
			{"deny kafka.describe kafka-group:default/sqs", ""},
			{"deny kafka.describe kafka-topic:default/jobs", ""},
			{"deny kafka.describe_configs kafka-group:default/sqs", counts},
			{"deny kafka.describe_configs kafka-topic:default/jobs", counts},
			{"deny kafka.describe kafka-topic:default/other", counts + settings},
		} {
			user := c.sqsUser("default", fmt.Sprint("user", i), "stream.publish stream:default/default/jobs", tt[0])
			got := user.Expect(200, "QueueArn", "GetQueueAttributes", "jobs", `"AttributeNames":["All"]`).Body
			for _, name := range []string{counts, settings} {
				if strings.Contains(got, name) != strings.Contains(tt[1], name) {
					t.Errorf("%s: got %s", tt[0], got)
				}
			}
		}
		denied := c.sqsUser("default", "denied", "stream.publish stream:default/default/jobs", "deny kafka.write kafka-topic:default/jobs")
		denied.Expect(403, "#AccessDenied", "SendMessage", "jobs", `"MessageBody":"m"`)

		_, err := c.controller.seeder.Propose(t.Context(), metadata.CreateTenant{Name: "acme"})
		c.check(err)
		foreign := c.sqsUser("acme", "root", "tenant.manage tenant:acme")
		foreign.Expect(400, "#QueueDoesNotExist", "ReceiveMessage", "jobs", "")
		foreign.Expect(200, "{}", "ListQueues", "", "")
		foreign.KeyID = root.KeyID
		foreign.Expect(403, "#SignatureDoesNotMatch", "ListQueues", "", "")
		foreign.KeyID = "dummy"
		foreign.Expect(403, "#InvalidClientTokenId", "ListQueues", "", "")
		for _, entry := range append(c.logs.All(), c.brokerLogs.All()...) {
			if text := fmt.Sprint(entry.Message, entry.ContextMap()); strings.Contains(text, root.SecretKey) || strings.Contains(text, "AWS4") {
				t.Errorf("the log has %s", text)
			}
		}
	})
}

func TestWaitingSQSWorkerGetsNoMessageAfterItsRevocation(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startSplitCluster(t)
		root := c.sqsUser("default", "root", "tenant.manage tenant:default")
		worker := c.sqsUser("default", "worker", "group.consume group:default/default/jobs/sqs")
		root.Expect(200, "", "CreateQueue", "", `"QueueName":"jobs"`)
		waiting := make(chan testhttp.Response)
		go func() { waiting <- worker.Call("ReceiveMessage", "jobs", `"WaitTimeSeconds":20`) }()
		time.Sleep(time.Second)
		_, err := c.controller.seeder.Propose(t.Context(), metadata.DeleteUser{Tenant: "default", Name: "worker"})
		c.check(errors.Join(err, c.broker.controller.Sync(t.Context())))
		root.Expect(200, "", "SendMessage", "jobs", `"MessageBody":"m"`)
		if resp := <-waiting; resp.Status != http.StatusForbidden {
			t.Errorf("got %d %s", resp.Status, resp.Body)
		}
		worker.Expect(403, "#SignatureDoesNotMatch", "ReceiveMessage", "jobs", "")

		unused := c.sqsUser("default", "unused", "tenant.manage tenant:default")
		c.controller.Abort()
		root.Expect(200, "jobs", "GetQueueUrl", "", `"QueueName":"jobs"`)
		unused.Expect(503, "#ServiceUnavailable", "GetQueueUrl", "", `"QueueName":"jobs"`)
		root.Expect(503, "cannot reach a controller", "DeleteQueue", "jobs", "")
	})
}

func TestSQSAuditsFailuresAndChangesAndAppliesQuotas(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startSplitCluster(t)
		root := c.sqsUser("default", "root", "tenant.manage tenant:default")
		root.Expect(200, "", "CreateQueue", "", `"QueueName":"jobs"`)
		const list = "X-Amz-Target: AmazonSQS.ListQueues"
		root.Client.Expect(403, "#InvalidClientTokenId", "POST /", "{}", list)
		if resp := root.Client.Call("GET /", "{}", list); strings.Contains(resp.Body, "#") {
			t.Errorf("a GET request was taken for an action: %s", resp.Body)
		}
		stranger := root
		stranger.KeyID = "dummy"
		stranger.Expect(403, "--key-pair", "ListQueues", "", "")

		failures := func() int {
			return c.brokerLogs.FilterMessage("authentication failed").FilterFieldKey("principal").Len()
		}
		before, forged := failures(), root
		forged.SecretKey = "wrong"
		if forged.Expect(403, "#SignatureDoesNotMatch", "PurgeQueue", "jobs", ""); failures() != before+1 {
			t.Error("the wrong signature is not audited")
		}
		root.Expect(200, "", "PurgeQueue", "jobs", "")
		if n := c.brokerLogs.FilterField(zap.String("operation", "PurgeQueue")).Len(); n != 1 {
			t.Errorf("%d purges are audited", n)
		}

		manager := c.sqsUser("default", "manager", "group.manage group:default/default/jobs/sqs")
		manager.Expect(403, "#AccessDenied", "DeleteQueue", "jobs", "")
		manager.Expect(403, "#AccessDenied", "SetQueueAttributes", "jobs", `"Attributes":{"MessageRetentionPeriod":"60"}`)
		for _, want := range [][3]string{
			{"administrative change", "operation", "CreateQueue"},
			{"permission denied", "action", "ChangeSQSQueue"},
			{"permission denied", "action", "SetQueueAttributes"},
		} {
			if n := c.brokerLogs.FilterMessage(want[0]).FilterField(zap.String(want[1], want[2])).Len(); n != 1 {
				t.Errorf("%d entries like %q", n, want)
			}
		}

		res, err := c.controller.seeder.Propose(t.Context(), metadata.SetClientQuotas{Changes: []metadata.QuotaChange{{
			Entity: metadata.QuotaEntity{Tenant: "default", User: metadata.QuotaName{Kind: metadata.QuotaDefault}},
			Rates:  []metadata.RateChange{{Rate: metadata.ProducerByteRate, Value: 1024}},
		}}})
		c.check(errors.Join(err, res.Err, c.broker.controller.Sync(t.Context())))
		root.Expect(200, "", "SendMessage", "jobs", `"MessageBody":"`+strings.Repeat("m", 200_000)+`"`)
		root.Expect(400, "#RequestThrottled", "SendMessage", "jobs", `"MessageBody":"m"`)
	})
}

func TestFirstMessageCompletesAnInterruptedSQSQueue(t *testing.T) {
	testutil.SlowWithRace(t)
	t.Parallel()
	memnet.Test(t, func(t *testing.T) {
		c := startSplitCluster(t)
		res, err := c.controller.seeder.Propose(t.Context(), metadata.ChangeSQSQueue{
			Action: metadata.CreateSQSQueue, Topic: metadata.NewTopic{
				ID: ids.TopicID{7}, Tenant: "default", Namespace: "default", Name: "jobs", Partitions: 1, ReplicationFactor: 1,
				Durable: true, KafkaSemantics: true,
			},
		})
		c.check(errors.Join(err, res.Err))
		publisher := c.sqsUser("default", "publisher", "stream.publish stream:default/default/jobs")
		publisher.Expect(200, "", "SendMessage", "jobs", `"MessageBody":"kept"`)
		time.Sleep(time.Second)
		root := c.sqsUser("default", "root", "tenant.manage tenant:default")
		root.Expect(200, `"ApproximateNumberOfMessages":"1"`, "GetQueueAttributes", "jobs", `"AttributeNames":["All"]`)
		queues := c.request(c.controller, http.StatusOK, "GET /v1/tenants/default/queue-groups", c.token("admin", auth.AudienceControlPlane), "")
		if !strings.Contains(queues, `"sqs"`) {
			t.Errorf("no group protects the message: %s", queues)
		}
	})
}
