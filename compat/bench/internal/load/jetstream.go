package load

import (
	"context"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// jetStreamWindow is above the window of any load, so that the client's own limits never apply.
const jetStreamWindow = 8192

// jetStreamPubSub implements pubSub with acknowledged asynchronous publishes to a stream in files. The stream has
// no size limit, because JetStream would enforce it message by message.
type jetStreamPubSub struct {
	*natsPubSub
	js jetstream.JetStream
}

func newJetStreamPubSub(ctx context.Context, spec *PubSubSpec, failed func(error)) (*jetStreamPubSub, error) {
	core, err := newNATSPubSub(spec)
	b := &jetStreamPubSub{natsPubSub: core}
	if err != nil {
		return b, err
	}
	b.js, err = jetstream.New(core.conns[0], jetstream.WithPublishAsyncMaxPending(jetStreamWindow),
		jetstream.WithPublishAsyncErrHandler(func(_ jetstream.JetStream, _ *nats.Msg, err error) { failed(err) }))
	if err == nil {
		_, err = b.js.CreateStream(ctx, jetstream.StreamConfig{Name: spec.Stream})
	}
	return b, err
}

// subscribe creates the cheapest kind of consumer: it keeps its state in memory and needs no acknowledgements.
func (b *jetStreamPubSub) subscribe(ctx context.Context, deliver func([]byte), failed func(error)) error {
	conn, err := b.dial()
	if err != nil {
		return err
	}
	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}
	c, err := js.CreateConsumer(ctx, b.spec.Stream, jetstream.ConsumerConfig{
		DeliverPolicy: jetstream.DeliverNewPolicy, AckPolicy: jetstream.AckNonePolicy, MemoryStorage: true,
	})
	if err != nil {
		return err
	}
	_, err = c.Consume(func(m jetstream.Msg) { deliver(m.Data()) }, jetstream.PullMaxMessages(jetStreamWindow),
		jetstream.ConsumeErrHandler(func(_ jetstream.ConsumeContext, err error) { failed(err) }))
	return err
}

func (b *jetStreamPubSub) publish(payloads [][]byte) error {
	for _, p := range payloads {
		if _, err := b.js.PublishAsync(b.spec.Stream, p); err != nil {
			return err
		}
	}
	return nil
}
