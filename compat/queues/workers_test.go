package queues

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
)

const (
	java      = "java"
	franz     = "franz-go"
	confluent = "confluent-kafka"
	native    = "native"
	overHTTP  = "http"

	// workerEnv makes the test binary run the named client's worker.
	workerEnv = "QUEUE_WORKER"
	devDirEnv = "QUEUE_WORKER_CREDENTIALS"

	workerIDEnv = "QUEUE_WORKER_ID"
	maxJobsEnv  = "QUEUE_WORKER_MAX_JOBS"

	poison        = "poison"
	workTime      = 20 * time.Millisecond
	maxFetchBytes = 64 << 10
)

var allClients = []string{java, franz, confluent, native, overHTTP}

// startWorker starts a process that runs until the test ends. outcome is "accept" or "reject".
func (q *queue) startWorker(name, outcome string, env ...string) *harness.Process {
	dir, argv, addrs := harness.ModuleDir(), []string{os.Args[0]}, q.kafkaAddrs
	switch name {
	case java:
		argv = []string{
			"java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
			"--enable-native-access=ALL-UNNAMED", // the JVM writes its warning in pieces, which would corrupt the history
			"-cp", dir + "/bin/java:" + harness.KafkaJars() + "/*", "io.felixlog.compat.ShareWorker",
		}
	case confluent:
		argv = []string{dir + "/.cache/venv/bin/python", dir + "/clients/python/share_worker.py"}
	case native:
		addrs = q.nativeAddrs
	case overHTTP:
		addrs = q.httpAddrs
	}
	p, err := harness.Command{
		Argv: append(argv, strings.Join(addrs, ","), q.topic, q.group, outcome),
		Env:  append(env, workerEnv+"="+name, devDirEnv+"="+q.devDir), LogPath: q.history.file.Name(),
	}.Start()
	must(q.t, err)
	q.t.Cleanup(func() { must(q.t, p.Kill()) })
	return p
}

func report(event, name string, id jobID, attempt int, value []byte) {
	fmt.Println(event, name+os.Getenv(workerIDEnv), id.partition, id.offset, attempt, crc32.ChecksumIEEE(value))
	if string(value) == poison {
		os.Exit(1)
	}
}

func connect(ctx context.Context, addrs []string, devDir string) (*client.Client, error) {
	return client.Connect(ctx, client.Config{
		Addrs: addrs, CAFile: filepath.Join(devDir, "ca.pem"), Token: client.TokenFile(filepath.Join(devDir, "token")),
		Transport: client.TransportTCP, // detects a killed node at once
	})
}

func runNativeWorker(ctx context.Context, addrs []string, topic, group string, reject bool) error {
	c, err := connect(ctx, addrs, os.Getenv(devDirEnv))
	if err != nil {
		return err
	}
	q := c.Queue(client.Stream{Name: topic}, group)
	maxJobs, _ := strconv.Atoi(os.Getenv(maxJobsEnv)) // it may be unset
	return q.Work(ctx, client.WorkOptions{Concurrency: cmp.Or(maxJobs, 16)}, func(ctx context.Context, j client.Job) error {
		id := jobID{int32(j.Shard), j.Offset}
		report("delivered", native, id, j.Attempts, j.Value)
		defer report("handled", native, id, j.Attempts, j.Value)
		if reject {
			return client.ErrDeadLetter
		}
		return harness.Sleep(ctx, workTime)
	})
}

func runFranzWorker(ctx context.Context, addrs []string, topic, group string, reject bool) error {
	var failed sync.Map // partitions whose current acknowledgements have failed
	cl, err := kgo.NewClient(kgo.SeedBrokers(addrs...), kgo.ShareGroup(group), kgo.ConsumeTopics(topic),
		kgo.ShareMaxRecords(50), kgo.FetchMaxBytes(maxFetchBytes), kgo.FetchMaxWait(200*time.Millisecond),
		kgo.MetadataMinAge(100*time.Millisecond),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) {
			for _, r := range results {
				if r.Err != nil {
					failed.Store(r.Partition, true)
				}
			}
		}))
	status := kgo.AckAccept
	if reject {
		status = kgo.AckReject
	}
	for err == nil {
		records := cl.PollFetches(ctx).Records()
		for _, r := range records {
			report("delivered", franz, idOf(r), int(r.DeliveryCount()), r.Value)
		}
		err = harness.Sleep(ctx, workTime)
		for _, r := range records {
			report("handled", franz, idOf(r), int(r.DeliveryCount()), r.Value)
		}
		cl.MarkAcks(status, records...)
		err = errors.Join(err, cl.FlushAcks(ctx))
		for _, r := range records {
			if _, ok := failed.Load(r.Partition); !ok && err == nil {
				report("confirmed", franz, idOf(r), int(r.DeliveryCount()), r.Value)
			}
		}
		failed.Clear()
	}
	return err
}

// runHTTPWorker sends each request to a random node.
func runHTTPWorker(ctx context.Context, addrs []string, topic, group string, reject bool) (err error) {
	q, action := harness.HTTPQueue{API: addrs, Topic: topic, Queue: group}, "ack"
	if reject {
		action = "reject"
	}
	maxJobs, _ := strconv.Atoi(os.Getenv(maxJobsEnv)) // it may be unset
	reportJob := func(event string, j harness.HTTPJob) {
		report(event, overHTTP, jobID{j.Partition, j.Offset}, j.Attempt, append(j.BinaryValue, j.Value...))
	}
	for err == nil {
		jobs, _ := q.Claim(ctx, cmp.Or(maxJobs, 16)) // after an error, any claims expire
		for _, j := range jobs {
			reportJob("delivered", j)
		}
		err = harness.Sleep(ctx, workTime)
		for _, j := range jobs {
			if reportJob("handled", j); q.Finish(ctx, action, j) == nil {
				reportJob("confirmed", j)
			}
		}
	}
	return err
}
