package broker

import (
	"context"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// AlterGroupConfig changes the configs of a Kafka consumer group in the caller's tenant. It requires GroupManage.
func (b *Broker) AlterGroupConfig(
	ctx context.Context, caller *Caller, cmd metadata.SetGroupConfig, validateOnly bool,
) error {
	if !caller.AllowedGroup(GroupManage, cmd.Group) {
		return errcode.Newf(errcode.UnauthorizedGroup, "group.manage permission is required")
	}
	cmd.Tenant = caller.Tenant
	if validateOnly {
		_, err := cmd.Resolve(b.Image())
		return err
	}
	res, err := b.opts.Metadata.Propose(ctx, caller.guard(cmd))
	if err != nil {
		return err
	}
	b.applyLatestImage()
	return res.Err
}
