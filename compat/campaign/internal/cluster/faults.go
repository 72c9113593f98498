package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/compat/harness"
)

// scope is the part of the cluster that a fault takes out of service.
type scope int

const (
	oneNode  scope = iota // the victim's shards must fail over
	degraded              // the victim may keep its shards
	allNodes
	noNode // only the object store
)

// fault is a failure that the cluster must survive.
type fault struct {
	name  string
	scope scope
	// fsyncModes, if set, lists the only modes in which the cluster must survive the fault.
	fsyncModes []string
	// slow limits the fault to once per run, unless no other is selected.
	slow bool
	// inject starts the fault. The function that it returns, if any, ends it. Stopped nodes are always restarted.
	inject func(t target) (heal func() error, err error)
	// damage, if set, destroys data after inject has stopped the victim.
	damage func(t target) error
	// These optional steps run before inject, between inject and the end of the fault, and after the recovery.
	before, during, after func(ctx context.Context, t target) error
}

// target is the subject of one fault.
type target struct {
	d      *deployment
	victim *node
	others []*node // in random order
	random *rand.Rand
}

// clockPrefix marks the faults that need a server from buildWithAdjustableClock.
const clockPrefix = "clock-"

var faults = []fault{
	{name: "kill", inject: kill},
	{name: "terminate", inject: terminate},
	{name: "rolling-restart", scope: allNodes, inject: terminate, during: continueRollingRestart},
	{name: "pause", inject: pause},
	{name: "partition-peers", inject: cutPeers},
	{name: "partition-inbound", inject: func(t target) (func() error, error) { return t.partition(t.others, nil) }},
	{name: "partition-outbound", inject: func(t target) (func() error, error) { return t.partition(nil, t.others) }},
	{name: "partition-link", scope: degraded, inject: cutLink},
	{name: "partition-full", inject: disconnect},
	{name: "full-disk", inject: fillDisk},
	{name: "wipe", inject: kill, damage: func(t target) error { return os.RemoveAll(t.victim.dataDir()) }},
	// After a crash, damage to unsynced data would be indistinguishable from a torn write.
	{name: "corrupt", inject: terminate, damage: corruptSegment},
	{name: "kill-all", scope: allNodes, inject: killAll},
	{name: "settings-differ", scope: degraded, inject: misconfigure, during: runMisconfigured},
	{name: "settings-change", inject: cutPeers, during: suspendRetention, after: resumeRetention},
	{name: clockPrefix + "forward", scope: degraded, inject: stepClock(1)},
	{name: clockPrefix + "back", scope: degraded, inject: stepClock(-1)},
	{name: "remount", inject: kill, damage: remount},
	{name: "remount-reboot", inject: kill, damage: withReboot(remount)},
	{name: "rollback", before: takeSnapshot, inject: kill, damage: rollBack},
	{name: "rollback-reboot", before: takeSnapshot, inject: kill, damage: withReboot(rollBack)},
	{name: "reboot-with-one-down", fsyncModes: []string{"on_commit"}, inject: kill, during: powerCycleSecond},
	{
		name: "bit-flips", scope: degraded,
		before: awaitConvergence, inject: flipBits, during: restartAndVerify, after: awaitConvergence,
	},
	{
		// The scrub skips unsynced data.
		name: "scrub", scope: allNodes, fsyncModes: []string{"periodic", "on_commit"}, slow: true,
		before: awaitConvergence, inject: flipLastingBits, after: awaitScrub,
	},
	{name: "large-packets", scope: degraded, inject: dropLargePackets},
	{name: "connection-reset", scope: degraded, inject: cutConnection("reject with tcp reset"), during: outlastConnection},
	{name: "connection-stall", scope: degraded, inject: cutConnection("drop"), during: outlastConnection},
	{name: "stalled-disk", inject: stallDisk(time.Hour)},
	{name: "slow-disk", scope: degraded, inject: stallDisk(475 * time.Millisecond)},
	{name: "backlog-kill", scope: allNodes, inject: slowDown, during: killLeaderOfBacklog, after: deleteBacklog},
	{name: "backlog-restart", scope: allNodes, inject: slowDown, during: restartWithBacklog, after: deleteBacklog},
	{name: "store-outage", scope: noNode, inject: disturbStore((*harness.S3Proxy).Cut)},
	{name: "store-stall", scope: noNode, inject: disturbStore((*harness.S3Proxy).Stall)},
}

