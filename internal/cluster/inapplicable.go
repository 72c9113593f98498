package cluster

// Inapplicable returns the reason why the config has no effect in Felix, or "" if it has one. Such configs are still
// accepted, because tools copy them from Kafka.
func (d *ConfigDef) Inapplicable() string {
	switch d.Name {
	case "file.delete.delay.ms":
		return "segment files are deleted immediately, which does not disturb readers"
	case "follower.replication.throttled.replicas", "leader.replication.throttled.replicas":
		return "throttles apply to all new replicas, and never to other followers"
	case "local.retention.bytes", "local.retention.ms", "remote.log.copy.disable", "remote.log.delete.on.disable",
		"remote.storage.enable":
		return "tiered storage is not supported"
	case "segment.index.bytes":
		return "index files are written once and never preallocated"
	case "segment.jitter.ms":
		return "segments roll without jitter and are synced in the background"
	case "unclean.leader.election.enable":
		return "an out-of-sync replica never becomes leader"
	default:
		return ""
	}
}
