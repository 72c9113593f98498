package metadata

import (
	"cmp"
	"slices"
	"strings"

	"github.com/felixlog/felix/internal/errcode"
)

// QuotaRate identifies a rate that a client quota can limit. The values are persisted and must not be reused.
type QuotaRate uint8

// Supported quota rates.
const (
	ProducerByteRate QuotaRate = 1 // batch bytes produced per second
	ConsumerByteRate QuotaRate = 2 // batch bytes fetched per second
)

var quotaRateNames = map[string]QuotaRate{
	"producer_byte_rate": ProducerByteRate, "consumer_byte_rate": ConsumerByteRate,
}

// String returns the rate's Kafka config name.
func (r QuotaRate) String() string {
	for name, rate := range quotaRateNames {
		if rate == r {
			return name
		}
	}
	return "unknown_rate"
}

// unenforcedRates lists the Kafka client quotas that Felix does not support.
var unenforcedRates = []string{"request_percentage", "controller_mutation_rate", "connection_creation_rate"}

// ParseQuotaRate parses a Kafka quota name. It rejects unsupported quotas, so that every stored quota is enforced.
func ParseQuotaRate(name string) (QuotaRate, error) {
	if r, ok := quotaRateNames[name]; ok {
		return r, nil
	}
	if slices.Contains(unenforcedRates, name) {
		return 0, errcode.Newf(errcode.InvalidConfig,
			"quota %s is not supported; use producer_byte_rate or consumer_byte_rate", name)
	}
	return 0, errcode.Newf(errcode.InvalidRequest, "invalid configuration key %.64q", name)
}

// QuotaName is the user or client ID component of a quota entity.
type QuotaName struct {
	Kind QuotaNameKind
	Name string // set only for QuotaNamed
}

// QuotaNameKind determines how a QuotaName matches. The values are persisted.
type QuotaNameKind uint8

// Quota name kinds, in sort order.
const (
	QuotaAny     QuotaNameKind = 0 // the entity omits this component
	QuotaDefault QuotaNameKind = 1 // the default for names without their own quota
	QuotaNamed   QuotaNameKind = 2
)

// QuotaEntity identifies the clients that a quota applies to: a user (a principal in the tenant), a client ID, or
// both. At least one component is not QuotaAny.
type QuotaEntity struct {
	Tenant       string
	User, Client QuotaName
}

// ClientQuota holds the rate limits of one entity. A rate of 0 is unset. A stored quota is immutable and has at least
// one rate set.
type ClientQuota struct {
	Entity   QuotaEntity
	Producer int64 // bytes per second per node
	Consumer int64

	Owner string `rpc:"-"` // see Builder.ActAs
}

// Rate returns the limit for r, or 0 if it is unset.
func (q *ClientQuota) Rate(r QuotaRate) int64 {
	if r == ConsumerByteRate {
		return q.Consumer
	}
	return q.Producer
}

// SetRate sets the limit for r. A value of 0 removes it.
func (q *ClientQuota) SetRate(r QuotaRate, value int64) {
	if r == ConsumerByteRate {
		q.Consumer = value
	} else {
		q.Producer = value
	}
}

// Client quota limits.
const (
	MaxClientQuotas    = 10_000 // entities per tenant; the list is copied on every change
	MaxQuotaNameLength = 1024   // bytes in a user name or client ID
)

// TenantQuotas is the immutable set of a tenant's client quotas. Images share it until a quota changes.
type TenantQuotas struct {
	tenant string
	list   []*ClientQuota // sorted by entity; never empty
}

// List returns the quotas sorted by entity, or nil if t is nil. The caller must not modify the slice.
func (t *TenantQuotas) List() []*ClientQuota {
	if t == nil {
		return nil
	}
	return t.list
}

// Get returns the quota for exactly this entity, or nil. It does not allocate.
func (t *TenantQuotas) Get(user, client QuotaName) *ClientQuota {
	if t == nil {
		return nil
	}
	i, ok := findQuota(t.list, user, client)
	if !ok {
		return nil
	}
	return t.list[i]
}

