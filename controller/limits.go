package controller

import (
	"github.com/felixlog/felix/internal/cluster"
	"github.com/felixlog/felix/internal/errcode"
)

func checkDisplayName(name string) error {
	if len(name) > cluster.MaxDisplayNameLength {
		return errcode.Newf(errcode.InvalidRequest, "display name exceeds %d bytes", cluster.MaxDisplayNameLength)
	}
	return nil
}

// checkNamespaceLimit returns an error if the cluster cannot hold another namespace.
func checkNamespaceLimit(m *cluster.Image) error {
	if n := m.NamespaceCount(); n >= cluster.MaxNamespaces {
		return errcode.Newf(errcode.PolicyViolation,
			"the cluster has reached its limit of %d namespaces: delete one first", n)
	}
	return nil
}

// checkTopicLimit returns an error if the cluster cannot hold another topic.
func checkTopicLimit(m *cluster.Image) error {
	if n := m.TopicCount(); n >= cluster.MaxTopics {
		return errcode.Newf(errcode.PolicyViolation,
			"the cluster has reached its limit of %d streams: delete one first", n)
	}
	return nil
}

// checkOverrideBytes returns an error if replacing a topic's overrides with next would grow the total beyond
// cluster.MaxOverrideBytes.
func checkOverrideBytes(m *cluster.Image, existing, next map[string]string) error {
	total := m.OverrideBytes() - cluster.OverrideBytes(existing) + cluster.OverrideBytes(next)
	if total > cluster.MaxOverrideBytes && total > m.OverrideBytes() {
		return errcode.Newf(errcode.PolicyViolation,
			"the cluster's topic configs would use %d bytes, exceeding its limit of %d",
			total, cluster.MaxOverrideBytes)
	}
	return nil
}
