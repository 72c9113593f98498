package server

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/command"
)

// damageOutcome is how a node reacts to damage. docs/guides/recovery.md explains each value.
type damageOutcome string

const (
	recovers     damageOutcome = "recovers"
	noStart      damageOutcome = "no start"
	shardOffline damageOutcome = "offline"
	shardDamaged damageOutcome = "damaged"
	notAFile     damageOutcome = "-"
)

// damageNames lists the ways in which the tests damage a file or directory.
var damageNames = [...]string{"removed", "truncated", "flipped", "older"}

// damageRow selects a file or directory by pattern, and gives the node's expected reaction to each kind of damage in
// damageNames.
type damageRow struct {
	name, pattern string
	want          [len(damageNames)]damageOutcome
}

// always returns the expectations for a damageRow in which every kind of damage has outcome o.
func always(o damageOutcome) [4]damageOutcome { return [...]damageOutcome{o, o, o, o} }

// directory returns the expectations for the damageRow of a directory, which can only be removed or replaced by an
// older copy.
func directory(removed, older damageOutcome) [4]damageOutcome {
	return [...]damageOutcome{removed, notAFile, notAFile, older}
}

// activeSegment holds the expectations for a segment that has a checkpoint. Only a read finds damage that keeps its size.
var activeSegment = [...]damageOutcome{shardOffline, shardOffline, shardDamaged, shardOffline}

// damageMatrix must have a row for every kind of file and directory that a node creates.
var damageMatrix = []damageRow{
	{"lock file", "LOCK", always(recovers)},
	{"identity directory", "meta", directory(recovers, recovers)},
	{"node identity", "meta/node.json", [...]damageOutcome{recovers, noStart, noStart, recovers}},
	{"metadata directory", "raft", directory(noStart, recovers)},
	{"metadata log", "raft/raft.db", always(noStart)},
	{"metadata checksum", "raft/raft.seal", [...]damageOutcome{recovers, recovers, recovers, noStart}},
	{"all metadata snapshots", "raft/snapshots", directory(noStart, recovers)},
	{"latest metadata snapshot", "raft/snapshots/*", directory(recovers, noStart)},
	{"snapshot description", "raft/snapshots/*/meta.json", [...]damageOutcome{recovers, recovers, recovers, noStart}},
	{"snapshot content", "raft/snapshots/*/state.bin", always(recovers)},
	{"journal directory", "journal", directory(noStart, noStart)},
	{"journal", "journal/*.journal", always(noStart)},
	{"all logs", "shards", directory(shardOffline, shardOffline)},
	{"catalog", "shards/catalog", always(recovers)},
	{"topic", "shards/{rolled}", directory(shardOffline, shardOffline)},
	{"partition", "shards/{rolled}/0", directory(shardOffline, shardOffline)},
	{"oldest segment", "shards/{rolled}/0/*00.log", [...]damageOutcome{shardDamaged, shardOffline, shardDamaged, recovers}},
	{"sealed segment", "shards/{rolled}/0/*03.log", [...]damageOutcome{shardOffline, shardOffline, shardDamaged, shardOffline}},
	{"active segment", "shards/{active}/0/*.log", activeSegment},
	{"consumer group segment", "shards/{groups}/*/*.log", activeSegment},
	{"queue state", "shards/{active}/0.queue", directory(shardOffline, shardOffline)},
	{"queue state segment", "shards/{active}/0.queue/*.log", activeSegment},
	{"index", "shards/{rolled}/0/*.index", always(recovers)},
	{"producer snapshot", "shards/{rolled}/0/*.producers", always(recovers)},
	{"checkpoint", "shards/{active}/0/checkpoint.0", always(recovers)},
	{"disk reserve", "reserve", directory(recovers, recovers)},
	{"disk reserve file", "reserve/*", always(recovers)},
	{"QUIC reset key", "native-reset.key", always(recovers)},
	{"development directory", "dev", directory(recovers, recovers)},
	{"development key", "dev/signing-key.pem", [...]damageOutcome{recovers, noStart, noStart, recovers}},
	{"generated CA", "dev/ca.*", [...]damageOutcome{recovers, noStart, noStart, recovers}},
	{"generated certificate", "dev/server.*", always(recovers)},
	{"development tokens", "dev/*token", always(recovers)},
	{"console sign-in link", "dev/console-link", always(recovers)},
	{"bootstrap secret", "dev/bootstrap.json", always(recovers)},
	{"felixctl configuration", "dev/felixctl.toml", always(recovers)},
}

// kind returns a pattern for all paths of the same kind as the row's.
func (r damageRow) kind() string {
	return regexp.MustCompile(`\{\w+\}|\*?\d+`).ReplaceAllString(r.pattern, "*")
}

