// Package client is the Go client for Felix's native protocol over QUIC or TCP. It publishes to streams,
// subscribes to them, reads ranges of records and inspects servers. An [Admin] manages topics and caches.
//
// # Getting started
//
// [Open] connects to the same server as felixctl, and [Connect] to one that the program configures itself. Both return
// a [Client] that a whole program can share. A [Publisher] writes to one stream, and a [Subscription] reads one.
//
//	c, admin, err := client.Open(ctx, client.OpenOptions{})
//	...
//	defer c.Close()
//
//	orders := client.Stream{Name: "orders"}
//	p, err := c.NewPublisher(orders, client.PublisherOptions{})
//	...
//	defer p.Close(ctx)
//	ack, err := p.Publish(ctx, client.Record{Key: []byte("customer-7"), Value: []byte("paid")})
//
//	sub, err := c.Subscribe(ctx, orders, client.SubscribeOptions{Start: client.Earliest()})
//	...
//	defer sub.Close()
//	for event, err := range sub.Events(ctx) {
//		if err != nil {
//			return err
//		}
//		fmt.Println(event.Shard, event.Offset, string(event.Value))
//	}
//
// # Guarantees
//
// A Publisher stores the records for each shard in call order, and reports exactly one result per record in the same
// order. By default it is idempotent: it retries after a lost connection and the server discards duplicates. See
// [Guarantee].
//
// A subscription to a durable stream resumes automatically after a lost connection, a server restart or a leader
// change, without gaps or duplicates. If it cannot, it returns an error such as [CursorError] or [ErrReplaced]. If
// the server has lost records, it reports a [TruncatedError] and continues where the histories diverge. An ephemeral
// stream has no offsets, so its subscription reports a [GapError] and continues with new records. To continue in
// another process, store a [Position].
//
// Blocking calls take a context, and PublisherOptions.DeliveryTimeout limits the wait of every enqueued record. The
// client detects a dead server within Config.IdleTimeout and reconnects with exponential backoff. In a cluster,
// it sends requests to each shard's leader and turns to another server after 500 ms of silence.
//
// A publisher buffers at most PublisherOptions.MaxBufferedBytes. A subscription buffers one flow control window and
// two frames per shard.
//
// # Errors
//
// Server errors have type [*Error]. Match them with errors.Is and sentinels such as [ErrNotFound].
// [ErrOutcomeUnknown] matches any error after which a write may have been applied, and [Retryable] reports whether a
// call is safe to repeat.
//
// # Concurrency
//
// Client and Publisher are safe for concurrent use. Only one goroutine at a time may read a Subscription, but any
// may close it. Every Close method waits for the goroutines it stops.
//
// The internal lock order is Publisher.mu, shardWriter.mu, Client.mu. None is held while blocking or during a
// callback.
package client
