package deploy

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
)

const (
	deployDir = "../../deploy/"
	configDir = "/etc/felix"
	dataDir   = "/var/lib/felix"
)

func TestMain(m *testing.M) {
	if cmp.Or(os.Getenv("PEER"), "felix") != "felix" {
		return
	}
	cache := filepath.Join(harness.ModuleDir(), ".cache")
	path := cache + "/deploy/bin:" + cache + "/podman/bin:" + os.Getenv("PATH") + ":/usr/sbin"
	if err := cmp.Or(netns.Isolate(), os.Setenv("PATH", path), os.Setenv("NO_PROXY", "*")); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	m.Run()
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	check(t, err)
	return string(text)
}

func try(t *testing.T, argv ...string) (string, error) {
	var stderr bytes.Buffer
	cmd := exec.CommandContext(t.Context(), argv[0], argv[1:]...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%q: %w\n%s%s", argv, err, out, &stderr)
	}
	return string(out), err
}

func run(t *testing.T, argv ...string) string {
	t.Helper()
	out, err := try(t, argv...)
	check(t, err)
	return out
}

// await repeats a command until it succeeds and prints want.
func await(t *testing.T, want string, argv ...string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; check(t, harness.Sleep(t.Context(), 100*time.Millisecond)) {
		if out, err := try(t, argv...); err == nil && strings.Contains(out, want) {
			return
		} else if time.Now().After(deadline) {
			t.Fatalf("got %q, %v; want %q", out, err, want)
		}
	}
}

// engine stands in for a container engine.
type engine struct {
	t       *testing.T
	dir     string // holds the root directory and the volumes
	image   container
	hosts   map[string]string // IP addresses by name
	oneUser bool              // an unprivileged user runs the test, so no other user is available
}

type container struct {
	ip, user            string // without ip, it uses the test's network
	entrypoint, command []string
	env                 map[string]string
	mounts              []mount
}

type mount struct {
	Source, Target string
	ReadOnly       bool                     `yaml:"read_only"`
	Volume         struct{ Subpath string } // a directory or file within Source
}

func newEngine(t *testing.T) *engine {
	e := &engine{
		t: t, dir: t.TempDir(), image: parseDockerfile(t), hosts: map[string]string{},
		oneUser: strings.Fields(read(t, "/proc/self/uid_map"))[2] == "1",
	}
	felix, err := harness.FelixBinary()
	check(t, err)
	run(t, "install", "-D", "-t", e.root()+"/usr/local/bin", felix, felix+"ctl")
	run(t, "install", "-d", e.root()+"/proc", e.root()+configDir, e.root()+dataDir)
	return e
}

func parseDockerfile(t *testing.T) container {
	c, text := container{env: map[string]string{"PATH": "/usr/local/bin"}}, read(t, deployDir+"Dockerfile")
	for line := range strings.Lines(text[strings.LastIndex(text, "\nFROM "):]) {
		switch instruction, rest, _ := strings.Cut(strings.TrimSpace(line), " "); instruction {
		case "USER":
			c.user = rest
		case "ENTRYPOINT":
			check(t, yaml.Unmarshal([]byte(rest), &c.entrypoint))
		case "CMD":
			check(t, yaml.Unmarshal([]byte(rest), &c.command))
		case "ENV":
			for pair := range strings.FieldsSeq(rest) {
				name, value, _ := strings.Cut(pair, "=")
				c.env[name] = value
			}
		}
	}
	return c
}

func (e *engine) root() string { return filepath.Join(e.dir, "root") }

func (e *engine) newContainer(mounts ...mount) container {
	c := e.image
	c.env, c.mounts = maps.Clone(c.env), mounts
	return c
}

func (e *engine) chown(owner, path string) {
	if !e.oneUser {
		run(e.t, "chown", "-R", owner, path)
	}
}

// volume returns the directory of a volume, and creates it on first use.
func (e *engine) volume(name string) string {
	dir := filepath.Join(e.dir, name)
	if os.Mkdir(dir, 0o755) == nil {
		e.chown(e.image.user, dir)
	}
	return dir
}

func (e *engine) source(m mount) string { return filepath.Join(e.volume(m.Source), m.Volume.Subpath) }

