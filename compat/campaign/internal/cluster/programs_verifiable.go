package cluster

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
)

const (
	shareProtocol        = "share"
	verifiablePartitions = 6
)

// verifiableProgram runs an idempotent VerifiableProducer, and a group of two VerifiableConsumer or
// VerifiableShareConsumer processes.
type verifiableProgram struct {
	*execution
	protocol   string
	producer   *jvm
	members    []*jvm
	events     []verifiableEvent
	deliveries counters // by member and by partition
}

// verifiableEvent is a line of the output of a producer or consumer.
type verifiableEvent struct {
	verifiableRecord
	Name                string
	Timestamp           int64
	Success             bool
	Partitions, Offsets []verifiablePartition
	process             string
}

type verifiableRecord struct {
	Partition int32
	Offset    int64
	Value     string
}

type verifiablePartition struct {
	Partition                    int32
	Offset, MinOffset, MaxOffset int64
}

// The events that carry a verifiableRecord.
const (
	acknowledgedEvent = "producer_send_success"
	deliveredEvent    = "record_data"
)

func (p *verifiableProgram) start(ctx context.Context, d *deployment) error {
	config, err := p.writeProperties("enable.idempotence=true", "retries=1000000")
	if err := errors.Join(err, d.createTopic(ctx, p.id, verifiablePartitions, 3)); err != nil {
		return err
	}
	class, flags := "tools.VerifiableConsumer", []string{"--group-protocol", p.protocol}
	if p.protocol == shareProtocol {
		class = "tools.VerifiableShareConsumer"
		flags = []string{"--offset-reset-strategy", "earliest", "--acknowledgement-mode", "sync"}
	}
	flags = append(flags, "--bootstrap-server", p.brokers(), "--topic", p.id, "--group-id", p.id, "--verbose")
	for _, name := range []string{"member-1", "member-2"} {
		member, err := p.launch(name, p.parser(name), class, flags...)
		if err != nil {
			return err
		}
		p.members = append(p.members, member)
		p.deliveries.add(name, 0)
	}
	for partition := range verifiablePartitions {
		p.deliveries.add(fmt.Sprint("partition ", partition), 0)
	}
	p.producer, err = p.launch("producer", p.parser("producer"), "tools.VerifiableProducer", "--topic", p.id,
		"--bootstrap-server", p.brokers(), "--command-config", config, "--throughput", "200", "--repeating-keys", "100")
	return err
}

func (p *verifiableProgram) parser(process string) func(string) {
	return func(line string) {
		if !strings.HasPrefix(line, "{") {
			return
		}
		e := verifiableEvent{process: process}
		if err := json.Unmarshal([]byte(line), &e); err != nil {
			p.violations.Failf("%s printed %q: %v", process, line, err)
		}
		p.events = append(p.events, e)
		if e.Name == deliveredEvent {
			p.deliveries.add(process, 1)
			p.deliveries.add(fmt.Sprint("partition ", e.Partition), 1)
		}
	}
}

func (p *verifiableProgram) progress() map[string]int64 {
	p.readOutput()
	return p.deliveries.progress()
}

func (p *verifiableProgram) busy() bool { return true }

func (p *verifiableProgram) finish(ctx context.Context) (string, error) {
	if _, err := p.producer.Stop(); err != nil {
		return "", err
	}
	waitErr := p.awaitOutput(ctx, "the consumers", recoveryTimeout, func() bool {
		_, err := checkDelivery(p.events)
		return err == nil
	})
	for _, member := range p.members {
		if _, err := member.Stop(); err != nil {
			return "", err
		}
	}
	p.readOutput()
	summary, err := checkDelivery(p.events)
	if p.protocol != shareProtocol {
		err = errors.Join(err, checkPositions(p.events))
	}
	if err != nil {
		p.violations.Failf("%v", err)
	}
	return summary, waitErr
}

// checkDelivery requires that each acknowledged record was delivered with its offset, and that no value was stored
// twice.
func checkDelivery(events []verifiableEvent) (summary string, _ error) {
	var acknowledged []verifiableRecord
	delivered, deliveries := map[string]verifiableRecord{}, 0
	for _, e := range events {
		switch e.Name {
		case acknowledgedEvent:
			acknowledged = append(acknowledged, e.verifiableRecord)
		case deliveredEvent:
			if earlier, ok := delivered[e.Value]; ok && earlier != e.verifiableRecord {
				return "", fmt.Errorf("a value was stored twice: %+v and %+v", earlier, e.verifiableRecord)
			}
			delivered[e.Value] = e.verifiableRecord
			deliveries++
		}
	}
	summary = fmt.Sprintf("%d records acknowledged, %d delivered again", len(acknowledged), deliveries-len(delivered))
	missing := slices.DeleteFunc(acknowledged, func(r verifiableRecord) bool { return delivered[r.Value] == r })
	if len(missing) > 0 {
		return "", fmt.Errorf("%d acknowledged records were not delivered, such as %+v", len(missing), missing[0])
	}
	return summary, nil
}

// checkPositions requires that a member reads only the partitions that it is assigned, without a gap or a step back,
// and never below an offset that the group has committed.
func checkPositions(events []verifiableEvent) error {
	type assignment struct {
		member    string
		partition int32
	}
	const unknown = -1
	positions, committed := map[assignment]int64{}, map[int32]int64{}
	byTime := func(a, b verifiableEvent) int { return cmp.Compare(a.Timestamp, b.Timestamp) }
	for _, e := range slices.SortedStableFunc(slices.Values(events), byTime) {
		for _, p := range e.Offsets {
			if e.Success {
				committed[p.Partition] = p.Offset
			}
		}
		for _, p := range e.Partitions {
			a := assignment{e.process, p.Partition}
			switch e.Name {
			case "partitions_assigned":
				positions[a] = unknown
			case "partitions_revoked":
				delete(positions, a)
			case "records_consumed":
				read := fmt.Sprintf("%s read offset %d of partition %d", e.process, p.MinOffset, p.Partition)
				switch position, assigned := positions[a]; {
				case !assigned:
					return fmt.Errorf("%s, which it was not assigned", read)
				case position != unknown && position != p.MinOffset:
					return fmt.Errorf("%s instead of offset %d", read, position)
				case p.MinOffset < committed[p.Partition]:
					return fmt.Errorf("%s after the group had committed %d", read, committed[p.Partition])
				}
				positions[a] = p.MaxOffset + 1
			}
		}
	}
	return nil
}
