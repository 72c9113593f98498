package http

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/internal/testutil"
)

func must(t *testing.T, err error) {
	if t.Helper(); err != nil {
		t.Fatal(err)
	}
}

type cluster struct {
	*harness.Cluster
	t   *testing.T
	api harness.HTTPAPI
}

func startCluster(t *testing.T) *cluster {
	if cmp.Or(os.Getenv("PEER"), "felix") != "felix" {
		t.Skip("Apache Kafka has no HTTP API")
	}
	c, err := harness.StartCluster(t.Context(), harness.Felix, harness.ClusterOptions{})
	must(t, err)
	t.Cleanup(func() { must(t, c.Stop()) })
	return &cluster{c, t, c.Addrs("http")}
}

func (c *cluster) run(program string, args ...string) string {
	c.t.Helper()
	out, err := exec.CommandContext(c.t.Context(), program, args...).CombinedOutput()
	if err != nil {
		c.t.Fatalf("%s %q: %v: %s", program, args, err, out)
	}
	return string(out)
}

func (c *cluster) ctl(line string) string {
	c.t.Helper()
	felix, err := harness.FelixBinary()
	must(c.t, err)
	return c.run(felix+"ctl", append(strings.Fields(line), "--config", c.DevFile("felixctl.toml"))...)
}

func TestConfluentsRESTClientProduces(t *testing.T) {
	c := startCluster(t)
	c.ctl("topic create rest --partitions 3")
	want := map[string]int{}
	for _, version := range []string{"1", "2"} {
		lines := strings.Split(c.run("node", "node/produce.js", "http://"+c.api[1], version), "\n")
		if strings.Count(lines[0], `"error":null`) != 2 || !strings.Contains(lines[1], `"partition":2`) || !strings.Contains(lines[2], "40401") {
			t.Fatalf("version %s: got %q", version, lines)
		}
		want[`1 "a" "first"`]++
		want[`2 "b" "\xff\x00"`]++
		want[`2 "" "third"`]++
	}
	cl, err := kgo.NewClient(kgo.SeedBrokers(c.Addrs("kafka")...), kgo.ConsumeTopics("rest"))
	must(t, err)
	defer cl.Close()
	for n := 0; n < 6; {
		for _, r := range cl.PollFetches(t.Context()).Records() {
			text := fmt.Sprintf("%d %q %q", r.Partition, r.Key, r.Value)
			if n++; want[text] == 0 {
				t.Errorf("got %s", text)
			}
			want[text]--
		}
	}
}

func TestSchemathesisFindsNoServerError(t *testing.T) {
	c := startCluster(t)
	c.ctl("topic create jobs --partitions 3")
	c.ctl("cache create sessions")
	dir := t.TempDir()
	program, err := filepath.Abs("../.cache/schemathesis/bin/schemathesis")
	must(t, err)
	// Random names only ever find 404, and generated waits would take most of the time.
	const existing = "[parameters]\ntopic = 'jobs'\npartition = 1\ncache = 'sessions'\nwait_ms = 1\n'body.wait_ms' = 1\n"
	for _, config := range []string{existing, "[parameters]\nwait_ms = 1\n'body.wait_ms' = 1\n"} {
		must(t, os.WriteFile(dir+"/schemathesis.toml", []byte(config), 0o600))
		cmd := exec.CommandContext(t.Context(), program, "run", "http://"+c.api[0]+"/openapi.yaml", "--url", "http://"+c.api[0],
			"--checks", "not_a_server_error,response_schema_conformance,content_type_conformance", "--seed", "1",
			"--phases", "examples,coverage,fuzzing", "--max-examples", "50", "--request-timeout", "40", "--workers", "2")
		cmd.Dir = dir
		out, err := cmd.CombinedOutput()
		if t.Logf("%s", out); err != nil {
			t.Fatal(err)
		}
	}
}

