package slowlink

import (
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"os/exec"
	"regexp"
	"testing"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
)

// isolatedEnv is set in the process that runs one test in a private network.
const isolatedEnv = "SLOWLINK_ISOLATED"

func TestMain(m *testing.M) {
	if p := os.Getenv("PEER"); p != "" && p != string(harness.Felix) {
		fmt.Fprintln(os.Stderr, "slowlink: skipped because PEER is not felix")
		return
	}
	m.Run()
}

// isolate runs body in a new process that has its own loopback interface. It must be all that a top-level test does.
func isolate(t *testing.T, body func()) {
	t.Helper()
	if os.Getenv(isolatedEnv) != "" {
		must(t, netns.Run("ip link set lo up mtu 1500"))
		body()
		return
	}
	t.Parallel()
	self, err := os.Executable()
	must(t, err)
	args := []string{"--net", "--pid", "--fork", "--mount-proc", "--kill-child"}
	if os.Getuid() != 0 {
		args = append(args, "--map-root-user")
	}
	args = append(args, self, "-test.v", "-test.timeout=8m", "-test.run=^"+regexp.QuoteMeta(t.Name())+"$")
	cmd := exec.CommandContext(t.Context(), "unshare", args...)
	cmd.Env = append(os.Environ(), isolatedEnv+"=1")
	out, err := cmd.CombinedOutput()
	t.Logf("%s", out)
	must(t, err)
}

// limit puts the TCP and UDP ports of addrs behind one link, which carries 2 Mbit/s in each direction and queues a
// quarter of a second. Other ports stay fast. The returned function removes the limit.
func limit(t *testing.T, addrs ...string) (lift func()) {
	t.Helper()
	lines := []string{"tc qdisc add dev lo root handle 1: htb"}
	for class, side := range map[string]string{"1:1": "sport", "1:2": "dport"} {
		lines = append(lines,
			"tc class add dev lo parent 1: classid "+class+" htb rate 2mbit",
			// Unlike a plain queue, tbf splits the kernel's large segments into packets.
			"tc qdisc add dev lo parent "+class+" tbf rate 2mbit burst 16k latency 250ms")
		for _, addr := range addrs {
			_, port, err := net.SplitHostPort(addr)
			must(t, err)
			lines = append(lines,
				"tc filter add dev lo parent 1: protocol ip u32 match ip "+side+" "+port+" 0xffff flowid "+class)
		}
	}
	must(t, netns.Run(lines...))
	return func() { must(t, netns.Run("tc qdisc del dev lo root")) }
}

// incompressible returns n random bytes.
func incompressible(n int) []byte {
	b := make([]byte, n)
	_, _ = rand.Read(b) // it never fails
	return b
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
