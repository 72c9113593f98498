package connect

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/pgtest"
)

// TestConnectGuide runs the guide against the cluster of the production guide. The worker has only the permissions
// that the guide has granted up to each step.
func TestConnectGuide(t *testing.T) {
	g := newGuideRun(t)
	g.startCluster()
	g.run(g.block("sh", "user create"))
	g.run(g.block("sh", "cat >worker.properties"))
	g.run(g.block("sh", "security.protocol"))
	worker := g.captureTable()

	// A restarted worker fences the old task and resumes from the stored position.
	must(t, worker.Kill())
	g.db.Query(t, "INSERT INTO customers VALUES (3, 'Yuki', 'Tokyo')")
	g.changes = append(g.changes, `{"op":"c","after":{"id":3,"name":"Yuki","city":"Tokyo"}}`)
	worker = g.startWorker()
	g.awaitChanges(worker)

	g.run("felixctl topic create payroll; felixctl produce payroll confidential")
	for _, command := range []string{
		"consume payroll --exit", "produce payroll x", "consume shop.public.customers --exit",
		"topic create shop.public.orders", "topic delete cdc-offsets --yes",
	} {
		g.run("felixctl " + command + asWorker + " || status=$?; test $status = 4")
	}

	g.run(g.block("sh", "kafka.create"))
	g.db.Query(t, `CREATE TABLE orders (id int PRIMARY KEY); GRANT SELECT ON orders TO debezium;
		ALTER PUBLICATION debezium ADD TABLE orders; INSERT INTO orders VALUES (1)`)
	g.eventually(worker, strings.Replace(g.block("sh", "customers.json"), `"public.customers"`,
		`"public.customers,public.orders", "heartbeat.interval.ms": "200"`, 1))
	g.eventually(worker, "felixctl consume __debezium-heartbeat.shop --exit | grep ts_ms")
	g.db.Query(t, "INSERT INTO orders VALUES (2)")
	g.eventually(worker, "felixctl consume shop.public.orders --exit | grep after")

	g.run(g.block("sh", "connect-archive"))
	g.eventually(worker, "felixctl consume shop.public.customers --group connect-archive --count 1"+asWorker)
	g.run(g.block("sh", "--schema-writer"))
	g.eventually(worker, `echo '"int"' >id.avsc; felixctl schema register shop.public.customers-key id.avsc`+asWorker)
}

const asWorker = " --user cdc --secret-file cdc.secret"

// guideRun runs the code blocks of the guides in a temporary directory.
type guideRun struct {
	t       *testing.T
	dir     string
	subnet  string            // replaces 10.0.0. with loopback addresses
	local   *strings.Replacer // replaces the addresses in the guides
	db      *pgtest.Server
	changes []string // the expected output of the guide's consume command
}

func newGuideRun(t *testing.T) *guideRun {
	if cmp.Or(os.Getenv("PEER"), "felix") != "felix" {
		t.Skip("the guide applies only to Felix")
	}
	g := &guideRun{t: t, dir: t.TempDir(), db: pgtest.Start(t)}
	g.subnet = fmt.Sprintf("127.%d.%d.", 1+rand.IntN(254), rand.IntN(256))
	restPort, err := harness.FreePort()
	must(t, err)
	g.local = strings.NewReplacer("10.0.0.", g.subnet, ":8083", ":"+strconv.Itoa(restPort),
		"db.example.com", "127.0.0.1", "5432", g.db.Port, "/etc/felix", "felix-config/node-$i")
	g.changes = strings.Fields(g.block("json", "op"))

	// A plugin must not contain Kafka's own jars, which Maven installs as dependencies.
	g.run(`mkdir -p plugins/debezium; cp "` + harness.ModuleDir() + `"/.cache/connectors/*.jar plugins/debezium
		rm plugins/debezium/{connect,kafka,slf4j}-*`)
	return g
}

// block returns the first code block of the Connect guide that is in a language and contains text.
func (g *guideRun) block(language, text string) string {
	return g.blockOf("connect.md", language, text)
}

