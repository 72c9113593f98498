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

// requiredVersion returns the metadata version that must be finalized before cmd is accepted.
func requiredVersion(cmd metadata.Command) metadata.MetadataVersion {
	switch c := cmd.(type) {
	case metadata.Guarded:
		return requiredVersion(c.Command)
	case metadata.Versioned:
		return c.RequiredVersion()
	}
	return metadata.MetadataNone
}

// checkVersion returns an error if cmd requires a later metadata version than that of m.
func checkVersion(m *metadata.Image, cmd metadata.Command) error {
	return requireVersion(m, requiredVersion(cmd))
}

func requireVersion(m *metadata.Image, need metadata.MetadataVersion) error {
	if have := m.MetadataVersion(); need > have {
		return errcode.Newf(errcode.PolicyViolation,
			"the request requires metadata version %d, but the cluster uses %d: upgrade all nodes, then run "+
				"`felixctl features finalize metadata_v%d`", need, have, need)
	}
	return nil
}

// finalizeMetadataVersion applies c to b. On error, the caller must discard b.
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
	if v == current { // a repetition must not restore policies that were removed since
		return metadata.Result{}
	}
	b.SetMetadataVersion(v)
	return metadata.Result{Err: putPolicies(b, c.Policies...).Err}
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
