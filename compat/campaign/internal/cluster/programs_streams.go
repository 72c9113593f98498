package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/internal/ids"
)

const (
	// The driver writes smokeRecords records in about 90 s, and then verifies the results for up to six minutes.
	smokeRecords = 20_000
	smokeTimeout = 8 * time.Minute
)

// smokeTopics are fixed by StreamsSmokeTest.
var smokeTopics = strings.Fields(
	"data echo fk max min min-raw min-suppressed dif sum sws-raw sws-suppressed cnt avg wcnt tagg",
)

// smokeProgram runs StreamsSmokeTest twice: as an application, and as the driver that writes its input and verifies
// its aggregates, joins and windows.
type smokeProgram struct {
	*execution
	protocol            string // the application's group.protocol
	atLeastOnce         bool   // instead of exactly once
	application, driver *jvm

	// These are set from the output.
	running, succeeded    bool
	delivered, duplicated bool // all records have reached the topic echo; some more than once
	produced              int
	reports               int64 // the application prints one for each 100 records of a task
}

func (p *smokeProgram) start(ctx context.Context, d *deployment) error {
	for _, topic := range smokeTopics {
		if err := d.createTopic(ctx, topic, 3, 3); err != nil {
			return err
		}
	}
	guarantee := "exactly_once_v2"
	if p.atLeastOnce {
		guarantee = "at_least_once"
	}
	// The state stores are in the run's private tmpfs, because they close slowly on a busy disk.
	config, err := p.writeProperties("bootstrap.servers="+p.brokers(), "application.id="+p.id, "state.dir=/run/"+p.id,
		"processing.guarantee="+guarantee, "group.protocol="+p.protocol, "replication.factor=3",
		"num.stream.threads=2", "commit.interval.ms=1000", "session.timeout.ms=10000")
	if err != nil {
		return err
	}
	const class = "streams.tests.StreamsSmokeTest"
	if p.application, err = p.launch("application", p.parseApplication, class, config, "process"); err != nil {
		return err
	}
	if err := p.awaitOutput(ctx, "the application", recoveryTimeout, func() bool { return p.running }); err != nil {
		return err
	}
	p.driver, err = p.launch("driver", p.parseDriver, class, config, "run")
	return err
}

func (p *smokeProgram) parseApplication(line string) {
	switch {
	case strings.Contains(line, "SMOKE-TEST-CLIENT-STARTED"):
		p.running = true
	case strings.Contains(line, "SMOKE-TEST-CLIENT-EXCEPTION"):
		p.violations.Failf("the application printed %q", line)
	case strings.HasPrefix(line, "processed ") && strings.HasSuffix(line, "topic=data"):
		p.reports++
	}
}

func (p *smokeProgram) parseDriver(line string) {
	switch {
	case strings.HasSuffix(line, " records produced"):
		_, _ = fmt.Sscan(line, new(string), &p.produced) // the count follows a timestamp
	case line == "SUCCESS":
		p.succeeded = true
	case line == "ALL-RECORDS-DELIVERED":
		p.delivered = true
	case line == "PROCESSED-MORE-THAN-GENERATED" && p.atLeastOnce:
		p.duplicated = true
	case line == "FAILURE" && p.duplicated && p.delivered:
		// Duplicates make the aggregates wrong, so only a lost record is a violation.
		p.succeeded = true
	case line == "FAILURE", line == "FAILED", strings.HasSuffix(line, "-THAN-GENERATED"):
		p.violations.Failf("the driver printed %s", line)
	}
}

func (p *smokeProgram) progress() map[string]int64 {
	p.readOutput()
	if !p.busy() {
		return nil
	}
	return map[string]int64{"processed records": p.reports}
}

func (p *smokeProgram) busy() bool { return p.produced < smokeRecords }

func (p *smokeProgram) finish(ctx context.Context) (string, error) {
	if err := p.awaitOutput(ctx, "the driver", smokeTimeout, p.driver.exited); err != nil {
		return "", err
	}
	p.readOutput()
	if !p.succeeded {
		return "", errors.New("the driver did not report success")
	}
	// The application reports an exception if it cannot close within a minute, which is longer than Stop waits.
	if err := syscall.Kill(p.application.PID(), syscall.SIGTERM); err != nil {
		return "", err
	}
	if err := p.awaitOutput(ctx, "the application to close", 2*time.Minute, p.application.exited); err != nil {
		return "", err
	}
	if p.duplicated {
		return fmt.Sprint(p.produced, " records delivered, with duplicates"), p.cleanUp(ctx)
	}
	return fmt.Sprint(p.produced, " records verified"), p.cleanUp(ctx)
}

// cleanUp deletes smokeTopics, so that another execution can start. The application's own topics remain for the
// comparison of the replicas.
func (p *smokeProgram) cleanUp(ctx context.Context) error {
	cl, err := p.d.dialKafka()
	if err != nil {
		return err
	}
	defer cl.Close()
	admin := kadm.NewClient(cl)
	topics, err := admin.ListTopics(ctx)
	if err != nil {
		return err
	}
	for name, t := range topics {
		// Streams deletes the records that it has processed, so the copies may start at different offsets.
		if strings.HasSuffix(name, "-repartition") {
			p.d.replicas.expiring = append(p.d.replicas.expiring, ids.TopicID(t.ID).String())
		}
	}
	return await(ctx, "the deletion of the topics", func(ctx context.Context) error {
		results, err := admin.DeleteTopics(ctx, smokeTopics...)
		for _, r := range results {
			if !errors.Is(r.Err, kerr.UnknownTopicOrPartition) {
				err = errors.Join(err, r.Err)
			}
		}
		return err
	})
}
