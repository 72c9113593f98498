package broker

import (
	"time"

	"github.com/felixlog/felix/broker/internal/quota"
	"github.com/felixlog/felix/metadata"
)

// PublishQuotas holds the tenants' publish rate limits: a Default rate, overrides in Tenants, and a Burst duration.
// The zero value imposes no limits.
type PublishQuotas = quota.Config

// PublishRate is a tenant's limit in Bytes and Messages per second on this node. Zero means unlimited.
type PublishRate = quota.Rate

// MaxPublishBurst is the largest valid PublishQuotas.Burst.
const MaxPublishBurst = quota.MaxBurst

// Quotas holds this node's rate limiters and usage accounts. It is safe for concurrent use.
type Quotas struct {
	image    func() *metadata.Image
	tenants  *quota.Tenants  // limits from the node's configuration
	accounts *quota.Accounts // limits from the metadata
	clients  *quota.Clients  // Kafka client quotas
}

func newQuotas(opts *Options, m *metrics) Quotas {
	tenants := quota.NewTenants(opts.Quotas, opts.Now)
	return Quotas{
		image: opts.Metadata.Image, tenants: tenants, clients: quota.NewClients(opts.Now, m.clientsThrottled),
		accounts: quota.NewAccounts(quota.Options{
			Tenants: tenants, Image: opts.Metadata.Image, Metrics: m.forQuotas, Registerer: opts.Registerer,
		}),
	}
}

// ChargeClientQuota charges bytes to the Kafka client quota that matches the caller and client ID. It returns how
// long to throttle the client. Charging 0 bytes queries the throttle time. The client string is not retained.
func (q *Quotas) ChargeClientQuota(caller *Caller, client string, rate metadata.QuotaRate, bytes int) time.Duration {
	return q.clients.Charge(q.image(), caller.Tenant, caller.UserName(), client, rate, bytes)
}

// PublishDebt returns the time until a tenant or namespace is within its publish quota.
func (q *Quotas) PublishDebt(scope metadata.Scope) time.Duration {
	return max(q.tenants.Debt(scope.Tenant), q.accounts.Debt(scope))
}

// Accounts returns the enforcer of the tenant and namespace quotas.
func (q *Quotas) Accounts() *quota.Accounts { return q.accounts }
