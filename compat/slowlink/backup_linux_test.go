package slowlink

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/felixlog/felix/client"
)

// Four chunks of 4 MB share the link. Each takes longer than felixctl's timeout, and than the server's for a response.
// The backup is not retried, so that an aborted response fails the test.
func TestBackupOfManyPartitions(t *testing.T) {
	isolate(t, func() {
		c, location := startNativeCluster(t, 1), filepath.Join(t.TempDir(), "backup")
		s := c.createTopic("orders", 4)
		must(t, publishEvenly(t, c.connect(client.TransportTCP), s, client.PublisherOptions{}, 4*410, 10_000))
		limit(t, c.Addrs("api")...)
		c.ctl(nil, "backup", "create", location, "--retry", "0s")
		c.ctl(nil, "backup", "verify", location)
	})
}

// The controller has ten seconds to get a chunk from the partition's leader, which is too short for 4 MB.
func TestBackupOverSlowLinkBetweenNodes(t *testing.T) {
	isolate(t, func() {
		c, location := startNativeCluster(t, 3), filepath.Join(t.TempDir(), "backup")
		s := c.createTopic("orders", 3)
		must(t, publishEvenly(t, c.connect(client.TransportTCP), s, client.PublisherOptions{}, 3*410, 10_000))
		var peers []string
		for _, n := range c.Nodes {
			config, err := os.ReadFile(n.Config)
			must(t, err)
			peers = append(peers, string(regexp.MustCompile(`peer_bind\W+([\d.:]+)`).FindSubmatch(config)[1]))
		}
		lift := limit(t, peers...)
		defer lift()
		c.ctl(nil, "backup", "create", location, "--retry", "15s")
		c.ctl(nil, "backup", "verify", location)
	})
}
