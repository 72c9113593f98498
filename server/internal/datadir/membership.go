package datadir

import (
	"os"
	"strings"
)

// Membership is the part of meta/node.json that only members of a cluster have. The controller compares it with the
// node's last registration. Missing or outdated values are safe: the node's replicas are then verified against peers.
type Membership struct {
	ClusterID string `json:"cluster_id,omitempty"`
	// DirectoryID is random. It distinguishes a wiped or foreign directory from the one that registered.
	DirectoryID string `json:"directory_id,omitempty"`
	// Incarnation counts the node's registrations. It reveals a directory that was restored from an older copy.
	Incarnation uint64 `json:"incarnation,omitempty"`
	// BootID identifies the boot of the machine whose page cache may hold unsynced records.
	BootID string `json:"boot_id,omitempty"`
	// Synced is set if the node syncs every record before it acknowledges it, so that a reboot loses none.
	Synced bool `json:"synced,omitempty"`
	// Origin reveals a copy that was taken while the node was running. See the function Origin.
	Origin string `json:"origin,omitempty"`
}

// ReadMembership returns the zero Membership if the node has never joined a cluster.
func ReadMembership(dataDir string) (Membership, error) {
	id, err := readIdentity(identityPath(dataDir))
	return id.Membership, err
}

// BootID returns an ID that changes whenever the machine restarts, or "" if the platform has none.
func BootID() string {
	text, err := os.ReadFile("/proc/sys/kernel/random/boot_id")
	if err != nil {
		return ""
	}
	return strings.TrimSpace(string(text))
}

// ForgetIncarnation makes the next registration report that the node may have lost records.
func ForgetIncarnation(dataDir string) error {
	id, err := readIdentity(identityPath(dataDir))
	if err != nil || id.Incarnation == 0 {
		return err
	}
	id.Incarnation = 0
	return Claim(dataDir, id.NodeID, id.DefaultNamespace, id.Membership)
}
