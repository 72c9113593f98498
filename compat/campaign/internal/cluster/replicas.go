package cluster

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/felixlog/felix/log/recordbatch"
)

// Positions in a segment file; see log/FORMAT.md.
const (
	segmentCompactedFlag = 11
	segmentBase          = 12
	segmentCompactedEnd  = 28
	segmentHeaderBytes   = 48
)

// storedRecord summarizes a record in a segment.
type storedRecord struct {
	offset             int64
	epoch              int32
	checksum           uint32 // of the value and headers
	key                string
	control, tombstone bool
}

// storedLog is one node's copy of a log.
type storedLog struct {
	dir          string
	batches      [][]byte
	records      []storedRecord // set by decode, as is latest
	start, end   int64
	expiring     bool                    // retention may have removed the records below start
	compactedEnd int64                   // compaction may have removed records below this offset
	latest       map[string]storedRecord // by key
}

func readLog(dir string) (*storedLog, error) {
	l := &storedLog{dir: dir, latest: map[string]storedRecord{}}
	paths, err := filepath.Glob(filepath.Join(dir, "*.log"))
	for _, path := range paths {
		if err := l.readSegment(path); err != nil {
			return nil, fmt.Errorf("%s after offset %d: %w", path, l.end, err)
		}
	}
	return l, err
}

func (l *storedLog) readSegment(path string) error {
	b, err := os.ReadFile(path)
	if err != nil || len(b) < segmentHeaderBytes {
		return err
	}
	if len(l.batches) == 0 {
		l.start = int64(binary.BigEndian.Uint64(b[segmentBase:]))
		l.end = max(l.end, l.start)
	}
	if b[segmentCompactedFlag]&1 != 0 {
		l.compactedEnd = int64(binary.BigEndian.Uint64(b[segmentCompactedEnd:]))
	}
	for b = b[segmentHeaderBytes:]; len(b) > 0; {
		h, batch, rest, err := recordbatch.Next(b)
		if err != nil {
			return err
		}
		if h.BaseOffset < l.end {
			return errors.New("overlapping batches")
		}
		if err := recordbatch.CheckCRC(batch); err != nil {
			return err
		}
		if h.RecordCount == 0 {
			l.compactedEnd = max(l.compactedEnd, h.NextOffset()) // a gap copied from a compacted leader
		}
		b, l.end, l.batches = rest, h.NextOffset(), append(l.batches, batch)
	}
	l.end = max(l.end, l.compactedEnd)
	return nil
}

// compare returns an error unless two copies agree. It skips the costly decoding if the batches are identical.
func (l *storedLog) compare(other *storedLog) error {
	n := min(len(l.batches), len(other.batches))
	if l.compactedEnd+other.compactedEnd == 0 && slices.EqualFunc(l.batches[:n], other.batches[:n], bytes.Equal) {
		return nil
	}
	return errors.Join(l.decode(), other.decode(), l.contains(other), other.contains(l))
}

func (l *storedLog) decode() (err error) {
	if l.records == nil {
		for _, batch := range l.batches {
			err = errors.Join(err, l.decodeBatch(batch))
		}
	}
	return err
}

func (l *storedLog) decodeBatch(batch []byte) error {
	h, _, _, err := recordbatch.Next(batch)
	if err != nil || h.RecordCount == 0 {
		return err
	}
	reader, err := recordbatch.NewRecordReader(batch, recordbatch.DefaultMaxDecodedBytes)
	if err != nil {
		return err
	}
	defer reader.Close()
	for r := &reader.Record; reader.Next(); {
		stored := storedRecord{
			offset: r.Offset, epoch: h.LeaderEpoch, key: string(r.Key), control: h.IsControl(), tombstone: r.Value == nil,
			checksum: crc32.Update(crc32.ChecksumIEEE(r.Value), crc32.IEEETable, r.RawHeaders()),
		}
		l.records = append(l.records, stored)
		if stored.key != "" && !stored.control {
			l.latest[stored.key] = stored
		}
	}
	return reader.Err()
}

// contains returns an error if a record of other below l's end differs in l, or is missing although it is not obsolete.
func (l *storedLog) contains(other *storedLog) error {
	rest := l.records
	for _, r := range other.records {
		for len(rest) > 0 && rest[0].offset < r.offset {
			rest = rest[1:]
		}
		if len(rest) > 0 && rest[0].offset == r.offset {
			if rest[0] != r {
				return fmt.Errorf("replicas differ: %s has %#v, %s has %#v", l.dir, rest[0], other.dir, r)
			}
			continue
		}
		latest, hasKey := l.latest[r.key]
		obsolete := latest.offset > r.offset || !hasKey && other.latest[r.key].tombstone ||
			r.control && r.offset < l.compactedEnd
		expired := l.expiring && r.offset < l.start
		if r.offset < l.end && !obsolete && !expired {
			return fmt.Errorf("%s lacks %#v of %s", l.dir, r, other.dir)
		}
	}
	return nil
}

