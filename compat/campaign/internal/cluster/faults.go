package cluster

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"syscall"
)

// scope is the part of the cluster that a fault takes out of service.
type scope int

const (
	oneNode scope = iota // the victim's shards must fail over
	oneLink              // the victim may keep its shards
	allNodes
)

// fault is a failure that the cluster must survive.
type fault struct {
	name  string
	scope scope
	// inject starts the fault. The function that it returns, if any, ends it. Stopped nodes are always restarted.
	inject func(t target) (heal func() error, err error)
	// damage, if set, destroys data after inject has stopped the victim.
	damage func(t target) error
}

// target is the subject of one fault.
type target struct {
	victim *node
	others []*node // in random order
	random *rand.Rand
}

var faults = []fault{
	{name: "kill", inject: kill},
	{name: "terminate", inject: terminate},
	{name: "pause", inject: pause},
	{name: "partition-peers", inject: cutPeers},
	{name: "partition-inbound", inject: func(t target) (func() error, error) { return t.partition(t.others, nil) }},
	{name: "partition-outbound", inject: func(t target) (func() error, error) { return t.partition(nil, t.others) }},
	{name: "partition-link", scope: oneLink, inject: cutLink},
	{name: "partition-full", inject: disconnect},
	{name: "full-disk", inject: fillDisk},
	{name: "wipe", inject: kill, damage: func(t target) error { return os.RemoveAll(t.victim.dataDir()) }},
	// After a crash, damage to unsynced data would be indistinguishable from a torn write.
	{name: "corrupt", inject: terminate, damage: corruptSegment},
	{name: "kill-all", scope: allNodes, inject: killAll},
}

func kill(t target) (func() error, error) { return nil, t.victim.kill() }

func terminate(t target) (func() error, error) { return nil, t.victim.terminate() }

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
	return func() error {
		err := t.victim.acceptAll()
		for _, n := range to {
			err = errors.Join(err, n.acceptAll())
		}
		return err
	}, err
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

// fillDisk shrinks the victim's volume, which is faster than filling it, and then uses up the remaining space.
func fillDisk(t target) (func() error, error) {
	const slackBytes = 16 << 20
	n := t.victim
	var fs syscall.Statfs_t
	if err := syscall.Statfs(n.volume(), &fs); err != nil {
		return nil, err
	}
	if err := n.mount(syscall.MS_REMOUNT, int64(fs.Blocks-fs.Bfree)*fs.Bsize+slackBytes); err != nil {
		return nil, err
	}
	f, err := os.Create(filepath.Join(n.volume(), "filler"))
	for chunk := make([]byte, 1<<20); err == nil; {
		_, err = f.Write(chunk)
	}
	if !errors.Is(err, syscall.ENOSPC) {
		return nil, errors.Join(err, f.Close())
	}
	return func() error { return errors.Join(os.Remove(f.Name()), n.mount(syscall.MS_REMOUNT, volumeBytes)) }, f.Close()
}

// corruptSegment inverts a random byte in the batches of a random segment.
func corruptSegment(t target) error {
	paths, err := filepath.Glob(filepath.Join(t.victim.dataDir(), "shards", "*", "*", "*.log"))
	paths = slices.DeleteFunc(paths, func(path string) bool {
		info, err := os.Stat(path)
		return err != nil || info.Size() <= segmentHeaderBytes
	})
	if len(paths) == 0 {
		return errors.Join(err, fmt.Errorf("%s has no records to corrupt", t.victim.name))
	}
	path := paths[t.random.IntN(len(paths))]
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	position := segmentHeaderBytes + t.random.IntN(len(b)-segmentHeaderBytes)
	logf("  inverting byte %d of %d in %s", position, len(b), path)
	b[position] ^= 0xff
	t.victim.verifyOnStart = true // otherwise the damage stays unnoticed until a client reads it
	return os.WriteFile(path, b, 0o600)
}
