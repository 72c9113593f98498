package cluster

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
)

// maxElections limits the restarts after which a given release must lead the controllers. Each has an even chance.
const maxElections = 15

// upgradeScenario follows docs/guides/upgrade.md.
type upgradeScenario struct {
	*runner
	previous, current string // server binaries
	state, backedUp   idleState
	logins            logins
	writer            probeWriter
	from              string // the version of the previous binary
	finalized         bool   // the previous release already has currentVersion
	restarts          int
	passed            []string
}

// RunUpgrade upgrades three controllers and a broker from the previous release, one node at a time. It rolls them
// back, upgrades them again and finalizes the metadata version. If the previous release already has that
// version, it leaves out the last step.
func RunUpgrade(ctx context.Context, o campaign.Options) (campaign.Result, error) {
	previous, err := previousRelease(ctx, o)
	if err != nil {
		return campaign.Result{}, err
	}
	r := &upgradeScenario{runner: newRunner(upgradeThirds.choose(o), layout{hosts: 4, initial: 4, controllers: 3})}
	r.previous, r.current = previous, campaign.FelixBinary()
	r.binary, r.ctl, r.replicas.factors = previous, previous+"ctl", []int{1, 3}
	r.store, r.env = &objectStore{}, []string{allowProviderEnv}
	mirror := &mirrorWorkload{}
	defer mirror.stopSource()
	version, err := exec.CommandContext(ctx, previous, "--version").Output()
	if err != nil {
		return campaign.Result{}, err
	}
	r.from = lastLine(string(version))
	return r.execute(ctx, r, newUpgradeWorkloads(mirror))
}

// upgradeThirds divides the workloads so that each third costs about the same CPU time.
var upgradeThirds = thirds{
	{"quorum", "ids", "queue", "watch", "owners"},
	{"mirror", "schedules", "cache", unreplicated, "offsets"},
	{tieredStream, "transfer", "cancel", "ids-compacted", "leader"},
}

func newUpgradeWorkloads(mirror *mirrorWorkload) map[string]workload {
	workloads := withIDsAndSchedules(newMoveWorkloads())
	workloads["mirror"], workloads[tieredStream] = mirror, newTieredWorkload()
	workloads["queue"] = &queueWorkload{shareConsumers: 2}
	workloads["cancel"] = &cancelWorkload{}
	return workloads
}

func (r *upgradeScenario) play(ctx context.Context) error {
	err := errors.Join(r.state.create(ctx, r.deployment), r.logins.startProvider(ctx, r.deployment))
	if err == nil {
		err = r.logins.add(ctx, r.deployment, r.nodes[0])
	}
	if err != nil {
		return fmt.Errorf("create the idle state: %w", err)
	}
	stages, err := r.stages(ctx)
	if err != nil {
		return err
	}
	if err := r.writer.start(ctx, r.deployment); err != nil {
		return err
	}
	defer r.writer.stop()
	for _, stage := range stages {
		err := stage.run(ctx)
		if err == nil {
			err = r.checkClients(ctx)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", stage.name, err)
		}
		r.recordPause("the rest of the " + stage.name + " stage")
		r.passed = append(r.passed, stage.name)
		logf("passed: %s", stage.name)
	}
	return nil
}

// recordPause records the longest pause of the probe writer since the previous call.
func (r *upgradeScenario) recordPause(during string) {
	p := r.writer.pauses.take(time.Now())[producerRole]
	r.pauses.record("writes during "+during, p.end, p.length)
}

type upgradeStage struct {
	name string
	run  func(context.Context) error
}

func (r *upgradeScenario) stages(ctx context.Context) ([]upgradeStage, error) {
	var features apitypes.Features
	if err := r.getJSON(ctx, r.nodes[0], "/v1/fleet/features", &features); err != nil {
		return nil, err
	}
	r.finalized = slices.Contains(features.Enabled, currentVersion)
	stages := []upgradeStage{
		{"backup", r.backUp}, {"upgrade", r.upgrade}, {"rollback", r.rollBack}, {"second upgrade", r.upgradeAgain},
	}
	if !r.finalized {
		stages = append(stages, upgradeStage{"finalize", r.finalize}, upgradeStage{"downgrade rejected", r.rejectDowngrades})
	}
	return append(stages, upgradeStage{"commit", r.state.commit}, upgradeStage{"restore", r.restore}), nil
}

