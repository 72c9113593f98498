package server

import (
	"context"
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/felixlog/felix/internal/vfs"
	"github.com/felixlog/felix/log/journal"
	"github.com/felixlog/felix/server/command"
	"github.com/felixlog/felix/server/internal/recovery"
)

// oldestSegment is removed to imitate a crash after retention deleted it but before the journal recorded that.
const oldestSegment = "shards/{rolled}/0/*00.log"

// wantNoDamage checks that neither "felix log verify" nor two consecutive starts report damage.
func wantNoDamage(t *testing.T, dir string) {
	t.Helper()
	for range 2 {
		if status, out, _ := runCommand(t, "log", "verify", dir); status != command.ExitOK && status != command.ExitRepair {
			t.Errorf("verify: got status %d\n%s", status, out)
		}
		n := startFixtureNode(t, dir)
		if faults := n.broker.Faults().List(); len(faults) > 0 {
			t.Errorf("got faults %v", faults)
		}
		n.stop(t)
	}
}

// testAbortedRecovery checks that a start that fails before it has opened the logs does not count as a clean stop.
func (f *damageFixture) testAbortedRecovery(t *testing.T) {
	dir := copyDir(t, f.dir)
	f.damage(t, dir, oldestSegment, "removed")
	j, err := journal.Open(vfs.OS{}, filepath.Join(dir, "journal"), journal.Options{})
	noError(t, err)
	j.ConsumeCleanShutdown()
	noError(t, j.Close())

	// The CA certificate is loaded after the broker is created and before it opens the logs.
	obstacle := f.find(t, dir, "dev/ca.pem")
	noError(t, os.Remove(obstacle), os.Mkdir(obstacle, 0o700))
	if n, err := openNode(t.Context(), loadTestConfig(t, dir).Config, nodeOptions{Logger: zap.NewNop()}); err == nil {
		t.Fatalf("the node started; close: %v", n.Close(context.WithoutCancel(t.Context())))
	}
	noError(t, os.Remove(obstacle))
	wantNoDamage(t, dir)
}

// testOlderJournal checks that a version 1 journal fails the check that precedes both startup and repair.
func (f *damageFixture) testOlderJournal(t *testing.T) {
	dir := copyDir(t, f.dir)
	name := f.find(t, dir, "journal/*.journal")
	b, err := os.ReadFile(name)
	noError(t, err)
	const versionAt, checksumAt = 8, 36 // see log/FORMAT.md
	binary.BigEndian.PutUint16(b[versionAt:], 1)
	binary.BigEndian.PutUint32(b[checksumAt:], crc32.Checksum(b[:checksumAt], crc32.MakeTable(crc32.Castagnoli)))
	noError(t, os.WriteFile(name, b, 0o600))
	_, err = recovery.Check(dir)
	wantErrorIs(t, err, journal.ErrOldFormat)
}

// testRepairSavesSpace checks that a repair releases the disk reserve and does not copy the damaged segment.
func (f *damageFixture) testRepairSavesSpace(t *testing.T) {
	const segment = "shards/{active}/0/*.log"
	dir := copyDir(t, f.dir)
	f.damage(t, dir, segment, "flipped")
	damaged, err := os.Stat(f.find(t, dir, segment))
	noError(t, err)
	wantCommand(t, command.ExitOK, "log", "repair", dir, "--yes")
	if kept, err := os.Stat(f.find(t, dir, "quarantine/*/"+segment)); err != nil || !os.SameFile(damaged, kept) {
		t.Errorf("the quarantine does not hold the original file: %v", err)
	}
	if left, _ := os.ReadDir(filepath.Join(dir, "reserve")); len(left) > 0 {
		t.Errorf("%d reserve files remain", len(left))
	}
}

// testCommitBeyondEnd checks that a repair names the groups that would skip new records, and only those.
func (f *damageFixture) testCommitBeyondEnd(t *testing.T) {
	dir := copyDir(t, f.dir)
	f.damage(t, dir, "journal", "removed")
	f.damage(t, dir, "shards/{late}", "removed")
	const want = `group "readers" committed offset 7 of default/late/0, which ends at 0`
	for range 2 { // the second run has nothing to repair
		out := wantCommand(t, command.ExitOK, "log", "repair", dir, "--yes")
		if !strings.Contains(out, want) || strings.Count(out, "committed offset") != 1 {
			t.Errorf("want only the warning %q, got:\n%s", want, out)
		}
	}
	n := startFixtureNode(t, dir)
	n.commit(t, fixtureGroup, lateTopic, 0)
	n.stop(t)
	if out := wantCommand(t, command.ExitOK, "log", "repair", dir); out != "No repair is needed.\n" {
		t.Errorf("after resetting the offset: got %q", out)
	}
}
