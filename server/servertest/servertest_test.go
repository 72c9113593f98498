package servertest

import (
	"net/netip"
	"testing"
)

// The kernel gives ephemeral ports to other sockets while a node is stopped, and the node then cannot restart.
func TestNodesAvoidEphemeralPorts(t *testing.T) {
	const firstEphemeral = 32768
	a := Start(t).Addrs()
	for _, addr := range []string{a.Kafka, a.Native, a.API, a.Metrics, a.SchemaRegistry, a.HTTP} {
		if netip.MustParseAddrPort(addr).Port() >= firstEphemeral {
			t.Errorf("the node listens on %s", addr)
		}
	}
}
