package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness/netns"
)

const (
	// probeTopic has a preferred leader on every node, and as many replicas as there are controllers.
	probeTopic = "probe"
	// callTimeout limits one client call.
	callTimeout = 2 * time.Second
)

// layout holds the node counts of a deployment.
type layout struct {
	hosts       int
	initial     int // nodes that start with the run; a single one runs standalone
	controllers int // the other nodes are only brokers
	hostOffset  int // added to the hosts' numbers, so that a second deployment has other names and addresses
}

// deployment is the cluster under test.
type deployment struct {
	layout
	o        campaign.Options
	dir      string
	binary   string           // the server that the nodes start with
	ctl      string           // the felixctl binary
	env      []string         // settings for all nodes
	inodes   int              // of each volume; 0 for the default
	all      []*node          // one for each host
	nodes    []*node          // the current members
	clients  []*client.Client // at least three; each has one node as its only seed
	replicas replicaChecker
	// idleLeaderStreams pauses writes to Leader streams, whose followers then become promotable.
	idleLeaderStreams atomic.Bool
	retention         retentionPolicy
	production        *production  // nil in development mode
	store             *objectStore // nil without tiered storage
}

// open starts the nodes and connects the clients. The caller must call close, even after an error.
func (d *deployment) open(ctx context.Context) error {
	if err := d.createNodes(ctx); err != nil {
		return err
	}
	if d.store != nil {
		if err := d.store.open(ctx, d); err != nil {
			return err
		}
	}
	if err := d.startStopped(); err != nil {
		return err
	}
	if err := await(ctx, "the cluster to form", d.checkHealthy); err != nil {
		return err
	}
	for i := range max(len(d.nodes), 3) {
		c, err := d.dialNative(ctx, d.nodes[i%len(d.nodes)])
		if err != nil {
			return err
		}
		d.clients = append(d.clients, c)
	}
	return d.createTopic(ctx, probeTopic, int32(len(d.nodes)), d.voters())
}

func (d *deployment) createNodes(ctx context.Context) (err error) {
	if err := os.MkdirAll(d.o.Out, 0o755); err != nil {
		return err
	}
	if d.dir, err = os.MkdirTemp(d.o.Out, fmt.Sprintf("cluster-%d-", d.o.Seed)); err != nil {
		return err
	}
	logf("seed %d, in %s", d.o.Seed, d.dir)
	for i := range d.hosts {
		number := d.hostOffset + i + 1
		n := &node{host: host{name: fmt.Sprint("node-", number), ip: fmt.Sprint(subnet, number)}, dir: d.dir, binary: d.binary}
		n.env, n.volume.inodes = append(slices.Clone(d.env), d.o.CoresEnv(number)), d.inodes
		d.all, d.replicas.dataDirs = append(d.all, n), append(d.replicas.dataDirs, n.dataDir())
	}
	err = netns.Run("mount --make-rshared /") // see node.start
	for _, n := range d.all {
		err = errors.Join(err, n.create())
	}
	if d.production != nil {
		d.nodes = slices.Clone(d.all[:d.initial])
		return errors.Join(err, d.install(ctx, d.nodes...), d.production.open(d))
	}
	logf("fsync mode %s", d.o.FsyncMode())
	return errors.Join(err, d.runInit(ctx, d.all), d.setMembers(d.initial))
}

// initDir is the output directory of felix init.
func (d *deployment) initDir() string { return filepath.Join(d.dir, "certs") }

// runInit issues certificates for nodes.
func (d *deployment) runInit(ctx context.Context, nodes []*node) error {
	cmd := exec.CommandContext(ctx, d.binary, "init", "--dir", d.initDir())
	for _, n := range nodes {
		cmd.Args = append(cmd.Args, n.name+"@"+n.ip)
	}
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("felix init: %w: %s", err, out)
	}
	return nil
}

