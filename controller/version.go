package controller

import (
	"cmp"
	"context"
	"fmt"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

// requiredVersion returns the metadata version that must be finalized before cmd is accepted.
func requiredVersion(cmd cluster.Command) cluster.MetadataVersion {
	switch c := cmd.(type) {
	case cluster.SetTopicDefaults:
		return cluster.MetadataV1
	case cluster.Versioned:
		return c.RequiredVersion()
	}
	return cluster.MetadataLegacy
}

func finalizeMetadataVersion(b *cluster.Builder, v cluster.MetadataVersion) cluster.Result {
	if current := b.Current().MetadataVersion(); v < current || v > cluster.MetadataLatest {
		return errorResult(errcode.InvalidRequest, "metadata version must be %d to %d, got %d",
			current, cluster.MetadataLatest, v)
	}
	for _, n := range b.Current().Nodes() {
		if !n.Removed && !n.Supports(v) {
			return errorResult(errcode.PolicyViolation, "node %s does not support metadata version %d: upgrade it",
				n.ID, v)
		}
	}
	b.SetMetadataVersion(v)
	return cluster.Result{}
}

// migrate raises a cluster at the legacy metadata version to MetadataV1, and otherwise does nothing. A legacy cluster
// has one node, so no other member needs the old format.
func (c *Controller) migrate(ctx context.Context) error {
	if c.Image().MetadataVersion() != cluster.MetadataLegacy {
		return nil
	}
	res, err := c.Propose(ctx, cluster.FinalizeMetadataVersion{Version: cluster.MetadataV1})
	if err := cmp.Or(err, res.Err); err != nil {
		return fmt.Errorf("migrate metadata: %w", err)
	}
	c.logger.Info("metadata migrated; earlier releases can no longer open this data directory",
		zap.Uint32("metadata_version", uint32(cluster.MetadataV1)))
	return nil
}
