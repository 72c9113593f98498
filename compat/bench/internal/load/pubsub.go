package load

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"

	"github.com/nats-io/nats.go"

	"github.com/felixlog/felix/compat/bench/internal/native"
)

// PubSubSpec configures a load that uses native protocol or NATS clients.
type PubSubSpec struct {
	// Exactly one of Native and NATS must be set.
	Native *native.Target `json:"native,omitempty"`
	NATS   string         `json:"nats,omitempty"`
	CAFile string         `json:"ca_file,omitempty"` // for NATS with TLS
	// Stream is the stream name or NATS subject.
	Stream string `json:"stream"`
	Acked  bool   `json:"acked,omitempty"` // request acks; not supported by core NATS
	// Fanout is the number of subscribers. Each has its own connection.
	Fanout int `json:"fanout,omitempty"`
	// Batch is the number of records per publish. NATS sends them individually.
	Batch int `json:"batch"`
	// Singles makes a native client send each record of a batch as a publish of its own, all in one write.
	Singles bool `json:"singles,omitempty"`
	// OtherRecordBytes, if set, is the size of every second record of the Deliver load.
	OtherRecordBytes int `json:"other_record_bytes,omitempty"`
	// JetStream makes the NATS clients use a stream in files.
	JetStream bool `json:"jetstream,omitempty"`
	// Window limits the publishes that are unacknowledged or not yet delivered to every subscriber.
	Window int `json:"window,omitempty"`
}

// pubSub is one publisher and any number of subscribers connected to a server.
type pubSub interface {
	// subscribe adds a subscriber on a new connection. One goroutine calls deliver for each record. failed is called
	// if the subscription breaks.
	subscribe(ctx context.Context, deliver func(payload []byte), failed func(error)) error
	// publish sends a batch without retaining payloads. Calls must not overlap.
	publish(payloads [][]byte) error
	// close closes all connections and stops the deliveries.
	close()
}

// newPubSub connects the publisher.
func newPubSub(ctx context.Context, spec *PubSubSpec, failed func(error)) (pubSub, error) {
	if spec.Native != nil {
		return newNativePubSub(ctx, spec, failed)
	}
	if spec.JetStream {
		return newJetStreamPubSub(ctx, spec, failed)
	}
	return newNATSPubSub(spec)
}

// nativePubSub implements pubSub for the native protocol.
type nativePubSub struct {
	spec  *PubSubSpec
	conns []*native.Conn
	out   *native.Stream
	frame []byte
	id    uint64
	wg    sync.WaitGroup
}

func newNativePubSub(ctx context.Context, spec *PubSubSpec, failed func(error)) (*nativePubSub, error) {
	b := &nativePubSub{spec: spec}
	c, err := b.dial(ctx)
	if err != nil {
		return b, err
	}
	if b.out, err = c.Open(ctx); err != nil {
		return b, err
	}
	// Always read acks, to detect rejected publishes.
	b.wg.Go(func() { failed(b.out.Acks()) })
	return b, nil
}

func (b *nativePubSub) dial(ctx context.Context) (*native.Conn, error) {
	c, err := b.spec.Native.Dial(ctx)
	if err == nil {
		b.conns = append(b.conns, c)
	}
	return c, err
}

func (b *nativePubSub) subscribe(ctx context.Context, deliver func([]byte), failed func(error)) error {
	c, err := b.dial(ctx)
	if err != nil {
		return err
	}
	sub, err := c.Subscribe(ctx, b.spec.Stream)
	if err != nil {
		return err
	}
	b.wg.Go(func() {
		for {
			batch, err := sub.Next()
			if err != nil {
				failed(err)
				return
			}
			for e := range batch.All() {
				deliver(e.Payload)
			}
		}
	})
	return nil
}

func (b *nativePubSub) publish(payloads [][]byte) (err error) {
	perPublish := len(payloads)
	if b.spec.Singles {
		perPublish = 1
	}
	b.frame = b.frame[:0]
	for some := range slices.Chunk(payloads, perPublish) {
		b.id++
		if b.frame, err = native.AppendPublish(b.frame, b.spec.Stream, b.id, b.spec.Acked, some...); err != nil {
			return err
		}
	}
	return b.out.Write(b.frame)
}

func (b *nativePubSub) close() {
	for _, c := range b.conns {
		_ = c.Close()
	}
	b.wg.Wait()
}

// natsPubSub implements pubSub for core NATS.
type natsPubSub struct {
	spec  *PubSubSpec
	conns []*nats.Conn
}

func newNATSPubSub(spec *PubSubSpec) (*natsPubSub, error) {
	b := &natsPubSub{spec: spec}
	_, err := b.dial()
	return b, err
}

func (b *natsPubSub) dial() (*nats.Conn, error) {
	opts := []nats.Option{nats.NoReconnect()}
	if b.spec.CAFile != "" {
		if _, err := os.Stat(b.spec.CAFile); err != nil {
			return nil, err
		}
		opts = append(opts, nats.RootCAs(b.spec.CAFile))
	}
	c, err := nats.Connect(b.spec.NATS, opts...)
	if err == nil {
		b.conns = append(b.conns, c)
	}
	return c, err
}

func (b *natsPubSub) subscribe(_ context.Context, deliver func([]byte), failed func(error)) error {
	c, err := b.dial()
	if err != nil {
		return err
	}
	c.SetErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { failed(fmt.Errorf("subscriber: %w", err)) })
	sub, err := c.Subscribe(b.spec.Stream, func(m *nats.Msg) { deliver(m.Data) })
	if err != nil {
		return err
	}
	// The publish window already limits pending messages.
	return errors.Join(sub.SetPendingLimits(-1, -1), c.Flush())
}

func (b *natsPubSub) publish(payloads [][]byte) error {
	for _, p := range payloads {
		if err := b.conns[0].Publish(b.spec.Stream, p); err != nil {
			return err
		}
	}
	return nil
}

func (b *natsPubSub) close() {
	for _, c := range b.conns {
		c.Close()
	}
}
