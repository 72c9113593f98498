package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/felixlog/felix/log/recordbatch"
)

// verifyOnOpen makes a node find damage at startup. The scrub would take longer than a round.
var verifyOnOpen = []string{"FELIX_DURABLE_VERIFY_ALL_ON_OPEN=true"}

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
	t.victim.nextEnv = verifyOnOpen
	return os.WriteFile(path, b, 0o600)
}

func awaitConvergence(ctx context.Context, t target) error { return t.d.replicas.awaitConvergence(ctx) }

// awaitScrub waits for the repair of damage that only the scrub can find. Its passes are a minute or more apart.
func awaitScrub(ctx context.Context, t target) (err error) {
	for range 5 * time.Minute / recoveryTimeout {
		if err = awaitConvergence(ctx, t); err == nil {
			break
		}
	}
	return err
}

// restartAndVerify restarts one node after the other. Each repairs its damage from nodes that may not know of theirs.
func restartAndVerify(ctx context.Context, t target) error {
	for _, n := range append([]*node{t.victim}, t.others...) {
		n.nextEnv = verifyOnOpen
		if err := errors.Join(n.terminate(), n.start()); err != nil {
			return err
		}
		if err := t.d.awaitReady(ctx, n); err != nil {
			return err
		}
	}
	return nil
}

// flipBits flips one bit in each of two or more copies of a random log, while the nodes run. The copies are damaged in
// different batches that all of them have, so each record keeps a good copy.
func flipBits(t target) (heal func() error, err error) {
	return nil, flipBitsIn(t, func(string) bool { return true })
}

// flipLastingBits is like flipBits, but avoids logs that have rolled, in which the cleanup could remove the damage.
func flipLastingBits(t target) (heal func() error, err error) {
	return nil, flipBitsIn(t, func(dir string) bool {
		paths, _ := filepath.Glob(filepath.Join(dir, "*.log")) // the pattern is valid
		return len(paths) == 1 && !t.d.replicas.hasRetention(dir)
	})
}

func flipBitsIn(t target, eligible func(dir string) bool) error {
	copies := t.d.replicas.copies
	for _, name := range shuffled(t.random, slices.Sorted(maps.Keys(copies))) {
		dirs := shuffled(t.random, copies[name])
		if len(dirs) < 2 || !eligible(dirs[0]) {
			continue
		}
		offsets := commonBatches(dirs)
		if len(offsets) < len(dirs) {
			continue
		}
		offsets = shuffled(t.random, offsets)
		flipped := 0
		for i, dir := range dirs[:2+t.random.IntN(len(dirs)-1)] {
			ok, err := flipBit(dir, offsets[i], t.random)
			if err != nil {
				return err
			}
			if ok {
				flipped++
			}
		}
		if flipped >= 2 {
			return nil
		}
	}
	return errors.New("no log has enough batches")
}

// commonBatches returns the base offsets of the batches with records that all copies of a log have.
func commonBatches(dirs []string) []int64 {
	counts := map[int64]int{}
	for _, dir := range dirs {
		l, err := readLog(dir)
		if err != nil { // a segment was being written or deleted
			return nil
		}
		for _, batch := range l.batches {
			if h, _, _, err := recordbatch.Next(batch); err == nil && h.RecordCount > 0 {
				counts[h.BaseOffset]++
			}
		}
	}
	maps.DeleteFunc(counts, func(_ int64, n int) bool { return n < len(dirs) })
	return slices.Sorted(maps.Keys(counts))
}

// flipBit flips a random bit of the batch at offset. It returns false if the cleanup has just deleted the batch.
func flipBit(dir string, offset int64, random *rand.Rand) (ok bool, err error) {
	paths, _ := filepath.Glob(filepath.Join(dir, "*.log")) // the pattern is valid
	// The names of segments are their base offsets, padded with zeros.
	next, _ := slices.BinarySearch(paths, filepath.Join(dir, fmt.Sprintf("%020d.log", offset+1)))
	if next == 0 {
		return false, nil
	}
	f, err := os.OpenFile(paths[next-1], os.O_RDWR, 0)
	if errors.Is(err, os.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, f.Close()) }()
	b, err := io.ReadAll(f)
	for position := segmentHeaderBytes; err == nil && position < len(b); {
		h, batch, _, partial := recordbatch.Next(b[position:])
		if partial != nil {
			break
		}
		if h.BaseOffset == offset {
			i := random.IntN(len(batch))
			logf("  flipping a bit in byte %d of the batch at offset %d in %s", i, offset, f.Name())
			_, err = f.WriteAt([]byte{batch[i] ^ 1<<random.IntN(8)}, int64(position+i))
			return true, err
		}
		position += len(batch)
	}
	return false, err
}
