package controller

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func topicID(n int) ids.TopicID {
	var t ids.TopicID
	t[0] = 0xfe
	binary.BigEndian.PutUint64(t[8:], uint64(n))
	return t
}

// newTestState returns a state with live brokers 1 and 2 and the default tenant and namespace.
func newTestState(t *testing.T) *state {
	t.Helper()
	s := newState(metadata.NewImage(nil))
	s.apply(0, metadata.FinalizeMetadataVersion{Version: metadata.MetadataLatest})
	for i, cmd := range []metadata.Command{
		metadata.Bootstrap{ClusterID: "c", Tenant: "default", Namespace: "default"},
		metadata.RegisterNode{ID: "a", KafkaHost: "h", KafkaPort: 1},
		metadata.RegisterNode{ID: "b", KafkaHost: "h", KafkaPort: 2},
	} {
		if res := s.apply(uint64(i+1), cmd); res.Err != nil {
			t.Fatal(res.Err)
		}
	}
	return s
}

// applyNext applies cmd at the next log position.
func (s *state) applyNext(cmd metadata.Command) metadata.Result {
	return s.apply(s.image.Version()+1, cmd)
}

// withVersion returns a copy of m with the given version, so that images can be compared regardless of version.
func withVersion(m *metadata.Image, version uint64) *metadata.Image {
	return metadata.NewBuilder(m).Build(version)
}

func TestRegisterNode(t *testing.T) {
	s := newTestState(t)
	assigned := newTestTopic(1, "t")
	assigned.Assignment = [][]ids.BrokerID{{1}, {2}, {2}}
	s.applyNext(metadata.CreateTopics{Topics: []metadata.NewTopic{assigned}})
	epochs := func() (out []ids.LeaderEpoch) {
		for _, p := range s.image.TopicByID(topicID(1)).Partitions {
			out = append(out, p.Epoch)
		}
		return out
	}
	res := s.applyNext(metadata.RegisterNode{ID: "b", KafkaHost: "h2", KafkaPort: 9, Clean: true})
	if res.Node.Broker != 2 || res.Node.Incarnation != 2 || res.Node.KafkaHost != "h2" {
		t.Errorf("registered again: %+v", res.Node)
	}
	if got := epochs(); !cmp.Equal(got, []ids.LeaderEpoch{0, 1, 1}) {
		t.Errorf("after a clean stop the epochs are %v, want 0 1 1", got)
	}
	s.applyNext(metadata.RegisterNode{ID: "b", KafkaHost: "h2", KafkaPort: 9})
	if got := epochs(); !cmp.Equal(got, []ids.LeaderEpoch{0, 2, 2}) {
		t.Errorf("after an unclean stop the epochs are %v, want 0 2 2", got)
	}
	if res := s.applyNext(metadata.RegisterNode{ID: "c"}); res.Node.Broker != 3 {
		t.Errorf("third node has broker ID %d, want 3", res.Node.Broker)
	}
	for _, bad := range []metadata.RegisterNode{
		{}, {ID: ids.NodeID(strings.Repeat("n", 129))}, {ID: "d", KafkaPort: 70000},
	} {
		if res := s.applyNext(bad); errcode.Of(res.Err) != errcode.InvalidRequest {
			t.Errorf("%+v: %v, want InvalidRequest", bad, res.Err)
		}
	}
}

func TestProducerIDBlocks(t *testing.T) {
	s := newTestState(t)
	for i := range 3 {
		if res := s.applyNext(metadata.AllocateProducerIDs{Count: 1000}); res.Err != nil || res.First != int64(i)*1000 {
			t.Errorf("block %d starts at %d, %v", i, res.First, res.Err)
		}
	}
	for _, n := range []int32{0, -1, maxProducerIDBlock + 1} {
		if res := s.applyNext(metadata.AllocateProducerIDs{Count: n}); errcode.Of(res.Err) != errcode.InvalidRequest {
			t.Errorf("a block of %d: %v, want InvalidRequest", n, res.Err)
		}
	}
	b := metadata.NewBuilder(s.image)
	b.SetNextProducerID(endProducerIDs - 10)
	s.image = b.Build(s.image.Version())
	if res := s.applyNext(metadata.AllocateProducerIDs{Count: 11}); res.Err == nil {
		t.Error("allocated IDs in the native producer range")
	}
	if res := s.applyNext(metadata.AllocateProducerIDs{Count: 10}); res.Err != nil {
		t.Errorf("allocating the last IDs: %v", res.Err)
	}
}

