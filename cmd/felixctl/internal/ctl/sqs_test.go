package ctl

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testhttp"
	"github.com/felixlog/felix/internal/testutil"
)

func TestKeyPairOfAUserSignsRequestsUntilItsSecretIsRevoked(t *testing.T) {
	t.Parallel()
	s, file := newServer(t), filepath.Join(t.TempDir(), "app.env")
	run := runner(t, s.configFlag())
	clientOf := func(text string) testhttp.SQS {
		keys := regexp.MustCompile(`(?m)^AWS_ACCESS_KEY_ID=(\w+)\nAWS_SECRET_ACCESS_KEY=(\w+)\n\z`).FindStringSubmatch(text)
		if keys == nil {
			t.Fatalf("no key pair in %q", text)
		}
		return testhttp.SQS{Client: testhttp.Client{T: t, Addr: s.Addrs().HTTP}, KeyID: keys[1], SecretKey: keys[2]}
	}
	first := clientOf(run(cli.ExitOK, "user create app --admin --key-pair", "felix_").out)
	run(cli.ExitUsage, "user rotate app --secret-out "+file+" --key-pair-out "+file, "different files")
	if out := run(cli.ExitOK, "user rotate app --key-pair-out "+file, "felix_").out; strings.Contains(out, "AWS_") {
		t.Errorf("printed %q", out)
	}
	text, err := os.ReadFile(file)
	testutil.Must(t, err)
	second := clientOf(string(text))
	first.Expect(200, "jobs", "CreateQueue", "", `"QueueName":"jobs"`)
	run(cli.ExitOK, "user rotate app --finish")
	first.Expect(403, "SignatureDoesNotMatch", "ListQueues", "", "")
	second.Expect(200, "jobs", "ListQueues", "", "")
}

func TestSQSQueueIsAnOrdinaryOne(t *testing.T) {
	t.Parallel()
	s := newServer(t)
	run, sqs := runner(t, s.configFlag()), testhttp.SQS{Client: testhttp.Client{T: t, Addr: s.Addrs().HTTP}, KeyID: "x", SecretKey: "y"}
	sqs.Expect(200, "", "CreateQueue", "", `"QueueName":"jobs"`)
	run(cli.ExitOK, "queue ls jobs", "sqs")
	run(cli.ExitOK, "queue set jobs sqs --visibility 2m --max-attempts 7", "7, set")
	run(cli.ExitOK, "queue set jobs sqs --max-attempts unlimited", "unlimited, set")
	sqs.Expect(200, `"120"`, "GetQueueAttributes", "jobs", `"AttributeNames":["VisibilityTimeout"]`)
	run(cli.ExitOK, "queue delete jobs sqs --yes")
	sqs.Expect(200, "", "CreateQueue", "", `"QueueName":"dead"`)
	run(cli.ExitRejected, "queue move dead sqs jobs", "was deleted")
	sqs.Expect(400, "QueueDoesNotExist", "GetQueueUrl", "", `"QueueName":"jobs"`)
}

func TestMoveTakesOnlyTheAvailableJobsOfItsStart(t *testing.T) {
	t.Parallel()
	run := runner(t, newServer(t).configFlag())
	run(cli.ExitOK, "topic create dead --partitions 2")
	run(cli.ExitOK, "topic create jobs --partitions 1")
	run(cli.ExitOK, "produce dead running --key r")
	run(cli.ExitNotFound, "queue move dead g jobs", "does not exist")
	run(cli.ExitOK, "queue set dead g --order key")
	run(cli.ExitOK, "queue poll dead g", "running")
	for _, value := range []string{"first", "second", "third"} {
		run(cli.ExitOK, "produce dead "+value+" --key k --header own=1 --header __dlq.errors.topic=jobs")
	}
	run(cli.ExitNotFound, "queue move dead g missing")
	run(cli.ExitOK, "queue move dead g dead", "moved 3 jobs", "claimed or not due") // it must end, although jobs keep arriving
	run(cli.ExitOK, "queue move dead g jobs", "moved 3 jobs")
	run(cli.ExitOK, "queue move dead g jobs", "moved 0 jobs")
	out := run(cli.ExitOK, "queue poll jobs g --count 9", "own=1").out
	if !regexp.MustCompile(`(?s)first.*second.*third`).MatchString(out) || strings.Contains(out, "__dlq") || strings.Contains(out, "running") {
		t.Errorf("got %s", out)
	}
}
