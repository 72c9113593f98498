package backup_test

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/objectstore/storetest"
)

// quietLog is a log that changes only between backups.
type quietLog struct {
	end, erasedEnd ids.Offset
	term           uint64 // another term has other records
	headErr        error
}

// quietCluster is a backup.Source whose logs are the partitions of one topic.
type quietCluster struct {
	backup.Source
	logs []quietLog
}

func (c *quietCluster) Metadata(context.Context) ([]byte, error) {
	catalog := backup.Catalog{Version: backup.FormatVersion}
	for i := range c.logs {
		id := records
		id.Partition = int32(i)
		catalog.Records = append(catalog.Records, id)
	}
	return backup.Seal(catalog)
}

func (c *quietCluster) Read(_ context.Context, id backup.LogID, from, limit ids.Offset) ([]byte, error) {
	l := c.logs[id.Partition]
	if from == ids.NoOffset {
		b, _ := backup.Seal(backup.Head{Committed: l.end, Bytes: 1 << 20, ErasedEnd: l.erasedEnd})
		return b, l.headErr
	}
	tail := backup.Tail{Term: l.term, Checksum: fmt.Sprint(l.term)}
	r := backup.Range{End: limit, PreviousTail: tail, Tail: tail, ErasedEnd: l.erasedEnd}
	if from == limit {
		return backup.Seal(r)
	}
	return backup.Seal(r, fmt.Append(nil, id, from, l))
}

// distantCluster counts the requests to a quietCluster.
type distantCluster struct {
	*quietCluster
	probeErr      error
	reads, probes atomic.Int32
}

func (c *distantCluster) Read(ctx context.Context, id backup.LogID, from, limit ids.Offset) ([]byte, error) {
	c.reads.Add(1)
	return c.quietCluster.Read(ctx, id, from, limit)
}

func (c *distantCluster) Probe(ctx context.Context, probes []backup.Probe) ([]byte, error) {
	if c.probes.Add(1); c.probeErr != nil {
		return nil, c.probeErr
	}
	return backup.RunProbes(ctx, c.quietCluster, probes)
}

func TestOnlyChangedLogsNeedRequestsOfTheirOwn(t *testing.T) {
	const logs, changed = 250, 170
	errDown := errors.New("the leader is down")
	for name, tt := range map[string]struct {
		log           quietLog // the changed log at the second backup
		probeErr      error
		reads, probes int32
		newChunks     int
		keptChunks    int
		err           error
	}{
		"unchanged":          {log: quietLog{end: 5, term: 1}, probes: 3, keptChunks: 1},
		"appended":           {log: quietLog{end: 6, term: 1}, reads: 2, probes: 3, keptChunks: 1, newChunks: 1},
		"rolled back":        {log: quietLog{end: 4, term: 2}, reads: 2, probes: 3, newChunks: 1},
		"rewritten":          {log: quietLog{end: 5, term: 2}, reads: 4, probes: 3, newChunks: 1},
		"erased":             {log: quietLog{end: 5, term: 1, erasedEnd: 2}, reads: 2, probes: 3, newChunks: 1},
		"unavailable":        {log: quietLog{end: 5, term: 1, headErr: errDown}, err: errDown},
		"unreachable server": {log: quietLog{end: 5, term: 1}, probeErr: errDown, err: errDown},
	} {
		t.Run(name, func(t *testing.T) {
			cluster, repo := &quietCluster{logs: make([]quietLog, logs)}, backup.Repository{Store: storetest.NewMemory()}
			for i := 1; i < logs; i++ { // the first log is empty
				cluster.logs[i] = quietLog{end: 5, term: 1}
			}
			first, err := repo.Create(t.Context(), &distantCluster{quietCluster: cluster}, time.Unix(1e9, 0), false)
			if err != nil {
				t.Fatal(err)
			}
			cluster.logs[changed] = tt.log
			source := &distantCluster{quietCluster: cluster, probeErr: tt.probeErr}
			second, err := repo.Create(t.Context(), source, time.Unix(2e9, 0), false)
			if !errors.Is(err, tt.err) {
				t.Fatalf("got error %v, want %v", err, tt.err)
			}
			if err != nil {
				return
			}
			if reads, probes := source.reads.Load(), source.probes.Load(); reads != tt.reads || probes != tt.probes {
				t.Errorf("got %d reads and %d probes, want %d and %d", reads, probes, tt.reads, tt.probes)
			}
			if len(second.Logs) != logs-1 {
				t.Fatalf("the backup has %d logs", len(second.Logs))
			}
			before, after := first.Logs[changed-1], second.Logs[changed-1]
			kept := after.Chunks[0] == before.Chunks[0]
			if after.End != tt.log.end || len(after.Chunks) != tt.keptChunks+tt.newChunks || kept != (tt.keptChunks > 0) {
				t.Errorf("the copy changed from %+v to %+v", before, after)
			}
		})
	}
}

func FuzzProbe(f *testing.F) {
	f.Add(backup.Probe{ID: queue, End: 7}.String())
	f.Add("a/b:c")
	f.Fuzz(func(t *testing.T, text string) {
		p, err := backup.ParseProbe(text)
		if err != nil {
			return
		}
		if again, err := backup.ParseProbe(p.String()); err != nil || again != p || p.End < 0 {
			t.Errorf("%q became %v, and then %v: %v", text, p, again, err)
		}
	})
}
