package controller

import (
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

func checkDisplayName(name string) error {
	if len(name) > metadata.MaxDisplayNameLength {
		return errcode.Newf(errcode.InvalidRequest, "display name exceeds %d bytes", metadata.MaxDisplayNameLength)
	}
	return nil
}

// checkNamespaceLimit returns an error if the cluster cannot hold another namespace.
func checkNamespaceLimit(m *metadata.Image) error {
	if n := m.NamespaceCount(); n >= metadata.MaxNamespaces {
		return errcode.Newf(errcode.PolicyViolation,
			"the cluster has reached its limit of %d namespaces: delete one first", n)
	}
	return nil
}

// checkTopicLimit returns an error if the cluster cannot hold another topic.
func checkTopicLimit(m *metadata.Image) error {
	if n := m.TopicCount(); n >= metadata.MaxTopics {
		return errcode.Newf(errcode.PolicyViolation,
			"the cluster has reached its limit of %d streams: delete one first", n)
	}
	return nil
}

// checkOverrideBytes returns an error if replacing a topic's overrides with next would grow the total beyond
// metadata.MaxOverrideBytes.
func checkOverrideBytes(m *metadata.Image, existing, next map[string]string) error {
	total := m.OverrideBytes() - metadata.OverrideBytes(existing) + metadata.OverrideBytes(next)
	if total > metadata.MaxOverrideBytes && total > m.OverrideBytes() {
		return errcode.Newf(errcode.PolicyViolation,
			"the cluster's topic configs would use %d bytes, exceeding its limit of %d",
			total, metadata.MaxOverrideBytes)
	}
	return nil
}
