package controller

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/rpc"
)

// versionTimeout limits the wait for the controllers to report their metadata version.
const versionTimeout = 3 * time.Second

// requiredVersion returns the metadata version that must be finalized before cmd is accepted.
func requiredVersion(cmd cluster.Command) cluster.MetadataVersion {
	switch c := cmd.(type) {
	case cluster.SetTopicDefaults:
		return cluster.MetadataV1
	case cluster.Guarded:
		return requiredVersion(c.Command)
	case cluster.Versioned:
		return c.RequiredVersion()
	}
	return cluster.MetadataLegacy
}

// checkVersion returns an error if cmd requires a later metadata version than that of m.
func checkVersion(m *cluster.Image, cmd cluster.Command) error {
	if need, have := requiredVersion(cmd), m.MetadataVersion(); need > have {
		return errcode.Newf(errcode.PolicyViolation,
			"the request requires metadata version %d, but the cluster uses %d: upgrade all nodes, then run "+
				"`felixctl features finalize metadata_v%d`", need, have, need)
	}
	return nil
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

// CheckMembers returns an error unless every controller is running and supports metadata version v. Call it before
// finalizing v. The state machine checks only brokers, because other nodes do not register.
func (c *Controller) CheckMembers(ctx context.Context, v cluster.MetadataVersion) error {
	members, err := callLeader(ctx, c, membersMethod, rpc.Empty{})
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	for r := range versionMethod.Broadcast(ctx, c.rpc, OtherMembers(c.node, members), rpc.Empty{}) {
		if r.Err != nil || r.Value < v {
			return cluster.Conflictf("feature_unsupported",
				"controller %s is down or does not support metadata version %d: upgrade, start or remove it", r.From.ID, v)
		}
	}
	return err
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