func kill(t target) (func() error, error) { return nil, t.victim.kill() }

func terminate(t target) (func() error, error) { return nil, t.victim.terminate() }

// continueRollingRestart starts the victim, and then restarts the other nodes.
func continueRollingRestart(ctx context.Context, t target) error {
	if err := t.victim.start(); err != nil {
		return err
	}
	if err := await(ctx, "the restart of "+t.victim.name, t.d.checkHealthy); err != nil {
		return err
	}
	return t.d.restartInTurn(ctx, t.others)
}

func pause(t target) (func() error, error) {
	return func() error { return t.victim.signal(syscall.SIGCONT) }, t.victim.signal(syscall.SIGSTOP)
}

func signalAll(nodes []*node, sig syscall.Signal) (err error) {
	for _, n := range nodes {
		err = errors.Join(err, n.signal(sig))
	}
	return err
}

func killAll(t target) (heal func() error, err error) {
	all := append([]*node{t.victim}, t.others...)
	err = signalAll(all, syscall.SIGSTOP) // so that no node can react to the loss of another
	for _, n := range all {
		err = errors.Join(err, n.kill())
	}
	return nil, err
}

// partition drops the victim's packets from and to the given nodes. Clients can still reach it.
func (t target) partition(from, to []*node) (heal func() error, err error) {
	for _, n := range from {
		err = errors.Join(err, t.victim.dropFrom(n.ip))
	}
	for _, n := range to {
		err = errors.Join(err, n.dropFrom(t.victim.ip))
	}
	return t.reconnect, err
}

// reconnect ends all network faults.
func (t target) reconnect() error {
	err := t.victim.acceptAll()
	for _, n := range t.others {
		err = errors.Join(err, n.acceptAll())
	}
	return err
}

func cutPeers(t target) (func() error, error) { return t.partition(t.others, t.others) }

func cutLink(t target) (func() error, error) {
	logf("  cutting the link to %s", t.others[0].name)
	return t.partition(t.others[:1], t.others[:1])
}

// disconnect separates the victim from its peers and from the clients.
func disconnect(t target) (func() error, error) {
	heal, err := t.partition(t.others, t.others)
	return heal, errors.Join(err, t.victim.dropFrom(clientIP))
}

func fillDisk(t target) (func() error, error) { return t.victim.volume.fill() }

// dropLargePackets drops the large packets that the victim sends to its peers, or those that it receives from them.
func dropLargePackets(t target) (heal func() error, err error) {
	outbound := t.random.IntN(2) == 0
	logf("  outbound: %t", outbound)
	for _, n := range t.others {
		if outbound {
			err = errors.Join(err, n.dropLargeFrom(t.victim.ip))
		} else {
			err = errors.Join(err, t.victim.dropLargeFrom(n.ip))
		}
	}
	return t.reconnect, err
}

// cutConnection applies an nftables verdict to one connection between the victim and a peer. New connections work.
func cutConnection(verdict string) func(target) (func() error, error) {
	return func(t target) (func() error, error) {
		conns, err := t.victim.peerConnections()
		if err != nil {
			return nil, err
		}
		c := conns[t.random.IntN(len(conns))]
		logf("  cutting %v, one of %d", c, len(conns))
		heal := func() error {
			// Only replication closes other connections too, so this shows which kind was hit.
			open, err := t.victim.peerConnections()
			closed := slices.DeleteFunc(conns, func(c connection) bool { return slices.Contains(open, c) })
			logf("  %d connections have closed", len(closed))
			return errors.Join(err, t.reconnect())
		}
		return heal, t.victim.cut(c, verdict)
	}
}

