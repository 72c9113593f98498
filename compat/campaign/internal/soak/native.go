package soak

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"runtime/pprof"
	"strings"
	"time"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/clients/agent"
	"github.com/felixlog/felix/compat/harness"
)

// nativeTripPause is short, so that a leak of one goroutine or socket per round trip soon exceeds the growth limits.
const nativeTripPause = 250 * time.Millisecond

var nativeTransports = []client.Transport{client.TransportQUIC, client.TransportTCP}

// nativeName returns the name of a transport's client and of its stream.
func nativeName(transport client.Transport) string { return "native-" + string(transport) }

func (s *runner) nativeConfig(transport client.Transport) client.Config {
	dev := filepath.Join(s.server.DataDir(), "dev")
	return client.Config{
		Addrs: []string{s.server.ListenerAddr("native")}, Transport: transport,
		CAFile: filepath.Join(dev, "ca.pem"), Token: client.TokenFile(filepath.Join(dev, "token")),
	}
}

// nativeLoop makes round trips with the Go client until stop is done. It alternates between a long-lived client, which
// exposes leaks per subscription and must reconnect after each restart, and a new one, which exposes leaks per
// connection.
func (s *runner) nativeLoop(ctx, stop context.Context, config client.Config) error {
	longLived, err := client.Connect(ctx, config)
	if err != nil {
		return err
	}
	name := nativeName(config.Transport)
	s.repeatTrips(ctx, stop, name, nativeTripPause, func(n int) error {
		ctx, cancel := context.WithTimeout(ctx, operationTimeout)
		defer cancel()
		if n%2 == 0 {
			return nativeRoundTrip(ctx, longLived, name, n)
		}
		c, err := client.Connect(ctx, config)
		if err != nil {
			return err
		}
		return errors.Join(nativeRoundTrip(ctx, c, name, n), c.Close())
	})
	return longLived.Close()
}

// nativeRoundTrip publishes records to a stream, and checks that a new subscription receives each at its acknowledged
// offset. The first record is replayed from the log, and the others are delivered live.
func nativeRoundTrip(ctx context.Context, c *client.Client, name string, n int) (err error) {
	stream := client.Stream{Name: name}
	publisher, err := c.NewPublisher(stream, client.PublisherOptions{})
	if err != nil {
		return err
	}
	var sub *client.Subscription
	defer func() {
		err = errors.Join(err, publisher.Close(ctx))
		if sub != nil {
			err = errors.Join(err, sub.Close())
		}
	}()
	for i := range tripRecords {
		value := agent.LoadValue(name, 0, int64(n*tripRecords+i), recordBytes)
		ack, err := publisher.Publish(ctx, client.Record{Value: value})
		if err != nil {
			return fmt.Errorf("publish: %w", err)
		}
		if sub == nil {
			sub, err = c.Subscribe(ctx, stream, client.SubscribeOptions{Start: client.FromOffset(ack.Offset)})
			if err != nil {
				return fmt.Errorf("subscribe: %w", err)
			}
		}
		event, err := sub.Next(ctx)
		if err != nil {
			return fmt.Errorf("receive: %w", err)
		}
		if event.Offset != ack.Offset || !bytes.Equal(event.Value, value) {
			return fmt.Errorf("received %.40q at offset %d, want %.40q at %d", event.Value, event.Offset, value, ack.Offset)
		}
	}
	return nil
}

// awaitClientGoroutines waits until the goroutines of all closed Go clients have exited.
func awaitClientGoroutines(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, operationTimeout)
	defer cancel()
	for {
		var profile strings.Builder
		if err := pprof.Lookup("goroutine").WriteTo(&profile, 1); err != nil {
			return err
		}
		stacks := profile.String()
		if !strings.Contains(stacks, "felix/client.") && !strings.Contains(stacks, "quic-go") {
			return nil
		}
		if harness.Sleep(ctx, 100*time.Millisecond) != nil {
			return fmt.Errorf("the Go client leaked goroutines:\n%s", stacks)
		}
	}
}