func TestTenantsAndBootstrap(t *testing.T) {
	s := newTestState(t)
	if res := s.applyNext(metadata.Bootstrap{ClusterID: "other", Tenant: "t", Namespace: "n"}); res.Err != nil ||
		s.image.ClusterID() != "c" || s.image.Tenant("t") != nil {
		t.Errorf("a second bootstrap: %v, cluster %s", res.Err, s.image.ClusterID())
	}
	for _, c := range []struct {
		cmd  metadata.Command
		kind errcode.Kind
	}{
		{metadata.CreateTenant{Name: "t", DisplayName: "T"}, errcode.OK},
		{metadata.CreateTenant{Name: "t", DisplayName: "T"}, errcode.OK},
		{metadata.CreateTenant{Name: "t", DisplayName: "U"}, errcode.TopicExists},
		{metadata.CreateTenant{Name: "t/"}, errcode.InvalidTopic},
		{metadata.CreateNamespace{Tenant: "t", Name: "n"}, errcode.OK},
		{metadata.CreateNamespace{Tenant: "t", Name: "n"}, errcode.OK},
		{metadata.CreateNamespace{Tenant: "u", Name: "n"}, errcode.ResourceNotFound},
		{metadata.CreateNamespace{Tenant: "t", Name: ""}, errcode.InvalidTopic},
	} {
		if res := s.applyNext(c.cmd); errcode.Of(res.Err) != c.kind {
			t.Errorf("%+v: %v, want %v", c.cmd, res.Err, c.kind)
		}
	}
}

func TestRecreatedTenantGetsNewIncarnation(t *testing.T) {
	s := newTestState(t)
	seen := map[uint64]bool{}
	for i := range 4 {
		for _, cmd := range []metadata.Command{
			metadata.CreateTenant{Name: "t"}, metadata.CreateTenant{Name: fmt.Sprint("other", i)},
		} {
			if res := s.applyNext(cmd); res.Err != nil {
				t.Fatal(res.Err)
			}
		}
		now := s.image.Tenant("t").Incarnation
		if seen[now] || !s.image.HasTenant("t", now) {
			t.Errorf("incarnation %d is used twice", now)
		}
		seen[now] = true
		s.applyNext(metadata.CreateTenant{Name: "t"}) // no-op: the tenant exists
		if !s.image.HasTenant("t", now) {
			t.Error("repeating CreateTenant changed the incarnation")
		}
		if res := s.applyNext(metadata.PutSigningKey{Tenant: "t", Key: metadata.KeyFromSeed(keySeed(i))}); res.Err != nil ||

			!s.image.HasTenant("t", now) {
			t.Errorf("PutSigningKey failed or changed the incarnation: %v", res.Err)
		}
		if res := s.applyNext(metadata.DeleteTenant{Name: "t"}); res.Err != nil || s.image.HasTenant("t", now) {
			t.Errorf("DeleteTenant failed or had no effect: %v", res.Err)
		}
	}
	if !seen[0] {
		t.Error("first incarnation is not 0, which breaks data stored before incarnations existed")
	}
}

