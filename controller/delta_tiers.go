package controller

import (
	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func encodeTier(t *metadata.Tier) *metadatapb.Tier {
	if t == nil {
		return nil
	}
	return &metadatapb.Tier{
		Generation: t.Generation, Version: t.Version, Start: int64(t.Start), End: int64(t.End), First: int64(t.First),
		Manifest: t.Manifest, Objects: t.Objects, Bytes: t.Bytes, MaxTimestamp: t.MaxTimestamp,
		Epochs: convert(t.Epochs, func(e metadata.EpochStart) *metadatapb.EpochStart {
			return &metadatapb.EpochStart{Epoch: int32(e.Epoch), Offset: int64(e.Offset)}
		}),
	}
}

func decodeTier(t *metadatapb.Tier) *metadata.Tier {
	if t == nil {
		return nil
	}
	return &metadata.Tier{
		Generation: t.Generation, Version: t.Version,
		Start: ids.Offset(t.Start), End: ids.Offset(t.End), First: ids.Offset(t.First),
		Manifest: t.Manifest, Objects: t.Objects, Bytes: t.Bytes, MaxTimestamp: t.MaxTimestamp,
		Epochs: convert(t.Epochs, func(e *metadatapb.EpochStart) metadata.EpochStart {
			return metadata.EpochStart{Epoch: ids.LeaderEpoch(e.Epoch), Offset: ids.Offset(e.Offset)}
		}),
	}
}

func encodeTiering(t *metadata.Tiering) *metadatapb.Tiering {
	out := &metadatapb.Tiering{
		StoreId: t.StoreID, LastGeneration: t.LastGeneration, Nodes: map[int32]string{},
		Deletions: convert(t.Deletions, func(d metadata.TierDeletion) *metadatapb.TierDeletion {
			return &metadatapb.TierDeletion{Topic: encodeID(d.Topic), Generation: d.Generation}
		}),
	}
	for b, store := range t.Nodes {
		out.Nodes[int32(b)] = store
	}
	return out
}

// tiering decodes t. If t is nil, the state is that of base.
func (a *deltaApplier) tiering(t *metadatapb.Tiering, base *metadata.Image) metadata.Tiering {
	if t == nil {
		return *base.Tiering()
	}
	out := metadata.Tiering{
		StoreID: t.StoreId, LastGeneration: t.LastGeneration, Nodes: map[ids.BrokerID]string{},
		Deletions: convert(t.Deletions, func(d *metadatapb.TierDeletion) metadata.TierDeletion {
			return metadata.TierDeletion{Topic: a.id(d.Topic), Generation: d.Generation}
		}),
	}
	for b, store := range t.Nodes {
		out.Nodes[ids.BrokerID(b)] = store
	}
	return out
}
