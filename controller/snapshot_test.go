package controller

import (
	"bytes"
	"errors"
	"os"
	"testing"

	"github.com/felixlog/felix/internal/cluster"
)

func TestCorruptSnapshotIsRejected(t *testing.T) {
	s := newTestState(t)
	s.applyNext(sampleCommands()[4])
	good := EncodeSnapshot(s.image)
	if _, err := DecodeSnapshot(good, nil); err != nil {
		t.Fatal(err)
	}
	for i := range good {
		bad := bytes.Clone(good)
		bad[i] ^= 1
		if _, err := DecodeSnapshot(bad, nil); !errors.Is(err, ErrCorrupt) {
			t.Errorf("byte %d changed: %v, want ErrCorrupt", i, err)
		}
		if _, err := DecodeSnapshot(good[:i], nil); err == nil {
			t.Errorf("snapshot truncated to %d bytes was accepted", i)
		}
	}
	newer := &writer{b: append([]byte(snapshotMagic), snapshotVersion+1)}
	if _, err := DecodeSnapshot(newer.finish(), nil); err == nil {
		t.Error("a snapshot of a newer version is accepted")
	}
}

// Version 1 predates client quotas. Never regenerate the test data.
func TestUpgradeSnapshotV1(t *testing.T) {
	old, err := os.ReadFile("testdata/snapshot-v1.bin")
	if err != nil {
		t.Fatal(err)
	}
	m, err := DecodeSnapshot(old, nil)
	if err != nil {
		t.Fatal(err)
	}
	if m.ClusterID() != "c" || len(m.Nodes()) != 2 || m.Topic("default", "default", "old") == nil ||
		m.QuotaCount() != 0 {
		t.Errorf("cluster %q, %d nodes, %d topics, %d quotas",
			m.ClusterID(), len(m.Nodes()), m.TopicCount(), m.QuotaCount())
	}
	again, err := DecodeSnapshot(EncodeSnapshot(m), nil)
	if err != nil || !bytes.Equal(EncodeSnapshot(again), EncodeSnapshot(m)) {
		t.Errorf("snapshot round trip changed the image: %v", err)
	}
}

// FuzzSnapshot adds a valid checksum to its input and checks that any snapshot that decodes survives a round trip.
func FuzzSnapshot(f *testing.F) {
	s := newState(cluster.NewImage(nil))
	for i, cmd := range append(sampleCommands()[:2], append(sampleStreamCommands(), sampleCommands()...)...) {
		s.apply(uint64(i+1), cmd)
		b := EncodeSnapshot(s.image)
		f.Add(b[:len(b)-4])
	}
	for _, name := range []string{"snapshot-v1.bin", "snapshot-v2.bin", "snapshot-v3.bin", "snapshot-v3-streams.bin"} {
		if old, err := os.ReadFile("testdata/" + name); err == nil {
			f.Add(old[:len(old)-4])
		}
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		m, err := DecodeSnapshot((&writer{b: bytes.Clone(body)}).finish(), nil)
		if err != nil {
			return
		}
		b := EncodeSnapshot(m)
		again, err := DecodeSnapshot(b, nil)
		if err != nil || !bytes.Equal(EncodeSnapshot(again), b) {
			t.Fatalf("a snapshot does not survive a round trip: %v", err)
		}
	})
}

// Version 2 predates signing keys and native streams. Never regenerate the test data.
func TestUpgradeSnapshotV2(t *testing.T) {
	old, err := os.ReadFile("testdata/snapshot-v2.bin")
	if err != nil {
		t.Fatal(err)
	}
	m, err := DecodeSnapshot(old, nil)
	if err != nil {
		t.Fatal(err)
	}
	topic := m.Topic("default", "n", "old")
	if m.ClusterID() != "c" || len(m.Nodes()) != 2 || topic == nil || m.QuotaCount() != 1 ||
		m.Namespace("default", "n") == nil {
		t.Fatalf("cluster %q, %d nodes, %d topics, %d quotas",
			m.ClusterID(), len(m.Nodes()), m.TopicCount(), m.QuotaCount())
	}
	if topic.Kind != cluster.KindStream || topic.Delivery != cluster.AtLeastOnce ||
		topic.Routing != cluster.RoutingModulo || topic.Region != "" || topic.Config.RetentionMs != 7000 {
		t.Errorf("topic %+v", topic)
	}
	s := newState(m)
	if res := s.applyNext(cluster.PutSigningKey{Tenant: "default", Key: cluster.KeyFromSeed(keySeed(0))}); res.Err != nil {
		t.Error(res.Err)
	}
	again, err := DecodeSnapshot(EncodeSnapshot(s.image), nil)
	if err != nil || !bytes.Equal(EncodeSnapshot(again), EncodeSnapshot(s.image)) ||
		len(again.Tenant("default").Keys) != 1 {
		t.Errorf("snapshot round trip changed the image: %v", err)
	}
}

