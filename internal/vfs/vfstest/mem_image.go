package vfstest

import (
	"maps"
	"math/rand/v2"
	"slices"
)

// sectorBytes is the size of an atomic disk write.
const sectorBytes = 512

// CrashImage returns an independent copy of m as a power loss might leave it. The copy has all synced data plus a
// random subset of the unsynced sectors and directory changes, and everything in it counts as synced. The result is
// deterministic for a given state and rnd.
//
// An unsynced file may have zeros or stale bytes between and after its surviving writes, as on file systems that
// journal metadata but not data.
func (m *Mem) CrashImage(rnd *rand.Rand) *Mem {
	m.mu.Lock()
	defer m.mu.Unlock()

	// Apply the surviving changes to a copy of the durable directory entries.
	c := cloner{nodes: map[*memNode]*memNode{}}
	kept := chooseSurvivors(rnd, len(m.entryOps))
	entries := map[*memNode]map[string]*memNode{}
	entriesOf := func(dir *memNode) map[string]*memNode {
		e := entries[dir]
		if e == nil {
			e = maps.Clone(dir.syncedEntries)
			entries[dir] = e
		}
		return e
	}
	for i, op := range m.entryOps {
		if !kept[i] {
			continue
		}
		if op.removeFrom != nil {
			delete(entriesOf(op.removeFrom), op.removeName)
		}
		if op.addTo != nil {
			entriesOf(op.addTo)[op.addName] = op.node
		}
	}
	return &Mem{root: c.cloneAfterCrash(m.root, entriesOf, rnd)}
}

// ProcessKillImage returns an independent copy of m as kill -9 would leave it: every write is visible, and unsynced
// writes are still unsynced.
func (m *Mem) ProcessKillImage() *Mem {
	m.mu.Lock()
	defer m.mu.Unlock()
	c := cloner{nodes: map[*memNode]*memNode{}}
	image := &Mem{root: c.clone(m.root)}
	for _, op := range m.entryOps {
		image.entryOps = append(image.entryOps, entryOp{
			removeFrom: c.clone(op.removeFrom), removeName: op.removeName,
			addTo: c.clone(op.addTo), addName: op.addName, node: c.clone(op.node),
		})
	}
	return image
}

// cloner deep-copies Mem nodes. It copies each node once, even if both a visible and a durable entry refer to it.
type cloner struct {
	nodes map[*memNode]*memNode
}

// clone copies n, including its unsynced changes.
func (c *cloner) clone(n *memNode) *memNode {
	if n == nil {
		return nil
	}
	if copied := c.nodes[n]; copied != nil {
		return copied
	}
	if !n.dir {
		copied := &memNode{data: slices.Clone(n.data), synced: slices.Clone(n.synced), pending: slices.Clone(n.pending)}
		c.nodes[n] = copied
		return copied
	}
	copied := newMemDir()
	c.nodes[n] = copied
	for name, child := range n.entries {
		copied.entries[name] = c.clone(child)
	}
	for name, child := range n.syncedEntries {
		copied.syncedEntries[name] = c.clone(child)
	}
	return copied
}

// cloneAfterCrash copies n as a power loss might leave it. entriesOf returns a directory's surviving entries.
func (c *cloner) cloneAfterCrash(n *memNode, entriesOf func(*memNode) map[string]*memNode, rnd *rand.Rand) *memNode {
	if copied := c.nodes[n]; copied != nil {
		return copied
	}
	if !n.dir {
		data := n.contentAfterCrash(rnd)
		copied := &memNode{data: data, synced: slices.Clone(data)}
		c.nodes[n] = copied
		return copied
	}
	copied := newMemDir()
	c.nodes[n] = copied
	survivors := entriesOf(n)
	for _, name := range sortedNames(survivors) { // sorted for determinism
		child := c.cloneAfterCrash(survivors[name], entriesOf, rnd)
		copied.entries[name] = child
		copied.syncedEntries[name] = child
	}
	return copied
}

// contentAfterCrash returns the file's contents after a simulated power loss. A prefix of the pending size changes
// survives, as on a journaling file system. Written sectors survive independently of write order.
func (n *memNode) contentAfterCrash(rnd *rand.Rand) []byte {
	image := slices.Clone(n.synced)
	if len(n.pending) == 0 {
		return image
	}
	journaled := rnd.IntN(len(n.pending) + 1)
	keep := sectorChooser(rnd)
	for i, op := range n.pending {
		if op.bytes == nil {
			if i < journaled {
				image = resized(image, op.off)
			}
			continue
		}
		end := op.off + int64(len(op.bytes))
		if i < journaled && end > int64(len(image)) {
			image = resized(image, end)
		}
		for from := op.off; from < end; {
			to := min((from/sectorBytes+1)*sectorBytes, end)
			if keep() && from < int64(len(image)) {
				copy(image[from:], op.bytes[from-op.off:to-op.off])
			}
			from = to
		}
	}
	return image
}

// sectorChooser returns a function that reports whether each successive sector survives a crash. It picks one of four
// patterns with equal probability: none, all, a prefix or a random subset.
func sectorChooser(rnd *rand.Rand) func() bool {
	switch rnd.IntN(4) {
	case 0:
		return func() bool { return false }
	case 1:
		return func() bool { return true }
	case 2:
		left := rnd.IntN(1 << rnd.IntN(12)) // log-uniform, up to 2048 sectors
		return func() bool { left--; return left >= 0 }
	default:
		return func() bool { return rnd.IntN(2) == 0 }
	}
}

// chooseSurvivors picks which of n changes survive a crash: none, all, a prefix or a random subset.
func chooseSurvivors(rnd *rand.Rand, n int) []bool {
	kept := make([]bool, n)
	way, prefix := rnd.IntN(4), rnd.IntN(n+1)
	for i := range kept {
		switch way {
		case 0:
			kept[i] = false
		case 1:
			kept[i] = true
		case 2:
			kept[i] = i < prefix
		default:
			kept[i] = rnd.IntN(2) == 0
		}
	}
	return kept
}
