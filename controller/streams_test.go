package controller

import (
	"bytes"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func newTestStream(n int, name string, change ...func(*metadata.NewStream)) metadata.NewStream {
	s := metadata.NewStream{
		TopicRef: metadata.TopicRef{ID: topicID(n), Tenant: "default", Namespace: "default", Name: name}, Shards: 2,
		ReplicationFactor: 1,
	}
	for _, f := range change {
		f(&s)
	}
	return s
}

// conflictCode returns the code of a ConflictError, or "" for any other error.
func conflictCode(err error) string {
	var c *metadata.ConflictError
	if errors.As(err, &c) {
		return c.Code
	}
	return ""
}

func TestCreateStreamValidation(t *testing.T) {
	s := newTestState(t)
	if res := s.applyNext(metadata.CreateStreams{Streams: []metadata.NewStream{newTestStream(1, "have")}}); res.Items[0].Err != nil {
		t.Fatal(res.Items[0].Err)
	}
	for _, c := range []struct {
		name string
		n    metadata.NewStream
		kind errcode.Kind
	}{
		{"bad_name", newTestStream(2, "a b"), errcode.InvalidTopic},
		{"dot_dot", newTestStream(2, ".."), errcode.InvalidTopic},
		{"long_name", newTestStream(2, strings.Repeat("x", 250)), errcode.InvalidTopic},
		{
			"long_with_namespace", newTestStream(2, strings.Repeat("x", 240), func(n *metadata.NewStream) {
				n.Namespace = "namespace0"
			}), errcode.InvalidTopic,
		},
		{
			"bad_namespace", newTestStream(2, "s", func(n *metadata.NewStream) { n.Namespace = "-" }),
			errcode.InvalidTopic,
		},
		{"no_shards", newTestStream(2, "s", func(n *metadata.NewStream) { n.Shards = 0 }), errcode.InvalidPartitions},
		{
			"too_many_shards", newTestStream(2, "s", func(n *metadata.NewStream) { n.Shards = 1025 }),
			errcode.InvalidPartitions,
		},
		{
			"no_replicas", newTestStream(2, "s", func(n *metadata.NewStream) { n.ReplicationFactor = 0 }),
			errcode.InvalidReplicationFactor,
		},
		{
			"eight_replicas", newTestStream(2, "s", func(n *metadata.NewStream) { n.ReplicationFactor = 8 }),
			errcode.InvalidReplicationFactor,
		},
		{
			"too_few_brokers", newTestStream(2, "s", func(n *metadata.NewStream) { n.Durable, n.ReplicationFactor = true, 3 }),
			errcode.InvalidReplicationFactor,
		},
		{
			"negative_age", newTestStream(2, "s", func(n *metadata.NewStream) { n.Retention.Ms = -1 }),
			errcode.InvalidRequest,
		},
		{
			"negative_size", newTestStream(2, "s", func(n *metadata.NewStream) { n.Retention.Bytes = -1 }),
			errcode.InvalidRequest,
		},
		{"no_such_kind", newTestStream(2, "s", func(n *metadata.NewStream) { n.Kind = 2 }), errcode.Internal},
		{
			"no_namespace", newTestStream(2, "s", func(n *metadata.NewStream) { n.Namespace = "other" }),
			errcode.ResourceNotFound,
		},
		{
			"no_tenant", newTestStream(2, "s", func(n *metadata.NewStream) { n.Tenant = "nobody" }),
			errcode.ResourceNotFound,
		},
		{"used_id", newTestStream(1, "s"), errcode.Internal},
		{
			"conflicting_settings", newTestStream(2, "have", func(n *metadata.NewStream) { n.Shards = 3 }),
			errcode.TopicExists,
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			before, version := EncodeSnapshot(s.image), s.image.Version()
			res := s.applyNext(metadata.CreateStreams{
				Streams: []metadata.NewStream{newTestStream(9, "first"), c.n, newTestStream(1, "have")},
			})
			if got := errcode.Of(res.Items[1].Err); got != c.kind {
				t.Errorf("%v (%v), want %v", res.Items[1].Err, got, c.kind)
			}
			if errcode.Of(res.Items[0].Err) != errcode.OperationNotAttempted || res.Items[0].Topic != nil ||
				!res.Items[2].Unchanged {
				t.Errorf("other items: %+v, %+v", res.Items[0], res.Items[2])
			}
			s.image = withVersion(s.image, version)
			if !bytes.Equal(EncodeSnapshot(s.image), before) {
				t.Error("a rejected command changed the metadata")
			}
		})
	}
	many := make([]metadata.NewStream, metadata.MaxCreateStreams+1)
	for i := range many {
		many[i] = newTestStream(100+i, fmt.Sprint("m", i))
	}
	if res := s.applyNext(metadata.CreateStreams{Streams: many}); errcode.Of(res.Err) != errcode.InvalidRequest {
		t.Errorf("one stream too many: %v", res.Err)
	}
	if res := s.applyNext(metadata.CreateStreams{Streams: many[1:]}); res.Err != nil || res.Items[255].Err != nil {
		t.Errorf("batch at the limit: %v", res.Err)
	}
}

