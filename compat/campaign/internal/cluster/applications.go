package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/clients/agent"
)

const (
	// stallLimit is the longest time that a client may make no progress in a partition.
	stallLimit      = 30 * time.Second
	addedPartitions = 3

	appUser        = "app"
	shareGroup     = "app-share"
	workerGroup    = "app-workers"
	longJobTopic   = "long-jobs"
	appLockCache   = "locks"
	appPermissions = "--producer * --consumer * --group app-* --transactional-id app-* --grant cache.read,cache.write:" + appLockCache
)

// appTopic is a topic of the applications.
type appTopic struct {
	*deliveryChecker
	name       string
	partitions int32
	readers    []appReader
}

// appReader is a consumer group, a queue or a subscriber.
type appReader struct {
	name string
	role role
	// slowToDiscover is set if it finds added partitions only when its metadata expires, after five minutes. Classic
	// groups do so against Apache Kafka too. Once they read such a partition, they must receive all of it.
	slowToDiscover bool
}

// applications is a workload of clients with default settings. Lost and twice-written records fail it, and so do
// client errors, stalls, dead letters, a lost lock or claim, and a shard that is reported as offline.
type applications struct {
	campaign.Violations
	d            *deployment
	events, jobs *appTopic
	pauses       pauseTracker
	watchers     loops

	producers, consumers []func()
}

func (a *applications) topics() []*appTopic { return []*appTopic{a.events, a.jobs} }

func (a *applications) secretFile() string { return filepath.Join(a.d.dir, "app.secret") }

func (a *applications) start(ctx context.Context, d *deployment) error {
	a.d = d
	a.events = &appTopic{deliveryChecker: newDeliveryChecker(), name: "events", partitions: 12}
	a.jobs = &appTopic{deliveryChecker: newDeliveryChecker(), name: "jobs", partitions: 3}
	err := errors.Join(d.felixctl(ctx, "topic create %s", longJobTopic), d.felixctl(ctx, "cache create %s", appLockCache),
		d.felixctl(ctx, "user create %s %s --secret-out %s", appUser, appPermissions, a.secretFile()))
	for _, t := range a.topics() {
		err = errors.Join(err, d.felixctl(ctx, "topic create %s --partitions %d", t.name, t.partitions))
	}
	if err != nil {
		return err
	}
	if err := a.startClients(ctx); err != nil {
		return err
	}
	a.watch(ctx)
	return a.startLongJob(ctx)
}

func (a *applications) startClients(ctx context.Context) error {
	if err := errors.Join(a.startKafkaClients(ctx), a.startGoClients(ctx)); err != nil {
		return err
	}
	// The JVMs start slowly, and together.
	return await(ctx, "the clients to start", func(context.Context) error {
		for name, events := range a.pauses.progress() {
			if events == 0 {
				return fmt.Errorf("no progress: %s", name)
			}
		}
		return nil
	})
}

// stopClients stops the producers, and then the other clients.
func (a *applications) stopClients() {
	a.watchers.stop()
	stopAll(&a.producers)
	stopAll(&a.consumers)
}

func stopAll(stops *[]func()) {
	var wg sync.WaitGroup
	for _, stop := range *stops {
		wg.Go(stop)
	}
	wg.Wait()
	*stops = nil
}

// addReader registers r, and returns the function to call for each record that it receives.
func (a *applications) addReader(t *appTopic, r appReader) func(partition int32, offset int64, value []byte) {
	t.readers = append(t.readers, r)
	t.addReader(r.name)
	a.expect(r.role, r.name, 0, t.partitions)
	return func(partition int32, offset int64, value []byte) {
		// A consumer commits every five seconds, so an older record means that its offsets were lost. A job returns
		// when its lock expires.
		if age := t.deliver(r.name, partition, offset, value); age > stallLimit && r.role != workerRole {
			a.clientFailed(r.name, fmt.Errorf("went back %v in partition %d", age.Round(time.Second), partition))
		}
		a.pauses.advance(flow{r.role, r.name, partition}, time.Now())
	}
}

// expect requires a client to make progress in the partitions from first up to end.
func (a *applications) expect(r role, name string, first, end int32) {
	for p := first; p < end; p++ {
		a.pauses.expect(flow{r, name, p}, time.Now())
	}
}

