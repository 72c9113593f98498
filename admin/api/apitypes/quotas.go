package apitypes

// QuotaLimits holds the limits of a tenant or namespace. In a response, an absent limit is unlimited. In a request, an
// absent limit is unchanged, and 0 removes it.
type QuotaLimits struct {
	PublishBytes   *int64 `json:"publish_bytes_per_second,omitzero"`
	PublishRecords *int64 `json:"publish_records_per_second,omitzero"`
	Subscriptions  *int64 `json:"subscriptions,omitzero"`
	CacheBytes     *int64 `json:"cache_bytes,omitzero"`
	StorageBytes   *int64 `json:"storage_bytes,omitzero"`
}

// QuotaUsage holds the subscriptions on the node that has the most, and the bytes in the whole cluster.
type QuotaUsage struct {
	Subscriptions int64 `json:"subscriptions"`
	CacheBytes    int64 `json:"cache_bytes"`
	StorageBytes  int64 `json:"storage_bytes"`
}

// Quota describes a namespace or, if Namespace is empty, the whole tenant.
type Quota struct {
	Namespace string      `json:"namespace,omitzero"`
	Limits    QuotaLimits `json:"limits"`
	Usage     QuotaUsage  `json:"usage"`
}

// Quotas lists a tenant, followed by its namespaces that have limits or usage.
type Quotas struct {
	Items   []Quota `json:"items"`
	Partial bool    `json:"partial"` // the usage omits a broker that did not respond
}