func TestCreateStreams(t *testing.T) {
	s := newTestState(t)
	full := newTestStream(2, "full", func(n *metadata.NewStream) {
		n.Kind, n.Delivery, n.Routing = metadata.KindQueue, metadata.AtMostOnce, metadata.RoutingJumpHash
		n.Durable, n.Consistency, n.ReplicationFactor = true, metadata.ConsistencyQuorum, 2
		n.Retention = metadata.Retention{Ms: 5000, Bytes: 1 << 20}
	})
	res := s.applyNext(metadata.CreateStreams{Streams: []metadata.NewStream{newTestStream(1, "plain"), full}})
	if res.Err != nil || res.Items[0].Err != nil || res.Items[1].Err != nil {
		t.Fatal(res)
	}
	plain := s.image.Topic("default", "default", "plain")
	if plain.Durable || plain.KafkaSemantics || plain.Consistency != metadata.ConsistencyLeader ||
		len(plain.Partitions) != 2 || plain.Retention() != (metadata.Retention{}) {
		t.Errorf("plain: %+v", plain)
	}
	got := s.image.Topic("default", "default", "full")
	if got.Kind != metadata.KindQueue || got.Delivery != metadata.AtMostOnce || got.Routing != metadata.RoutingJumpHash ||
		!got.Durable ||
		got.Consistency != metadata.ConsistencyQuorum || got.Config.RetentionMs != 5000 ||
		got.Config.RetentionBytes != 1<<20 || got.ReplicationFactor != 2 {
		t.Errorf("full: %+v", got)
	}
	if res.Items[1].Topic != got || res.Items[1].Unchanged {
		t.Errorf("result %+v", res.Items[1])
	}

	with := func(change func(*metadata.NewStream)) metadata.NewStream {
		n := full
		n.ID = topicID(3)
		change(&n)
		return n
	}
	for name, c := range map[string]struct {
		n    metadata.NewStream
		same bool
	}{
		"same": {with(func(*metadata.NewStream) {}), true},
		"routing_omitted": {
			with(func(n *metadata.NewStream) { n.Routing, n.AnyRouting = metadata.RoutingModulo, true }), true,
		},
		"routing":     {with(func(n *metadata.NewStream) { n.Routing = metadata.RoutingModulo }), false},
		"kind":        {with(func(n *metadata.NewStream) { n.Kind = metadata.KindStream }), false},
		"shards":      {with(func(n *metadata.NewStream) { n.Shards = 4 }), false},
		"factor":      {with(func(n *metadata.NewStream) { n.ReplicationFactor = 1 }), false},
		"consistency": {with(func(n *metadata.NewStream) { n.Consistency = metadata.ConsistencyDefault }), false},
		"delivery":    {with(func(n *metadata.NewStream) { n.Delivery = metadata.AtLeastOnce }), false},
		"age":         {with(func(n *metadata.NewStream) { n.Retention.Ms = 5001 }), false},
		"size":        {with(func(n *metadata.NewStream) { n.Retention.Bytes = 0 }), false},
	} {
		t.Run(name, func(t *testing.T) {
			item := s.applyNext(metadata.CreateStreams{Streams: []metadata.NewStream{c.n}}).Items[0]
			if c.same && (item.Err != nil || !item.Unchanged || item.Topic.ID != topicID(2)) {
				t.Errorf("%+v, want the existing stream", item)
			}
			if !c.same && conflictCode(item.Err) != metadata.ConflictExists {
				t.Errorf("%+v, want a conflict", item)
			}
		})
	}
	duplicate := s.applyNext(metadata.CreateStreams{
		Streams: []metadata.NewStream{newTestStream(4, "two"), newTestStream(5, "two")},
	})
	if duplicate.Items[0].Err != nil || !duplicate.Items[1].Unchanged ||
		s.image.Topic("default", "default", "two").ID != topicID(4) {
		t.Errorf("duplicate name: %+v", duplicate)
	}
	grow := s.applyNext(metadata.CreatePartitions{
		Topics: []metadata.NewPartitions{{Topic: metadata.TopicRef{ID: topicID(1)}, Count: 9}},
	})
	if errcode.Of(grow.Items[0].Err) != errcode.InvalidPartitions {
		t.Errorf("adding partitions to a native stream: %v, want InvalidPartitions", grow.Items[0].Err)
	}
}