// useAddedPartitions writes to t's new partitions before its readers know them, and starts a producer that continues.
func (a *applications) useAddedPartitions(ctx context.Context, t *appTopic) error {
	first := t.partitions
	t.partitions += addedPartitions
	for _, r := range t.readers {
		if !r.slowToDiscover {
			a.expect(r.role, r.name, first, t.partitions)
		}
	}
	// An agent needs up to a second for its first record.
	cl, err := a.d.dialKafka(kgo.DefaultProduceTopic(t.name), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if err != nil {
		return err
	}
	defer cl.Close()
	for p := first; p < t.partitions; p++ {
		const name = "first writer"
		r := &kgo.Record{Partition: p, Value: agent.LoadValue(name, p, 0, recordBytes)}
		if err := cl.ProduceSync(ctx, r).FirstErr(); err != nil {
			return err
		}
		t.ack(name, agent.Ack{Partition: p, Offset: r.Offset})
	}
	return a.startProducer(ctx, t, librdkafka, "late producer", false)
}

func (a *applications) clientFailed(name string, err error) { a.Failf("%s: %v", name, err) }

// watch starts the checks for stalls and offline shards.
func (a *applications) watch(ctx context.Context) {
	a.watchers.repeat(ctx, time.Second, func(context.Context) {
		for _, f := range a.pauses.stalled(time.Now(), stallLimit) {
			a.Failf("%v: no progress for %v", f, stallLimit)
		}
	})
	a.expect(observerRole, "the status", 0, 1)
	// The first two nodes are never removed, and one of them always runs.
	observers, polls := a.d.all[:2], 0
	a.watchers.repeat(ctx, 100*time.Millisecond, func(ctx context.Context) {
		var page apitypes.ReplicationPage
		polls++
		if a.d.getJSON(ctx, observers[polls%2], "/v1/placement/replication?under_replicated=true", &page) == nil {
			a.pauses.advance(flow{observerRole, "the status", 0}, time.Now())
		}
		if i := slices.IndexFunc(page.Items, func(s apitypes.Replication) bool { return s.Offline != "" }); i >= 0 {
			a.Failf("%s: the status shows an offline shard: %+v", time.Now().UTC().Format(timeFormat), page.Items[i])
		}
	})
}

func (a *applications) countDeadLetters(ctx context.Context) (n int, _ error) {
	for _, group := range []string{shareGroup, workerGroup} {
		for shard := range uint32(a.jobs.partitions) {
			letters, err := a.d.clients[0].Queue(client.Stream{Name: a.jobs.name}, group).DeadLetters(ctx, shard)
			if err != nil {
				return 0, fmt.Errorf("dead letters of %s: %w", group, err)
			}
			n += len(letters)
		}
	}
	return n, nil
}

// takeRepeats returns how many records each reader has received again since the previous call.
func (a *applications) takeRepeats() map[string]int {
	repeats := a.events.takeRepeats()
	maps.Copy(repeats, a.jobs.takeRepeats())
	return repeats
}

// undiscovered reports whether a reader of t that is slow to discover added partitions has not found one yet.
func (a *applications) undiscovered(t *appTopic, name string, partition int32) bool {
	return slices.ContainsFunc(t.readers, func(r appReader) bool {
		return r.name == name && r.slowToDiscover && !a.pauses.tracks(flow{r.role, name, partition})
	})
}

func (a *applications) progress() map[string]int64 { return a.pauses.progress() }

func (a *applications) check() []string {
	return slices.Concat(a.Failures(), a.events.Failures(), a.jobs.Failures())
}

func (a *applications) finish(ctx context.Context) (string, error) {
	a.watchers.stop()
	stopAll(&a.producers)
	defer stopAll(&a.consumers)
	var finalReaders loops
	defer finalReaders.stop()
	for _, t := range a.topics() {
		// This reader proves that the records which the others have read are still stored.
		t.addReader(finalReader)
		observe := func(reader string, p int32, offset int64, value []byte) { t.deliver(reader, p, offset, value) }
		if err := (streamReader{a.d, t.name, &finalReaders, observe, a.Failf}).readKafka(ctx, finalReader); err != nil {
			return "", err
		}
		exempt := func(reader string, partition int32) bool { return a.undiscovered(t, reader, partition) }
		err := await(ctx, "the readers of "+t.name, func(context.Context) error { return t.checkComplete(exempt) })
		if err != nil {
			return "", err
		}
	}
	deadLetters, err := a.countDeadLetters(ctx)
	if deadLetters > 0 {
		a.Failf("%d jobs became dead letters", deadLetters)
	}
	return fmt.Sprintf("%d records, %d jobs", a.events.ackCount(), a.jobs.ackCount()), err
}
