package sqs

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/sqs"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// framework starts one of the guide's workers on a queue, and sends a job for each address.
type framework func(t *testing.T, e *endpoint, queue string, addresses []string) program

var frameworks = map[string]framework{"celery": startCelery, "sqs-consumer": startSQSConsumer, "spring": startSpring}

// frameworkQueues returns the name of each queue that testFrameworks can create.
func frameworkQueues() (names []string) {
	for name := range frameworks {
		names = append(names, name, name+"-dead", name+".fifo", name+"-dead.fifo")
	}
	return names
}

// workerExample returns the guide's program that contains text, for another queue.
func workerExample(t *testing.T, text, queue string) string {
	return strings.ReplaceAll(example(t, guide, text), `"mail"`, `"`+queue+`"`)
}

func celeryTerminal(t *testing.T, e *endpoint, queue string) *terminal {
	s, tasks := e.terminal(t), workerExample(t, "from celery", queue)
	if e.ca != "" {
		tasks = example(t, "guides/client-bugs.md", "AWS_CA_BUNDLE") + tasks
	}
	s.save("tasks.py", tasks)
	return s
}

func (s *terminal) sendTasks(addresses []string) {
	s.t.Helper()
	s.run(`python3 -c 'import sys, tasks; [tasks.send.delay(a) for a in sys.argv[1:]]' ` + strings.Join(addresses, " "))
}

func startCelery(t *testing.T, e *endpoint, queue string, addresses []string) program {
	s := celeryTerminal(t, e, queue)
	s.sendTasks(addresses)
	return s.start(example(t, guide, "celery -A"))
}

func startSQSConsumer(t *testing.T, e *endpoint, queue string, addresses []string) program {
	for _, address := range addresses { // sqs-consumer only receives
		in := &sqs.SendMessageInput{QueueUrl: &queue, MessageBody: &address}
		if strings.HasSuffix(queue, ".fifo") {
			in.MessageGroupId, in.MessageDeduplicationId = new("all"), &address
		}
		_, err := e.client.SendMessage(t.Context(), in)
		testutil.Must(t, err)
	}
	s := e.terminal(t)
	s.save("worker.mjs", workerExample(t, `from "sqs-consumer"`, queue))
	s.run("ln -s " + filepath.Join(harness.ModuleDir(), "sqs/node/node_modules"))
	return s.start(example(t, guide, "node worker.mjs"))
}

func startSpring(t *testing.T, e *endpoint, queue string, addresses []string) program {
	s, classPath := e.terminal(t), "-cp '.:"+installed("spring")+"/*' "
	s.save("Mailer.java", workerExample(t, "@SqsListener", queue))
	s.save("application.properties", example(t, guide, "spring.cloud.aws.sqs.endpoint"))
	s.run("javac -d . " + classPath + "Mailer.java")
	return s.start("java " + classPath + "example.Mailer " + strings.Join(addresses, " "))
}

func addressesOf(prefix string, count int) (addresses []string) {
	for i := range count {
		addresses = append(addresses, fmt.Sprintf("%s%d@example.com", prefix, i))
	}
	return addresses
}

// testFrameworks gives each framework a queue with one job that always fails.
func testFrameworks(t *testing.T, e *endpoint, suffixes ...string) {
	for name, start := range frameworks {
		for _, suffix := range suffixes {
			t.Run(name+suffix, func(t *testing.T) {
				t.Parallel()
				queueName, deadName := name+suffix, name+"-dead"+suffix
				dead := e.createQueue(t, deadName)
				queue := e.createQueue(t, queueName, "VisibilityTimeout", "5", "RedrivePolicy",
					`{"deadLetterTargetArn":"arn:aws:sqs:us-east-1:000000000000:`+deadName+`","maxReceiveCount":"2"}`)
				sent := slices.Insert(addressesOf("user", 12), 6, "nobody")

				worker := start(t, e, queueName, sent)
				worker.awaitAttempts(append([]string{"nobody"}, sent...)...)
				e.awaitCounts(t, dead, 1)
				e.awaitCounts(t, queue, 0)
				// The jobs after the one that fails must wait for both of its attempts.
				got := worker.attempts()
				if suffix == ".fifo" && !slices.Equal(slices.Compact(slices.Clone(got)), sent) {
					t.Errorf("the jobs ran in the order %q", got)
				}
				testutil.Must(t, worker.CheckAlive())
			})
		}
	}
}

func TestFrameworksOnADevelopmentNode(t *testing.T) {
	testutil.Slow(t)
	testFrameworks(t, startDevelopmentNode(t), "", ".fifo")
}

func TestFrameworksOverTLSWithAKeyPair(t *testing.T) {
	testutil.Slow(t)
	e := startProductionNode(t, frameworkQueues()...).endpoint(t, productionAddr)
	createGuidesQueues(t, e, e.terminal(t))
	testFrameworks(t, e, "", ".fifo")
}

func TestFrameworksBehindNginx(t *testing.T) {
	testutil.Slow(t)
	n := startProductionNode(t, frameworkQueues()...)
	e := n.endpoint(t, n.startNginx(t, nginxExample(t)))
	createGuidesQueues(t, e, e.terminal(t))
	testFrameworks(t, e, "")
}