// setMembers makes the first count hosts the members, and writes their configuration files.
func (d *deployment) setMembers(count int) (err error) {
	d.nodes = d.all[:count]
	for _, n := range d.nodes {
		err = errors.Join(err, n.configure(d.nodes[:d.voters()], d.o.FsyncMode()))
	}
	return err
}

// voters returns the number of members that are controllers.
func (d *deployment) voters() int { return min(len(d.nodes), d.controllers) }

// node returns the node with the given name, or nil.
func (d *deployment) node(name string) *node {
	for _, n := range d.all {
		if n.name == name {
			return n
		}
	}
	return nil
}

func (d *deployment) credential(name string) string { return filepath.Join(d.dir, "dev", name) }

func (d *deployment) startStopped() (err error) {
	for _, n := range d.nodes {
		if n.process == nil {
			err = errors.Join(err, n.start())
		}
	}
	return err
}

// restartInTurn stops and starts each of nodes cleanly, and waits for a healthy cluster after each.
func (d *deployment) restartInTurn(ctx context.Context, nodes []*node) error {
	for _, n := range nodes {
		logf("  restarting %s", n.name)
		if err := errors.Join(n.terminate(), n.start()); err != nil {
			return err
		}
		if err := await(ctx, "the restart of "+n.name, d.checkHealthy); err != nil {
			return err
		}
	}
	return nil
}

// close kills the nodes and releases their volumes.
func (d *deployment) close() (err error) {
	for _, n := range d.all {
		err = errors.Join(err, n.volume.endStall())
		if n.process != nil {
			err = errors.Join(err, n.process.Kill())
		}
		err = errors.Join(err, syscall.Unmount(n.volume.mountPoint, syscall.MNT_DETACH))
	}
	if d.store != nil {
		err = errors.Join(err, d.store.close())
	}
	return err
}

func (d *deployment) dialNative(ctx context.Context, seed *node) (*client.Client, error) {
	config := client.Config{
		Addrs: []string{seed.ip + nativePort}, CAFile: d.credential("ca.pem"), Token: client.TokenFile(d.credential("token")),
		IdleTimeout: callTimeout, DialTimeout: callTimeout, BackoffMax: 250 * time.Millisecond,
	}
	if p := d.production; p != nil {
		config.CAFile, config.Token = p.caFile, p.brokerToken
	}
	return client.Connect(ctx, config)
}

func (d *deployment) dialKafka(opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(d.kafkaOptions(opts...)...)
}

func dialRegistry(n *node) (*sr.Client, error) {
	return sr.NewClient(sr.URLs("http://" + n.ip + schemaPort))
}

// kafkaOptions configures a client with short timeouts, so that it soon gives up on a silent node.
func (d *deployment) kafkaOptions(opts ...kgo.Opt) []kgo.Opt {
	var seeds []string
	for _, n := range d.nodes {
		seeds = append(seeds, n.ip+kafkaPort)
	}
	defaults := []kgo.Opt{kgo.SeedBrokers(seeds...), kgo.RequestTimeoutOverhead(2 * callTimeout)}
	if d.production != nil {
		defaults = append(defaults, d.production.kafka...)
	}
	return campaign.ClientOptions(seeds[0], append(defaults, opts...)...)
}

func (d *deployment) createTopic(ctx context.Context, name string, partitions int32, replicas int) error {
	cl, err := d.dialKafka()
	if err != nil {
		return err
	}
	defer cl.Close()
	return await(ctx, "topic "+name, func(ctx context.Context) error {
		_, err := kadm.NewClient(cl).CreateTopic(ctx, partitions, int16(replicas), nil, name)
		if errors.Is(err, kerr.TopicAlreadyExists) {
			return nil
		}
		return err
	})
}

// create creates a durable "stream" or "cache".
func (d *deployment) create(ctx context.Context, kind, name string, shards, replicas int, consistency string) error {
	return d.felixctl(ctx, "%s create %s --durable --shards %d --replication %d --consistency %s",
		kind, name, shards, min(replicas, len(d.nodes)), consistency)
}

