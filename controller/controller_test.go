package controller

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// memoryStore is a Store that applies commands synchronously and persists nothing.
type memoryStore struct {
	mu       sync.Mutex
	m        Machine
	position uint64
}

func openMemory(_ context.Context, m Machine, first [][]byte) (Store, error) {
	s := &memoryStore{m: m}
	for _, c := range first {
		if _, err := s.Propose(context.Background(), c); err != nil {
			return nil, err
		}
	}
	return s, nil
}

func (s *memoryStore) Propose(_ context.Context, command []byte) (any, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.position++
	return s.m.Apply(s.position, command)
}

func (s *memoryStore) Ready() error { return nil }

func (s *memoryStore) Close() error { return nil }

func openController(t *testing.T) *Controller {
	t.Helper()
	c, err := Open(t.Context(), Options{Store: openMemory, Registerer: prometheus.NewRegistry()})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Propose(t.Context(), metadata.RegisterNode{ID: "n", KafkaHost: "h", KafkaPort: 1}); err != nil {
		t.Fatal(err)
	}
	return c
}

func TestProposePublishesImage(t *testing.T) {
	c := openController(t)
	if id := c.Image().ClusterID(); len(id) != 22 {
		t.Errorf("cluster id %q, want 22 characters", id)
	}
	changed := c.Changed()
	res, err := c.Propose(t.Context(), metadata.CreateTopics{Topics: []metadata.NewTopic{newTestTopic(1, "t")}})
	if err != nil || res.Items[0].Err != nil {
		t.Fatal(err, res)
	}
	select {
	case <-changed:
	default:
		t.Error("Changed is still open after a change")
	}
	if m := c.Image(); m.Version() < res.Version || m.TopicByID(topicID(1)) != res.Items[0].Topic {
		t.Errorf("image version %d, result %d", m.Version(), res.Version)
	}
}

func TestValidateOnlyChangesNothing(t *testing.T) {
	c := openController(t)
	before := c.Image()
	bad := newTestTopic(2, "bad")
	bad.Partitions = 0
	res, err := c.Propose(t.Context(),
		metadata.CreateTopics{Topics: []metadata.NewTopic{newTestTopic(1, "t"), bad}, ValidateOnly: true})
	if err != nil || res.Items[0].Err != nil || errcode.Of(res.Items[1].Err) != errcode.InvalidPartitions {
		t.Errorf("validate only: %v, %+v", err, res)
	}
	if got := res.Items[0].Topic; got == nil || len(got.Partitions) != 3 {
		t.Errorf("dry run returned topic %+v, want 3 partitions", got)
	}
	if c.Image() != before {
		t.Error("the image changed")
	}
}

func TestConcurrentCreatesSucceedOnce(t *testing.T) {
	c := openController(t)
	var wg sync.WaitGroup
	kinds := make([]errcode.Kind, 50)
	for i := range kinds {
		wg.Go(func() {
			res, err := c.Propose(t.Context(),
				metadata.CreateTopics{Topics: []metadata.NewTopic{newTestTopic(i+1, "same")}})
			if err != nil {
				t.Error(err)
				return
			}
			kinds[i] = errcode.Of(res.Items[0].Err)
		})
	}
	wg.Wait()
	created := 0
	for _, k := range kinds {
		switch k {
		case errcode.OK:
			created++
		case errcode.TopicExists:
		default:
			t.Errorf("unexpected result %v", k)
		}
	}
	if created != 1 {
		t.Errorf("%d creations succeeded, want 1", created)
	}
}

func TestUnreadableCommandStopsTheMachine(t *testing.T) {
	c := openController(t)
	before := c.Image()
	if _, err := (machine{c}).Apply(99, []byte("not a command")); !errors.Is(err, ErrCorrupt) {
		t.Errorf("%v, want ErrCorrupt", err)
	}
	if c.Image() != before {
		t.Error("the image changed")
	}
}

func BenchmarkCreateTenThousandTopics(b *testing.B) {
	list := make([]metadata.NewTopic, 10_000)
	for i := range list {
		list[i] = newTestTopic(i+1, "t"+string(rune('a'+i%26))+topicID(i).String())
	}
	b.ReportAllocs()
	for b.Loop() {
		c, err := Open(b.Context(), Options{Store: openMemory})
		if err != nil {
			b.Fatal(err)
		}
		_, _ = c.Propose(b.Context(), metadata.RegisterNode{ID: "n", KafkaHost: "h", KafkaPort: 1})
		if res, err := c.Propose(b.Context(), metadata.CreateTopics{Topics: list}); err != nil ||
			res.Items[9999].Err != nil {
			b.Fatal(err)
		}
	}
}
