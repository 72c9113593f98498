package broker

import (
	"math"

	"github.com/felixlog/felix/broker/internal/quota"
	"github.com/felixlog/felix/log/recordbatch"
	"github.com/felixlog/felix/metadata"
)

// maxTombstoneBytes is the size of the largest tombstone that is exempt from storage quotas.
const maxTombstoneBytes = 1 << 10

// Account enforces the quotas of a namespace and its tenant.
type Account = quota.Account

// MeasureUsage adds this node's subscriptions, and the size of the stream shards that it leads, to the tenants in
// report.
func (b *Broker) MeasureUsage(report metadata.UsageReport) {
	b.quotas.accounts.CountSubscriptions(report)
	for _, s := range b.registry.all() {
		t := s.Topic()
		usage := report[t.Tenant]
		if usage == nil || t.Internal || !s.Durable() || s.id != t.Shard(s.id.Partition) ||
			s.assignment().Leader != b.opts.Self {
			continue
		}
		// Records that are in both tiers count once.
		bounds := s.log.Bounds()
		if tier := s.assignment().Tier; tier != nil && tier.Start < tier.End {
			usage.Add(t.Namespace, metadata.Usage{StorageBytes: tier.Bytes})
			bounds.Start = max(bounds.Start, tier.End)
		}
		// Deleted records stay on disk until their segment is removed, which may require further writes.
		if bounds.Start < bounds.End {
			retained := int64(s.log.Available(bounds.Start, bounds.End, math.MaxInt))
			usage.Add(t.Namespace, metadata.Usage{StorageBytes: min(bounds.SizeBytes, retained)})
		}
	}
}

func (s *localShard) limiters() quota.Chain { return s.account.Limiters(s.quota) }

// checkStorage returns an error if a storage quota does not allow a Kafka batch. Deletes from a compacted topic pass.
func (s *Shard) checkStorage(h recordbatch.Header, batch []byte) error {
	if !s.account.StorageFull() {
		return nil
	}
	if !s.Topic().Config.CleanupCompact {
		return s.account.CheckStorage()
	}
	check := func(maxDecoded int) error {
		records, err := recordbatch.DecompressRecords(nil, h, batch, maxDecoded)
		if err != nil {
			return err
		}
		it := recordbatch.Records(h, records)
		for it.Next() {
			if it.Record.Value != nil || it.Record.Size() > maxTombstoneBytes {
				return s.account.CheckStorage()
			}
		}
		return it.Err()
	}
	if h.Codec() == recordbatch.CodecNone {
		return check(len(batch))
	}
	return s.decompress(h.Codec(), batch, s.maxDecodedBytes(s.Topic().Config), check)
}