// replicaChecker compares the segment files of running nodes.
type replicaChecker struct {
	dataDirs []string
	topic    string // if set, the ID of the only topic to compare
	// copies lists the directories in which each log has ever been seen, so that a copy that is not rebuilt is noticed.
	copies map[string][]string
	// required holds the number of copies that each log had when they first agreed.
	required map[string]int
	// factors, if set, lists the valid numbers of copies. Logs may then move, and a copy that is left behind is an error.
	factors []int
	// expiring lists the IDs of the topics in which retention deletes records.
	expiring []string
}

// hasRetention reports whether retention deletes records of the log in dir.
func (c *replicaChecker) hasRetention(dir string) bool {
	return slices.Contains(c.expiring, filepath.Base(filepath.Dir(dir)))
}

func (c *replicaChecker) discover() {
	if c.copies == nil || c.factors != nil {
		c.copies, c.required = map[string][]string{}, map[string]int{}
	}
	for _, dataDir := range c.dataDirs {
		dirs, _ := filepath.Glob(filepath.Join(dataDir, "shards", cmp.Or(c.topic, "*"), "*")) // the pattern is valid
		for _, dir := range dirs {
			name := strings.TrimPrefix(dir, dataDir)
			// A node that returns with an older disk sets a log aside if the leader has deleted its offsets, and so cannot
			// compare them. Without retention, only lost records would explain such a log, so it counts as a stray copy.
			setAside := strings.Contains(name, ".lost-") && c.hasRetention(dir)
			if !setAside && !strings.Contains(name, ".removed") && !slices.Contains(c.copies[name], dir) {
				c.copies[name] = append(c.copies[name], dir)
			}
		}
	}
	// A replica leaves a full disk, so a copy may disappear if one on another node has replaced it.
	for name, required := range c.required {
		present := slices.DeleteFunc(slices.Clone(c.copies[name]), func(dir string) bool {
			_, err := os.Stat(dir)
			return err != nil
		})
		if len(present) >= required {
			c.copies[name] = present
		}
	}
}

// awaitConvergence waits until the copies of each log agree. It retries because the files change while they are read.
func (c *replicaChecker) awaitConvergence(ctx context.Context) error {
	c.discover()
	for name := range c.copies {
		goal := int64(-1)
		err := await(ctx, "replicas to converge", func(context.Context) error {
			err := c.compareCopies(c.copies[name], &goal)
			if err != nil {
				c.discover()
			}
			return err
		})
		if err != nil {
			return err
		}
		if goal > 0 && c.required[name] == 0 { // the replicas of an empty log may have no directories yet
			c.required[name] = len(c.copies[name])
		}
	}
	return nil
}

// compareCopies returns an error unless the logs in dirs agree and have all reached the offset goal. A negative goal is
// first set to the end of the longest log.
func (c *replicaChecker) compareCopies(dirs []string, goal *int64) error {
	var logs []*storedLog
	var longest int64
	for _, dir := range dirs {
		l, err := readLog(dir)
		if err != nil {
			return err
		}
		l.expiring = c.hasRetention(dir)
		logs, longest = append(logs, l), max(longest, l.end)
	}
	switch {
	case longest == 0: // an empty replica needs no files
	case c.factors != nil && !slices.Contains(c.factors, len(logs)):
		return fmt.Errorf("a log has %d copies: %q", len(logs), dirs)
	case c.factors == nil && len(logs) == 1:
		return fmt.Errorf("%s is the only copy", dirs[0])
	}
	if *goal < 0 || longest < *goal { // an uncommitted tail may have been truncated
		*goal = longest
	}
	for _, l := range logs {
		if l.end < *goal {
			return fmt.Errorf("%s ends at offset %d, another replica at %d", l.dir, l.end, longest)
		}
		if err := l.compare(logs[0]); err != nil {
			return err
		}
	}
	return nil
}

func (l *storedLog) hasFiller() bool {
	return slices.ContainsFunc(l.batches, func(b []byte) bool { return bytes.Contains(b, []byte(fillerPrefix)) })
}

// findCompacted returns an error unless a log of the cache workload has been compacted.
func (c *replicaChecker) findCompacted() error {
	c.discover()
	for _, dirs := range c.copies {
		if l, err := readLog(dirs[0]); err == nil && l.compactedEnd > 0 && l.hasFiller() {
			return nil
		}
	}
	return errors.New("no log has been compacted")
}