// Unlike a Kafka topic, a native stream with three replicas does not default to quorum consistency.
func TestStreamDefaultsToLeaderConsistency(t *testing.T) {
	s := newTestState(t)
	s.applyNext(metadata.RegisterNode{ID: "c", KafkaHost: "h", KafkaPort: 3})
	s.applyNext(metadata.CreateStreams{
		Streams: []metadata.NewStream{newTestStream(1, "s", func(n *metadata.NewStream) {
			n.Durable, n.ReplicationFactor = true, 3
		})},
	})
	if got := s.image.TopicByID(topicID(1)).Consistency; got != metadata.ConsistencyLeader {
		t.Errorf("consistency %v, want leader", got)
	}
}

func TestUpdateStream(t *testing.T) {
	s := newTestState(t)
	s.applyNext(metadata.CreateStreams{Streams: []metadata.NewStream{newTestStream(1, "s", func(n *metadata.NewStream) {
		n.Durable, n.Retention = true, metadata.Retention{Ms: 5000, Bytes: 10}
	})}})
	ref := metadata.TopicRef{Tenant: "default", Namespace: "default", Name: "s"}
	yes, no, once := true, false, metadata.AtMostOnce
	bad := metadata.Delivery(9)
	for _, c := range []struct {
		name   string
		update metadata.UpdateStream
		kind   errcode.Kind
		code   string
		want   string // expected retention, consistency and delivery
	}{
		{"nothing", metadata.UpdateStream{Stream: ref}, errcode.OK, "", "5000/10 leader AtLeastOnce"},
		{
			"same_durable",
			metadata.UpdateStream{Stream: ref, Durable: &yes},
			errcode.OK, "",
			"5000/10 leader AtLeastOnce",
		},
		{
			"durable",
			metadata.UpdateStream{Stream: ref, Durable: &no, Delivery: &once},
			errcode.PolicyViolation,
			metadata.ConflictDurabilityFixed, "5000/10 leader AtLeastOnce",
		},
		{
			"negative",
			metadata.UpdateStream{Stream: ref, RetentionMs: new(int64(-1)), Delivery: &once},
			errcode.InvalidRequest, "", "5000/10 leader AtLeastOnce",
		},
		{
			"bad_delivery",
			metadata.UpdateStream{Stream: ref, Delivery: &bad},
			errcode.Internal, "",
			"5000/10 leader AtLeastOnce",
		},
		{"delivery", metadata.UpdateStream{Stream: ref, Delivery: &once}, errcode.OK, "", "5000/10 leader AtMostOnce"},
		{
			"consistency",
			metadata.UpdateStream{Stream: ref, Consistency: metadata.ConsistencyQuorum},
			errcode.OK, "",
			"5000/10 quorum AtMostOnce",
		},
		{
			"one_limit",
			metadata.UpdateStream{Stream: ref, RetentionMs: new(int64(6000))},
			errcode.OK, "", "6000/10 quorum AtMostOnce",
		},
		{
			"defaults",
			metadata.UpdateStream{Stream: ref, RetentionMs: new(int64), RetentionBytes: new(int64)},
			errcode.OK, "",
			"0/0 quorum AtMostOnce",
		},
		{
			"missing", metadata.UpdateStream{
				Stream: metadata.TopicRef{Tenant: "default", Namespace: "default", Name: "x"},
			}, errcode.UnknownShard, "", "0/0 quorum AtMostOnce",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			before := s.image.TopicByID(topicID(1))
			item := s.applyNext(c.update).Items[0]
			if errcode.Of(item.Err) != c.kind || conflictCode(item.Err) != c.code {
				t.Errorf("%v, want %v %s", item.Err, c.kind, c.code)
			}
			now := s.image.TopicByID(topicID(1))
			if got := fmt.Sprintf("%d/%d %v %v", now.Retention().Ms, now.Retention().Bytes, now.Consistency, now.Delivery); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
			if item.Err == nil && (item.Topic != now || item.Unchanged != (now == before)) {
				t.Errorf("result %+v", item)
			}
		})
	}
}

