package controller

import (
	"context"
	"time"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/rpc"
	"github.com/felixlog/felix/metadata"
)

// versionTimeout limits the wait for the controllers to report their metadata version.
const versionTimeout = 3 * time.Second

// finalizeMetadataVersion applies c to b.
func finalizeMetadataVersion(b *metadata.Builder, c metadata.FinalizeMetadataVersion) metadata.Result {
	v, current := c.Version, b.Current().MetadataVersion()
	if v < current || v > metadata.MetadataLatest {
		return errorResult(errcode.InvalidRequest, "metadata version must be %d to %d, got %d",
			current, metadata.MetadataLatest, v)
	}
	for _, n := range b.Current().Nodes() {
		if !n.Removed && !n.Supports(v) {
			return errorResult(errcode.PolicyViolation, "node %s does not support metadata version %d: upgrade it",
				n.ID, v)
		}
	}
	b.SetMetadataVersion(v)
	return metadata.Result{}
}

// CheckMembers returns an error unless every controller is running and supports metadata version v. Call it before
// finalizing v. The state machine checks only brokers, because other nodes do not register.
func (c *Controller) CheckMembers(ctx context.Context, v metadata.MetadataVersion) error {
	members, err := callLeader(ctx, c, membersMethod, rpc.Empty{})
	ctx, cancel := context.WithTimeout(ctx, versionTimeout)
	defer cancel()
	for r := range versionMethod.Broadcast(ctx, c.rpc, OtherMembers(c.node, members), rpc.Empty{}) {
		if r.Err != nil || r.Value < v {
			return metadata.Conflictf("feature_unsupported",
				"controller %s is down or does not support metadata version %d: upgrade, start or remove it", r.From.ID, v)
		}
	}
	return err
}
