package kafkaconfig

import (
	"cmp"
	"strings"

	"github.com/felixlog/felix/internal/errcode"
)

// sameAsTotal is the value of a local.retention config that selects the corresponding retention config.
const sameAsTotal = -2

// ConfiguresTiering reports whether d is a config of tiered storage.
func (d *ConfigDef) ConfiguresTiering() bool {
	return strings.HasPrefix(d.Name, "remote.") || strings.HasPrefix(d.Name, "local.retention.")
}

// LocalRetention returns the limits on the records that a tiered partition keeps on disk, in milliseconds and bytes.
// -1 means unlimited. Neither exceeds the limit on both tiers, even if a default has been lowered since CheckTiering.
func (c *TopicConfig) LocalRetention() (ms, bytes int64) {
	return localLimit(c.LocalRetentionMs, c.RetentionMs), localLimit(c.LocalRetentionBytes, c.RetentionBytes)
}

func localLimit(local, total int64) int64 {
	switch {
	case local < 0:
		return max(total, -1)
	case total < 0:
		return local
	default:
		return min(local, total)
	}
}

// CheckTiering applies Kafka's rules for tiered storage (KIP-405, KIP-950) to a topic's effective config. wasTiered
// reports whether the topic is tiered before the change. Errors have the kind InvalidConfig.
func (c *TopicConfig) CheckTiering(wasTiered bool) error {
	switch {
	case !c.RemoteStorage && wasTiered && !c.RemoteDeleteOnDisable:
		return errcode.New(errcode.InvalidConfig, "switching remote.storage.enable off deletes the records in the "+
			"object store: confirm that with remote.log.delete.on.disable=true, or keep them and stop uploading with "+
			"remote.storage.enable=true and remote.log.copy.disable=true")
	case !c.RemoteStorage:
		return nil
	case c.CleanupCompact:
		return errcode.New(errcode.InvalidConfig,
			"a topic with remote.storage.enable=true cannot be compacted: set cleanup.policy=delete")
	}
	return cmp.Or(
		c.checkLocalLimit("retention.bytes", c.LocalRetentionBytes, c.RetentionBytes),
		c.checkLocalLimit("retention.ms", c.LocalRetentionMs, c.RetentionMs),
	)
}

// checkLocalLimit compares the named retention config, whose value is total, with its local counterpart.
func (c *TopicConfig) checkLocalLimit(name string, local, total int64) error {
	exceedsTotal := total >= 0 && (local == -1 || local > total)
	switch {
	case local == sameAsTotal:
		return nil
	case exceedsTotal:
		return errcode.Newf(errcode.InvalidConfig,
			"local.%[1]s (%[2]d) must not be unlimited or above %[1]s (%[3]d): lower it, or set it to -2",
			name, local, total)
	case c.RemoteCopyDisable && local != total:
		return errcode.Newf(errcode.InvalidConfig, "with remote.log.copy.disable=true, new records are only on disk: "+
			"set local.%[1]s (%[2]d) to -2 or to the value of %[1]s (%[3]d)", name, local, total)
	}
	return nil
}
