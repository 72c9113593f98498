package cluster

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
)

// library is a Kafka client library.
type library string

const (
	java       library = "Java"
	librdkafka library = "librdkafka"
)

// agentStopTimeout exceeds the time in which a producer's agent waits for its last acknowledgements.
const agentStopTimeout = agent.DrainTimeout + 10*time.Second

func (a *applications) startKafkaClients(ctx context.Context) (err error) {
	for _, lib := range []library{java, librdkafka} {
		err = errors.Join(err, a.startProducer(ctx, a.events, lib, "producer", false),
			a.startProducer(ctx, a.events, lib, "transactional producer", true))
		for _, protocol := range []string{"classic", "consumer"} {
			err = errors.Join(err, a.startMember(ctx, lib, protocol, ""))
		}
	}
	// Which replica a consumer ends up with depends on its zone and on the order of the restarts.
	err = errors.Join(err, a.startMember(ctx, java, "classic", "zone-1"), a.startMember(ctx, java, "consumer", "zone-2"),
		a.startMember(ctx, librdkafka, "classic", "zone-1"), a.startMember(ctx, librdkafka, "consumer", "zone-2"),
		a.startMember(ctx, librdkafka, "classic", "zone-3"))
	deliver := a.addReader(a.jobs, appReader{name: "Java share consumers", role: workerRole})
	for i := range 2 {
		name := fmt.Sprint("Java share consumer ", i)
		request := agent.Request{
			Op: agent.OpMember, Topic: a.jobs.name, Group: &agent.Group{Share: true},
			Config: map[string]string{"group.id": shareGroup},
		}
		// The partitions move between the members, so each member needs progress only in any of them.
		a.expect(observerRole, name, 0, 1)
		err = errors.Join(err, a.startAgent(ctx, java, name, request, &a.consumers,
			onRecord(func(partition int32, offset int64, value []byte) {
				deliver(partition, offset, value)
				a.pauses.advance(flow{observerRole, name, 0}, time.Now())
			})))
	}
	return errors.Join(err, a.startProducer(ctx, a.jobs, librdkafka, "job producer", false))
}

func onRecord(deliver func(partition int32, offset int64, value []byte)) func(agent.Event) {
	return func(e agent.Event) {
		if r := e.Record; r != nil {
			deliver(r.Partition, r.Offset, r.Value)
		}
	}
}

func (a *applications) startProducer(ctx context.Context, t *appTopic, lib library, kind string, transactional bool) error {
	name := fmt.Sprintf("%s %s of %s", lib, kind, t.name)
	config := map[string]string{"enable.idempotence": "true"}
	if transactional {
		config["transactional.id"] = "app-" + string(lib)
	}
	load := &agent.Load{
		Name: name, Rate: int(t.partitions) * int(time.Second/recordInterval), Size: recordBytes, MaxInFlight: 10_000,
		First: make([]int64, t.partitions), Burst: true, Transactional: transactional,
	}
	a.expect(producerRole, name, 0, t.partitions)
	request := agent.Request{Op: agent.OpLoad, Topic: t.name, Config: config, Load: load}
	return a.startAgent(ctx, lib, name, request, &a.producers, func(e agent.Event) {
		if e.Failed != "" {
			a.clientFailed(name, errors.New(e.Failed))
		}
		for _, ack := range e.Acks {
			t.ack(name, ack)
			a.pauses.advance(flow{producerRole, name, ack.Partition}, time.Now())
		}
	})
}

// startMember starts the only member of a consumer group. rack may be empty.
func (a *applications) startMember(ctx context.Context, lib library, protocol, rack string) error {
	group := fmt.Sprintf("app-%s-%s", lib, protocol)
	config := map[string]string{"group.protocol": protocol, "auto.offset.reset": "earliest"}
	if rack != "" {
		group, config["client.rack"] = group+"-in-"+rack, rack
	}
	config["group.id"] = group
	deliver := a.addReader(a.events, appReader{name: group, role: consumerRole, slowToDiscover: protocol == "classic"})
	request := agent.Request{Op: agent.OpMember, Topic: a.events.name, Config: config, Group: &agent.Group{}}
	return a.startAgent(ctx, lib, group, request, &a.consumers, onRecord(deliver))
}

// startAgent runs request with the library's default settings, and adds the function that stops it to stops.
func (a *applications) startAgent(
	ctx context.Context, lib library, name string, request agent.Request, stops *[]func(), emit func(agent.Event),
) error {
	secret, err := readSecret(a.secretFile())
	if err != nil {
		return err
	}
	open, security := driver.Rdkafka2, map[string]string{
		"ssl.ca.location": a.d.production.caFile, "sasl.username": appUser, "sasl.password": secret,
	}
	if lib == java {
		open, security = driver.Java, map[string]string{
			"ssl.truststore.type": "PEM", "ssl.truststore.location": a.d.production.caFile,
			"sasl.jaas.config": fmt.Sprintf(
				"org.apache.kafka.common.security.scram.ScramLoginModule required username=%q password=%q;", appUser, secret,
			),
		}
	}
	security["security.protocol"], security["sasl.mechanism"] = "SASL_SSL", "SCRAM-SHA-512"
	maps.Copy(request.Config, security)
	request.Bootstrap, request.LibraryDefaults = strings.Join(a.d.addresses("", kafkaPort), ","), true
	c, err := open(ctx)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	stop, err := c.Stream(ctx, request, emit)
	if err != nil {
		cancel()
		return errors.Join(err, c.Close())
	}
	*stops = append(*stops, func() {
		defer cancel()
		defer time.AfterFunc(agentStopTimeout, cancel).Stop()
		if _, err := stop(); err != nil {
			a.clientFailed(name, fmt.Errorf("%w\n%s", err, c.Log()))
		}
		_ = c.Close() // stop has reported any failure
	})
	return nil
}