// damage applies one of damageNames to the path in dir that pattern selects.
func (f *damageFixture) damage(t *testing.T, dir, pattern, how string) {
	t.Helper()
	target := f.find(t, dir, pattern)
	source := target
	if how == "older" {
		source = f.find(t, f.backup, pattern)
	}
	b, notFile := os.ReadFile(source)
	noError(t, os.RemoveAll(target))
	switch {
	case how == "removed":
		return
	case notFile != nil:
		noError(t, os.CopyFS(target, os.DirFS(source)))
		return
	case how == "truncated":
		b = b[:len(b)/2]
	case how == "flipped" && len(b) == 0:
		b = []byte{0xff}
	case how == "flipped" && strings.HasSuffix(target, ".json"):
		b[0] ^= 0xff // the middle of the file depends on the lengths of its numbers
	case how == "flipped":
		b[len(b)/2] ^= 0xff
	}
	noError(t, os.WriteFile(target, b, 0o600))
}

// requireUnchanged runs do and fails the test if it changed any file in dir except the lock. If do returns false, the
// check is skipped.
func requireUnchanged(t *testing.T, dir string, do func() (check bool)) {
	t.Helper()
	before := readTree(t, dir)
	if !do() {
		return
	}
	after := readTree(t, dir)
	delete(before, filepath.Join(dir, "LOCK"))
	delete(after, filepath.Join(dir, "LOCK"))
	if !maps.Equal(before, after) {
		t.Fatal("the data directory was modified")
	}
}

// wantCommand runs felix with args, checks that it exits with status want, and returns its standard output.
func wantCommand(t *testing.T, want int, args ...string) string {
	t.Helper()
	status, out, stderr := runCommand(t, args...)
	if status != want {
		t.Fatalf("%v: got status %d, want %d\n%s%s", args, status, want, out, stderr)
	}
	return out
}

// observe starts a node on dir, reads every record and returns how the node reacted.
func (f *damageFixture) observe(t *testing.T, dir string, want damageOutcome) damageOutcome {
	t.Helper()
	var n *fixtureNode
	var err error
	requireUnchanged(t, dir, func() bool {
		n, err = openFixtureNode(t, dir)
		// The development key and the CA are read late, and their errors have their own advice.
		return err != nil && !strings.Contains(err.Error(), "remove it")
	})
	if err != nil {
		if !regexp.MustCompile("felix log repair|remove it").MatchString(err.Error()) {
			t.Errorf("the error gives no advice: %v", err)
		}
		return noStart
	}
	defer n.stop(t)
	for _, topic := range []string{rolledTopic, activeTopic} {
		s := n.broker.ShardIfOpen(f.topic(topic), 0)
		for at := ids.Offset(0); s != nil && at < fixtureRecords; at++ {
			chunks, _, _ := s.Read(context.Background(), at, 1, true, nil) // a failure becomes a fault
			for _, c := range chunks {
				c.Ref.Release()
			}
		}
	}
	if want == shardDamaged { // the logs of groups and queues are read in the background
		testutil.Eventually(t, "the damage is found", func() bool { return len(n.broker.Faults().List()) > 0 })
	}
	faults := n.broker.Faults().List()
	status, body, err := httpGet(t.Context(), n.Addrs().Metrics, "/health")
	if err != nil || (status == http.StatusOK) != (len(faults) == 0) {
		t.Errorf("health: got %d %q, %v with faults %v", status, body, err, faults)
	}
	if len(faults) > 0 {
		return damageOutcome(faults[0].Fault.String())
	}
	f.checkRecovered(t, n, "")
	return recovers
}

// checkDamage checks that the node and "felix log verify" agree about dir, and that a repair restores service.
func (f *damageFixture) checkDamage(t *testing.T, dir string, want damageOutcome) {
	t.Helper()
	requireUnchanged(t, dir, func() bool {
		status, out, stderr := runCommand(t, "log", "verify", dir)
		if status == command.ExitFailure || (status == command.ExitCorrupt) == (want == recovers) ||
			strings.Contains(out, "would refuse:") != (want == noStart || want == shardOffline) {
			t.Errorf("verify: got status %d for outcome %q\n%s%s", status, want, out, stderr)
		}
		return true
	})
	if got := f.observe(t, dir, want); got != want {
		t.Fatalf("got outcome %q, want %q", got, want)
	}
	if want != recovers {
		plan := wantCommand(t, command.ExitOK, "log", "repair", dir, "--yes")
		wantCommand(t, command.ExitOK, "log", "verify", dir)
		n := startFixtureNode(t, dir)
		f.checkRecovered(t, n, plan)
		n.stop(t)
	}
	wantCommand(t, command.ExitOK, "log", "verify", dir)
}

