package sqs

import (
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

// createGuidesQueues runs the example for boto3.
func createGuidesQueues(t *testing.T, e *endpoint, s *terminal) {
	s.save("queues.py", example(t, guide, "import boto3"))
	want := strings.ReplaceAll(example(t, guide, "received hello"), guideEndpoint, e.url)
	if got := s.run(example(t, guide, "python3 queues.py")); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestGuidesCeleryTaskIsRetriedAndBecomesADeadLetter(t *testing.T) {
	e := startDevelopmentNode(t)
	s := e.terminal(t)
	createGuidesQueues(t, e, s)
	s.save("tasks.py", example(t, guide, "from celery"))
	worker := s.start(example(t, guide, "celery -A"))
	s.run(example(t, guide, "send.delay"))
	worker.awaitAttempts("anna@example.com", "nobody", "nobody")
	e.awaitCounts(t, new("mail-dead"), 1)
	e.awaitCounts(t, new("mail"), 0)
	if got := slices.Sorted(slices.Values(worker.attempts())); len(got) != 3 {
		t.Errorf("the worker has handled %q", got)
	}

	s.run(example(t, guide, "queue move"))
	worker.awaitAttempts("nobody", "nobody", "nobody")
}

func TestGuidesNodeWorkerRunsARecordFromFelixctl(t *testing.T) {
	testutil.Slow(t)
	e := startDevelopmentNode(t)
	s := e.terminal(t)
	createGuidesQueues(t, e, s)
	worker := startSQSConsumer(t, e, "mail", nil)
	s.run(example(t, guide, "felixctl produce"))
	worker.awaitAttempts("ben@example.com")
	e.awaitCounts(t, new("mail"), 0)
	e.awaitCounts(t, new("mail-dead"), 0)
}
