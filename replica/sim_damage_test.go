package replica

import (
	"errors"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/log/recordbatch"
)

// storedBatch is the location of a batch on a node's disk.
type storedBatch struct {
	file       string
	pos, size  int64
	base, next ids.Offset
}

const simSegmentHeaderBytes = 48

// storedBatches lists the batches of an undamaged log.
func (p *simProcess) storedBatches(id ids.ShardID) (batches []storedBatch) {
	entries, _ := p.disk.ReadDir(simDir(id))
	for _, e := range entries {
		if !strings.HasSuffix(e.Name, ".log") {
			continue
		}
		name := simDir(id) + "/" + e.Name
		f, err := p.disk.OpenFile(name, os.O_RDONLY, 0)
		p.sim.must(err)
		data := make([]byte, 4<<10)
		n, _ := f.ReadAt(data, 0)
		p.sim.must(f.Close())
		for pos := simSegmentHeaderBytes; pos < n; {
			h, batch, _, err := recordbatch.Next(data[pos:n])
			if err != nil {
				break
			}
			batches = append(batches,
				storedBatch{name, int64(pos), int64(len(batch)), ids.Offset(h.BaseOffset), ids.Offset(h.NextOffset())})
			pos += len(batch)
		}
	}
	return batches
}

// flip inverts bits of the byte at pos.
func (p *simProcess) flip(file string, pos int64, bits byte) {
	p.sim.trace("flip bits %#x at %d of %s on broker %d", bits, pos, file, p.broker)
	p.sim.damaged = true
	f, err := p.disk.OpenFile(file, os.O_RDWR, 0)
	p.sim.must(err)
	var b [1]byte
	_, err = f.ReadAt(b[:], pos)
	b[0] ^= bits
	_, writeErr := f.WriteAt(b[:], pos)
	p.sim.must(errors.Join(err, writeErr, f.Close()))
}

// flipBits damages a different committed batch on several replicas. Until that is repaired, the simulation avoids the
// faults that destroy or remove whole replicas, so that each record keeps a good copy.
func (m *logModel) flipBits() {
	s, a := m.sim, m.partition()
	if s.damaged || len(a.Replicas) < 2 || len(a.Target())+len(a.Recovering()) > 0 {
		return
	}
	start, end := ids.Offset(0), m.end()
	for _, b := range a.Replicas {
		p := s.node(b).process
		l := p.logs[m.id]
		// Damage beyond the durable mark cannot be told from a torn write.
		if p.dead || l == nil || p.replica(m.id) == nil || p.replica(m.id).shard.health() != Healthy ||
			errors.Join(l.Sync(), p.shared.Journal.WriteMarks()) != nil || p.dead {
			return
		}
		start, end = max(start, l.Bounds().Start), min(end, l.Bounds().End, p.replica(m.id).highWatermark)
	}
	var hit []storedBatch
	for _, b := range a.Replicas {
		p := s.node(b).process
		batches := slices.DeleteFunc(p.storedBatches(m.id), func(x storedBatch) bool {
			overlaps := func(y storedBatch) bool { return x.base < y.next && y.base < x.next }
			return x.base < start || x.next > end || slices.ContainsFunc(hit, overlaps)
		})
		if len(batches) == 0 || s.chance(20) {
			continue
		}
		x := pick(s, batches)
		hit = append(hit, x)
		s.counts["bit flip"]++
		p.flip(x.file, x.pos+s.rnd.Int64N(pick(s, []int64{x.size, 21})), 1<<s.rnd.IntN(8))
		if s.chance(25) {
			s.crash(p)
		}
	}
	s.after(s.upTo(3*time.Second), nil, s.scrubUntilClean)
}

// scrub verifies all logs of all nodes, and reports whether they are open and undamaged.
func (s *simulation) scrub() bool {
	clean := true
	for _, n := range s.nodes {
		for _, m := range s.models {
			p := n.process
			starting := p.replica(m.id) == nil && m.partition().HasCopy(n.broker)
			if l := p.logs[m.id]; p.dead || starting {
				clean = false
			} else if l != nil && errors.As(l.Sync(), new(*log.CorruptionError)) {
				clean = false // a truncation has found damage, which stops the log
				s.after(0, p, func() { p.manager.MarkDamaged(m.id) })
			} else if l != nil {
				clean = l.Scrub(func(int) error { return nil }) == nil && !l.Damaged() && clean
				if l.Damaged() {
					p.foundDamage(m.id)
				}
			}
			if r := p.replica(m.id); r != nil && len(r.shard.links) > 0 {
				clean = clean && r.shard.disk.files == loaded && !r.shard.disk.setAside && !r.shard.disk.damaged
			}
		}
	}
	return clean
}

func (s *simulation) scrubUntilClean() {
	if s.damaged = !s.scrub(); s.damaged {
		s.after(time.Second, nil, s.scrubUntilClean)
	}
}

// foundDamage emulates the broker's reaction to a damaged log.
func (p *simProcess) foundDamage(id ids.ShardID) {
	interruptedDiscard := log.HasSetAside(p.LogOptions(id))
	// A crash in Log.PreserveAndReset can leave only the renamed directory.
	siblings, _ := p.disk.ReadDir(path.Dir(simDir(id)))
	_, err := p.disk.Stat(simDir(id))
	interruptedReset := err != nil && slices.ContainsFunc(siblings, func(d vfs.DirEntry) bool {
		return strings.HasPrefix(d.Name, path.Base(simDir(id))+".lost-")
	})
	p.sim.require(p.sim.damaged || p.dead || interruptedDiscard || interruptedReset,
		"a log is corrupt, although no fault has damaged it")
	p.sim.after(p.sim.latency()/4, p, func() { p.manager.RepairDamage(id) })
}