// Version 3 predates tenant incarnations. A tenant re-created after the upgrade gets a new one. Never regenerate the
// test data.
func TestUpgradeSnapshotV3AddsIncarnations(t *testing.T) {
	old, err := os.ReadFile("testdata/snapshot-v3.bin")
	if err != nil {
		t.Fatal(err)
	}
	m, err := DecodeSnapshot(old, nil)
	if err != nil {
		t.Fatal(err)
	}
	if m.LastTenantDeletion() != 0 || !m.HasTenant("t", 0) || len(m.Tenant("t").Keys) != 2 ||
		m.Topic("t", "n", "full") == nil {
		t.Fatalf("last tenant deletion %d, tenant %+v, %d topics", m.LastTenantDeletion(), m.Tenant("t"), m.TopicCount())
	}
	s := newState(m)
	for _, cmd := range []cluster.Command{cluster.DeleteTenant{Name: "t"}, cluster.CreateTenant{Name: "t"}} {
		if res := s.applyNext(cmd); res.Err != nil {
			t.Fatal(res.Err)
		}
	}
	again, err := DecodeSnapshot(EncodeSnapshot(s.image), nil)
	if err != nil || !bytes.Equal(EncodeSnapshot(again), EncodeSnapshot(s.image)) {
		t.Fatalf("snapshot round trip changed the image: %v", err)
	}
	if want := s.image.LastTenantDeletion(); want == 0 || again.LastTenantDeletion() != want || again.HasTenant("t", 0) ||
		!again.HasTenant("t", want) || !again.HasTenant("default", 0) {
		t.Errorf("last tenant deletion %d, tenant %+v", again.LastTenantDeletion(), again.Tenant("t"))
	}
}

// Version 3 predates caches and access rules. Never regenerate the test data.
func TestUpgradeSnapshotV3AddsCaches(t *testing.T) {
	old, err := os.ReadFile("testdata/snapshot-v3-streams.bin")
	if err != nil {
		t.Fatal(err)
	}
	m, err := DecodeSnapshot(old, nil)
	if err != nil {
		t.Fatal(err)
	}
	if m.ClusterID() != "c" || m.Topic("t", "n", "full") == nil || len(m.Tenant("t").Keys) != 2 ||
		m.CacheCount() != 0 || m.PolicyCount() != 0 || m.PlacementPaused() {
		t.Fatalf("cluster %q, %d topics, %d caches", m.ClusterID(), m.TopicCount(), m.CacheCount())
	}
	s := newState(m)
	for _, cmd := range sampleResourceCommands() {
		s.applyNext(cmd)
	}
	again, err := DecodeSnapshot(EncodeSnapshot(s.image), nil)
	if err != nil || !bytes.Equal(EncodeSnapshot(again), EncodeSnapshot(s.image)) || again.CacheCount() != 2 ||
		again.PolicyCount() != 2 || !again.PlacementPaused() {
		t.Errorf("snapshot round trip changed the image: %v", err)
	}
}

// The largest snapshot that the cluster limits allow must fit in maxSnapshotBytes.
func TestLargestSnapshotIsReadable(t *testing.T) {
	const (
		number    = 10 // maximum varint size
		tenant    = 2*cluster.MaxDisplayNameLength + cluster.MaxSigningKeys*(maxKeyIDLength+64) + number
		namespace = cluster.MaxNameLength + cluster.MaxDisplayNameLength + 2*number
		topic     = 16 + 3*cluster.MaxTopicLength + cluster.MaxNameLength + 16*number
		partition = 3 * number
		quota     = cluster.MaxNameLength + 2*cluster.MaxQuotaNameLength + 8*number
		cache     = 16 + 3*cluster.MaxNameLength + cluster.MaxCacheDisplayNameLength + 8*number
		// A rule has up to four non-empty strings, each with a length prefix.
		rules      = 3 * cluster.MaxRuleBytes
		everything = cluster.MaxTenants*tenant + cluster.MaxNamespaces*namespace + cluster.MaxTopics*topic + cluster.MaxPartitions*partition +
			cluster.MaxQuotas*quota + 2*cluster.MaxOverrideBytes + 16*cluster.MaxDeletedTopicIDs +
			cluster.MaxCaches*cache + rules
	)
	if everything > maxSnapshotBytes {
		t.Errorf("the limits allow a snapshot of %d bytes, but maxSnapshotBytes is %d", everything, maxSnapshotBytes)
	}
	t.Logf("at most %d MiB", everything>>20)
}