func (g *guideRun) blockOf(guide, language, text string) string {
	g.t.Helper()
	page, err := os.ReadFile(filepath.Join(harness.ModuleDir(), "..", "docs", "guides", guide))
	must(g.t, err)
	for _, m := range regexp.MustCompile("(?s)```"+language+"\n(.*?)```").FindAllStringSubmatch(string(page), -1) {
		if strings.Contains(m[1], text) {
			return g.local.Replace(m[1])
		}
	}
	g.t.Fatalf("%s has no %s block with %q", guide, language, text)
	return ""
}

// command returns the command line that runs script without the settings of the user who runs the test.
func (g *guideRun) command(script string) []string {
	felix, err := harness.FelixBinary()
	must(g.t, err)
	return []string{
		"env", "-i", "-C", g.dir, "HOME=" + g.dir, "PATH=" + filepath.Dir(felix) + ":" + os.Getenv("PATH"),
		"bash", "-e", "-o", "pipefail", "-c", script,
	}
}

func (g *guideRun) try(script string) (string, error) {
	argv := g.command(script)
	var stderr strings.Builder
	cmd := exec.CommandContext(g.t.Context(), argv[0], argv[1:]...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("%s: %w\n%s%s", script, err, out, &stderr)
	}
	return string(out), nil
}

func (g *guideRun) run(script string) {
	g.t.Helper()
	_, err := g.try(script)
	must(g.t, err)
}

// eventually runs script until it succeeds. It fails the test if app exits.
func (g *guideRun) eventually(app *harness.Process, script string) {
	g.t.Helper()
	await(g.t, app, func() error {
		_, err := g.try(script)
		return err
	})
}

// start runs script in the background until the test ends.
func (g *guideRun) start(name, script string) *harness.Process {
	p, err := harness.StartProcess(filepath.Join(g.t.TempDir(), name+".log"), g.command(script)...)
	must(g.t, err)
	killOnCleanup(g.t, p)
	return p
}

// startCluster follows the production guide, except that each node runs without systemd, and reads its files where
// felix init wrote them.
func (g *guideRun) startCluster() {
	g.run("scp() { :; }; " + g.blockOf("production.md", "sh", "felix init"))
	for i := 1; i <= 3; i++ {
		env := fmt.Sprintf("export FELIX_DATA_DIR=data-%d FELIX_METRICS_LISTEN=%s%[1]d:8080; ", i, g.subnet)
		g.start(fmt.Sprint("node-", i), fmt.Sprintf("%sexec felix serve --config felix-config/node-%d/felix.yml", env, i))
	}
	g.run(g.blockOf("production.md", "sh", "context add"))
}

// startWorker runs the main class of connect-distributed.sh, because Kafka's jars do not include its scripts.
func (g *guideRun) startWorker() *harness.Process {
	classpath := filepath.Join(harness.ModuleDir(), ".cache", "connect-guide", "*")
	java := javaCommand(classpath, "org.apache.kafka.connect.cli.ConnectDistributed")
	return g.start("worker", strings.Replace(g.block("sh", "connect-distributed.sh"),
		"connect-distributed.sh", "exec '"+strings.Join(java, "' '")+"'", 1))
}

// captureTable runs the guide from the start of the worker until the changes are in the topic.
func (g *guideRun) captureTable() *harness.Process {
	worker := g.startWorker()
	g.db.Query(g.t, g.block("sql", "CREATE TABLE"))
	g.eventually(worker, g.local.Replace("curl --fail http://127.0.0.1:8083/health"))
	g.run(g.block("sh", "customers.json"))
	g.eventually(worker, "felixctl consume shop.public.customers --exit | grep Mateo")
	g.db.Query(g.t, g.block("sql", "UPDATE"))
	g.awaitChanges(worker)
	return worker
}

// awaitChanges waits until the topic has each expected change exactly once. Partitions are read in any order.
func (g *guideRun) awaitChanges(worker *harness.Process) {
	g.t.Helper()
	want := slices.Sorted(slices.Values(g.changes))
	await(g.t, worker, func() error {
		out, err := g.try(g.block("sh", "felixctl consume"))
		if err != nil {
			return err
		}
		if got := slices.Sorted(strings.FieldsSeq(out)); !slices.Equal(got, want) {
			return fmt.Errorf("got changes %s, want %s", got, want)
		}
		return nil
	})
}
