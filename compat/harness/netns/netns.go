package netns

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
	isolatedEnv = "NETNS_ISOLATED"
	netnsDir    = "/run/netns/"
	// Subnet is reserved for documentation (RFC 5737). It exists only inside the private namespace.
	Subnet = "192.0.2."
	// ClientIP is the address of the isolated process.
	ClientIP = Subnet + "100"
)

// Isolate executes this program again in new network and mount namespaces. In that process, it creates the bridge
// that connects the clients and the nodes.
func Isolate() error {
	if os.Getenv(isolatedEnv) != "" {
		return Run("mount -t tmpfs run /run", "mkdir "+netnsDir, "ip link set lo up",
			"ip link add br0 type bridge", "ip addr add "+ClientIP+"/24 dev br0", "ip link set br0 up")
	}
	command := "unshare --net --mount"
	if os.Getuid() != 0 {
		command += " --map-root-user"
	}
	unshare, err := exec.LookPath("unshare")
	self, selfErr := os.Executable()
	if err := errors.Join(err, selfErr, Run(command+" ip -V")); err != nil {
		return fmt.Errorf("network namespaces require iproute2, and either root or user namespaces: %w", err)
	}
	argv := append(append(strings.Fields(command), self), os.Args[1:]...)
	return unix.Exec(unshare, argv, append(os.Environ(), isolatedEnv+"=1"))
}

// Run runs command lines, whose arguments are separated by spaces, until one fails.
func Run(lines ...string) error {
	for _, line := range lines {
		argv := strings.Fields(line)
		if out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("%s: %w: %s", line, err, out)
		}
	}
	return nil
}

// Enter returns the prefix of a command line that runs on a host.
func Enter(host string) string { return "nsenter --net=" + netnsDir + host + " " }

// AddHost creates a network namespace and attaches it to the bridge. ip must be in Subnet.
func AddHost(host, ip string) error {
	on := Enter(host)
	return Run("ip netns add "+host,
		"ip link add "+host+" type veth peer name eth0 netns "+host, "ip link set "+host+" master br0 up",
		on+"ip addr add "+ip+"/24 dev eth0", on+"ip link set eth0 up", on+"ip link set lo up")
}

// RemoveHost undoes AddHost, so that the name and the address can be used again.
func RemoveHost(host string) error {
	return Run("ip link delete "+host, "ip netns delete "+host, "ip neighbour flush dev br0")
}
