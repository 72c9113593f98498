package harness

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/internal/testcert"
)

// startKafka configures, formats and starts the nodes of a KRaft cluster.
func (c *Cluster) startKafka(ctx context.Context) error {
	ports, err := FreePorts(3 * c.o.Nodes)
	if err != nil {
		return err
	}
	for i := range c.o.Nodes {
		id := strconv.Itoa(i + 1)
		n := &Node{ID: id, Config: filepath.Join(c.dir, id+".properties"), addrs: map[string]string{}}
		for j, name := range []string{"kafka", "peer", "controller"} {
			n.addrs[name] = fmt.Sprintf("127.0.0.1:%d", ports[3*i+j])
		}
		n.command = Command{
			Argv: KafkaArgv(n.Config), LogPath: filepath.Join(c.dir, id+".log"), NewSession: c.o.NewSession,
		}
		c.Nodes = append(c.Nodes, n)
	}
	shared, err := c.kafkaProperties()
	if err != nil {
		return err
	}
	return c.Each(func(n *Node) error {
		listeners := fmt.Sprintf("PLAINTEXT://%s,PEER://%s,CONTROLLER://%s",
			n.addrs["kafka"], n.addrs["peer"], n.addrs["controller"])
		settings := map[string]string{
			"node.id": n.ID, "listeners": listeners, "advertised.listeners": listeners,
			"log.dirs": filepath.Join(c.DataDir(), n.ID),
		}
		maps.Copy(settings, shared)
		maps.Copy(settings, c.o.KafkaProperties)
		if err := WriteKafkaProperties(n.Config, settings); err != nil {
			return err
		}
		if err := FormatKafka(ctx, n.Config, "--ignore-formatted"); err != nil {
			return err
		}
		return n.Restart(ctx)
	})
}

// kafkaProperties returns the settings that all brokers share, and writes the certificates that they refer to.
func (c *Cluster) kafkaProperties() (map[string]string, error) {
	const protocols = "CONTROLLER:PLAINTEXT,PLAINTEXT:PLAINTEXT,PEER:"
	voters := make([]string, len(c.Nodes))
	for i, n := range c.Nodes {
		voters[i] = n.ID + "@" + n.addrs["controller"]
	}
	replicas := min(3, len(c.Nodes))
	settings := map[string]string{
		"controller.quorum.voters":         strings.Join(voters, ","),
		"inter.broker.listener.name":       "PEER",
		"listener.security.protocol.map":   protocols + "PLAINTEXT",
		"default.replication.factor":       strconv.Itoa(replicas),
		"min.insync.replicas":              strconv.Itoa(replicas/2 + 1),
		"offsets.topic.replication.factor": strconv.Itoa(replicas),
		"offsets.topic.num.partitions":     "16",

		"transaction.state.log.replication.factor": strconv.Itoa(replicas),
		"transaction.state.log.min.isr":            strconv.Itoa(replicas/2 + 1),
		"transaction.state.log.num.partitions":     "16",
	}
	if !c.o.KafkaPeerTLS {
		return settings, nil
	}
	keystore, truststore := filepath.Join(c.dir, "keystore.pem"), filepath.Join(c.dir, "truststore.pem")
	maps.Copy(settings, map[string]string{
		"listener.security.protocol.map": protocols + "SSL",
		"ssl.client.auth":                "required",
		"ssl.keystore.type":              "PEM",
		"ssl.keystore.location":          keystore,
		"ssl.truststore.type":            "PEM",
		"ssl.truststore.location":        truststore,
	})
	ca := testcert.NewCA()
	cert := ca.Server()
	return settings, errors.Join(os.WriteFile(keystore, slices.Concat(cert.KeyPEM, cert.CertPEM), 0o600),
		os.WriteFile(truststore, ca.CertPEM, 0o600))
}
