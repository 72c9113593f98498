package cluster

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	// isolatedEnv is set once the process runs in private namespaces.
	isolatedEnv = "CAMPAIGN_ISOLATED"
	netnsDir    = "/run/netns/"
	// subnet is reserved for documentation (RFC 5737). It exists only inside the campaign's namespace.
	subnet   = "192.0.2."
	clientIP = subnet + "100"
)

// isolate executes this program again in new network and mount namespaces. In that process, it creates the bridge
// that connects the clients and the nodes.
func isolate() error {
	if os.Getenv(isolatedEnv) != "" {
		return runCommands("mkdir -p "+netnsDir, "mount -t tmpfs netns "+netnsDir, "ip link set lo up",
			"ip link add br0 type bridge", "ip addr add "+clientIP+"/24 dev br0", "ip link set br0 up")
	}
	unshare, err := exec.LookPath("unshare")
	self, selfErr := os.Executable()
	err = errors.Join(err, selfErr, runCommands("unshare --net --mount true", "ip -V", "nft --version"))
	if err != nil {
		return fmt.Errorf("the cluster campaign requires root, iproute2 and nftables: %w", err)
	}
	argv := append([]string{unshare, "--net", "--mount", self}, os.Args[1:]...)
	return unix.Exec(unshare, argv, append(os.Environ(), isolatedEnv+"=1"))
}

// runCommands runs command lines, whose arguments are separated by spaces, until one fails.
func runCommands(lines ...string) error {
	for _, line := range lines {
		argv := strings.Fields(line)
		if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", line, err, out)
		}
	}
	return nil
}

// host is a network namespace that is attached to the bridge.
type host struct{ name, ip string }

// enter returns the prefix of a command line that runs on the host.
func (h host) enter() string { return "nsenter --net=" + netnsDir + h.name + " " }

func (h host) create() error {
	return runCommands("ip netns add "+h.name,
		"ip link add "+h.name+" type veth peer name eth0 netns "+h.name, "ip link set "+h.name+" master br0 up",
		h.enter()+"ip addr add "+h.ip+"/24 dev eth0", h.enter()+"ip link set eth0 up", h.enter()+"ip link set lo up",
		h.enter()+"nft add table ip faults ; add chain ip faults in { type filter hook input priority 0 ; }")
}

// dropFrom discards packets from ips on arrival, so that the sender gets no error.
func (h host) dropFrom(ips ...string) error {
	return runCommands(h.enter() + "nft add rule ip faults in ip saddr { " + strings.Join(ips, ",") + " } drop")
}

// acceptAll undoes dropFrom.
func (h host) acceptAll() error { return runCommands(h.enter() + "nft flush chain ip faults in") }
