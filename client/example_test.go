package client_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"maps"
	"os"
	"time"

	"github.com/felixlog/felix/client"
)

// These examples need a server, so they have no output for go test to check. TestExamples in client/integration runs
// them in the order of this file.

// Connect to the node that `make run` started, create a topic, publish a record and read it back.
func Example() {
	ctx := context.Background()
	c, admin, err := client.Open(ctx, client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	err = admin.CreateTopic(ctx, "orders", client.TopicOptions{Partitions: 3})
	if err != nil && !errors.Is(err, client.ErrExists) {
		log.Fatal(err)
	}
	orders := client.Stream{Name: "orders"}
	p, err := c.NewPublisher(orders, client.PublisherOptions{})
	if err != nil {
		log.Fatal(err)
	}
	ack, err := p.Publish(ctx, client.Record{Key: []byte("customer-7"), Value: []byte("paid")})
	if err != nil {
		log.Fatal(err)
	}
	page, err := c.Read(ctx, orders, ack.Shard, client.ReadOptions{From: ack.Offset})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("read %s\n", page.Records[0].Value)
}

// Connect with a context that `felixctl context add production` has saved. A missing context is an error.
func ExampleOpen() {
	c, _, err := client.Open(context.Background(), client.OpenOptions{Context: "production"})
	if err != nil {
		fmt.Println(err)
		return
	}
	defer c.Close()
}

// Create a topic, change it, and list all topics.
func ExampleAdmin() {
	ctx := context.Background()
	c, admin, err := client.Open(ctx, client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	err = errors.Join(
		admin.CreateTopic(ctx, "clicks", client.TopicOptions{Partitions: 2}),
		admin.AlterTopicConfigs(ctx, "clicks", map[string]string{"retention.ms": "86400000"}),
		admin.AddPartitions(ctx, "clicks", 4),
		admin.CreateCache(ctx, "settings", client.CacheOptions{}),
	)
	if err != nil {
		log.Fatal(err)
	}
	topics, err := admin.ListTopics(ctx)
	if err != nil {
		log.Fatal(err)
	}
	for _, topic := range topics {
		fmt.Println(topic.Name, "has", topic.Partitions, "partitions")
	}
}

// Records are enqueued immediately and sent in batches. The callback receives each result.
func ExamplePublisher_PublishAsync() {
	ctx := context.Background()
	c, _, err := client.Open(ctx, client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	p, err := c.NewPublisher(client.Stream{Name: "clicks"}, client.PublisherOptions{})
	if err != nil {
		log.Fatal(err)
	}
	for i := range 10_000 {
		r := client.Record{Key: fmt.Append(nil, "user-", i%1000), Value: []byte("click")}
		err := p.PublishAsync(ctx, r, func(_ client.Ack, err error) {
			if err != nil {
				fmt.Println("not stored:", err)
			}
		})
		if err != nil {
			log.Fatal(err)
		}
	}
	if err := p.Close(ctx); err != nil { // waits for all acknowledgements
		log.Fatal(err)
	}
	fmt.Println("published")
}

// AtMostOnce avoids duplicates by never retrying, and leaves failures to the caller.
func ExampleGuarantee() {
	ctx := context.Background()
	c, _, err := client.Open(ctx, client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	p, err := c.NewPublisher(client.Stream{Name: "clicks"}, client.PublisherOptions{Guarantee: client.AtMostOnce})
	if err != nil {
		log.Fatal(err)
	}
	switch _, err := p.Publish(ctx, client.Record{Value: []byte("42")}); {
	case err == nil:
		fmt.Println("stored once")
	case errors.Is(err, client.ErrOutcomeUnknown):
		fmt.Println("may have been stored")
	case client.Retryable(err):
		fmt.Println("not stored; safe to retry")
	default:
		log.Fatal(err)
	}
}

// A subscription survives lost connections, server restarts and a slow handler. Store its position to continue after
// your own program restarts. The example of Subscription.Position also stores it while no events arrive.
func ExampleClient_Subscribe() {
	ctx := context.Background()
	c, _, err := client.Open(ctx, client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	const path = "orders.position" // better: in the same transaction as the events' effects
	saved, err := os.ReadFile(path)
	if err == nil && len(saved) == 0 {
		err = errors.New(path + " is empty: delete it to read the topic from its start")
	}
	if err != nil && !errors.Is(err, os.ErrNotExist) { // only a missing file means a first start
		log.Fatal(err)
	}
	// Replace the file in one step. os.WriteFile would empty it first, and the program could stop in between.
	save := func(p client.Position) error {
		f, err := os.Create(path + ".tmp")
		if err != nil {
			return err
		}
		_, err = f.WriteString(string(p))
		if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
			return err
		}
		return os.Rename(f.Name(), path)
	}

	sub, err := c.Subscribe(ctx, client.Stream{Name: "orders"},
		client.SubscribeOptions{Start: client.Earliest(), Position: client.Position(saved)})
	if err != nil {
		log.Fatal(err)
	}
	defer sub.Close()
	for event, err := range sub.Events(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Printf("%s has %s\n", event.Key, event.Value)
		if err := save(sub.Position()); err != nil {
			log.Fatal(err)
		}
		if string(event.Value) == "paid" {
			break
		}
	}
}

// The position also advances past transaction markers and other offsets without an event. A program that runs for long
// therefore stores it after each event, when it is idle, and at its end.
func ExampleSubscription_Position() {
	ctx, stop := context.WithCancel(context.Background()) // a real program uses signal.NotifyContext
	defer stop()
	c, _, err := client.Open(ctx, client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	var position client.Position // from the database
	sub, err := c.Subscribe(ctx, client.Stream{Name: "orders"},
		client.SubscribeOptions{Start: client.Earliest(), Position: position})
	if err != nil {
		log.Fatal(err)
	}
	defer sub.Close()
	for ctx.Err() == nil {
		wait, cancel := context.WithTimeout(ctx, time.Minute)
		event, err := sub.Next(wait)
		idle := err != nil && errors.Is(err, context.Cause(wait)) // the minute has passed, or the program is stopping
		cancel()
		if err == nil {
			fmt.Printf("shipping for %s\n", event.Key)
			stop()
		} else if !idle {
			log.Fatal(err)
		}
		position = sub.Position() // into the database
	}
	fmt.Println("stopped at", position)
}

// A subscriber that accepts lost and skipped records must say so for each kind.
func ExampleSubscription_Events() {
	ctx := context.Background()
	c, _, err := client.Open(ctx, client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	var position client.Position // from the database
	read := func(skipTo map[uint32]int64) error {
		sub, err := c.Subscribe(ctx, client.Stream{Name: "orders"},
			client.SubscribeOptions{Start: client.Earliest(), Position: position, Offsets: skipTo})
		if err != nil {
			return err
		}
		defer sub.Close()
		clear(skipTo)
		position = sub.Position()
		for event, err := range sub.Events(ctx) {
			if lost, ok := errors.AsType[*client.TruncatedError](err); ok {
				fmt.Println("undo the events of shard", lost.Shard, "from offset", lost.ResumeFrom)
			} else if large, ok := errors.AsType[*client.RecordTooLargeError](err); ok {
				fmt.Println("only a Kafka client can read offset", large.Offset)
			} else if err != nil {
				return err
			} else {
				fmt.Printf("handled %s\n", event.Value)
			}
			position = sub.Position()
			if string(event.Value) == "paid" {
				break
			}
		}
		return nil
	}
	for skipTo := map[uint32]int64{}; ; {
		err = read(skipTo)
		expired, ok := errors.AsType[*client.CursorError](err)
		if !ok || expired.Reason != client.TooOld {
			break
		}
		fmt.Println("retention has deleted", expired.Available-expired.Requested, "unread records")
		skipTo[expired.Shard] = expired.Available
	}
	if err != nil {
		log.Fatal(err)
	}
}

// Read from an hour ago.
func ExampleSince() {
	ctx := context.Background()
	c, _, err := client.Open(ctx, client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	sub, err := c.Subscribe(ctx, client.Stream{Name: "orders"},
		client.SubscribeOptions{Start: client.Since(time.Now().Add(-time.Hour)), Timestamps: true})
	if err != nil {
		log.Fatal(err)
	}
	defer sub.Close()
	event, err := sub.Next(ctx)
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("%s at %v\n", event.Value, event.Time)
}

// Workers with the same group name share a topic's records as jobs. A job whose handler fails is retried.
func ExampleQueue_Work() {
	ctx, stop := context.WithCancel(context.Background()) // a real worker uses signal.NotifyContext
	defer stop()
	c, _, err := client.Open(ctx, client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	queue := c.Queue(client.Stream{Name: "orders"}, "packers")
	err = queue.Work(ctx, client.WorkOptions{Concurrency: 16}, func(_ context.Context, job client.Job) error {
		fmt.Printf("packing for %s\n", job.Key)
		stop()
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
}

// Store a value for an hour, and read it.
func ExampleCache() {
	ctx := context.Background()
	c, _, err := client.Open(ctx, client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	settings := c.Cache("settings")
	if err := settings.Put(ctx, "shop/theme", []byte("dark"), time.Hour); err != nil {
		log.Fatal(err)
	}
	value, err := settings.Get(ctx, "shop/theme")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("the theme is %s\n", value)
}

// Keep a copy of the keys with a prefix. If you store the copy with its position, a later run gets only the changes.
func ExampleCache_Watch() {
	ctx := context.Background()
	c, _, err := client.Open(ctx, client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	var position client.Position
	entries := map[string]client.CacheEvent{}
	options := client.WatchOptions{Prefix: true, Current: true, Position: position, Progress: true}
	for e, err := range c.Cache("settings").Watch(ctx, "shop/", options) {
		if err != nil {
			log.Fatal(err)
		}
		switch e.Kind {
		case client.CachePut:
			entries[e.Key] = e
		case client.CacheDelete:
			delete(entries, e.Key)
		case client.CacheReset:
			maps.DeleteFunc(entries, func(_ string, old client.CacheEvent) bool { return old.Shard == e.Shard })
		case client.CacheReady: // the entries are current
		case client.CacheProgress: // only the position has changed
		}
		position = e.Position()
		if e.Kind == client.CacheReady {
			break
		}
	}
	fmt.Println("keys to store:", len(entries), "with the position", position)
}

// An event and the state that it changes are stored in one record: readers see both or neither.
func ExampleClient_Commit() {
	ctx := context.Background()
	c, admin, err := client.Open(ctx, client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	err = admin.CreateTopic(ctx, "payments", client.TopicOptions{
		Partitions: 6,
		Routing:    "modulo",                                // Publish and Commit agree on each key's shard
		Configs:    map[string]string{"retention.ms": "-1"}, // the state never expires
	})
	if err != nil && !errors.Is(err, client.ErrExists) {
		log.Fatal(err)
	}
	payments, order := client.Stream{Name: "payments"}, []byte("order-42")
	_, err = c.Commit(ctx, payments, client.Commit{
		EntityKey: order,
		Event:     []byte("order 42 was paid"),
		Changes:   []client.Change{{Key: "status", Value: []byte("paid")}},
	})
	if err != nil {
		log.Fatal(err)
	}
	state, err := c.State(ctx, payments, order, "status")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Printf("the status is %s\n", state.Value)
}

// PublishIf provides optimistic concurrency: among writers that expect the same offset, only one succeeds.
func ExampleClient_PublishIf() {
	ctx := context.Background()
	c, _, err := client.Open(ctx, client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	payments := client.Stream{Name: "payments"}
	bounds, err := c.Bounds(ctx, payments, 0)
	if err != nil {
		log.Fatal(err)
	}
	_, err = c.PublishIf(ctx, payments, bounds.End, nil, []byte("entry"))
	var mismatch *client.OffsetMismatchError
	switch {
	case err == nil:
		fmt.Println("this writer won")
	case errors.As(err, &mismatch):
		fmt.Println("another writer won; the next offset is", mismatch.Tail)
	case errors.Is(err, client.ErrOutcomeUnknown):
		fmt.Println("read offset", bounds.End, "to see whether it was written")
	default:
		log.Fatal(err)
	}
}

// A program can set its schedules each time it starts, because unchanged timing keeps the next tick. Ticks are
// ordinary records, so a queue runs them as jobs; Job.Tick returns their due time.
func ExampleClient_SetSchedule() {
	ctx := context.Background()
	c, admin, err := client.Open(ctx, client.OpenOptions{})
	if err != nil {
		log.Fatal(err)
	}
	defer c.Close()

	err = admin.CreateTopic(ctx, "billing", client.TopicOptions{})
	if err != nil && !errors.Is(err, client.ErrExists) {
		log.Fatal(err)
	}
	billing := client.Stream{Name: "billing"}
	info, err := c.SetSchedule(ctx, billing, client.Schedule{
		Name: "nightly", Cron: "30 2 * * *", TimeZone: "Europe/Berlin", Value: []byte("closes the day"),
	})
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(info.Name, "is due at", info.Next.Format(time.RFC3339))

	for from := ""; ; {
		page, next, err := c.Schedules(ctx, billing, client.SchedulesOptions{From: from})
		if err != nil {
			log.Fatal(err)
		}
		for _, s := range page {
			fmt.Printf("%s %s\n", s.Name, s.Value)
		}
		if from = next; next == "" {
			break
		}
	}

	existed, err := c.DeleteSchedule(ctx, billing, "nightly")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println("deleted:", existed)
}
