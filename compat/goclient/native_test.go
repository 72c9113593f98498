package goclient

import (
	"testing"
	"time"

	"github.com/felixlog/felix/client"
)

// nativeClient implements testClient with the Felix Go client.
type nativeClient struct {
	f *cluster
	c *client.Client
}

func newNativeClient(t *testing.T, f *cluster, change ...func(*client.Config)) *nativeClient {
	t.Helper()
	cfg := client.Config{CAFile: f.devFile("ca.pem"), Token: client.TokenFile(f.devFile("token")), RequestTimeout: callTimeout}
	for _, n := range f.nodes {
		cfg.Addrs = append(cfg.Addrs, n.ListenerAddr("native"))
	}
	for _, c := range change {
		c(&cfg)
	}
	c, err := client.Connect(timeoutContext(t), cfg)
	must(t, err)
	t.Cleanup(func() { must(t, c.Close()) })
	return &nativeClient{f: f, c: c}
}

func (s *nativeClient) name() string { return "native" }

func stream(name string) client.Stream { return client.Stream{Name: name} }

// publisher returns a publisher that is closed when the test ends.
func (s *nativeClient) publisher(t *testing.T, name string, o client.PublisherOptions) *client.Publisher {
	t.Helper()
	p, err := s.c.NewPublisher(stream(name), o)
	must(t, err)
	t.Cleanup(func() { _ = p.Close(timeoutContext(t)) })
	return p
}

func (s *nativeClient) publish(t *testing.T, name string, key []byte, values ...string) position {
	t.Helper()
	p := s.publisher(t, name, client.PublisherOptions{})
	list := make([][]byte, len(values))
	for i, v := range values {
		list[i] = []byte(v)
	}
	shard, err := s.c.ShardOf(timeoutContext(t), stream(name), key) // 0 without a key, as for the Kafka client
	must(t, err)
	ack, err := p.PublishBatchTo(timeoutContext(t), shard, key, list...)
	must(t, err)
	return position{ack.Shard, ack.Offset}
}

type nativeWriter struct {
	t *testing.T
	p *client.Publisher
}

func (s *nativeClient) writer(t *testing.T, name string) writer {
	t.Helper()
	return &nativeWriter{t, s.publisher(t, name, client.PublisherOptions{})}
}

func (w *nativeWriter) send(key []byte, value string, done func(position)) {
	w.t.Helper()
	err := w.p.PublishAsync(w.t.Context(), client.Record{Key: key, Value: []byte(value)}, func(ack client.Ack, err error) {
		if err != nil {
			w.t.Errorf("publish %s: %v", value, err)
		} else if done != nil {
			done(position{ack.Shard, ack.Offset})
		}
	})
	if err != nil {
		w.t.Errorf("publish %s: %v", value, err)
	}
}

func (w *nativeWriter) flush() {
	w.t.Helper()
	must(w.t, w.p.Flush(timeoutContext(w.t)))
}

type nativeReader struct {
	t   *testing.T
	sub *client.Subscription
}

func (s *nativeClient) subscribe(t *testing.T, name string, shard uint32, from int64) reader {
	t.Helper()
	o := client.SubscribeOptions{Shards: []uint32{shard}, Timestamps: true}
	switch from {
	case fromEarliest:
		o.Start = client.Earliest()
	case fromLatest:
		o.Start = client.Latest()
	default:
		o.Start = client.FromOffset(from)
	}
	sub, err := s.c.Subscribe(timeoutContext(t), stream(name), o)
	must(t, err)
	t.Cleanup(func() { must(t, sub.Close()) })
	return &nativeReader{t, sub}
}

func (r *nativeReader) next() record {
	r.t.Helper()
	e, err := r.sub.Next(timeoutContext(r.t))
	must(r.t, err)
	return record{shard: e.Shard, offset: e.Offset, value: string(e.Value), at: e.Time}
}

func (r *nativeReader) close() { must(r.t, r.sub.Close()) }

func (s *nativeClient) bounds(t *testing.T, name string, shard uint32) (start, end int64) {
	t.Helper()
	b, err := s.c.Bounds(timeoutContext(t), stream(name), shard)
	must(t, err)
	return b.Start, b.End
}

func (s *nativeClient) offsetAt(t *testing.T, name string, shard uint32, at time.Time) int64 {
	t.Helper()
	offset, err := s.c.OffsetForTime(timeoutContext(t), stream(name), shard, at)
	must(t, err)
	return offset
}
