package cluster

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/campaign/internal/campaign"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/metadata"
)

// The last two metadata versions. The previous release has one of them.
var (
	previousVersion = (metadata.MetadataLatest - 1).FeatureName()
	currentVersion  = metadata.MetadataLatest.FeatureName()
	finalizeCommand = "features finalize " + currentVersion
)

// newConfigCommand sets a topic config that requires currentVersion.
const (
	limitedTopic     = "limited"
	newConfigCommand = "topic set " + limitedTopic + " --set felix.retention.jobs.bytes=0 --yes"
)

// uncheckedTopic gets the writes whose IDs must be ignored, and the schedules that must be rejected.
const uncheckedTopic = "unchecked"

// maxElections limits the restarts after which a given release must lead the controllers. Each has an even chance.
const maxElections = 15

// upgradeScenario follows docs/guides/upgrade.md.
type upgradeScenario struct {
	*runner
	previous, current string // server binaries
	state, backedUp   idleState
	logins            logins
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
	r := &upgradeScenario{runner: newRunner(o, layout{hosts: 4, initial: 4, controllers: 3})}
	r.previous, r.current = previous, campaign.FelixBinary()
	r.binary, r.ctl, r.replicas.factors = previous, previous+"ctl", []int{1, 3}
	r.store, r.env = &objectStore{}, []string{allowProviderEnv}
	mirror := &mirrorWorkload{}
	defer mirror.stopSource()
	workloads := newMoveWorkloads()
	workloads["mirror"], workloads[tieredStream] = mirror, newTieredWorkload()
	workloads["queue"] = &queueWorkload{shareConsumers: 2}
	workloads["cancel"] = &cancelWorkload{}
	version, err := exec.CommandContext(ctx, previous, "--version").Output()
	if err != nil {
		return campaign.Result{}, err
	}
	r.from = lastLine(string(version))
	return r.execute(ctx, r, workloads)
}

// previousRelease returns the server binary that an upgrade starts from.
func previousRelease(ctx context.Context, o campaign.Options) (string, error) {
	if o.Previous != "" {
		return filepath.Abs(o.Previous)
	}
	return harness.PreviousRelease(ctx)
}

func (r *upgradeScenario) play(ctx context.Context) error {
	err := errors.Join(r.state.create(ctx, r.deployment), r.createTopic(ctx, limitedTopic, 1, 3),
		r.createTopic(ctx, uncheckedTopic, 1, 3), r.logins.startProvider(ctx, r.deployment))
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
	for _, stage := range stages {
		err := stage.run(ctx)
		if err == nil {
			err = r.checkClients(ctx)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", stage.name, err)
		}
		r.passed = append(r.passed, stage.name)
		logf("passed: %s", stage.name)
	}
	return nil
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
		{"backup", r.backUp}, {"upgrade", r.upgrade}, {"rollback", r.rollBack}, {"second upgrade", r.upgrade},
	}
	if !r.finalized {
		stages = append(stages, upgradeStage{"finalize", r.finalize})
	}
	stages = append(stages, upgradeStage{"new features", r.startVersion3Workloads})
	if !r.finalized {
		stages = append(stages, upgradeStage{"downgrade rejected", r.rejectDowngrades})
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
	mayStopSlowly := n.binary == r.previous && strings.HasPrefix(r.from, "felix 0.3.0")
	if err := stop(n); err != nil {
		if !mayStopSlowly || !isSlowStop(err) {
			return err
		}
		logf("  accepted from the previous release: %s", lastLine(err.Error()))
	}
	n.binary = binary
	r.restarts++
	if err := n.start(); err != nil {
		return err
	}
	return r.waitUntilHealthy(ctx, n)
}

// isSlowStop reports whether err is the fault of 0.3.0 that the upgrade guide describes for a mirror of transactions.
func isSlowStop(err error) bool {
	last := lastLine(err.Error())
	return strings.Contains(err.Error(), "exited with code 1:") && strings.HasPrefix(last, "felix: close ") &&
		strings.HasSuffix(last, context.DeadlineExceeded.Error())
}

// leadWith makes nodes that run binary lead the controllers and all shards, and uses the cluster in that state.
func (r *upgradeScenario) leadWith(ctx context.Context, binary string) error {
	if err := r.electController(ctx, binary); err != nil {
		return err
	}
	if err := r.checkGates(ctx); err != nil {
		return err
	}
	moved := func(ctx context.Context) error { return r.moveLeaders(ctx, binary) }
	if err := await(ctx, "the leaders", moved); err != nil {
		return err
	}
	logf("the %s release leads the controllers and all shards", r.release(binary))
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
		m := move{shard: a.ShardName, destination: candidates[max(i, 0)]}
		err = errors.Join(err, fmt.Errorf("not moved yet: %+v", a), r.startMove(ctx, r.nodes[0], m))
	}
	return err
}

