package controller

import (
	"crypto/sha256"
	"encoding/base64"
	"fmt"

	"github.com/felixlog/felix/metadata"
)

// Relocate returns the metadata of a new cluster that has the resources of img, but whose only brokers are nodes. They
// get new broker IDs and are down until they register. A shard has fewer replicas than its factor if there are too few
// brokers.
//
// The objects of tiered topics belong to the old cluster, so the result has no Tier and no pending deletion. The topics
// stay tiered, and get new objects. The version of img must be above every TierGeneration.
//
// The result is deterministic. The cluster ID is a hash of salt and the result, so nodes that were given different
// arguments reject each other.
func Relocate(img *metadata.Image, nodes []metadata.Node, salt string) (*metadata.Image, error) {
	s, b := newState(img), metadata.NewBuilder(img)
	b.DeleteNodes()
	b.SetTiering(metadata.Tiering{})
	for _, n := range nodes {
		n.Broker, n.Live, n.MaxMetadataVersion = b.Current().NextBroker(), true, img.MetadataVersion()
		b.SetNextBroker(n.Broker + 1)
		b.PutNode(n)
	}
	for _, t := range img.SortedTopics() {
		factor := min(t.ReplicationFactor, len(nodes))
		if !t.Durable {
			factor = 1
		}
		placed, err := s.place(b.Current(), candidates(b.Current(), t.ID, nil), len(t.Partitions), factor)
		if err != nil {
			return nil, fmt.Errorf("place %s: %w", t.FullName(), err)
		}
		for i, old := range t.Partitions {
			placed[i].Epoch, placed[i].TermStart, placed[i].Version = old.Epoch, old.Epoch, old.Version
		}
		next := t.Clone()
		next.Partitions = placed
		b.ReplaceTopic(t, next)
	}
	for _, n := range b.Current().Nodes() {
		n.Live = false
		b.PutNode(n)
	}
	sum := sha256.Sum256(append(EncodeSnapshot(b.Current()), salt...))
	sum[0] &= 0x7f // see newClusterID
	b.SetClusterID(base64.RawURLEncoding.EncodeToString(sum[:16]))
	return b.Build(img.Version()), nil
}
