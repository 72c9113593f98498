package soak

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
	"github.com/felixlog/felix/compat/harness"
)

const (
	// tripRecords is the number of records per round trip, and tripPause the delay between round trips.
	tripRecords = 5
	tripPause   = 3 * time.Second
	// operationTimeout limits each client operation.
	operationTimeout = 30 * time.Second
	// maxReadAttempts limits the attempts to read back the records of a round trip.
	maxReadAttempts = 3
	// leaveTimeout is how long a member may take to leave its group.
	leaveTimeout = 60 * time.Second
	// openTopics is the number of short-lived topics that exist at a time.
	openTopics = 5
)

// clientSpec describes how the workload uses one client library.
type clientSpec struct {
	name       string
	open       func(context.Context) (*driver.Client, error)
	continuous bool // produces continuously instead of making round trips
	member     bool // joins consumer groups
	crashes    bool // is sometimes killed; set for clients that start quickly
}

var clientSpecs = []clientSpec{
	{name: "kcat", open: driver.Kcat},
	{name: "franz-go", open: driver.Franz, continuous: true, member: true},
	{name: "librdkafka 1", open: driver.Rdkafka1, continuous: true, member: true, crashes: true},
	{name: "librdkafka 2", open: driver.Rdkafka2, continuous: true, member: true, crashes: true},
	{name: "java", open: driver.Java, continuous: true, member: true},
	{name: "confluent-kafka", open: driver.ConfluentPython, member: true, crashes: true},
	{name: "kafka-python", open: driver.KafkaPython, member: true, crashes: true},
	{name: "aiokafka", open: driver.Aiokafka, member: true, crashes: true},
	// kafkajs can consume only in a group, so each round trip leaves an empty group for the server to expire.
	{name: "kafkajs", open: driver.Kafkajs, member: true, crashes: true},
	{name: "sarama", open: driver.Sarama, member: true, crashes: true},
	// kafka-go has no idempotent producer. Any duplicates precede the offset that it reports.
	{name: "kafka-go", open: driver.KafkaGo, member: true, crashes: true},
}

// sharedGroup is the consumer group that mixes members of different client libraries.
const sharedGroup = "campaign.soak-all"

// memberGroup picks sharedGroup or the client's private group at random. A client with an old subscription format
// always gets its private group, because it cannot interoperate with most others.
func memberGroup(name string, features driver.Features, random *rand.Rand) string {
	if random.IntN(2) == 0 && !features.OldSubscriptions {
		return sharedGroup
	}
	return "campaign.soak-" + campaign.ShortName(name)
}

// counters holds the workload counts reported in the ledger.
type counters struct {
	trips, tripsInOutage      atomic.Int64
	readRetries               atomic.Int64 // reads repeated because they returned too few records
	sessions, crashes         atomic.Int64 // of group members
	sessionsInOutage          atomic.Int64 // sessions that failed during an outage
	topics, deleted, inOutage atomic.Int64 // topics created, deleted, and operations failed during an outage
}

// roundTripLoop repeatedly produces records to the client's own partition and reads them back, until stop is done.
func (s *runner) roundTripLoop(ctx, stop context.Context, c clientSpec, partition int32) error {
	client, err := c.open(ctx)
	if err != nil {
		return err
	}
	s.repeatTrips(ctx, stop, c.name, tripPause, func(n int) error { return s.roundTrip(ctx, client, c, partition, n) })
	return errors.Join(client.Close(), context.Cause(ctx))
}

// repeatTrips calls trip and counts its results until stop is done. Failures during an outage are not violations.
func (s *runner) repeatTrips(ctx, stop context.Context, name string, pause time.Duration, trip func(n int) error) {
	for n := 0; stop.Err() == nil; n++ {
		began := time.Now()
		err := trip(n)
		switch {
		case err == nil:
			s.countTrip(name)
		case ctx.Err() != nil:
			return
		case s.inOutage(began):
			s.counts.tripsInOutage.Add(1)
		default:
			s.check.Failf("%s: round trip %d: %v", name, n, err)
		}
		_ = harness.Sleep(stop, pause) // the loop condition checks stop
	}
}

