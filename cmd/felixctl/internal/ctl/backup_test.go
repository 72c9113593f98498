package ctl

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/objectstore/storetest"
	"github.com/felixlog/felix/internal/testutil"
)

func TestBackup(t *testing.T) {
	c, dev := startDevNode(t)
	dir := t.TempDir()
	viewer := "--controlplane-token=" + mintToken(t, dev, nil, "node.view:cluster:*")
	expectRun(t, cli.ExitRejected, "", []string{"backup", "create", dir, viewer, c}, "tenant.manage on cluster:*")
	expectRun(t, cli.ExitUsage, "", []string{"backup", "create", "gs://bucket", c}, "s3://BUCKET/PREFIX")
	expectRun(t, cli.ExitFailure, "", []string{"backup", "verify", dir}, "no complete backup")

	created := decode[struct{ ID string }](t, expectRun(t, cli.ExitOK, "", []string{"backup", "create", dir, "--json", c}))
	expectRun(t, cli.ExitUsage, "", []string{"backup", "prune", dir, "--yes"}, "--keep")
	expectRun(t, cli.ExitOK, "", []string{"backup", "prune", dir, "--keep", "2"}, "deleted 0 backups")
	expectRun(t, cli.ExitOK, "", []string{"backup", "ls", dir}, created.ID)
	expectRun(t, cli.ExitOK, "", []string{"backup", "verify", dir, "--backup", created.ID}, "is intact")
}

func TestBackupsOfAnotherClusterAreNamedBeforeTheyAreDeleted(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		s, dir := newServer(t), t.TempDir()
		run := runner(t, s.configFlag())
		create := func(flags string) string {
			time.Sleep(time.Second) // the time is the ID
			return decode[struct{ ID string }](t, run(cli.ExitOK, "backup create --json "+dir+flags)).ID
		}
		damaged, other := create(""), create("")
		testutil.Must(t, os.WriteFile(filepath.Join(dir, "backups", damaged), []byte("damaged"), 0o600))
		s.Wipe()
		s.Restart()
		time.Sleep(time.Second)
		run(cli.ExitFailure, "backup create "+dir, "was restored from there, use --full", "use another location")
		own := create(" --full")
		create("")
		got := run(cli.ExitUsage, "backup prune --keep 1 "+dir, other+" (cluster ", "including 1 of another cluster")
		if strings.Contains(got.err, own) {
			t.Errorf("a backup of this cluster is named in %s", got.err)
		}
		run(cli.ExitOK, "backup prune --keep 1 --yes "+dir, "deleted 3 backups")
	})
}

func TestBackupCommandsOutlastThrottlingAndDoNotTakeAnOutageForDamage(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		run, bucket := runner(t, newServer(t).configFlag()), storetest.NewS3()
		storetest.Serve(t, bucket)
		throttle := func(part string, d time.Duration) {
			until := time.Now().Add(d)
			bucket.SetFault(func(r *http.Request) storetest.Fault {
				if strings.Contains(r.URL.Path, part) && time.Now().Before(until) {
					return storetest.Throttle
				}
				return storetest.NoFault
			})
		}
		const location = " s3://bucket/felix"
		old := decode[struct{ ID string }](t, run(cli.ExitOK, "backup create --json"+location)).ID
		time.Sleep(time.Second) // the time is the ID
		throttle("/data/", time.Minute)
		run(cli.ExitOK, "backup create"+location, "retrying a request to the object store: status 503", "in"+location+" at ")

		throttle("/data/", time.Hour)
		if got := run(cli.ExitFailure, "backup verify"+location, "could not finish", "failed for 2"); strings.Contains(got.err, "damaged") {
			t.Errorf("an outage was reported as damage: %s", got.err)
		}
		throttle(old, time.Hour)
		start := time.Now()
		run(cli.ExitFailure, "backup prune --keep 1 --yes --retry 5s"+location, "nothing was deleted")
		testutil.ExpectElapsed(t, start, 5*time.Second)
		bucket.SetFault(nil)
		run(cli.ExitOK, "backup ls"+location, old)
	})
}

func TestBackupNamesItsAbsoluteLocation(t *testing.T) {
	dir := t.TempDir()
	t.Chdir(dir)
	run := runner(t)
	run(cli.ExitUsage, "backup ls s3:/bucket/felix", "s3://BUCKET/PREFIX")
	run(cli.ExitOK, "backup ls typo", filepath.Join(dir, "typo"))
	run(cli.ExitFailure, "backup verify typo", filepath.Join(dir, "typo")+" has no complete backup")
}
