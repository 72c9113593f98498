package production

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
)

const (
	writeInterval = 5 * time.Millisecond
	caFile        = "felix-config/ca.pem"
	secretFile    = client.TokenFile("shop.secret")
)

// worker repeats one operation of the application until it fails.
type worker struct {
	name  string
	count atomic.Int64
	err   atomic.Pointer[error]
}

func (s *site) startWorker(name string, step func(ctx context.Context, key []byte) error) *worker {
	w := &worker{name: name}
	var wg sync.WaitGroup
	wg.Go(func() {
		for s.Context().Err() == nil {
			if err := step(s.Context(), fmt.Append(nil, w.count.Load())); err != nil {
				w.err.Store(&err)
				return
			}
			w.count.Add(1)
		}
	})
	s.Cleanup(wg.Wait)
	return w
}

// expectProgress checks that the workers are running and have never failed.
func (s *site) expectProgress(workers []*worker) {
	s.Helper()
	for _, w := range workers {
		want := w.count.Load() + 30
		s.await(func() error {
			if err := w.err.Load(); err != nil {
				s.Fatalf("%s: %v", w.name, *err)
			}
			if w.count.Load() < want {
				return errors.New(w.name + " is stalled")
			}
			return nil
		})
	}
}

func addrs(format string) (out []string) {
	for _, ip := range hosts {
		out = append(out, fmt.Sprintf(format, ip))
	}
	return out
}

func (s *site) startNative() []*worker {
	tokens, err := client.NewRenewingToken(client.Credentials{
		URLs: addrs("https://%s:8443"), User: "shop", Secret: secretFile, CAFile: caFile,
	})
	s.check(err)
	c, err := client.Connect(s.Context(), client.Config{Addrs: addrs("%s:5000"), Token: tokens, CAFile: caFile})
	s.check(err)
	s.Cleanup(func() { _ = c.Close() })
	orders := client.Stream{Name: "orders"}
	p, err := c.NewPublisher(orders, client.PublisherOptions{})
	s.check(err)
	sub, err := c.Subscribe(s.Context(), orders, client.SubscribeOptions{Start: client.Earliest()})
	s.check(err)
	return []*worker{
		s.startWorker("native publisher", func(ctx context.Context, key []byte) error {
			_, err := p.Publish(ctx, client.Record{Key: key, Value: []byte("native")})
			return errors.Join(err, harness.Sleep(ctx, writeInterval))
		}),
		s.startWorker("native subscriber", func(ctx context.Context, _ []byte) error {
			_, err := sub.Next(ctx)
			return err
		}),
	}
}

func (s *site) startKafka() []*worker {
	ca, err := os.ReadFile(caFile)
	s.check(err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	c, err := kgo.NewClient(kgo.SeedBrokers(addrs("%s:9092")...), kgo.DialTLSConfig(&tls.Config{RootCAs: roots}),
		kgo.ConsumeTopics("orders"), kgo.MetadataMinAge(100*time.Millisecond),
		kgo.SASL(scram.Sha256(func(ctx context.Context) (scram.Auth, error) {
			secret, err := secretFile.Token(ctx)
			return scram.Auth{User: "shop", Pass: secret}, err
		})))
	s.check(err)
	context.AfterFunc(s.Context(), c.Close) // a produce request in flight ignores its context
	return []*worker{
		s.startWorker("Kafka producer", func(ctx context.Context, key []byte) error {
			err := c.ProduceSync(ctx, &kgo.Record{Topic: "orders", Key: key, Value: []byte("kafka")}).FirstErr()
			return errors.Join(err, harness.Sleep(ctx, writeInterval))
		}),
		s.startWorker("Kafka consumer", func(ctx context.Context, _ []byte) error { return c.PollFetches(ctx).Err() }),
	}
}
