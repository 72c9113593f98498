package queues

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

// The worker is that of docs/guides/share-consumers.md, with a task that runs until it is interrupted.
func TestGuidesJavaWorkerStopsItsTaskWhenARenewalFails(t *testing.T) {
	t.Parallel()
	s, err := harness.NewFelix(harness.Options{Security: harness.Development})
	must(t, err)
	must(t, s.Start(t.Context()))
	t.Cleanup(func() { must(t, s.Stop()) })
	q := newQueue(t, endpointsOf(s), 1)
	q.ctl("set", "--order", "key")
	q.produce(q.kafka, keyedJobs(2, 1)...)

	page := testutil.ReadFile(t, "../../docs/guides/share-consumers.md")
	program := strings.NewReplacer("127.0.0.1:9092", s.Addr(), "resizers", q.group, "images", q.topic,
		`System.out.println("resizing " + job.value())`, `{
			System.out.println("started");
			try { Thread.sleep(Long.MAX_VALUE); } catch (InterruptedException e) { System.out.println("stopped"); System.exit(0); }
		}`).Replace(regexp.MustCompile("(?s)```java\n(.*?)```").FindStringSubmatch(page)[1])
	dir := t.TempDir()
	source, log := filepath.Join(dir, "Worker.java"), filepath.Join(dir, "log")
	must(t, os.WriteFile(source, []byte(program), 0o600))
	worker, err := harness.StartProcess(log, "java", "-XX:TieredStopAtLevel=1", "-cp", harness.KafkaJars()+"/*", source)
	must(t, err)
	t.Cleanup(func() { _ = worker.Kill() }) // it has normally exited
	printed := func(line string) bool { return strings.Contains(testutil.ReadFile(t, log), "\n"+line+"\n") }
	q.await("the task", func() bool { return printed("started") })

	must(t, s.Restart(t.Context()))
	q.await("the job's redelivery", func() bool {
		jobs, _ := q.native.Poll(t.Context(), 0, client.PollOptions{Wait: time.Second})
		return len(jobs) > 0
	})
	if !printed("stopped") {
		t.Errorf("another worker has got the key while the task runs:\n%s", worker.LogTail())
	}
}
