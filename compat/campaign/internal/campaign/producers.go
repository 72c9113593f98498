package campaign

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/clients/driver"
)

// Producers runs one idempotent producer in each of several client libraries. It can be stopped and started again.
type Producers struct {
	clients []*driver.Client
	running []*producer
}

// producer is a running producer in one client library.
type producer struct {
	name string
	stop func() (agent.Response, error)

	mu       sync.Mutex
	acks     int64
	failures []string
}

// OpenDefaultProducers launches franz-go, librdkafka 2 and the Java client.
func OpenDefaultProducers(ctx context.Context) (*Producers, error) {
	return OpenProducers(ctx, driver.Franz, driver.Rdkafka2, driver.Java)
}

// OpenProducers launches the given clients. They do not produce until Start is called.
func OpenProducers(ctx context.Context, openers ...func(context.Context) (*driver.Client, error)) (*Producers, error) {
	f := &Producers{}
	for _, open := range openers {
		c, err := open(ctx)
		if err != nil {
			return nil, errors.Join(err, f.close())
		}
		f.clients = append(f.clients, c)
	}
	return f, nil
}

// Len returns the number of producers.
func (f *Producers) Len() int { return len(f.clients) }

func (f *Producers) close() error {
	var err error
	for _, c := range f.clients {
		err = errors.Join(err, c.Close())
	}
	return err
}

// Start makes every client produce to topic and report acknowledgements to c. generation keeps the producer names
// unique across calls.
func (f *Producers) Start(
	ctx context.Context, addr, topic string, partitions int32, generation, rate, size int, c *Checker,
) error {
	for _, client := range f.clients {
		l := &producer{name: fmt.Sprintf("%s#%d", ShortName(client.Name), generation)}
		stop, err := client.Stream(ctx, agent.Request{
			Op: agent.OpLoad, Bootstrap: addr, Topic: topic,
			Load: &agent.Load{Name: l.name, Rate: rate, Size: size, MaxInFlight: 2000, First: make([]int64, partitions)},
		}, func(e agent.Event) { l.handleEvent(e, c) })
		if err != nil {
			return err
		}
		l.stop = stop
		f.running = append(f.running, l)
	}
	return nil
}

// ShortName returns the one-word form of a client's name that is used in record values.
func ShortName(name string) string {
	switch name {
	case "franz-go":
		return "franz"
	case "librdkafka 2":
		return "rdkafka"
	case "librdkafka 1":
		return "rdkafka1"
	default:
		return name
	}
}

func (l *producer) handleEvent(e agent.Event, c *Checker) {
	for _, a := range e.Acks {
		c.Ack(l.name, a)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.acks += int64(len(e.Acks))
	if e.Failed != "" {
		l.failures = append(l.failures, e.Failed)
		c.Failf("%s gave up: %s (code %d)", l.name, e.Failed, e.Code)
	}
}

// count returns the number of acknowledgements received.
func (l *producer) count() int64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.acks
}

// AckCounts returns the number of acknowledgements that each producer has received.
func (f *Producers) AckCounts() []int64 {
	var out []int64
	for _, l := range f.running {
		out = append(out, l.count())
	}
	return out
}

// AwaitProgress waits until each producer's acknowledgement count exceeds its entry in before.
func (f *Producers) AwaitProgress(ctx context.Context, before []int64, limit time.Duration) error {
	deadline := time.NewTimer(limit)
	defer deadline.Stop()
	tick := time.NewTicker(5 * time.Millisecond)
	defer tick.Stop()
	for {
		var waiting []string
		for i, l := range f.running {
			if l.count() <= before[i] {
				waiting = append(waiting, l.name)
			}
		}
		if len(waiting) == 0 {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-deadline.C:
			return fmt.Errorf("no acknowledgement within %v for %v", limit, waiting)
		}
	}
}

// Stop stops and flushes the producers. It returns the number of records sent, by producer and partition.
func (f *Producers) Stop() (map[string][]int64, error) {
	sent := map[string][]int64{}
	var err error
	for i, l := range f.running {
		res, stopErr := l.stop()
		if stopErr != nil {
			err = errors.Join(err, fmt.Errorf("%s: %w\n%s", l.name, stopErr, f.clients[i].Log()))
			continue
		}
		sent[l.name] = res.Next
	}
	f.running = nil
	return sent, err
}

// CloseIfIdle closes the clients unless they are still producing. Active clients would block on a failed server, so
// they are left to exit with this process.
func (f *Producers) CloseIfIdle() error {
	if len(f.running) > 0 {
		return nil
	}
	return f.close()
}