// checkClients requires progress of all workloads, the idle state and the logins.
func (r *upgradeScenario) checkClients(ctx context.Context) error {
	if err := r.awaitRecovery(ctx); err != nil {
		return err
	}
	return errors.Join(r.state.check(ctx, r.deployment), r.logins.check(ctx, r.deployment))
}

func (r *upgradeScenario) backupDir() string { return filepath.Join(r.dir, "backup") }

func (r *upgradeScenario) backUp(ctx context.Context) error {
	r.backedUp = r.state
	r.backedUp.transaction = transferAborted // by the restore
	return r.felixctl(ctx, "backup create %s", r.backupDir())
}

func (r *upgradeScenario) upgrade(ctx context.Context) error {
	r.ctl = r.current + "ctl"
	return r.roll(ctx, r.current, (*node).terminate, (*node).terminate)
}

// upgradeAgain does not stop halfway, because the first upgrade has tested the same mixed cluster.
func (r *upgradeScenario) upgradeAgain(ctx context.Context) error {
	for _, n := range r.nodes {
		if err := r.restart(ctx, n, (*node).terminate, r.current); err != nil {
			return err
		}
	}
	return nil
}

// rollBack kills every second node, so that the previous release also recovers from a crash of the current one.
func (r *upgradeScenario) rollBack(ctx context.Context) error {
	return r.roll(ctx, r.previous, (*node).terminate, (*node).kill)
}

// roll restarts each node with binary, and stops them in the two given ways alternately. It tests the mixed cluster
// halfway, when every set of three replicas has both releases.
func (r *upgradeScenario) roll(ctx context.Context, binary string, stops ...func(*node) error) error {
	for i, n := range r.nodes {
		if i == len(r.nodes)/2 {
			for _, leader := range []string{r.current, r.previous} {
				if err := r.leadWith(ctx, leader); err != nil {
					return fmt.Errorf("led by the %s release: %w", r.release(leader), err)
				}
			}
		}
		if err := r.restart(ctx, n, stops[i%len(stops)], binary); err != nil {
			return err
		}
	}
	return nil
}

func (r *upgradeScenario) release(binary string) string {
	if binary == r.current {
		return "current"
	}
	return "previous"
}

// running returns the nodes that run binary.
func (r *upgradeScenario) running(binary string) []*node {
	return slices.DeleteFunc(slices.Clone(r.nodes), func(n *node) bool { return n.binary != binary })
}

// restart stops n, starts it with binary and waits for a healthy status. The guide asks for no other wait, so the next
// restart does not wait for the clients either.
func (r *upgradeScenario) restart(ctx context.Context, n *node, stop func(*node) error, binary string) error {
	logf("restarting %s with the %s release", n.name, r.release(binary))
	if err := stop(n); err != nil {
		return err
	}
	n.binary = binary
	r.restarts++
	if err := n.start(); err != nil {
		return err
	}
	err := r.waitUntilHealthy(ctx, n)
	r.recordPause("the restart of " + n.name)
	return err
}

// leadWith makes nodes that run binary lead the controllers and all shards, and uses the cluster in that state.
func (r *upgradeScenario) leadWith(ctx context.Context, binary string) error {
	if err := r.electController(ctx, binary); err != nil {
		return err
	}
	if err := r.rejectFinalizing(ctx); err != nil {
		return err
	}
	moved := func(ctx context.Context) error { return r.moveLeaders(ctx, binary) }
	if err := await(ctx, "the leaders", moved); err != nil {
		return err
	}
	logf("the %s release leads the controllers and all shards", r.release(binary))
	r.recordPause("the moves")
	for _, n := range r.nodes {
		_, err := r.felixctlOn(ctx, n, fmt.Sprintf("topic create topic-%d --replicas 3", len(r.state.users)))
		if err := errors.Join(err, r.state.addUser(ctx, r.deployment, n)); err != nil {
			return fmt.Errorf("change the metadata through %s: %w", n.name, err)
		}
	}
	for _, n := range r.nodes[:r.controllers] {
		if err := r.logins.add(ctx, r.deployment, n); err != nil {
			return err
		}
	}
	if err := r.state.addSchema(ctx, r.deployment); err != nil {
		return err
	}
	return r.checkClients(ctx)
}