func findQuota(list []*ClientQuota, user, client QuotaName) (int, bool) {
	return slices.BinarySearchFunc(list, QuotaEntity{User: user, Client: client},
		func(q *ClientQuota, want QuotaEntity) int {
			return cmp.Or(compareQuotaNames(q.Entity.User, want.User), compareQuotaNames(q.Entity.Client, want.Client))
		})
}

// Find returns the most specific quota that limits rate for the user and client ID, or nil. It follows Kafka's
// precedence: named user, default user, then no user; and within each, named client, default client, then no client.
// It does not allocate.
func (t *TenantQuotas) Find(rate QuotaRate, user, client string) *ClientQuota {
	if t == nil {
		return nil
	}
	named, id := QuotaName{QuotaNamed, user}, QuotaName{QuotaNamed, client}
	for _, u := range [...]QuotaName{named, {Kind: QuotaDefault}, {}} {
		for _, c := range [...]QuotaName{id, {Kind: QuotaDefault}, {}} {
			if q := t.Get(u, c); q != nil && q.Rate(rate) > 0 {
				return q
			}
		}
	}
	return nil
}

func compareQuotaNames(a, b QuotaName) int {
	return cmp.Or(cmp.Compare(a.Kind, b.Kind), strings.Compare(a.Name, b.Name))
}

// Quotas returns a tenant's client quotas, or nil if it has none.
func (m *Image) Quotas(tenant string) *TenantQuotas {
	i, ok := m.findQuotas(tenant)
	if !ok {
		return nil
	}
	return m.quotas[i]
}

func (m *Image) findQuotas(tenant string) (int, bool) {
	return slices.BinarySearchFunc(m.quotas, tenant,
		func(t *TenantQuotas, tenant string) int { return cmp.Compare(t.tenant, tenant) })
}

// EachQuota calls yield for every quota, sorted by tenant and entity, until it returns false.
func (m *Image) EachQuota(yield func(*ClientQuota) bool) {
	for _, t := range m.quotas {
		for _, q := range t.list {
			if !yield(q) {
				return
			}
		}
	}
}

// QuotaCount returns the number of client quotas in the cluster.
func (m *Image) QuotaCount() int { return int(m.footprint[ClientQuotas]) }

// PutQuota replaces an entity's quota. A quota with no rates set removes the entity.
func (b *Builder) PutQuota(q ClientQuota) {
	i, known := b.m.findQuotas(q.Entity.Tenant)
	var list []*ClientQuota
	if known {
		list = b.m.quotas[i].list
	}
	j, exists := findQuota(list, q.Entity.User, q.Entity.Client)
	empty := q.Producer == 0 && q.Consumer == 0
	if empty && !exists {
		return
	}
	if b.ownQuotas == nil {
		b.ownQuotas, b.m.quotas = map[string]bool{}, slices.Clone(b.m.quotas)
	}
	if !b.ownQuotas[q.Entity.Tenant] {
		list = slices.Clone(list)
		b.ownQuotas[q.Entity.Tenant] = true
	}
	switch {
	case empty:
		recharge(b, list[j], nil)
		list = slices.Delete(list, j, j+1)
	case exists:
		recharge(b, list[j], &q)
		list[j] = &q
	default:
		recharge(b, nil, &q)
		list = slices.Insert(list, j, &q)
	}
	next := &TenantQuotas{tenant: q.Entity.Tenant, list: list}
	switch {
	case len(list) == 0:
		b.m.quotas = slices.Delete(b.m.quotas, i, i+1)
	case known:
		b.m.quotas[i] = next
	default:
		b.m.quotas = slices.Insert(b.m.quotas, i, next)
	}
}

// QuotaChange is a set of rate changes applied atomically to one entity.
type QuotaChange struct {
	Entity QuotaEntity
	Rates  []RateChange
}

// RateChange sets one rate of an entity, or removes it with a value of 0.
type RateChange struct {
	Rate  QuotaRate
	Value int64 // bytes per second
}

// SetClientQuotas changes client quotas. Each entity succeeds or fails independently, and its result item has only
// Err set.
type SetClientQuotas struct {
	Changes      []QuotaChange
	ValidateOnly bool
}

func (SetClientQuotas) command() {}
