package cluster

import (
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestPauseTrackerCountsUnfinishedPausesButNotTheFirstWait(t *testing.T) {
	at := func(seconds int64) time.Time { return time.Unix(seconds, 0) }
	producer, consumer, silent := flow{producerRole, "p", 0}, flow{consumerRole, "c", 0}, flow{workerRole, "w", 0}
	var p pauseTracker
	p.expect(producer, at(0))
	p.expect(silent, at(0))
	p.advance(producer, at(20))
	p.advance(consumer, at(25))
	p.advance(producer, at(23))
	for second := range int64(8) {
		p.advance(producer, at(24+second))
	}
	got := p.take(at(31))
	if got[producerRole].length != 3*time.Second || got[consumerRole].length != 6*time.Second || got[workerRole].length != 0 {
		t.Errorf("got %v", got)
	}
	if stalled := p.stalled(at(31), stallLimit); len(stalled) != 1 || stalled[0] != silent {
		t.Errorf("got the stalled flows %v, want %v", stalled, silent)
	}
}

func TestLogsAndPausesOutlastTheRestOfARun(t *testing.T) {
	dir := t.TempDir()
	var l pauseLog
	if summary := l.summary(); summary != nil {
		t.Errorf("got the summary %q without a pause", summary)
	}
	l.pressure.samples = []pressureSample{{at: time.Unix(0, 0)}, {at: time.Unix(10, 0), part: 9, whole: 10}}
	l.record("long", time.Unix(9, 0), 6*time.Second)
	l.record("short", time.Unix(10, 0), time.Second)
	expect(t, l.summary(), "longest pause 6.00 s (long), CPU pressure 90 %")
	err := errors.Join(os.WriteFile(filepath.Join(dir, "node-1.log"), nil, 0o600),
		os.MkdirAll(filepath.Join(dir, "s3", "data"), 0o700), l.save(dir), removeAllButLogs(dir))
	if err != nil {
		t.Fatal(err)
	}
	entries, _ := os.ReadDir(dir)
	expect(t, entries, "[- node-1.log - pauses.log]")
	text, _ := os.ReadFile(filepath.Join(dir, "pauses.log"))
	expect(t, string(text), "00:00:03.000 6.00 s (long), CPU pressure 90 %\n00:00:09.000 1.00 s (short)")
}