func (s *runner) roundTrip(ctx context.Context, client *driver.Client, c clientSpec, partition int32, n int) error {
	req := agent.Request{
		Bootstrap: s.addr, Topic: roundTripTopic, Partition: partition, Assign: []int32{partition},
		TimeoutMS: operationTimeout.Milliseconds(),
	}
	call := func(op string, change func(*agent.Request)) (agent.Response, error) {
		r := req
		r.Op = op
		if change != nil {
			change(&r)
		}
		return client.Call(ctx, r)
	}
	from := int64(-1)
	if client.Features.NoOffsets {
		res, err := call(agent.OpWatermarks, nil)
		if err != nil {
			return err
		}
		if len(res.Offsets) != 2 {
			return fmt.Errorf("watermarks: %v", res.Offsets)
		}
		from = res.Offsets[1]
	}
	var records []agent.Record
	for i := range tripRecords {
		records = append(records,
			agent.Record{
				Partition: partition,
				Value:     agent.LoadValue(c.name, partition, int64(n*tripRecords+i), recordBytes),
			})
	}
	res, err := call(agent.OpProduce, func(r *agent.Request) { r.Records = records })
	if err != nil {
		return err
	}
	if from < 0 {
		if len(res.Offsets) != tripRecords {
			return fmt.Errorf("produce: %d offsets for %d records", len(res.Offsets), tripRecords)
		}
		from = res.Offsets[0]
	}
	got, err := s.readBack(func() (agent.Response,
		error,
	) {
		return call(agent.OpConsume, func(r *agent.Request) { r.From = from })
	})
	if err != nil {
		return err
	}
	if len(got) != tripRecords {
		return fmt.Errorf("%d records from offset %d, wrote %d", len(got), from, tripRecords)
	}
	for i, r := range got {
		if r.Offset != from+int64(i) || string(r.Value) != string(records[i].Value) {
			return fmt.Errorf("offset %d holds %.40q, wrote %.40q at %d", r.Offset, r.Value, records[i].Value,
				from+int64(i))
		}
	}
	return nil
}

// readBack retries consume until it returns all records of a round trip. Some clients treat a poll timeout as the end
// of the log, and so return early on a busy machine.
func (s *runner) readBack(consume func() (agent.Response, error)) ([]agent.Record, error) {
	for attempts := 1; ; attempts++ {
		res, err := consume()
		if err != nil || len(res.Records) >= tripRecords || attempts == maxReadAttempts {
			return res.Records, err
		}
		s.counts.readRetries.Add(1)
	}
}

// memberLoop makes a client repeatedly join a group and then leave or crash, until stop is done.
func (s *runner) memberLoop(ctx, stop context.Context, c clientSpec, random *rand.Rand) error {
	client, err := c.open(ctx)
	if err != nil {
		return err
	}
	features := client.Features
	for stop.Err() == nil {
		group := memberGroup(c.name, features, random)
		began := time.Now()
		stay := 8*time.Second + time.Duration(random.Int64N(int64(17*time.Second)))
		crash := c.crashes && random.IntN(6) == 0
		records, err := s.session(ctx, stop, client, group, stay, crash)
		s.counts.sessions.Add(1)
		switch {
		case ctx.Err() != nil:
			return errors.Join(client.Close(), context.Cause(ctx))
		case crash:
			s.counts.crashes.Add(1)
		case err != nil && s.inOutage(began):
			s.counts.sessionsInOutage.Add(1)
		case err != nil:
			s.check.Failf("%s: a member of %s for %v: %v", c.name, group, time.Since(began).Round(time.Second), err)
		case records > 0:
			s.countSession(c.name)
		}
		if crash || err != nil {
			// Replace a client that was killed or failed.
			_ = client.Close() // the failure was handled above
			if client, err = s.reopenClient(ctx, c); err != nil {
				return err
			}
		}
		_ = harness.Sleep(stop, time.Second+time.Duration(random.Int64N(int64(2*time.Second))))
	}
	return client.Close()
}

func (s *runner) reopenClient(ctx context.Context, c clientSpec) (*driver.Client, error) {
	if !c.crashes {
		return c.open(ctx)
	}
	return driver.StartProcess(ctx, c.name)
}