// TestDamage damages copies of a data directory, and checks how startup, "felix log verify" and "felix log repair"
// react.
func TestDamage(t *testing.T) {
	testutil.SlowWithRace(t)
	f := newDamageFixture(t)
	for name, test := range map[string]func(*testing.T){
		"matrix":                               f.testMatrix,
		"matrix covers every kind of file":     f.testMatrixIsComplete,
		"repair asks and keeps damaged bytes":  f.testConfirmation,
		"offline shard is visible":             f.testOfflineIsVisible,
		"metadata can be moved back":           f.testMetadataMovedBack,
		"topics are recovered from logs alone": f.testOnlyLogsRemain,
		"older metadata without a catalog":     f.testOlderMetadataWithoutCatalog,
		"aborted recovery is not a clean stop": f.testAbortedRecovery,
		"an older journal is not damage":       f.testOlderJournal,
		"repair saves space":                   f.testRepairSavesSpace,
		"commit beyond the log end":            f.testCommitBeyondEnd,
	} {
		t.Run(name, test)
	}
}

// testMatrix applies each kind of damage to the path of each damageMatrix row, and checks the outcome.
func (f *damageFixture) testMatrix(t *testing.T) {
	for _, row := range damageMatrix {
		for i, how := range damageNames {
			// Each case starts a node, so slow builds run only one for the files that hold no state.
			if row.want[i] == notAFile ||
				testutil.Reduced() && row.want == always(recovers) && how != "flipped" {
				continue
			}
			t.Run(row.name+" "+how, func(t *testing.T) {
				t.Parallel()
				dir := copyDir(t, f.dir)
				f.damage(t, dir, row.pattern, how)
				f.checkDamage(t, dir, row.want[i])
			})
		}
	}
}

// testMatrixIsComplete checks that damageMatrix has a row for everything in the data directory.
func (f *damageFixture) testMatrixIsComplete(t *testing.T) {
	noError(t, fs.WalkDir(os.DirFS(f.dir), ".", func(name string, d fs.DirEntry, err error) error {
		if name != "." && !slices.ContainsFunc(damageMatrix, func(r damageRow) bool {
			match, _ := path.Match(r.kind(), name)
			return match && d.IsDir() == (r.want[1] == notAFile)
		}) {
			t.Errorf("%s is a new kind of file: add a row to damageMatrix", name)
		}
		return err
	}))
}

func TestRecoveryGuideListsDamageMatrix(t *testing.T) {
	var b strings.Builder
	b.WriteString("| Part | Path | Removed | Truncated | Byte flipped | Older copy |\n|---|---|---|---|---|---|\n")
	for _, r := range damageMatrix {
		fmt.Fprintf(&b, "| %s | `%s` | %s | %s | %s | %s |\n", r.name, r.kind(), r.want[0], r.want[1], r.want[2], r.want[3])
	}
	testutil.GoldenSection(t, "../docs/reference/damage.md", "<!-- begin matrix -->\n", "<!-- end matrix -->", b.String())
}

// testConfirmation checks that a repair changes nothing until the user confirms it, and then quarantines the damaged
// segment.
func (f *damageFixture) testConfirmation(t *testing.T) {
	const segment = "shards/{active}/0/*.log"
	dir := copyDir(t, f.dir)
	f.damage(t, dir, segment, "flipped")
	damaged := readTree(t, dir)[f.find(t, dir, segment)]
	repair := func(answer string, flags ...string) int {
		var out strings.Builder
		status := Main(t.Context(), Process{
			Args: append([]string{"log", "repair", dir}, flags...), In: strings.NewReader(answer), Out: &out, Err: &out,
		})
		if lost := lostOffsets(out.String(), activeTopic); !slices.Equal(lost, []int64{5}) {
			t.Errorf("got lost offsets %v, want 5\n%s", lost, &out)
		}
		return status
	}
	requireUnchanged(t, dir, func() bool {
		for _, status := range []int{repair(""), repair("n\n"), repair("y\n", "--dry-run", "--yes")} {
			if status != command.ExitCorrupt {
				t.Errorf("unconfirmed repair: got status %d", status)
			}
		}
		return true
	})
	if status := repair("y\n"); status != command.ExitOK || readTree(t, dir)[f.find(t, dir, "quarantine/*/"+segment)] != damaged {
		t.Errorf("got status %d, want success and the damaged segment in quarantine", status)
	}
	if out := wantCommand(t, command.ExitOK, "log", "repair", dir); out != "No repair is needed.\n" {
		t.Errorf("second repair: got %q", out)
	}
}

