package cluster

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

// afterOperation is how long pauses still count for an operation after it has ended. It covers the return of the
// leaderships, which takes a few seconds.
const afterOperation = 8 * time.Second

// maintenanceScenario performs the planned operations of the guides under the load of applications.
type maintenanceScenario struct {
	*runner
	apps *applications
	rows []string // of the table of pauses
	done []string
}

// operation is one planned change.
type operation struct {
	name string
	run  func(context.Context) error
}

// RunMaintenance upgrades a production cluster from the previous release, and then performs each planned operation
// once. o.Only selects operations by substring; the upgrade always runs.
func RunMaintenance(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	previous, err := previousRelease(ctx, o)
	if err != nil {
		return campaign.Result{}, err
	}
	r := &maintenanceScenario{runner: newRunner(o, layout{hosts: 4, initial: 3, controllers: 3}), apps: &applications{}}
	r.binary, r.production, r.replicas.factors = previous, &production{}, []int{3}
	return r.execute(ctx, r, map[string]workload{"applications": r.apps})
}

func (r *maintenanceScenario) play(ctx context.Context) error {
	r.apps.jobs.forgetAcks() // the share group started at the latest offset
	operations := []operation{
		{"rolling upgrade", r.upgrade},
		{"none", func(context.Context) error { return nil }},
	}
	always := len(operations)
	for _, op := range []operation{
		{"renew certificates", r.renewCertificates},
		// Only in the slower one do the leaderships return to each node before the next one stops.
		{"rolling restart", func(ctx context.Context) error { return r.restartAll(ctx, afterOperation) }},
		{"rolling restart at full speed", func(ctx context.Context) error { return r.restartAll(ctx, 0) }},
		{"add partitions", r.addPartitions},
		{"lower replicas", r.lowerReplicas},
		{"raise replicas", r.raiseReplicas},
		{"replace a disk", r.replaceDisk},
		{"add a node", r.addNode},
		{"make a node a controller", r.addController},
		{"drain a node", r.drainNode},
		{"remove a node", r.removeNode},
	} {
		selects := func(part string) bool { return strings.Contains(op.name, part) }
		if slices.ContainsFunc(strings.Split(r.o.Only, ","), selects) {
			operations = append(operations, op)
		}
	}
	if len(operations) == always {
		return fmt.Errorf("-only %q matches no operation", r.o.Only)
	}
	for _, op := range operations {
		if err := r.measure(ctx, op); err != nil {
			r.apps.stopClients() // reports the errors that stopped them
			return fmt.Errorf("%s: %w", op.name, err)
		}
	}
	fmt.Printf("\n| Operation | %s | Repeated deliveries |\n|%s\n%s\n\n", strings.Join(roleNames[:], " | "),
		strings.Repeat("---|", len(roleNames)+2), strings.Join(r.rows, "\n"))
	return nil
}

// measure runs op and records the longest pauses.
func (r *maintenanceScenario) measure(ctx context.Context, op operation) error {
	logf("operation: %s", op.name)
	r.apps.pauses.take(time.Now())
	r.apps.takeRepeats()
	if err := op.run(ctx); err != nil {
		return err
	}
	if err := errors.Join(r.waitUntilHealthy(ctx, r.nodes[0]), harness.Sleep(ctx, afterOperation)); err != nil {
		return err
	}
	if err := r.awaitRecovery(ctx); err != nil {
		return err
	}
	row, longest := "| "+op.name, time.Duration(0)
	for _, p := range r.apps.pauses.take(time.Now()) {
		r.pauses.record(fmt.Sprint(p.of, " during ", op.name), p.end, p.length)
		row, longest = row+fmt.Sprintf(" | %.1f s", p.length.Seconds()), max(longest, p.length)
	}
	repeats := 0
	for reader, n := range r.apps.takeRepeats() {
		logf("  %d repeated deliveries: %s", n, reader)
		repeats += n
	}
	r.rows = append(r.rows, fmt.Sprintf("%s | %d |", row, repeats))
	r.done = append(r.done, fmt.Sprintf("%s %.1f s", op.name, longest.Seconds()))
	return nil
}

func (r *maintenanceScenario) summary() string {
	return "longest pauses: " + strings.Join(r.done, ", ")
}

// run runs a felixctl command once. An operator should not have to repeat it.
func (r *maintenanceScenario) run(ctx context.Context, format string, args ...any) error {
	ctx, cancel := context.WithTimeout(ctx, 2*recoveryTimeout)
	defer cancel()
	line := fmt.Sprintf(format, args...)
	out, err := r.felixctlOn(ctx, r.nodes[0], line)
	if err != nil {
		return fmt.Errorf("felixctl %s: %w", line, err)
	}
	logf("  felixctl %s: %s", line, lastLine(out))
	return nil
}

// upgrade follows docs/guides/upgrade.md.
func (r *maintenanceScenario) upgrade(ctx context.Context) error {
	r.binary = campaign.FelixBinary()
	for _, n := range r.all {
		n.binary = r.binary
	}
	if err := r.restartAll(ctx, 0); err != nil {
		return err
	}
	return r.run(ctx, "%s --yes", finalizeCommand)
}

// restartAll restarts one node after the other, at least interval apart.
func (r *maintenanceScenario) restartAll(ctx context.Context, interval time.Duration) error {
	for _, n := range r.nodes {
		if err := errors.Join(r.restart(ctx, n, nil), harness.Sleep(ctx, interval)); err != nil {
			return err
		}
	}
	return nil
}

