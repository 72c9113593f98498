package metadata

// Scope identifies a namespace or, if Namespace is empty, a whole tenant.
type Scope struct{ Tenant, Namespace string }

// String describes the scope for error messages.
func (s Scope) String() string {
	if s.Namespace == "" {
		return "tenant " + s.Tenant
	}
	return "namespace " + s.Tenant + "/" + s.Namespace
}

// Quota holds the limits of a Scope. 0 means unlimited. See docs/guides/quotas.md.
type Quota struct {
	PublishBytes, PublishRecords int64 // per second, on each node
	Subscriptions                int64 // on each node
	CacheBytes, StorageBytes     int64 // in the whole cluster
}

// LimitsRate reports whether q limits the publish rate.
func (q Quota) LimitsRate() bool { return q.PublishBytes > 0 || q.PublishRecords > 0 }

// LimitsSize reports whether q limits cache or storage bytes.
func (q Quota) LimitsSize() bool { return q.CacheBytes > 0 || q.StorageBytes > 0 }

// QuotaOf returns the quota of a scope, and whether the scope exists.
func (m *Image) QuotaOf(s Scope) (Quota, bool) {
	if s.Namespace == "" {
		if t := m.Tenant(s.Tenant); t != nil {
			return t.Quota, true
		}
	} else if n := m.Namespace(s.Tenant, s.Namespace); n != nil {
		return n.Quota, true
	}
	return Quota{}, false
}

// Usage is the consumption that counts against a Quota.
type Usage struct{ Subscriptions, CacheBytes, StorageBytes int64 }

// TenantUsage holds the usage of a tenant by namespace. The key "" holds the tenant's total.
type TenantUsage map[string]Usage

// Add adds u to a namespace and to the total.
func (t TenantUsage) Add(namespace string, u Usage) {
	for _, key := range [...]string{namespace, ""} {
		old := t[key]
		t[key] = Usage{old.Subscriptions + u.Subscriptions, old.CacheBytes + u.CacheBytes, old.StorageBytes + u.StorageBytes}
	}
}

// UsageReport holds usage by tenant.
type UsageReport map[string]TenantUsage

// Merge adds another node's report. Subscriptions are limited per node, so it keeps their maximum.
func (r UsageReport) Merge(other UsageReport) {
	for tenant, namespaces := range other {
		if r[tenant] == nil {
			r[tenant] = TenantUsage{}
		}
		for name, u := range namespaces {
			old := r[tenant][name]
			r[tenant][name] = Usage{
				max(old.Subscriptions, u.Subscriptions), old.CacheBytes + u.CacheBytes, old.StorageBytes + u.StorageBytes,
			}
		}
	}
}

// AtLeast returns a copy of r in which the sizes of its tenants are at least those in floor.
func (r UsageReport) AtLeast(floor UsageReport) UsageReport {
	out := UsageReport{}
	out.Merge(r)
	for tenant, namespaces := range out {
		for name, least := range floor[tenant] {
			u := namespaces[name]
			u.CacheBytes, u.StorageBytes = max(u.CacheBytes, least.CacheBytes), max(u.StorageBytes, least.StorageBytes)
			namespaces[name] = u
		}
	}
	return out
}

// SetQuota changes the limits that are not nil. If Clear is set, it removes the others.
type SetQuota struct {
	Scope                                       Scope
	Clear                                       bool
	PublishBytes, PublishRecords, Subscriptions *int64
	CacheBytes, StorageBytes                    *int64
}

func (SetQuota) command() {}