// connect returns a Go client with default settings, which is closed when ctx ends.
func (a *applications) connect(ctx context.Context) (*client.Client, error) {
	token, err := a.d.renewingToken(appUser, a.secretFile(), "")
	if err != nil {
		return nil, err
	}
	c, err := client.Connect(ctx, client.Config{Addrs: a.d.addresses("", nativePort), Token: token, CAFile: a.d.production.caFile})
	if err == nil {
		context.AfterFunc(ctx, func() { _ = c.Close() })
	}
	return c, err
}

// goRun calls run in the background until the function that is added to stops cancels its context.
func (a *applications) goRun(ctx context.Context, name string, stops *[]func(), run func(context.Context) error) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := run(ctx); ctx.Err() == nil {
			a.clientFailed(name, fmt.Errorf("stopped: %w", err))
		}
	})
	*stops = append(*stops, func() {
		cancel()
		wg.Wait()
	})
}

func (a *applications) startGoClients(ctx context.Context) error {
	c, err := a.connect(ctx)
	if err != nil {
		return err
	}
	return errors.Join(a.startPublisher(ctx, c), a.startSubscriber(ctx, c), a.startLockHolder(ctx, c), a.startWorker(ctx, c))
}

func (a *applications) startPublisher(ctx context.Context, c *client.Client) error {
	name, partitions := "Go publisher", a.events.partitions
	p, err := c.NewPublisher(client.Stream{Name: a.events.name}, client.PublisherOptions{})
	if err != nil {
		return err
	}
	a.expect(producerRole, name, 0, partitions)
	var publishing loops
	var next int64
	publishing.repeat(ctx, recordInterval, func(context.Context) {
		sequence := next
		next++
		for shard := range partitions {
			done := func(ack client.Ack, err error) {
				if err != nil {
					a.clientFailed(name, err)
					return
				}
				a.events.ack(name, agent.Ack{Partition: shard, Sequence: sequence, Offset: ack.Offset})
				a.pauses.advance(flow{producerRole, name, shard}, time.Now())
			}
			record := client.Record{Shard: new(uint32(shard)), Value: agent.LoadValue(name, shard, sequence, recordBytes)}
			if err := p.PublishAsync(ctx, record, done); err != nil {
				done(client.Ack{}, err)
			}
		}
	})
	a.producers = append(a.producers, func() {
		publishing.stop()
		if err := p.Close(ctx); err != nil {
			a.clientFailed(name, err)
		}
	})
	return nil
}

func (a *applications) startSubscriber(ctx context.Context, c *client.Client) error {
	const name = "Go subscriber"
	sub, err := c.Subscribe(ctx, client.Stream{Name: a.events.name}, client.SubscribeOptions{Start: client.Earliest()})
	if err != nil {
		return err
	}
	deliver := a.addReader(a.events, appReader{name: name, role: subscriberRole})
	a.goRun(ctx, name, &a.consumers, func(ctx context.Context) error {
		for {
			e, err := sub.Next(ctx)
			if err != nil {
				return errors.Join(err, sub.Close())
			}
			deliver(int32(e.Shard), e.Offset, e.Value)
		}
	})
	return nil
}

func (a *applications) startLockHolder(ctx context.Context, c *client.Client) error {
	lock, err := c.Cache(appLockCache).TryLock(ctx, "leader", client.LockOptions{})
	if err != nil {
		return err
	}
	a.goRun(ctx, "Go lock holder", &a.consumers, func(ctx context.Context) error {
		select {
		case <-lock.Context().Done():
			return context.Cause(lock.Context())
		case <-ctx.Done():
			return lock.Unlock(context.WithoutCancel(ctx))
		}
	})
	return nil
}

func (a *applications) startWorker(ctx context.Context, c *client.Client) error {
	const name = "Go worker"
	deliver := a.addReader(a.jobs, appReader{name: name, role: workerRole})
	a.goRun(ctx, name, &a.consumers, func(ctx context.Context) error {
		return c.Queue(client.Stream{Name: a.jobs.name}, workerGroup).Work(ctx, client.WorkOptions{},
			func(_ context.Context, j client.Job) error {
				deliver(int32(j.Shard), j.Offset, j.Value)
				return nil
			})
	})
	return nil
}

// startLongJob starts a job that runs until the clients stop. Its worker must keep the claim.
func (a *applications) startLongJob(ctx context.Context) error {
	const name = "Go worker with a long job"
	c, err := a.connect(ctx)
	if err != nil {
		return err
	}
	stream := client.Stream{Name: longJobTopic}
	p, err := c.NewPublisher(stream, client.PublisherOptions{})
	if err != nil {
		return err
	}
	var started atomic.Bool
	a.goRun(ctx, name, &a.consumers, func(running context.Context) error {
		return c.Queue(stream, workerGroup).Work(running, client.WorkOptions{}, func(job context.Context, _ client.Job) error {
			started.Store(true)
			select {
			case <-job.Done():
				a.clientFailed(name, context.Cause(job))
			case <-running.Done():
			}
			return nil
		})
	})
	_, err = p.Publish(ctx, client.Record{Value: []byte("long")})
	return errors.Join(err, p.Close(ctx), await(ctx, "the long job", func(context.Context) error {
		if !started.Load() {
			return errors.New("it has not started")
		}
		return nil
	}))
}