// expectOnlyOwnSecrets checks that c mounts the keys in the directory node of the volume config, and none of its other
// keys or secrets.
func (e *engine) expectOnlyOwnSecrets(c container, config, node string) {
	var visible string
	for _, m := range c.mounts {
		if m.Target != dataDir {
			visible += run(e.t, "find", e.source(m), "-type", "f", "-exec", "cat", "{}", "+")
		}
	}
	secrets := run(e.t, "find", e.volume(config), "-name", "*.key", "-o", "-name", "*.secret")
	if !strings.Contains(secrets, "admin.secret") || !strings.Contains(secrets, node+"/server.key") {
		e.t.Fatalf("secrets are missing from %q", secrets)
	}
	for path := range strings.FieldsSeq(secrets) {
		own := filepath.Base(filepath.Dir(path)) == node && filepath.Ext(path) == ".key"
		if readable := strings.Contains(visible, strings.TrimSpace(read(e.t, path))); readable != own {
			e.t.Errorf("%s can read %s: %v", node, path, readable)
		}
	}
}

// addHost creates a network namespace and points name at it.
func (e *engine) addHost(name, ip string) {
	check(e.t, netns.AddHost(ip, ip))
	e.t.Cleanup(func() { check(e.t, netns.Run("ip link del "+ip, "ip netns del "+ip, "ip neigh flush dev br0")) })
	e.hosts[name] = ip
	text := []byte("127.0.0.1 localhost\n")
	for name, ip := range e.hosts {
		text = fmt.Appendln(text, ip, name)
	}
	check(e.t, os.WriteFile(e.root()+"/etc/hosts", text, 0o644))
}

// argv returns the command line that runs c. Any args replace its command.
func (e *engine) argv(c container, args ...string) (argv []string) {
	if c.user == "" || strings.HasPrefix(c.user, "0") {
		e.t.Fatal("the container runs as root")
	}
	script := fmt.Sprintf("mount --bind -o ro %q %[1]q; mount --rbind /proc %[1]q/proc; ", e.root())
	for _, m := range c.mounts {
		mode := "rw"
		if m.ReadOnly {
			mode = "ro"
		}
		script += fmt.Sprintf("mount --bind -o %s %q %q; ", mode, e.source(m), e.root()+m.Target)
	}
	if c.ip != "" {
		argv = strings.Fields(netns.Enter(c.ip))
	}
	argv = append(argv, "unshare", "--mount", "sh", "-ec", script+`exec env -i "$@"`, "sh")
	for name, value := range c.env {
		argv = append(argv, name+"="+value)
	}
	chroot, err := exec.LookPath("chroot")
	check(e.t, err)
	if argv = append(argv, chroot); !e.oneUser {
		argv = append(argv, "--userspec="+c.user)
	}
	if len(args) == 0 {
		args = c.command
	}
	return slices.Concat(argv, []string{e.root()}, c.entrypoint, args)
}

func (e *engine) start(c container) *harness.Process {
	p, err := harness.StartProcess(filepath.Join(e.dir, c.ip+".log"), e.argv(c)...)
	check(e.t, err)
	e.t.Cleanup(func() {
		if err := p.Kill(); err != nil || e.t.Failed() {
			e.t.Errorf("%s (%v):\n%s", c.ip, err, p.LogTail())
		}
	})
	return p
}

func (e *engine) stop(p *harness.Process) {
	if code, err := p.Stop(); code != 0 || err != nil {
		e.t.Fatalf("shutdown: status %d, %v", code, err)
	}
}

func (e *engine) probe(p *harness.Process, url string) {
	check(e.t, p.WaitReady(e.t.Context(), func() bool {
		resp, err := http.Get(url)
		return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
	}))
}

// provision runs felix init in the volume "workstation", and returns a container for felixctl.
func (e *engine) provision(hosts ...string) container {
	c := e.newContainer(mount{Source: "workstation", Target: configDir})
	run(e.t, e.argv(c, append([]string{"init", "--dir", configDir}, hosts...)...)...)
	c.entrypoint = []string{"felixctl", "--config", configDir + "/felixctl.toml"}
	return c
}

// exercise writes over both protocols, calls restart, and reads each record over the other protocol.
func (e *engine) exercise(ctl container, restart func()) {
	await(e.t, "  healthy", e.argv(ctl, "cluster", "status")...)
	await(e.t, "", e.argv(ctl, "stream", "create", "orders", "--shards=3", "--consistency=quorum")...)
	await(e.t, "", e.argv(ctl, "pub", "--protocol=native", "orders", "from-native")...)
	await(e.t, "", append([]string{"sh", "-c", `echo from-kafka | "$@"`, "sh"}, e.argv(ctl, "produce", "orders")...)...)
	restart()
	await(e.t, "  healthy", e.argv(ctl, "cluster", "status")...)
	await(e.t, "from-kafka", e.argv(ctl, "sub", "--protocol=native", "orders", "--exit")...)
	await(e.t, "from-native", e.argv(ctl, "consume", "orders", "--exit")...)
}