// outlastConnection requires every replica to be in sync again while the connection is still cut.
func outlastConnection(ctx context.Context, t target) error {
	const detection = 7 * time.Second
	return errors.Join(harness.Sleep(ctx, detection), awaitConvergence(ctx, t))
}

func stallDisk(period time.Duration) func(target) (func() error, error) {
	return func(t target) (func() error, error) { return t.victim.volume.stall(period) }
}

// misconfigure restarts the victim with defaults that would delete almost every record.
func misconfigure(t target) (func() error, error) {
	t.victim.nextEnv = []string{
		"FELIX_DURABLE_RETENTION_SECONDS=1", "FELIX_DURABLE_RETENTION_BYTES=1", "FELIX_DURABLE_SEGMENT_BYTES=1048576",
	}
	return t.victim.terminate, errors.Join(t.victim.terminate(), t.victim.start())
}

// runMisconfigured lets the victim apply its settings as a follower and, in some rounds, after it has become a leader.
func runMisconfigured(ctx context.Context, t target) error {
	if err := t.d.awaitReady(ctx, t.victim); err != nil {
		return err
	}
	return harness.Sleep(ctx, time.Duration(1500+t.random.IntN(4000))*time.Millisecond)
}

// suspendRetention makes retention unlimited while the isolated victim still has the short one.
func suspendRetention(ctx context.Context, t target) error {
	// The victim may delete by the old setting until its lease has expired.
	err := errors.Join(harness.Sleep(ctx, nodeExpiry),
		t.d.alterTopics(ctx, []*node{t.victim}, map[string]string{"retention.ms": "-1"}, t.d.retention.topics...))
	t.d.retention.setSuspendedAt(time.Now())
	// One more segment expires by the old setting, and the victim checks retention once.
	return errors.Join(err, harness.Sleep(ctx, deletionDelay+2*time.Second))
}

func resumeRetention(ctx context.Context, t target) error {
	t.d.retention.setSuspendedAt(time.Time{})
	configs := map[string]string{"retention.ms": fmt.Sprint(shortRetention.Milliseconds())}
	return t.d.alterTopics(ctx, nil, configs, t.d.retention.topics...)
}

// stepClock moves the victim's wall clock, and later steps it back.
func stepClock(sign int) func(target) (func() error, error) {
	return func(t target) (func() error, error) {
		step := time.Duration(sign*(int(maxClockStep.Seconds())-t.random.IntN(40))) * time.Second
		logf("  by %v", step)
		return func() error { return t.victim.clock.set(0) }, t.victim.clock.set(step)
	}
}

// takeSnapshot copies the victim's volume, and gives all clients time to write records that the copy lacks.
func takeSnapshot(ctx context.Context, t target) error {
	return errors.Join(t.victim.volume.takeSnapshot(), harness.Sleep(ctx, time.Second/2))
}

func remount(t target) error  { return t.victim.volume.remount() }
func rollBack(t target) error { return t.victim.volume.rollBack() }

func withReboot(damage func(target) error) func(target) error {
	return func(t target) error { return errors.Join(damage(t), t.victim.reboot()) }
}

// rebootBesideWithdrawn runs only with Quorum workloads, because a Leader shard may lose its unsynced records.
var rebootBesideWithdrawn = fault{name: "withdrawn", inject: kill, during: func(ctx context.Context, t target) error {
	err := await(ctx, "the withdrawal of "+t.victim.name, func(ctx context.Context) error {
		return t.d.checkShards(ctx, t.others[1], func(s apitypes.Replication) bool {
			return slices.Contains(s.Unavailable, t.victim.name) && !slices.Contains(s.Withdrawn, t.victim.name)
		})
	})
	if err != nil {
		return err
	}
	return powerCycleSecond(ctx, t)
}}

// powerCycleSecond cuts the power of a second node while the victim is down.
func powerCycleSecond(ctx context.Context, t target) error {
	n := t.others[0]
	logf("  cutting the power of %s", n.name)
	if err := errors.Join(n.kill(), n.volume.remount(), n.reboot(), n.start()); err != nil {
		return err
	}
	return t.d.awaitReady(ctx, n)
}