// checkGates requires a mixed cluster to reject what the previous release cannot read.
func (r *upgradeScenario) checkGates(ctx context.Context) error {
	if r.finalized {
		return nil
	}
	for _, n := range r.running(r.current) {
		if err := r.expectRejection(ctx, n, newConfigCommand, "felixctl "+finalizeCommand); err != nil {
			return err
		}
		if err := errors.Join(r.expectNoIDs(ctx, n), r.expectNoSchedules(ctx, n)); err != nil {
			return err
		}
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

// expectNoIDs requires n to reject an explicit record ID, and to store a write with Idempotency-Key and a timestamp in
// the way of the previous release, which may lead the partition.
func (r *upgradeScenario) expectNoIDs(ctx context.Context, n *node) error {
	api, request := harness.HTTPAPI{n.ip + httpPort}, "POST /topics/"+uncheckedTopic+"/batch"
	return await(ctx, "a write without an ID through "+n.name, func(ctx context.Context) error {
		response, _, err := api.Do(ctx, request, http.Header{"Idempotency-Key": {"a"}}, []byte(`{"records":[{"timestamp_ms":1}]}`))
		if err != nil {
			return err
		}
		_, _, err = api.Do(ctx, request, nil, []byte(`{"records":[{"id":"a"}]}`))
		failure, responded := errors.AsType[*harness.HTTPError](err)
		if strings.Contains(string(response), "duplicate") || !responded || failure.Status != http.StatusBadRequest {
			return permanentError{fmt.Errorf("%s used an ID before the version was finalized: %s, %w", n.name, response, err)}
		}
		return nil
	})
}

// expectNoSchedules requires n to reject a schedule, with a message that names the remedy.
func (r *upgradeScenario) expectNoSchedules(ctx context.Context, n *node) error {
	api, request := harness.HTTPAPI{n.ip + httpPort}, "PUT /topics/"+uncheckedTopic+"/schedules/early"
	return await(ctx, "the rejection of a schedule by "+n.name, func(ctx context.Context) error {
		response, _, err := api.Do(ctx, request, nil, []byte(`{"every_ms":1000,"value":"a"}`))
		if err == nil {
			return permanentError{fmt.Errorf("%s set a schedule before the version was finalized: %s", n.name, response)}
		}
		failure, responded := errors.AsType[*harness.HTTPError](err)
		if !responded || failure.Status != http.StatusBadRequest || !strings.Contains(failure.Message, finalizeCommand) {
			return err
		}
		logf("  %s: %s", n.name, failure.Message)
		return nil
	})
}

// startVersion3Workloads adds record IDs and schedules, which then run through the remaining restarts. They replace
// the mirror and the tiered topic, because two cores cannot carry all of them.
func (r *upgradeScenario) startVersion3Workloads(ctx context.Context) error {
	for _, name := range []string{"mirror", tieredStream} {
		if r.workloads[name] == nil {
			continue
		}
		if err := r.finishWorkload(ctx, name); err != nil {
			return err
		}
		if len(r.violations()) > 0 {
			return campaign.ErrViolated
		}
		delete(r.workloads, name)
	}
	for name, w := range newVersion3Workloads() {
		if err := w.start(ctx, r.deployment); err != nil {
			return err
		}
		r.workloads[name] = w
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

func lastLine(text string) string {
	text = strings.TrimSpace(text)
	return text[strings.LastIndex(text, "\n")+1:]
}

// finalize requires that the new config works once the operator has finalized its version, and not earlier. Until then,
// its default keeps an expired job.
func (r *upgradeScenario) finalize(ctx context.Context) error {
	cl, err := r.dialKafka(kgo.DefaultProduceTopic(limitedTopic))
	if err != nil {
		return err
	}
	defer cl.Close()
	err = await(ctx, "the queue", func(ctx context.Context) error {
		native, err := r.dialNative(ctx, r.nodes[0])
		if err != nil {
			return err
		}
		_, err = native.Queue(client.Stream{Name: limitedTopic}, "g").Create(ctx, 0, client.Earliest())
		return errors.Join(err, native.Close())
	})
	if err != nil {
		return err
	}
	if err := cl.ProduceSync(ctx, &kgo.Record{Timestamp: time.Now().AddDate(0, 0, -8)}).FirstErr(); err != nil {
		return err
	}
	awaitStart := func(want int64) error {
		return await(ctx, "the log start offset", func(ctx context.Context) error {
			starts, err := kadm.NewClient(cl).ListStartOffsets(ctx, limitedTopic)
			if got, _ := starts.Lookup(limitedTopic, 0); err == nil && got.Offset != want {
				err = fmt.Errorf("got %+v, want offset %d", got, want)
			}
			return err
		})
	}
	const retentionChecks = 3 * time.Second
	if err := cmp.Or(harness.Sleep(ctx, retentionChecks), awaitStart(0)); err != nil {
		return err
	}
	if err := r.expectRejection(ctx, r.nodes[0], newConfigCommand, "felixctl "+finalizeCommand); err != nil {
		return err
	}
	if err := r.expectNoSchedules(ctx, r.nodes[0]); err != nil {
		return err
	}
	if err := errors.Join(r.felixctl(ctx, "%s --yes", finalizeCommand), r.felixctl(ctx, newConfigCommand)); err != nil {
		return err
	}
	return awaitStart(1)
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

// restore restores the previous release's backup to a standalone node with the current release.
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
	var features apitypes.Features
	err = d.getJSON(ctx, n, "/v1/fleet/features", &features)
	if !slices.Contains(features.Enabled, previousVersion) || slices.Contains(features.Enabled, currentVersion) != r.finalized {
		return errors.Join(err, fmt.Errorf("want the backup's metadata version, got %q", features.Enabled))
	}
	c, err := d.dialNative(ctx, n)
	if err != nil {
		return err
	}
	d.clients = append(d.clients, c)
	return errors.Join(r.backedUp.check(ctx, d), c.Close())
}

func (r *upgradeScenario) summary() string {
	return fmt.Sprintf("from %s, %d restarts; passed: %s", r.from, r.restarts, strings.Join(r.passed, ", "))
}