// testOfflineIsVisible checks that a shard too damaged to open is reported by "felix log verify", Kafka metadata and
// the metrics.
func (f *damageFixture) testOfflineIsVisible(t *testing.T) {
	dir := copyDir(t, f.dir)
	f.damage(t, dir, "shards/{active}/0", "removed")
	f.damage(t, dir, "shards/{groups}/*/*.log", "truncated")
	if out := wantCommand(t, command.ExitCorrupt, "log", "verify", dir); !strings.Contains(out, "default/active/0") {
		t.Errorf("verify does not name the missing partition:\n%s", out)
	}
	n := startFixtureNode(t, dir)
	topics, err := n.kadm.ListTopics(t.Context())
	noError(t, err, topics[lateTopic].Partitions[0].Err)
	if p := topics[activeTopic].Partitions[0]; p.Leader != -1 || !errors.Is(p.Err, kerr.LeaderNotAvailable) ||
		!slices.Equal(p.OfflineReplicas, p.Replicas) {
		t.Errorf("got partition %+v, want it offline", p)
	}
	_, metrics, err := httpGet(t.Context(), n.Addrs().Metrics, "/metrics")
	if want := `felix_broker_shard_faults{fault="offline"} 2`; !strings.Contains(metrics, want) {
		t.Errorf("metrics lack %s: %v", want, err)
	}
	n.commit(t, "others", lateTopic, 1)
	testutil.Eventually(t, "the groups of other shards are listed", func() bool {
		listed, err := n.kadm.ListGroups(t.Context())
		return err == nil && slices.Equal(listed.Groups(), []string{"others"})
	})
	_, err = n.kadm.DeleteTopic(t.Context(), activeTopic)
	if faults := n.broker.Faults().List(); err != nil || len(faults) != 1 {
		t.Errorf("after deleting the topic: got faults %v, %v", faults, err)
	}
}

// testMetadataMovedBack checks that a node does not start without its raft directory, and recovers once it is
// restored.
func (f *damageFixture) testMetadataMovedBack(t *testing.T) {
	dir := copyDir(t, f.dir)
	raft, away := filepath.Join(dir, "raft"), filepath.Join(dir, "away")
	noError(t, os.Rename(raft, away))
	if got := f.observe(t, dir, noStart); got != noStart {
		t.Fatalf("got outcome %q", got)
	}
	noError(t, os.Rename(away, raft))
	f.checkDamage(t, dir, recovers)
}

// adoptAll repairs dir, naming the given topics, and checks the records and committed offsets.
func (f *damageFixture) adoptAll(t *testing.T, dir string, topics ...string) {
	t.Helper()
	wantCommand(t, command.ExitCorrupt, "log", "verify", dir)
	args := []string{"log", "repair", dir, "--yes", "--tenant", "default"}
	for _, name := range topics {
		args = append(args, "--name", f.topic(name).ID.String()+"="+name)
	}
	plan := wantCommand(t, command.ExitOK, args...)
	wantCommand(t, command.ExitOK, "log", "verify", dir)
	noError(t, os.RemoveAll(filepath.Join(dir, "production"))) // the repair marks logs of unknown origin
	n := startFixtureNode(t, dir)
	img := n.controller.Image()
	if img.NextProducerID() < f.image.NextProducerID() || img.TopicByID(f.topic(lateTopic).ID).Config.RetentionMs != -1 {
		t.Errorf("got next producer ID %d, want an unused one and unlimited retention", img.NextProducerID())
	}
	n.checkRecords(t, plan)
	if got := n.committed(t, lateTopic); got != 7 {
		t.Errorf("got committed offset %d, want 7", got)
	}
}

// testOnlyLogsRemain checks that a repair recovers the topics after everything but the shard logs was deleted.
func (f *damageFixture) testOnlyLogsRemain(t *testing.T) {
	dir := copyDir(t, f.dir)
	for _, part := range []string{"raft", "meta", "journal", "dev", "shards/catalog"} {
		f.damage(t, dir, part, "removed")
	}
	if got := f.observe(t, dir, noStart); got != noStart {
		t.Fatalf("got outcome %q", got)
	}
	f.adoptAll(t, dir, fixtureTopics...)
}

// testOlderMetadataWithoutCatalog checks startup and repair with an outdated raft directory when the catalog, the
// second copy of the metadata, is missing or outdated too.
func (f *damageFixture) testOlderMetadataWithoutCatalog(t *testing.T) {
	for _, how := range []string{"removed", "older"} {
		dir := copyDir(t, f.dir)
		f.damage(t, dir, "raft", "older")
		f.damage(t, dir, "shards/catalog", how)
		n := startFixtureNode(t, dir)
		active := n.controller.Image().TopicByID(f.topic(activeTopic).ID)
		if how == "removed" && active.Partitions[0].Epoch <= f.topic(activeTopic).Partitions[0].Epoch {
			t.Errorf("got leader epoch %d, want an unused one", active.Partitions[0].Epoch)
		}
		if got := n.broker.Faults().Offline(active.Shard(0)); got != (how == "older") {
			t.Errorf("catalog %s: got offline %t", how, got)
		}
		n.stop(t)
		f.adoptAll(t, dir, lateTopic)
	}
}
