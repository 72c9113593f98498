package controller

import (
	"cmp"

	"github.com/felixlog/felix/controller/internal/metadatapb"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

func setQuota(b *metadata.Builder, c metadata.SetQuota) error {
	m := b.Current()
	old, exists := m.QuotaOf(c.Scope)
	if !exists {
		return errcode.Newf(errcode.ResourceNotFound, "%.300s does not exist", c.Scope)
	}
	if c.Clear {
		old = metadata.Quota{}
	}
	q := metadata.Quota{
		PublishBytes:   *cmp.Or(c.PublishBytes, &old.PublishBytes),
		PublishRecords: *cmp.Or(c.PublishRecords, &old.PublishRecords),
		Subscriptions:  *cmp.Or(c.Subscriptions, &old.Subscriptions),
		CacheBytes:     *cmp.Or(c.CacheBytes, &old.CacheBytes),
		StorageBytes:   *cmp.Or(c.StorageBytes, &old.StorageBytes),
	}
	if min(q.PublishBytes, q.PublishRecords, q.Subscriptions, q.CacheBytes, q.StorageBytes) < 0 {
		return errcode.Newf(errcode.InvalidRequest, "a limit must not be negative: use 0 for unlimited")
	}
	if c.Scope.Namespace == "" {
		t := *m.Tenant(c.Scope.Tenant)
		t.Quota = q
		b.PutTenant(t)
	} else {
		n := *m.Namespace(c.Scope.Tenant, c.Scope.Namespace)
		n.Quota = q
		b.PutNamespace(n)
	}
	return nil
}

// encodeLimits omits an empty quota.
func encodeLimits(q metadata.Quota) *metadatapb.Limits {
	if q == (metadata.Quota{}) {
		return nil
	}
	return &metadatapb.Limits{
		PublishBytes: q.PublishBytes, PublishRecords: q.PublishRecords, Subscriptions: q.Subscriptions,
		CacheBytes: q.CacheBytes, StorageBytes: q.StorageBytes,
	}
}

func decodeLimits(l *metadatapb.Limits) metadata.Quota {
	return metadata.Quota{
		PublishBytes: l.GetPublishBytes(), PublishRecords: l.GetPublishRecords(), Subscriptions: l.GetSubscriptions(),
		CacheBytes: l.GetCacheBytes(), StorageBytes: l.GetStorageBytes(),
	}
}
