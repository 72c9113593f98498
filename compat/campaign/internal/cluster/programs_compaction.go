package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
)

const (
	// The quota spreads the tester's writes over about 40 s. It buffers all of them at once and ignores errors, so they
	// must complete well within its delivery timeout of two minutes.
	compactionRecords        = 400_000
	compactionBytesPerSecond = 180_000
	// compactionTimeout allows for the whole run of the tester.
	compactionTimeout = 4 * time.Minute
)

// compactionProgram runs LogCompactionTester, which writes updates and deletes, and then compares the last value of
// each key with the topic.
type compactionProgram struct {
	*execution
	tester    *jvm
	endOffset atomic.Int64
	poller    loops

	// These are set from the tester's output.
	topic             string
	written, verified bool
	produced, read    int
}

func (p *compactionProgram) start(ctx context.Context, d *deployment) error {
	cl, err := d.dialKafka()
	if err != nil {
		return err
	}
	context.AfterFunc(ctx, cl.Close)
	admin := kadm.NewClient(cl)
	if err := await(ctx, "the quota", func(ctx context.Context) error { return limitTester(ctx, admin) }); err != nil {
		return err
	}
	p.tester, err = p.launch("tester", p.parse, "tools.LogCompactionTester", "--bootstrap-server", p.brokers(),
		"--messages", fmt.Sprint(compactionRecords), "--duplicates", "10", "--percent-deletes", "10", "--sleep", "3")
	if err != nil {
		return err
	}
	if err := p.awaitOutput(ctx, "the topic", recoveryTimeout, func() bool { return p.topic != "" }); err != nil {
		return err
	}
	topic := p.topic
	p.poller.repeat(ctx, 200*time.Millisecond, func(ctx context.Context) {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		if ends, err := admin.ListEndOffsets(ctx, topic); err == nil && ends.Error() == nil {
			p.endOffset.Store(ends[topic][0].Offset)
		}
	})
	// The tester's topic has one replica, which could not fail over, and segments that would never roll.
	configs := map[string]string{"segment.ms": "2000", "min.cleanable.dirty.ratio": "0.1"}
	return errors.Join(d.alterTopics(ctx, nil, configs, topic),
		await(ctx, "three replicas", func(ctx context.Context) error { return replicateEverywhere(ctx, admin, topic) }))
}

// limitTester sets a quota for the client ID that Java gives the first producer of a process.
func limitTester(ctx context.Context, admin *kadm.Client) error {
	results, err := admin.AlterClientQuotas(ctx, []kadm.AlterClientQuotaEntry{{
		Entity: kadm.ClientQuotaEntity{{Type: "client-id", Name: new("producer-1")}},
		Ops:    []kadm.AlterClientQuotaOp{{Key: "producer_byte_rate", Value: compactionBytesPerSecond}},
	}})
	for _, r := range results {
		err = errors.Join(err, r.Err)
	}
	return err
}

// replicateEverywhere returns nil once all brokers are in sync with a topic's first partition. Until then, it requests
// that assignment.
func replicateEverywhere(ctx context.Context, admin *kadm.Client, topic string) error {
	m, err := admin.Metadata(ctx, topic)
	if err != nil || len(m.Topics[topic].Partitions[0].ISR) == len(m.Brokers) {
		return err
	}
	var request kadm.AlterPartitionAssignmentsReq
	request.Assign(topic, 0, m.Brokers.NodeIDs())
	results, err := admin.AlterPartitionAssignments(ctx, request)
	return errors.Join(errors.New("some replicas are not in sync"), err, results.Error())
}

func (p *compactionProgram) parse(line string) {
	switch {
	case strings.HasPrefix(line, "Producing "):
		p.topic = line[strings.LastIndex(line, " ")+1:]
	case strings.HasPrefix(line, "Sleeping "):
		p.written = true
	case strings.Contains(line, " rows of data produced"):
		_, _ = fmt.Sscanf(line, "%d rows of data produced, %d", &p.produced, &p.read) // finish rejects zeros
	case strings.HasPrefix(line, "Data validation failed"):
		p.violations.Failf("%s", line)
	case line == "Data verification is completed":
		p.verified = true
	}
}

func (p *compactionProgram) progress() map[string]int64 {
	p.readOutput()
	if p.written {
		return nil
	}
	return map[string]int64{"end offset": p.endOffset.Load()}
}

func (p *compactionProgram) busy() bool { return !p.written }

func (p *compactionProgram) finish(ctx context.Context) (string, error) {
	p.poller.stop()
	if err := p.awaitOutput(ctx, "the tester", compactionTimeout, p.tester.exited); err != nil {
		return "", err
	}
	p.readOutput()
	switch {
	case !p.verified:
		return "", errors.New("the tester did not complete its verification")
	case p.read >= p.produced:
		return "", errors.New("compaction removed no record")
	}
	return fmt.Sprintf("%d records compacted to %d", p.produced, p.read), nil
}