// session joins a group for the duration stay and returns the number of records received.
func (s *runner) session(
	ctx, stop context.Context, client *driver.Client, group string, stay time.Duration, crash bool,
) (int64, error) {
	var records atomic.Int64
	callCtx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	end, err := client.Stream(callCtx, agent.Request{
		Op: agent.OpMember, Bootstrap: s.addr, Topic: loadTopic,
		Group: &agent.Group{ID: group, Assignor: agent.Range, Commit: true, SessionMS: 6000},
	}, func(e agent.Event) {
		if e.Record != nil {
			records.Add(1)
		}
	})
	if err != nil {
		return 0, err
	}
	_ = harness.Sleep(stop, stay) // returns early when the run stops
	limit := time.AfterFunc(leaveTimeout, func() { cancel(fmt.Errorf("member did not leave within %v", leaveTimeout)) })
	defer limit.Stop()
	if crash {
		err := client.Kill()
		_, _ = end() // fails because the client was killed
		return records.Load(), err
	}
	_, err = end()
	return records.Load(), err
}

// topicLoop creates, uses and deletes topics and their consumer groups until stop is done.
func (s *runner) topicLoop(ctx, stop context.Context, random *rand.Rand) error {
	cl, err := campaign.Dial(s.addr, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	defer cl.Close()
	adm := kadm.NewClient(cl)
	var open []string
	for n := 1; stop.Err() == nil || len(open) > 0; n++ {
		began := time.Now()
		var err error
		if stop.Err() == nil {
			name := fmt.Sprintf("campaign.soak-topic-%d", n)
			if err = s.useTopic(ctx, adm, cl, name, 1+random.Int32N(6)); err == nil {
				s.counts.topics.Add(1)
			}
			open = append(open, name)
		}
		if len(open) > openTopics || stop.Err() != nil {
			if deleteErr := s.dropTopic(ctx, adm, open[0]); deleteErr != nil {
				err = errors.Join(err, deleteErr)
			} else {
				s.counts.deleted.Add(1)
			}
			// A failed deletion is not retried, since it may have taken effect.
			open = open[1:]
		}
		switch {
		case err == nil:
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case s.inOutage(began):
			s.counts.inOutage.Add(1)
		default:
			s.check.Failf("short-lived topic %d: %v", n, err)
		}
		_ = harness.Sleep(stop, 2*time.Second+time.Duration(random.Int64N(int64(2*time.Second))))
	}
	return nil
}

// useTopic creates a topic, writes a record to each partition and commits for a group.
func (s *runner) useTopic(ctx context.Context, adm *kadm.Client, cl *kgo.Client, name string, partitions int32) error {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	res, err := adm.CreateTopic(ctx, partitions, 1, nil, name)
	if err = errors.Join(err, res.Err); err != nil {
		return fmt.Errorf("create %s: %w", name, err)
	}
	var records []*kgo.Record
	var offsets kadm.Offsets
	for p := range partitions {
		records = append(records,
			&kgo.Record{Topic: name, Partition: p, Value: agent.LoadValue("topic", p, 0, recordBytes)})
		offsets.AddOffset(name, p, 1, -1)
	}
	if err := cl.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return fmt.Errorf("produce to %s: %w", name, err)
	}
	if err := adm.CommitAllOffsets(ctx, "group-of-"+name, offsets); err != nil {
		return fmt.Errorf("commit for %s: %w", name, err)
	}
	return nil
}

// dropTopic deletes a topic and the group that committed for it.
func (s *runner) dropTopic(ctx context.Context, adm *kadm.Client, name string) error {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	deleted, err := adm.DeleteTopic(ctx, name)
	if err = errors.Join(err, deleted.Err); err != nil {
		return fmt.Errorf("delete %s: %w", name, err)
	}
	// Deleting the topic removes the group's only offsets, so the group may no longer exist.
	if _, err := adm.DeleteGroup(ctx, "group-of-"+name); err != nil && !errors.Is(err, kerr.GroupIDNotFound) {
		return fmt.Errorf("delete the group of %s: %w", name, err)
	}
	return nil
}
