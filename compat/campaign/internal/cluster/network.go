package cluster

import (
	"errors"
	"strings"

	"github.com/felixlog/felix/compat/harness/netns"
)

const (
	subnet   = netns.Subnet
	clientIP = netns.ClientIP
)

// host is a network namespace that is attached to the bridge.
type host struct{ name, ip string }

// enter returns the prefix of a command line that runs on the host.
func (h host) enter() string { return netns.Enter(h.name) }

func (h host) create() error {
	return errors.Join(netns.AddHost(h.name, h.ip),
		netns.Run(h.enter()+"nft add table ip faults ; add chain ip faults in { type filter hook input priority 0 ; }"))
}

// dropFrom discards packets from ips on arrival, so that the sender gets no error.
func (h host) dropFrom(ips ...string) error {
	return netns.Run(h.enter() + "nft add rule ip faults in ip saddr { " + strings.Join(ips, ",") + " } drop")
}

// dropLargeFrom discards the packets from ip that a link with a slightly smaller MTU would not carry.
func (h host) dropLargeFrom(ip string) error {
	return netns.Run(h.enter() + "nft add rule ip faults in ip saddr " + ip + " meta length > 1400 drop")
}

// acceptAll undoes dropFrom and dropLargeFrom.
func (h host) acceptAll() error { return netns.Run(h.enter() + "nft flush chain ip faults in") }
