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
		ManifestBytes: t.ManifestBytes, ExpiredEnd: int64(t.ExpiredEnd),
		Epochs: convert(t.Epochs, func(e metadata.EpochStart) *metadatapb.EpochStart {
			return &metadatapb.EpochStart{Epoch: int32(e.Epoch), Offset: int64(e.Offset)}
		}),
		Takeovers: convert(t.Takeovers, func(s metadata.TakeoverStart) *metadatapb.TakeoverStart {
			return &metadatapb.TakeoverStart{Takeover: s.Takeover, Offset: int64(s.Offset)}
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
		ManifestBytes: t.ManifestBytes, ExpiredEnd: ids.Offset(t.ExpiredEnd),
		Epochs: convert(t.Epochs, func(e *metadatapb.EpochStart) metadata.EpochStart {
			return metadata.EpochStart{Epoch: ids.LeaderEpoch(e.Epoch), Offset: ids.Offset(e.Offset)}
		}),
		Takeovers: convert(t.Takeovers, func(s *metadatapb.TakeoverStart) metadata.TakeoverStart {
			return metadata.TakeoverStart{Takeover: s.Takeover, Offset: ids.Offset(s.Offset)}
		}),
	}
}

func encodeTiering(t *metadata.Tiering) *metadatapb.Tiering {
	out := &metadatapb.Tiering{
		StoreId: t.StoreID, LastGeneration: t.LastGeneration, Nodes: map[int32]*metadatapb.TierStore{},
		Claim: encodeClaim(t.Claim), PreviousClaim: encodeClaim(t.PreviousClaim), ForeignStoreId: t.ForeignStoreID,
		Deletions: convert(t.Deletions, func(d metadata.TierDeletion) *metadatapb.TierDeletion {
			return &metadatapb.TierDeletion{Topic: encodeID(d.Topic), Generation: d.Generation}
		}),
	}
	for b, store := range t.Nodes {
		out.Nodes[int32(b)] = &metadatapb.TierStore{Id: store.ID, Location: store.Location, Failure: store.Failure}
	}
	return out
}

// tiering decodes t. If t is nil, the state is that of base.
func (a *deltaApplier) tiering(t *metadatapb.Tiering, base *metadata.Image) metadata.Tiering {
	if t == nil {
		return *base.Tiering()
	}
	out := metadata.Tiering{
		StoreID: t.StoreId, LastGeneration: t.LastGeneration, Nodes: map[ids.BrokerID]metadata.TierStore{},
		Claim: decodeClaim(t.Claim), PreviousClaim: decodeClaim(t.PreviousClaim), ForeignStoreID: t.ForeignStoreId,
		Deletions: convert(t.Deletions, func(d *metadatapb.TierDeletion) metadata.TierDeletion {
			return metadata.TierDeletion{Topic: a.id(d.Topic), Generation: d.Generation}
		}),
	}
	for b, store := range t.Nodes {
		out.Nodes[ids.BrokerID(b)] = metadata.TierStore{
			ID: store.GetId(), Location: store.GetLocation(), Failure: store.GetFailure(),
		}
	}
	return out
}

func encodeClaim(c metadata.Claim) *metadatapb.Claim {
	return &metadatapb.Claim{Takeover: c.Takeover, Count: c.Count, Token: c.Token, AtMs: c.AtMs, Released: c.Released}
}

func decodeClaim(c *metadatapb.Claim) metadata.Claim {
	return metadata.Claim{
		Takeover: c.GetTakeover(), Count: c.GetCount(), Token: c.GetToken(), AtMs: c.GetAtMs(), Released: c.GetReleased(),
	}
}
