package broker

import (
	"context"
	"time"

	"github.com/felixlog/felix/broker/internal/quota"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// PublishQuotas holds the tenants' publish rate limits: a Default rate, overrides in Tenants, and a Burst duration.
// The zero value imposes no limits.
type PublishQuotas = quota.Config

// PublishRate is a tenant's limit in Bytes and Messages per second on this node. Zero means unlimited.
type PublishRate = quota.Rate

// MaxPublishBurst is the largest valid PublishQuotas.Burst.
const MaxPublishBurst = quota.MaxBurst

// ChargeClientQuota charges bytes to the Kafka client quota that matches the caller and client ID. It returns how
// long to throttle the client. Charging 0 bytes queries the throttle time. The client string is not retained.
func (b *Broker) ChargeClientQuota(caller *Caller, client string, rate metadata.QuotaRate, bytes int) time.Duration {
	return b.clientQuotas.Charge(b.Image(), caller.Tenant, caller.Principal, client, rate, bytes)
}

// PublishDebt returns the time until a tenant or namespace is within its publish quota.
func (b *Broker) PublishDebt(scope metadata.Scope) time.Duration {
	return max(b.quotas.Debt(scope.Tenant), b.accounts.Debt(scope))
}

// ClientQuotas returns the client quotas of the caller's tenant, sorted by entity. It fails with UnauthorizedCluster
// if the caller may not manage the tenant.
func (b *Broker) ClientQuotas(caller *Caller) ([]*metadata.ClientQuota, error) {
	if !caller.Allowed(TenantManage, "", "") {
		return nil, errTenantManageRequired
	}
	return b.Image().Quotas(caller.Tenant).List(), nil
}

// AlterClientQuotas changes client quotas in the caller's tenant, ignoring any tenant named in changes. The changes
// are in effect on this node on return.
//
// It returns one error per change. The kinds are UnauthorizedCluster, InvalidRequest, NotController, PolicyViolation
// (too many quotas) and QuorumTimeout (the outcome is unknown).
func (b *Broker) AlterClientQuotas(
	ctx context.Context, caller *Caller, changes []metadata.QuotaChange, validateOnly bool,
) []error {
	out := make([]error, len(changes))
	var err error
	if !caller.Allowed(TenantManage, "", "") {
		err = errTenantManageRequired
	}
	if err == nil && len(changes) > 0 {
		for i := range changes {
			changes[i].Entity.Tenant = caller.Tenant
		}
		var res metadata.Result
		res, err = b.opts.Metadata.Propose(ctx,
			caller.guard(metadata.SetClientQuotas{Changes: changes, ValidateOnly: validateOnly}))
		if err == nil {
			err = res.Err
		}
		if err == nil && len(res.Items) != len(changes) {
			err = errcode.Newf(errcode.Internal, "broker: %d results for %d items", len(res.Items), len(changes))
		}
		for i := range res.Items {
			if err == nil {
				out[i] = res.Items[i].Err
			}
		}
	}
	if err != nil {
		for i := range out {
			out[i] = err
		}
	}
	return out
}

var errTenantManageRequired = errcode.New(errcode.UnauthorizedCluster,
	TenantManage.String()+" permission is required for client quotas")