// felixctl runs a command until it succeeds. Its arguments are separated by spaces.
func (d *deployment) felixctl(ctx context.Context, format string, args ...any) error {
	line := fmt.Sprintf(format, args...)
	return await(ctx, "felixctl "+line, func(ctx context.Context) error {
		_, err := d.felixctlOn(ctx, d.nodes[0], line)
		return err
	})
}

// felixctlOn runs a command once and returns its output. It uses n's API, or in production the context of felix init.
func (d *deployment) felixctlOn(ctx context.Context, n *node, line string) (string, error) {
	flags := []string{
		"--controlplane-url", "http://" + n.ip + apiPort, "--controlplane-token-file", d.credential("api-token"),
		"--brokers", n.ip + kafkaPort, // for the topic commands
	}
	if d.production != nil {
		flags = []string{"--config", filepath.Join(d.initDir(), "felixctl.toml")}
	}
	out, err := exec.CommandContext(ctx, d.ctl, append(strings.Fields(line), flags...)...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%w: %s", err, out)
	}
	return string(out), err
}

// readTopics calls visit for the records of topics, at least up to their current ends. It omits control records.
func (d *deployment) readTopics(ctx context.Context, topics []string, visit func(*kgo.Record) error) error {
	cl, err := d.dialKafka(kgo.ConsumeTopics(topics...), kgo.KeepControlRecords(), kgo.FetchMaxWait(100*time.Millisecond))
	if err != nil {
		return err
	}
	defer cl.Close()
	ends, err := kadm.NewClient(cl).ListEndOffsets(ctx, topics...)
	if err = errors.Join(err, ends.Error()); err != nil {
		return err
	}
	remaining := 0
	ends.Each(func(end kadm.ListedOffset) {
		if end.Offset > 0 {
			remaining++
		}
	})
	for remaining > 0 {
		fetches := cl.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		for r := range fetches.RecordsAll() {
			if end := ends[r.Topic][r.Partition].Offset; end > 0 && r.Offset >= end-1 {
				delete(ends[r.Topic], r.Partition)
				remaining--
			}
			if r.Attrs.IsControl() {
				continue
			}
			if err := visit(r); err != nil {
				return err
			}
		}
	}
	return nil
}

// avoid keeps a client from connecting to the unavailable nodes.
func avoid(unavailable []*node) kgo.Opt {
	return kgo.Dialer(func(ctx context.Context, network, addr string) (net.Conn, error) {
		if slices.ContainsFunc(unavailable, func(n *node) bool { return addr == n.ip+kafkaPort }) {
			return nil, &net.OpError{Op: "dial", Net: network, Err: os.NewSyscallError("connect", syscall.ECONNREFUSED)}
		}
		return new(net.Dialer).DialContext(ctx, network, addr)
	})
}

// probe writes to every partition of probeTopic without using the unavailable nodes.
func (d *deployment) probe(ctx context.Context, unavailable []*node) error {
	_, err := d.writeToAll(ctx, probeTopic, len(d.nodes), unavailable)
	return err
}

// writeToAll writes a record to every partition of a topic, and returns the records. A record exceeds one packet.
func (d *deployment) writeToAll(
	ctx context.Context, topic string, partitions int, unavailable []*node,
) ([]*kgo.Record, error) {
	cl, err := d.dialKafka(avoid(unavailable), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.DisableIdempotentWrite(), kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		return nil, err
	}
	defer cl.Close()
	records := make([]*kgo.Record, partitions)
	return records, await(ctx, "writes during the fault", func(ctx context.Context) error {
		for p := range records {
			records[p] = &kgo.Record{Topic: topic, Partition: int32(p), Value: make([]byte, 2000)}
		}
		return cl.ProduceSync(ctx, records...).FirstErr()
	})
}