// The guide's task takes five seconds.
func TestGuidesWorkersRenewTheirClaimsAndStopWhenOneIsLost(t *testing.T) {
	c, page := startCluster(t), testutil.ReadFile(t, "../../docs/guides/http.md")
	for language, command := range map[string][2]string{"js": {"node", "worker.mjs"}, "python": {"python3", "worker.py"}} {
		t.Run(language, func(t *testing.T) {
			dir, ctx := t.TempDir(), t.Context()
			source, log := filepath.Join(dir, command[1]), filepath.Join(dir, "log")
			program := regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindStringSubmatch(page)[1]
			must(t, os.WriteFile(source, []byte(strings.NewReplacer("127.0.0.1:8082", c.api[0], "images", language).Replace(program)), 0o600))
			c.ctl("topic create " + language)
			c.ctl("queue set " + language + " resizers --visibility 2s")
			worker, err := harness.StartProcess(log, command[0], source)
			must(t, err)
			defer func() { must(t, worker.Kill()) }()
			add := func(name string) {
				_, _, err := c.api.Do(ctx, "POST /topics/"+language+"/records", nil, []byte(name))
				must(t, errors.Join(err, worker.CheckAlive()))
			}
			await := func(text string) {
				testutil.EventuallyWithin(t, time.Minute, text, func() bool { return strings.Contains(testutil.ReadFile(t, log), text) })
			}

			add("a.png")
			await("resizing a.png in attempt 1")
			rival := harness.HTTPQueue{API: c.api, Topic: language, Queue: "resizers"}
			testutil.EventuallyWithin(t, time.Minute, "the job is finished", func() bool {
				if jobs, err := rival.Claim(ctx, 1); len(jobs) > 0 || err != nil {
					t.Fatalf("another worker got %+v, %v", jobs, err)
				}
				return regexp.MustCompile(`"lag": ?0`).MatchString(c.ctl("queue describe " + language + " resizers --json"))
			})

			add("b.png")
			await("resizing b.png in attempt 1")
			c.ctl("queue seek " + language + " resizers latest --yes --force")
			await("failed:")
		})
	}
}

func TestGuidesWorkersOutlastAShortOutage(t *testing.T) {
	const jobs = 10
	c, page := startCluster(t), testutil.ReadFile(t, "../../docs/guides/http.md")
	// Each handler replaces the guide's, and fails for two seconds after its first call.
	for language, w := range map[string]struct{ program, file, pattern, handler string }{
		"js": {"node", "worker.mjs", `(?s)async function resize.*?\n}\n`, `let began;
async function resize() {
  if (Date.now() - (began ??= Date.now()) < 2000) throw new Error("the mail server is down");
  console.log("sent");
}
`},
		"python": {"python3", "worker.py", `(?s)def resize.*?\n\n`, `def resize(job, stop, calls=[]):
    calls.append(time.monotonic())
    if calls[-1] - calls[0] < 2: raise RuntimeError("the mail server is down")
    print("sent", flush=True)

`},
	} {
		t.Run(language, func(t *testing.T) {
			dir := t.TempDir()
			source, log := filepath.Join(dir, w.file), filepath.Join(dir, "log")
			program := regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindStringSubmatch(page)[1]
			program = regexp.MustCompile(w.pattern).ReplaceAllLiteralString(program, w.handler)
			must(t, os.WriteFile(source, []byte(strings.NewReplacer("127.0.0.1:8082", c.api[0], "images", language).Replace(program)), 0o600))
			for range jobs {
				_, _, err := c.api.Do(t.Context(), "POST /topics/"+language+"/records", nil, []byte("mail"))
				must(t, err)
			}
			worker, err := harness.StartProcess(log, w.program, source)
			must(t, err)
			defer func() { must(t, worker.Kill()) }()
			testutil.EventuallyWithin(t, time.Minute, "every mail is sent", func() bool {
				return strings.Count(testutil.ReadFile(t, log), "sent\n") == jobs
			})
			dead := c.ctl("queue describe " + language + " resizers --json")
			if !strings.Contains(testutil.ReadFile(t, log), "is down") || !regexp.MustCompile(`"dead_letters": ?0`).MatchString(dead) {
				t.Errorf("got %s after:\n%s", dead, testutil.ReadFile(t, log))
			}
		})
	}
}
