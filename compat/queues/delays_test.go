package queues

import (
	"context"
	"fmt"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness"
)

// Kafka has no delays, and has dead-letter topics only from 4.4 on. The headers are those of KIP-1191.
func TestJavaGetsDelayedJobAfterFailoverAndItsRejectionIsCopied(t *testing.T) {
	t.Parallel()
	ctx := t.Context()
	c, e := startCluster(t)
	q := newQueue(t, e, 1)
	enable := map[string]*string{"errors.deadletterqueue.group.enable": new("true")}
	_, err := q.admin.CreateTopic(ctx, 1, -1, enable, "dlq.jobs")
	must(t, err)
	q.configureGroup("errors.deadletterqueue.topic.name=dlq.jobs", "errors.deadletterqueue.copy.record.enable=true")
	q.await("the config in the queue's settings", func() bool { return strings.Contains(q.ctl("set"), "dlq.jobs") })
	q.startWorker(java, "reject")
	q.await("the consumer", func() bool {
		info, err := q.native.Describe(ctx, 0)
		return err == nil && info.Position >= 0
	})

	out, err := exec.CommandContext(ctx, "java", "-cp", harness.ModuleDir()+"/bin/java:"+harness.KafkaJars()+"/*",
		"io.felixlog.compat.ScheduleJob", q.kafkaAddrs[0], q.topic, "20000").Output()
	must(t, err)
	due, err := strconv.ParseInt(string(out), 10, 64)
	must(t, err)
	q.await("a waiting job", func() bool {
		info, _ := q.native.Describe(ctx, 0)
		return info.Waiting == 1
	})
	leader := q.leader()
	must(t, c.NodeAt(fmt.Sprint(leader.Host, ":", leader.Port)).Kill())
	q.await("the job", func() bool { return len(q.history.jobs) > 0 })
	late := time.Since(time.UnixMilli(due))
	t.Logf("the job arrived %v after it was due", late)
	if late < 0 {
		t.Error("the job arrived early")
	}

	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	fetches := q.dial(kgo.ConsumeTopics("dlq.jobs")).PollFetches(ctx)
	must(t, fetches.Err())
	r := fetches.Records()[0]
	want := strings.ReplaceAll("key scheduled [{#topic jobs} {#partition 0} {#offset 0} {#group workers} "+
		"{#delivery.count 1} {#message Offset rejected by client.}]", "#", "__dlq.errors.")
	if got := fmt.Sprintf("%s %s %s", r.Key, r.Value, r.Headers); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