// restart follows "Restart without downtime" in docs/guides/cluster.md. whileDown may be nil.
func (r *maintenanceScenario) restart(ctx context.Context, n *node, whileDown func() error) error {
	if err := r.waitUntilHealthy(ctx, n); err != nil {
		return err
	}
	logf("  restarting %s", n.name)
	err := n.terminate()
	if err == nil && whileDown != nil {
		err = whileDown()
	}
	return errors.Join(err, n.start())
}

func (r *maintenanceScenario) renewCertificates(ctx context.Context) error {
	err := r.runInit(ctx, r.nodes)
	for _, n := range r.nodes {
		err = errors.Join(err, r.copyFiles(n, "*.pem"), r.copyFiles(n, "*.key"),
			await(ctx, "the new certificate of "+n.name, func(ctx context.Context) error { return r.checkCertificate(ctx, n) }))
	}
	return err
}

// checkCertificate returns an error unless n's Kafka listener presents the certificate that felix init issued last.
func (r *maintenanceScenario) checkCertificate(ctx context.Context, n *node) error {
	text, err := os.ReadFile(filepath.Join(r.initDir(), n.name, "server.pem"))
	if err != nil {
		return err
	}
	conn, err := (&tls.Dialer{Config: r.production.tls}).DialContext(ctx, "tcp", n.ip+kafkaPort)
	if err != nil {
		return err
	}
	issued, _ := pem.Decode(text)
	if !bytes.Equal(conn.(*tls.Conn).ConnectionState().PeerCertificates[0].Raw, issued.Bytes) {
		err = errors.New("it presents the old one")
	}
	return errors.Join(err, conn.Close())
}

func (r *maintenanceScenario) addPartitions(ctx context.Context) error {
	for _, t := range r.apps.topics() {
		if err := r.run(ctx, "topic add-partitions %s --count %d", t.name, t.partitions+addedPartitions); err != nil {
			return err
		}
		if err := r.apps.useAddedPartitions(ctx, t); err != nil {
			return err
		}
	}
	return nil
}

// lowerReplicas leaves one topic with two replicas and the other with one, as kafka-reassign-partitions.sh would.
func (r *maintenanceScenario) lowerReplicas(ctx context.Context) error {
	// Quorum with two replicas is rejected.
	if err := r.run(ctx, "topic set %s --consistency leader", r.apps.events.name); err != nil {
		return err
	}
	cl, err := r.dialKafka()
	if err != nil {
		return err
	}
	defer cl.Close()
	admin := kadm.NewClient(cl)
	topics, err := admin.ListTopics(ctx)
	if err != nil {
		return err
	}
	var request kadm.AlterPartitionAssignmentsReq
	for name, count := range map[string]int{r.apps.events.name: 2, r.apps.jobs.name: 1} {
		for _, p := range topics[name].Partitions {
			request.Assign(name, p.Partition, p.Replicas[len(p.Replicas)-count:]) // without the preferred leader
		}
	}
	responses, err := admin.AlterPartitionAssignments(ctx, request)
	return errors.Join(err, responses.Error(), await(ctx, "the reassignment", r.checkSettled))
}

func (r *maintenanceScenario) raiseReplicas(ctx context.Context) (err error) {
	for _, t := range r.apps.topics() {
		err = errors.Join(err, r.run(ctx, "topic set %s --replicas 3 --consistency quorum", t.name))
	}
	return err
}

// replaceDisk follows "Replace a node" in docs/guides/cluster.md.
func (r *maintenanceScenario) replaceDisk(ctx context.Context) error {
	n := r.nodes[1]
	if err := r.restart(ctx, n, func() error { return os.RemoveAll(n.dataDir()) }); err != nil {
		return err
	}
	return await(ctx, "the copy", func(ctx context.Context) error {
		if out, err := exec.CommandContext(ctx, r.binary, "probe", "http://"+n.ip+metricsPort+"/caught-up").CombinedOutput(); err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

func (r *maintenanceScenario) addNode(ctx context.Context) error {
	n := r.all[3]
	if err := errors.Join(r.install(ctx, n), n.start()); err != nil {
		return err
	}
	r.nodes = append(r.nodes, n)
	return r.run(ctx, "node add %s", n.name)
}

// addController follows "Add a controller" in docs/guides/cluster.md, so that one of the first nodes can be removed.
func (r *maintenanceScenario) addController(ctx context.Context) error {
	n, list := r.all[3], filepath.Join(r.initDir(), "controllers.txt")
	controllers, err := os.ReadFile(list)
	err = errors.Join(err, os.WriteFile(list, fmt.Appendf(controllers, "%s@%s%s\n", n.name, n.ip, peerPort), 0o600),
		os.Remove(filepath.Join(r.initDir(), n.name, configFile)))
	if err != nil {
		return err
	}
	if err := errors.Join(r.install(ctx, n), os.Remove(filepath.Join(n.etc, "admin.hash"))); err != nil {
		return err
	}
	r.controllers++
	return errors.Join(r.restart(ctx, n, nil), r.waitUntilHealthy(ctx, n), r.checkVoters(ctx))
}

func (r *maintenanceScenario) drainNode(ctx context.Context) error {
	return r.run(ctx, "node drain %s", r.all[2].name)
}

func (r *maintenanceScenario) removeNode(ctx context.Context) error {
	n := r.all[2]
	if err := r.run(ctx, "node rm %s --yes", n.name); err != nil {
		return err
	}
	r.nodes = slices.DeleteFunc(r.nodes, func(member *node) bool { return member == n })
	return await(ctx, n.name+" to exit", func(context.Context) error {
		if n.process.CheckAlive() == nil {
			return errors.New("it is still running")
		}
		n.process = nil
		return nil
	})
}
