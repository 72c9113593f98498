package ctl

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/devlink"
	"github.com/felixlog/felix/internal/testutil"
)

func TestCommandsOfRPKNameAnExistingCommand(t *testing.T) {
	root, run := (&app{&cli.App{}}).root(), runner(t)
	for typed, ours := range rpkCommands {
		path, _, _ := strings.Cut(ours, " NAME")
		if cmd, _, err := root.Find(strings.Fields(path)); err != nil || cmd.CommandPath() != "felixctl "+path {
			t.Errorf("%s: there is no command %q", typed, path)
		}
		run(cli.ExitUsage, typed+" orders", "felixctl "+ours)
		run(cli.ExitUsage, "-X brokers=a -v "+typed+" orders --offset 1", "felixctl "+ours)
	}
	run(cli.ExitUsage, "topic craete orders --partitions 3", "did you mean create")
	wantErrorJSON(t, runCtl(t, "", nil, "cluster", "health", "--json"), cli.ExitUsage)
}

func TestAddressOfAnotherListenerIsExplained(t *testing.T) {
	run := runner(t)
	run(cli.ExitUsage, "cluster status --brokers localhost:9092", "Kafka listener", "--controlplane-url")
	run(cli.ExitUsage, "cluster status --wait --brokers localhost:19092", "--brokers does not apply")
	run(cli.ExitUsage, "user ls --controlplane-url http://localhost:8081", "schema registry", ":8443")
	run(cli.ExitUsage, "cache get a b --brokers localhost:9092", "Kafka listener", ":5000")
}

func TestACLListMentionsGrants(t *testing.T) {
	testutil.SlowWithRace(t)
	newSecuredServer(t).run(cli.ExitOK, "acl ls", "felixctl user show")
}

func TestOutdatedContextIsNamed(t *testing.T) {
	old, current, env := newServer(t), newServer(t), []string{"HOME=" + t.TempDir()}
	runCtl(t, "", env, "context", "add", "old", "--use", "--from", old.FelixctlConfig(),
		"--brokers", current.Addrs().Native, "--controlplane-url", "http://"+current.Addrs().API)
	for _, line := range []string{"cache get a b", "cluster status"} {
		got := runCtl(t, "", env, strings.Fields(line)...)
		if !strings.Contains(got.err, "config.toml") || !strings.Contains(got.err, "felixctl context rm old") {
			t.Errorf("%s: got %+v", line, got)
		}
	}
}

func TestSavedContextFollowsANodeThatLeftTheDefaultPort(t *testing.T) {
	run := runner(t, "--config="+filepath.Join(t.TempDir(), "config.toml"))
	run(cli.ExitOK, "context add dev --use --controlplane-url http://127.0.0.1:8443 --from "+newServer(t).FelixctlConfig())
	run(cli.ExitOK, "cluster status")
}

func TestStatusWaitsForADevelopmentNodeToStart(t *testing.T) {
	s, env, errs, status := newServer(t), []string{"HOME=" + t.TempDir()}, newSyncBuffer(), make(chan int, 1)
	args := []string{"cluster", "status", "--wait"}
	go func() { status <- Main(t.Context(), cli.Process{Args: args, Environ: env, Out: errs, Err: errs}) }()
	dir := filepath.Join(t.TempDir(), "dev")
	withFile := startCommand(t, nil, "cluster", "status", "--wait", "--config", filepath.Join(dir, "felixctl.toml"))
	errs.wait(t, "waiting for a development node")
	withFile.err.wait(t, "waiting for a development node")
	devlink.Create(env, devlink.DefaultAPI, s.FelixctlConfig())
	if err := os.Symlink(s.devDir(), dir); err != nil {
		t.Fatal(err)
	}
	withFile.wait(cli.ExitOK)
	if got := <-status; got != cli.ExitOK {
		t.Errorf("got status %d: %s", got, errs)
	}
}

func TestStatusDoesNotWaitWithAWrongCA(t *testing.T) {
	s := httptest.NewTLSServer(http.NotFoundHandler())
	defer s.Close()
	run := runner(t, "--controlplane-url="+s.URL, "--tenant=t", "--timeout=5s")
	for _, credential := range []string{"--controlplane-token=x", "--user=a --secret=b"} {
		got := run(cli.ExitUnreachable, "cluster status --wait "+credential, "unknown authority")
		if strings.Contains(got.err, "waiting") {
			t.Errorf("%s: got %+v", credential, got)
		}
	}
}

func TestStoppedDrainedNodeIsAwaitedOnlyIfItVotes(t *testing.T) {
	testutil.SlowWithRace(t)
	testRemedy(t, 5, 3, 5, func(o *operator) {
		o.create("quorum", 1, 2, 4)
		o.await("node drain node-5 --yes")
		o.stop(5)
		o.await("cluster status --wait", "node-5: drained and stopped;")
		o.await("node drain node-3 --yes")
		o.stop(3)
		o.awaitAdvice("NOT healthy", "still a controller")
		o.await("node rm node-3 --yes")
		o.expectAllRecords()
	})
}

func TestRejectedCertificateIsReportedAlthoughTheLastNodeIsDown(t *testing.T) {
	s := newServer(t)
	secure := httptest.NewTLSServer(http.NotFoundHandler())
	defer secure.Close()
	run := runner(t, s.configFlag())
	for _, line := range []string{
		"node ls --controlplane-token=x --controlplane-url=" + secure.URL + ",https://" + unusedAddr,
		"topic ls --tls --brokers=" + secure.Listener.Addr().String() + "," + unusedAddr,
		"pub t x --transport=tcp --server-name=a.example --token-file=" + filepath.Join(s.devDir(), "token") +
			" --brokers=" + s.Addrs().Native + "," + unusedAddr,
	} {
		run(cli.ExitUnreachable, line, "the certificate of")
	}
}