func TestDeleteNamespaceAndTenant(t *testing.T) {
	s := newTestState(t)
	for _, cmd := range []metadata.Command{
		metadata.CreateTenant{Name: "t", Key: metadata.KeyFromSeed(keySeed(0))},
		metadata.CreateNamespace{Tenant: "t", Name: "a"},
		metadata.CreateNamespace{Tenant: "t", Name: "b"},
		metadata.CreateStreams{Streams: []metadata.NewStream{
			newTestStream(1, "y", func(n *metadata.NewStream) { n.Tenant, n.Namespace = "t", "a" }),
			newTestStream(2, "x", func(n *metadata.NewStream) { n.Tenant, n.Namespace = "t", "a" }),
			newTestStream(3, "x", func(n *metadata.NewStream) { n.Tenant, n.Namespace = "t", "b" }),
			newTestStream(4, "x"),
		}},
		metadata.SetClientQuotas{Changes: []metadata.QuotaChange{
			userQuotaChange("t", "u", metadata.RateChange{Rate: metadata.ProducerByteRate, Value: 1}),
			userQuotaChange("default", "u", metadata.RateChange{Rate: metadata.ProducerByteRate, Value: 1}),
		}},
	} {
		if res := s.applyNext(cmd); res.Err != nil {
			t.Fatal(res.Err)
		}
	}
	before := s.image
	for _, cmd := range []metadata.Command{
		metadata.DeleteNamespace{Tenant: "t", Name: "none"},
		metadata.DeleteNamespace{Tenant: "none", Name: "a"},
		metadata.DeleteTenant{Name: "none"},
	} {
		if res := s.applyNext(cmd); errcode.Of(res.Err) != errcode.ResourceNotFound {
			t.Errorf("%+v: %v, want ResourceNotFound", cmd, res.Err)
		}
	}
	if res := s.applyNext(metadata.DeleteNamespace{Tenant: "t", Name: "a"}); res.Err != nil {
		t.Fatal(res.Err)
	}
	if got, want := s.image.Deleted(), []ids.TopicID{topicID(2), topicID(1)}; !cmp.Equal(got, want) {
		t.Errorf("Deleted() = %v, want name order %v", got, want)
	}
	if s.image.Namespace("t", "a") != nil || s.image.Namespace("t", "b") == nil || s.image.TopicCount() != 2 ||
		s.image.PartitionCount() != 4 {
		t.Errorf("%d topics with %d partitions are left", s.image.TopicCount(), s.image.PartitionCount())
	}
	if res := s.applyNext(metadata.DeleteTenant{Name: "t"}); res.Err != nil {
		t.Fatal(res.Err)
	}
	if s.image.Tenant("t") != nil || len(s.image.Namespaces("t")) != 0 || s.image.TopicCount() != 1 ||
		s.image.Quotas("t") != nil || !s.image.WasDeleted(topicID(3)) {
		t.Error("tenant was not fully deleted")
	}
	if s.image.Quotas("default") == nil || s.image.Namespace("default", "default") == nil ||
		s.image.TopicByID(topicID(4)) == nil {
		t.Error("another tenant's data was deleted")
	}
	if before.Tenant("t") == nil || before.Quotas("t") == nil || before.Namespace("t", "a") == nil ||
		before.TopicCount() != 4 {
		t.Error("an older image changed")
	}
	gone := map[ids.TopicID]bool{}
	metadata.Diff(before, s.image, func(old, now *metadata.Topic) { gone[old.ID] = now == nil })
	if want := (map[ids.TopicID]bool{topicID(1): true, topicID(2): true, topicID(3): true}); !cmp.Equal(gone, want) {
		t.Errorf("Diff reports deletions %v, want %v", gone, want)
	}
	if res := s.applyNext(metadata.CreateTenant{Name: "t"}); res.Err != nil || res.Unchanged ||
		len(s.image.Tenant("t").Keys) != 0 {
		t.Errorf("re-create: %+v", res)
	}
}
