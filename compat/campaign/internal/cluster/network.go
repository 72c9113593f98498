package cluster

import (
	"errors"
	"fmt"
	"net/netip"
	"os/exec"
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

// limitInbound limits the rate of the traffic to the host, at the bridge's end of its link. Packets below 512 bytes
// bypass the queue. It would otherwise drop pings, and the other nodes would sometimes treat the host as unreachable.
func (h host) limitInbound(bytesPerSecond int) error {
	dev, rate := "dev "+h.name, fmt.Sprintf("rate %dbit", 8*bytesPerSecond)
	return netns.Run("tc qdisc add "+dev+" root handle 1: htb default 1",
		"tc class add "+dev+" parent 1: classid 1:1 htb "+rate+" burst 16k cburst 16k",
		// Unlike a plain queue, tbf splits the kernel's large segments into packets.
		"tc qdisc add "+dev+" parent 1:1 tbf "+rate+" burst 16k latency 100ms",
		// This matches the length in the IP header. Class 1:0 has no limit.
		"tc filter add "+dev+" parent 1: protocol ip u32 match u16 0 0xfe00 at 2 flowid 1:0")
}

// liftLimit undoes limitInbound.
func (h host) liftLimit() error { return netns.Run("tc qdisc del dev " + h.name + " root") }

// connection is a TCP connection of a host.
type connection struct{ Local, Remote netip.AddrPort }

// peerConnections returns the host's connections with other nodes. It fails if there are none.
func (h host) peerConnections() (conns []connection, _ error) {
	argv := strings.Fields(h.enter() + "ss -Htn state established ( sport = " + peerPort + " or dport = " + peerPort + " )")
	out, err := exec.Command(argv[0], argv[1:]...).Output()
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line) // the lengths of two queues, and the addresses
		c := connection{netip.MustParseAddrPort(fields[2]), netip.MustParseAddrPort(fields[3])}
		if c.Local.Addr() != c.Remote.Addr() {
			conns = append(conns, c)
		}
	}
	if err == nil && len(conns) == 0 {
		err = fmt.Errorf("%s has no connections with other nodes", h.name)
	}
	return conns, err
}

// cut applies an nftables verdict to the packets that arrive on c.
func (h host) cut(c connection, verdict string) error {
	return netns.Run(fmt.Sprintf("%snft add rule ip faults in ip saddr %s tcp sport %d tcp dport %d %s",
		h.enter(), c.Remote.Addr(), c.Remote.Port(), c.Local.Port(), verdict))
}

// acceptAll undoes dropFrom, dropLargeFrom and cut.
func (h host) acceptAll() error { return netns.Run(h.enter() + "nft flush chain ip faults in") }
