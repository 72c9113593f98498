package recovery

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"slices"
	"testing"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/metadata"
)

func FuzzDecodeCatalog(f *testing.F) {
	c, err := controller.Open(f.Context(), controller.Options{Store: controller.Draft(nil)})
	if err != nil {
		f.Fatal(err)
	}
	seed := Catalog{Image: c.Image(), Journal: journal.Position{File: 2, Bytes: 300}}.encode()
	if _, err := decodeCatalog(seed); errors.Join(err, c.Close()) != nil {
		f.Fatalf("decode or close failed: %v", err)
	}
	f.Add(seed[:len(seed)-crc32.Size])
	f.Fuzz(func(t *testing.T, body []byte) {
		b := binary.BigEndian.AppendUint32(slices.Clone(body), crc32.Checksum(body, castagnoli))
		got, err := decodeCatalog(b)
		if err != nil {
			return
		}
		if again, err := decodeCatalog(got.encode()); err != nil || again.Journal != got.Journal {
			t.Errorf("round trip: got %v, %v, want %v", again.Journal, err, got.Journal)
		}
		b[len(b)/2] ^= 1
		if _, err := decodeCatalog(b); !errors.Is(err, errCatalogCorrupt) {
			t.Errorf("flipped bit: got %v", err)
		}
	})
}

func TestBrokerSavesTheCatalogOnlyForChangesThatAffectIt(t *testing.T) {
	image, shared, foreign := metadata.NewImage(nil), ids.TopicID{1}, ids.TopicID{2}
	expect := func(cmd metadata.Command, want bool) {
		t.Helper()
		before := image
		image, _ = controller.Execute(image, cmd)
		put, removed := metadata.DiffResources(before, image)
		if len(put.Topics)+len(put.Nodes)+len(put.Tenants)+len(removed.Topics) == 0 {
			t.Fatalf("%+v had no effect", cmd)
		}
		if got := AffectsBroker("a", before, image); got != want {
			t.Errorf("%+v: got %t, want %t", cmd, got, want)
		}
	}
	register := func(id ids.NodeID) metadata.Command { return metadata.RegisterNode{ID: id, PeerAddr: string(id)} }
	create := func(id ids.TopicID, replicas ...[]ids.BrokerID) metadata.Command {
		return metadata.CreateTopics{Topics: []metadata.NewTopic{{
			ID: id, Tenant: "t", Namespace: "n", Name: id.String(), Durable: true, Assignment: replicas,
			Partitions: -1, ReplicationFactor: -1,
		}}}
	}
	lag := func(partition int32) metadata.Command {
		p := image.TopicByID(shared).Partitions[partition]
		return metadata.AlterPartitions{Broker: p.Leader, Changes: []metadata.PartitionChange{{
			Topic: shared, Partition: partition, Version: p.Version, Leader: p.Leader, Replicas: p.Replicas,
			Lagging: p.Replicas[1:],
		}}}
	}
	expect(metadata.Bootstrap{ClusterID: "c", Tenant: "t", Namespace: "n"}, true)
	expect(register("a"), true)
	expect(register("b"), false)
	expect(register("c"), false)
	expect(create(foreign, []ids.BrokerID{2, 3}), false)
	expect(create(shared, []ids.BrokerID{2, 1}, []ids.BrokerID{2, 3}), true)
	expect(lag(0), true)
	expect(lag(1), false)
	learner := metadata.Reassignment{Topic: foreign, Replicas: []ids.BrokerID{2, 1}}
	expect(metadata.ReassignPartitions{Changes: []metadata.Reassignment{learner}}, true)
}

func TestCatalogFormat(t *testing.T) {
	b := metadata.NewBuilder(metadata.NewImage(nil))
	b.SetMetadataVersion(metadata.MetadataV2)
	b.SetClusterID("cluster")
	want := Catalog{Image: b.Build(11), Journal: journal.Position{File: 12, Bytes: 13}}
	got, err := decodeCatalog(testutil.Fixture(t, "catalog", want.encode()))
	testutil.ExpectDecoded(t, want.Journal, got.Journal, err)
	testutil.ExpectDecoded(t, []any{"cluster", uint64(11)}, []any{got.Image.ClusterID(), got.Image.Version()}, nil)
}