// electController restarts the controllers' leader until its successor runs binary. No command selects the leader.
func (r *upgradeScenario) electController(ctx context.Context, binary string) error {
	for range maxElections {
		var leader *node
		err := await(ctx, "a controller", func(ctx context.Context) (err error) {
			leader, err = r.controllerLeader(ctx)
			return err
		})
		if err != nil || leader.binary == binary {
			return err
		}
		if err := r.restart(ctx, leader, (*node).terminate, leader.binary); err != nil {
			return err
		}
	}
	return fmt.Errorf("the other release won %d elections", maxElections)
}

// moveLeaders returns nil if every shard has a leader that runs binary, and otherwise requests the moves.
func (r *upgradeScenario) moveLeaders(ctx context.Context, binary string) error {
	all, err := r.assignments(ctx, r.nodes[0])
	candidates := r.running(binary)
	for _, a := range all {
		if leader := r.node(a.Leader); slices.Contains(candidates, leader) && len(a.Target) == 0 {
			continue
		}
		// Prefer a node that has a replica. An unreplicated shard is copied from one release to the other.
		i := slices.IndexFunc(candidates, func(n *node) bool { return slices.Contains(a.Replicas, n.name) })
		destination := candidates[max(i, 0)]
		err = errors.Join(err, fmt.Errorf("not moved yet: %+v", a), r.startMove(ctx, r.nodes[0], a.ShardName, destination))
	}
	return err
}

// rejectFinalizing requires every node of a mixed cluster to reject the command that finalizes currentVersion.
func (r *upgradeScenario) rejectFinalizing(ctx context.Context) error {
	if r.finalized {
		return nil
	}
	for _, n := range r.nodes {
		// A node of the previous release that does not relay the request does not know the version.
		err := r.expectRejection(ctx, n, finalizeCommand+" --yes", r.running(r.previous)[0].name, "unknown feature")
		if err != nil {
			return err
		}
	}
	return nil
}

// expectRejection requires a felixctl command to fail with a message that contains one of reasons.
func (r *upgradeScenario) expectRejection(ctx context.Context, n *node, line string, reasons ...string) error {
	return await(ctx, "the rejection of "+line, func(ctx context.Context) error {
		out, err := r.felixctlOn(ctx, n, line)
		if err == nil {
			return permanentError{fmt.Errorf("felixctl %s succeeded on %s: %s", line, n.name, out)}
		}
		if !slices.ContainsFunc(reasons, func(reason string) bool { return strings.Contains(out, reason) }) {
			return err
		}
		logf("  %s: %s", n.name, lastLine(out))
		return nil
	})
}

func (r *upgradeScenario) finalize(ctx context.Context) error {
	return finalizeVersion(ctx, r.deployment)
}

// finalizeVersion requires that no node has enabled currentVersion by itself, and that all do so on the operator's
// command.
func finalizeVersion(ctx context.Context, d *deployment) error {
	if err := awaitVersion(ctx, d, false); err != nil {
		return err
	}
	if err := d.felixctl(ctx, "%s --yes", finalizeCommand); err != nil {
		return err
	}
	return awaitVersion(ctx, d, true)
}

// awaitVersion waits until every node reports currentVersion if finalized is set, and otherwise previousVersion.
func awaitVersion(ctx context.Context, d *deployment, finalized bool) error {
	return await(ctx, "the metadata version", func(ctx context.Context) error {
		for _, n := range d.nodes {
			var features apitypes.Features
			if err := d.getJSON(ctx, n, "/v1/fleet/features", &features); err != nil {
				return err
			}
			enabled := features.Enabled
			if !slices.Contains(enabled, previousVersion) || slices.Contains(enabled, currentVersion) != finalized {
				return fmt.Errorf("%s has the features %q; want %s among them: %t", n.name, enabled, currentVersion, finalized)
			}
		}
		return nil
	})
}

// rejectDowngrades tries the previous release on the broker, which stores no metadata log, and on a controller.
func (r *upgradeScenario) rejectDowngrades(ctx context.Context) error {
	for _, n := range []*node{r.nodes[r.controllers], r.nodes[0]} {
		for _, stop := range []func(*node) error{(*node).kill, (*node).terminate} {
			stopAndDowngrade := func(n *node) error {
				if err := stop(n); err != nil {
					return err
				}
				return r.rejectDowngrade(ctx, n)
			}
			if err := r.restart(ctx, n, stopAndDowngrade, r.current); err != nil {
				return fmt.Errorf("%s: %w", n.name, err)
			}
		}
	}
	return nil
}

