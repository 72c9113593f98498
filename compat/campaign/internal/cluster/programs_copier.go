package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	copiers = 2
	// The input has the values below copierRecords in order. Value v is in partition v % copiers.
	copierRecords = 100_000
	// copierTimeout allows for copying the whole input.
	copierTimeout = 5 * time.Minute
)

// copierProgram runs a TransactionalMessageCopier for each input partition, which aborts a third of its transactions.
// One console consumer reads the committed output during the faults, and another one afterwards.
type copierProgram struct {
	*execution
	remaining [copiers]int64
	live      copyChecker
}

func (p *copierProgram) start(ctx context.Context, d *deployment) error {
	input, output := p.id+"-input", p.id+"-output"
	if err := errors.Join(d.createTopic(ctx, input, copiers, 3), d.createTopic(ctx, output, copiers, 3)); err != nil {
		return err
	}
	if err := p.writeInput(ctx, input); err != nil {
		return err
	}
	for i := range copiers {
		p.remaining[i] = copierRecords / copiers
		parse := func(line string) {
			var status struct{ Remaining int64 }
			if json.Unmarshal([]byte(line), &status) == nil {
				p.remaining[i] = status.Remaining
			}
		}
		name := fmt.Sprint("copier-", i)
		// The transaction timeout exceeds the clients' request timeout of 30 s.
		_, err := p.launch(name, parse, "tools.TransactionalMessageCopier", "--broker-list", p.brokers(),
			"--input-topic", input, "--input-partition", fmt.Sprint(i), "--output-topic", output,
			"--consumer-group", p.id, "--transactional-id", p.id+name, "--transaction-size", "100",
			"--transaction-timeout", "40000", "--enable-random-aborts", "--use-group-metadata")
		if err != nil {
			return err
		}
	}
	return p.launchReader("live-reader", &p.live)
}

func (p *copierProgram) writeInput(ctx context.Context, topic string) error {
	// The copier fetches again after each abort, so large batches would only cost CPU time.
	cl, err := p.d.dialKafka(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchMaxBytes(16<<10))
	if err != nil {
		return err
	}
	defer cl.Close()
	records := make([]*kgo.Record, copierRecords)
	for v := range records {
		records[v] = &kgo.Record{Topic: topic, Partition: int32(v % copiers), Value: fmt.Append(nil, v)}
	}
	ctx, cancel := context.WithTimeout(ctx, recoveryTimeout)
	defer cancel()
	return cl.ProduceSync(ctx, records...).FirstErr()
}

func (p *copierProgram) launchReader(name string, checker *copyChecker) error {
	parse := func(line string) {
		if err := checker.add(line); err != nil {
			p.violations.Failf("%s: %v", name, err)
		}
	}
	_, err := p.launch(name, parse, "tools.consumer.ConsoleConsumer", "--bootstrap-server", p.brokers(),
		"--topic", p.id+"-output", "--group", p.id+name, "--from-beginning", "--isolation-level", "read_committed")
	return err
}

func (p *copierProgram) progress() map[string]int64 {
	p.readOutput()
	unfinished := map[string]int64{}
	for i, remaining := range p.remaining {
		if remaining > 0 {
			unfinished[fmt.Sprint("output partition ", i)] = int64(p.live.counts[i])
		}
	}
	return unfinished
}

func (p *copierProgram) busy() bool { return len(p.progress()) > 0 }

func (p *copierProgram) finish(ctx context.Context) (string, error) {
	if err := p.awaitOutput(ctx, "the copiers", copierTimeout, func() bool { return !p.busy() }); err != nil {
		return "", err
	}
	var final copyChecker
	if err := p.launchReader("final-reader", &final); err != nil {
		return "", err
	}
	complete := func() bool { return p.live.complete() && final.complete() }
	return fmt.Sprint(copierRecords, " records copied"), p.awaitOutput(ctx, "the readers", recoveryTimeout, complete)
}

// copyChecker requires each value of the input once, in the order of its partition.
type copyChecker struct {
	counts [copiers]int
	failed bool // only the first error is reported, because the later ones follow from it
}

// add checks a line of a console consumer's output. It ignores lines that are not values.
func (c *copyChecker) add(line string) error {
	value, err := strconv.Atoi(line)
	if isValue := err == nil; !isValue || c.failed {
		return nil
	}
	partition := value % copiers
	want := c.counts[partition]*copiers + partition
	c.counts[partition]++
	c.failed = value != want
	switch {
	case value < want:
		return fmt.Errorf("value %d is duplicated", value)
	case value > want:
		return fmt.Errorf("value %d is missing before %d", want, value)
	}
	return nil
}

func (c *copyChecker) complete() bool {
	total := 0
	for _, n := range c.counts {
		total += n
	}
	return total == copierRecords
}
