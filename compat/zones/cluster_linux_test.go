package zones

import (
	"cmp"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
)

func TestMain(m *testing.M) {
	if cmp.Or(os.Getenv("PEER"), "felix") != "felix" {
		return
	}
	if err := cmp.Or(netns.Isolate(), os.Setenv("NO_PROXY", "*")); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	m.Run()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// node is a server with default timeouts. Its name is also that of its host and its zone.
type node struct {
	*harness.Process
	name, ip string
}

func (n *node) addr() string { return n.ip + ":9092" }

// hosts holds the names of the hosts that exist. Tests use them one after the other.
var hosts = map[string]bool{}

// startCluster starts three controllers. Any further nodes are only brokers.
func startCluster(t *testing.T, count int) (nodes []*node) {
	felix, err := harness.FelixBinary()
	check(t, err)
	dir := t.TempDir()
	certs := exec.CommandContext(t.Context(), felix, "init", "--dir", dir)
	var peers []string
	for i := range count {
		n := &node{name: fmt.Sprint("node-", i+1), ip: fmt.Sprint(netns.Subnet, i+1)}
		if !hosts[n.name] {
			check(t, netns.AddHost(n.name, n.ip))
			hosts[n.name] = true
		}
		nodes, peers = append(nodes, n), append(peers, n.name+"@"+n.ip+":5001")
		certs.Args = append(certs.Args, n.name+"@"+n.ip)
	}
	check(t, certs.Run())
	for i, n := range nodes {
		home := filepath.Join(dir, n.name)
		argv := harness.FelixArgv(felix, home+"/data", home+"/ready.json",
			map[string]string{"kafka": n.addr(), "peer": n.ip + ":5001", "metrics": n.ip + ":8080"})
		argv = append(argv, "--node-id", n.name, "--zone", n.name, "--controllers", strings.Join(peers[:3], ","))
		if i >= 3 {
			argv = append(argv, "--roles", "broker")
		}
		n.Process, err = harness.Command{
			Argv: append(strings.Fields(netns.Enter(n.name)), argv...), LogPath: home + ".log",
			Env: []string{
				"FELIX_ALLOW_INSECURE=true", "FELIX_DEVELOPMENT_DIR=" + dir + "/dev", "FELIX_SHARD_REBALANCE_AFTER_MS=0",
				"FELIX_INTERNAL_TLS_CERT=" + home + "/peer.pem", "FELIX_INTERNAL_TLS_KEY=" + home + "/peer.key",
				"FELIX_INTERNAL_TLS_CA=" + home + "/peer-ca.pem",
			},
		}.Start()
		check(t, err)
		t.Cleanup(func() {
			if err := n.Kill(); err != nil || t.Failed() {
				t.Errorf("%s (%v):\n%s", n.name, err, n.LogTail())
			}
		})
	}
	for _, n := range nodes {
		readyFile := filepath.Join(dir, n.name, "ready.json")
		check(t, n.WaitReady(t.Context(), func() bool { return harness.ReadReadyFile(readyFile) != nil }))
	}
	return nodes
}

// restart stops and starts n, and waits until it has caught up.
func (n *node) restart(t *testing.T) {
	_, err := n.Stop()
	check(t, err)
	restarted, err := n.Start()
	check(t, err)
	n.Process = restarted
	check(t, n.WaitReady(t.Context(), func() bool {
		resp, err := http.Get("http://" + n.ip + ":8080/caught-up")
		return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
	}))
}

// dropTo silently loses the packets that n sends to peer until the test ends, by means of a wrong MAC address.
func (n *node) dropTo(t *testing.T, peer *node) {
	command, entry := netns.Enter(n.name)+"ip neigh ", peer.ip+" dev eth0"
	check(t, netns.Run(command+"replace "+entry+" lladdr 02:00:00:00:00:00"))
	t.Cleanup(func() { check(t, netns.Run(command+"del "+entry)) })
}

var followerBytesMetric = regexp.MustCompile(`\nfelix_kafka_follower_fetch_bytes_total\S* (\S+)`)

// followerBytes returns the number of bytes that n has served as a follower.
func (n *node) followerBytes(t *testing.T) (total float64) {
	resp, err := http.Get("http://" + n.ip + ":8080/metrics")
	check(t, err)
	defer resp.Body.Close()
	page, err := io.ReadAll(resp.Body)
	check(t, err)
	for _, match := range followerBytesMetric.FindAllSubmatch(page, -1) {
		value, err := strconv.ParseFloat(string(match[1]), 64)
		check(t, err)
		total += value
	}
	return total
}