// A command guarded by a deleted tenant's incarnation is rejected, even as a dry run or after the name is reused.
func TestGuardedCommandRejectsStaleTenant(t *testing.T) {
	c := openController(t)
	propose := func(cmd metadata.Command) metadata.Result {
		t.Helper()
		res, err := c.Propose(t.Context(), cmd)
		if err != nil {
			t.Fatal(err)
		}
		return res
	}
	propose(metadata.RegisterNode{ID: "n", KafkaHost: "h", KafkaPort: 1})
	guarded := func(name string, dryRun bool) metadata.Guarded {
		topics := []metadata.NewTopic{{
			ID: topicID(len(name)), Tenant: "t", Namespace: "n",
			Name: name, CreateNamespace: true, Partitions: 1, ReplicationFactor: 1,
		}}
		return metadata.Guarded{Tenant: "t", Command: metadata.CreateTopics{Topics: topics, ValidateOnly: dryRun}}
	}
	propose(metadata.CreateTenant{Name: "t"})
	for _, dryRun := range []bool{true, false} {
		if res := propose(guarded("s", dryRun)); res.Err != nil || res.Items[0].Err != nil {
			t.Errorf("current incarnation: %+v", res)
		}
	}
	if c.Image().Topic("t", "n", "s") == nil {
		t.Error("guarded command was not applied")
	}
	propose(metadata.DeleteTenant{Name: "t"})
	for _, again := range []bool{false, true} {
		if again {
			propose(metadata.CreateTenant{Name: "t"})
		}
		for _, dryRun := range []bool{true, false} {
			if res := propose(guarded("late", dryRun)); errcode.Of(res.Err) != errcode.ResourceNotFound ||
				res.Items != nil {
				t.Errorf("stale incarnation (tenant re-created: %v): %+v", again, res)
			}
		}
	}
	if n := c.Image().TopicCount(); n != 0 {
		t.Errorf("re-created tenant has %d topics, want 0", n)
	}
	late := guarded("late", false)
	late.Incarnation = c.Image().Tenant("t").Incarnation
	if res := propose(late); res.Err != nil || res.Items[0].Err != nil {
		t.Errorf("new incarnation: %+v", res)
	}
}

// BenchmarkLargeCluster measures creating a stream, creating a tenant and listing 100 streams in a cluster with 1,000
// tenants and 10,000 streams.
func BenchmarkLargeCluster(b *testing.B) {
	s := &state{image: metadata.NewImage(nil)}
	s.applyNext(metadata.Bootstrap{ClusterID: "c", Tenant: "default", Namespace: "default"})
	s.applyNext(metadata.RegisterNode{ID: "n1", KafkaHost: "h", KafkaPort: 1})
	created := 0
	streams := func(tenant string, n int) {
		var cmd metadata.CreateStreams
		for range n {
			created++
			cmd.Streams = append(cmd.Streams, metadata.NewStream{
				TopicRef: metadata.TopicRef{
					ID: topicID(created), Tenant: tenant, Namespace: "n", Name: fmt.Sprintf("s%08d", created),
				}, Shards: 1, ReplicationFactor: 1,
			})
		}
		for _, item := range s.applyNext(cmd).Items {
			if item.Err != nil {
				b.Fatal(item.Err)
			}
		}
	}
	for i := range 1000 {
		tenant := fmt.Sprintf("t%04d", i)
		s.applyNext(metadata.CreateTenant{Name: tenant, Key: metadata.KeyFromSeed(keySeed(i))})
		s.applyNext(metadata.CreateNamespace{Tenant: tenant, Name: "n"})
		streams(tenant, 10)
	}
	b.Run("stream", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			streams("t0500", 1)
		}
	})
	b.Run("stream_and_page", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			streams("t0500", 1)
			left := 100
			s.image.TopicsAfter("t0500", "n", "", func(*metadata.Topic) bool { left--; return left > 0 })
		}
	})
	b.Run("tenant", func(b *testing.B) {
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			name := fmt.Sprintf("more%d", i)
			if res := s.applyNext(metadata.CreateTenant{Name: name}); res.Err != nil {
				b.Fatal(res.Err)
			}
			if res := s.applyNext(metadata.DeleteTenant{Name: name}); res.Err != nil {
				b.Fatal(res.Err)
			}
		}
	})
}