// rejectDowngrade requires the previous release to exit on the directory of a stopped node, and to change no file.
func (r *upgradeScenario) rejectDowngrade(ctx context.Context, n *node) error {
	before, err := hashFiles(n.dataDir())
	n.binary = r.previous
	if err := errors.Join(err, n.start()); err != nil {
		return err
	}
	err = await(ctx, "the previous release to exit", func(context.Context) error {
		if n.process.CheckAlive() == nil {
			return fmt.Errorf("it is still running:\n%s", n.process.LogTail())
		}
		return nil
	})
	if err != nil {
		return err
	}
	message := lastLine(n.process.LogTail())
	n.process = nil
	logf("  %s", message)
	if !strings.Contains(message, "version") && !strings.Contains(message, "format") {
		return fmt.Errorf("the previous release exited without naming a version or format: %s", message)
	}
	after, err := hashFiles(n.dataDir())
	if changed := changedFiles(before, after); len(changed) > 0 {
		return errors.Join(err, fmt.Errorf("the previous release changed %d files: %q", len(changed), changed))
	}
	return err
}

// fileHashes maps paths to the hashes of their contents.
type fileHashes map[string][sha256.Size]byte

// hashFiles omits the lock file, in which every start records its process ID.
func hashFiles(dir string) (fileHashes, error) {
	hashes, root := fileHashes{}, os.DirFS(dir)
	return hashes, fs.WalkDir(root, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || path == "LOCK" {
			return err
		}
		content, err := fs.ReadFile(root, path)
		hashes[path] = sha256.Sum256(content)
		return err
	})
}

// changedFiles returns the paths that were created, changed or deleted.
func changedFiles(before, after fileHashes) []string {
	all := maps.Clone(before)
	maps.Copy(all, after)
	return slices.DeleteFunc(slices.Sorted(maps.Keys(all)), func(path string) bool { return before[path] == after[path] })
}

// restore restores the previous release's backup to a standalone node with the current release. It then finalizes
// that node, whose metadata also records the restore, and restarts it.
func (r *upgradeScenario) restore(ctx context.Context) (err error) {
	n := &node{host: host{name: "restored", ip: subnet + "9"}, dir: filepath.Join(r.dir, "restored"), binary: r.current}
	d := &deployment{dir: n.dir, ctl: r.ctl, all: []*node{n}, nodes: []*node{n}}
	if err := errors.Join(os.Mkdir(n.dir, 0o700), n.create(), n.configure(d.nodes, r.o.FsyncMode())); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.close()) }()
	n.env = harness.TieredEnv(r.store.proxy.Addr, "restored")
	cmd := exec.CommandContext(ctx, r.current, "restore", r.backupDir(), "--config", n.path(".yaml"), "--allow-insecure")
	cmd.Env = append(os.Environ(), n.env...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("felix restore: %w: %s", err, out)
	}
	if err := n.start(); err != nil {
		return err
	}
	if err := d.awaitReady(ctx, n); err != nil {
		return err
	}
	if err := awaitVersion(ctx, d, r.finalized); err != nil {
		return fmt.Errorf("want the backup's version: %w", err)
	}
	if err := r.checkRestored(ctx, d); err != nil || r.finalized {
		return err
	}
	if err := finalizeVersion(ctx, d); err != nil {
		return err
	}
	if err := errors.Join(n.terminate(), n.start()); err != nil {
		return err
	}
	if err := awaitVersion(ctx, d, true); err != nil {
		return err
	}
	return r.checkRestored(ctx, d)
}

// checkRestored requires the only node of d to have the state of the backup.
func (r *upgradeScenario) checkRestored(ctx context.Context, d *deployment) error {
	if err := d.awaitReady(ctx, d.nodes[0]); err != nil {
		return err
	}
	c, err := d.dialNative(ctx, d.nodes[0])
	if err != nil {
		return err
	}
	d.clients = []*client.Client{c}
	return errors.Join(r.backedUp.check(ctx, d), c.Close())
}

func (r *upgradeScenario) summary() string {
	return fmt.Sprintf("from %s, %d restarts; passed: %s", r.from, r.restarts, strings.Join(r.passed, ", "))
}
