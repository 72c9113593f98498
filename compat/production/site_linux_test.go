package production

import (
	"cmp"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
)

const (
	nobody  = 65534
	timeout = time.Minute
	// prelude makes scp copy to the directory that stands for a host's file system.
	prelude = `set -e; scp() { local to=${!#}; to=${to#*@}; mkdir -p "${to/:/}"; cp "${@:1:$#-1}" "${to/:/}"; }; `
)

var hosts = []string{netns.Subnet + "1", netns.Subnet + "2", netns.Subnet + "3"}

func TestMain(m *testing.M) {
	if cmp.Or(os.Getenv("PEER"), "felix") != "felix" {
		return
	}
	if err := netns.Isolate(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	m.Run()
}

// site is a workstation and its hosts. The test's working directory is the operator's home.
type site struct {
	*testing.T
	shell []string // runs a script as the operator
	nodes map[string]*harness.Process
}

func newSite(t *testing.T) *site {
	s := &site{T: t, nodes: map[string]*harness.Process{}}
	felix, err := harness.FelixBinary()
	s.check(err)
	home := t.TempDir()
	s.check(os.Chmod(filepath.Dir(home), 0o755))
	s.check(exec.CommandContext(t.Context(), "install", felix, felix+"ctl", home).Run())
	t.Chdir(home)
	t.Setenv("NO_PROXY", "*")
	users, err := os.ReadFile("/proc/self/uid_map")
	s.check(err)
	// A namespace that maps only one user was created by an unprivileged one.
	if strings.Fields(string(users))[2] != "1" {
		s.check(os.Chown(home, nobody, nobody))
		s.shell = strings.Fields(fmt.Sprintf("setpriv --reuid %d --regid %[1]d --clear-groups --pdeathsig keep", nobody))
	}
	s.shell = append(s.shell, "env", "-i", "HOME="+home, "PATH="+home+":"+os.Getenv("PATH"), "bash", "-c")
	for _, ip := range hosts {
		s.check(netns.AddHost(ip, ip))
		t.Cleanup(func() { s.check(netns.RemoveHost(ip)) })
	}
	return s
}

func (s *site) check(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

// try runs a script on the workstation.
func (s *site) try(script string) (string, error) {
	cmd := exec.CommandContext(s.Context(), s.shell[0], s.shell[1:]...)
	cmd.Args = append(cmd.Args, prelude+script)
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return string(out), err
}

func (s *site) run(script string) string {
	s.Helper()
	out, err := s.try(script)
	s.check(err)
	return out
}

// eventually runs a script until it succeeds, because a change takes a moment to reach every node.
func (s *site) eventually(script string) {
	s.Helper()
	s.await(func() error { _, err := s.try(script); return err })
}

// expectRejected waits until the cluster rejects a felixctl command.
func (s *site) expectRejected(command string) {
	s.Helper()
	s.eventually("set +e; " + command + "; test $? = 4")
}

func (s *site) await(condition func() error) {
	s.Helper()
	deadline := time.Now().Add(timeout)
	for err := condition(); err != nil; err = condition() {
		if time.Now().After(deadline) {
			s.Fatal(err)
		}
		s.check(harness.Sleep(s.Context(), 50*time.Millisecond))
	}
}

// serve starts a node on each of the given hosts and waits until they are ready.
func (s *site) serve(command string, on ...string) {
	s.Helper()
	for _, ip := range on {
		script := fmt.Sprintf("FELIX_DATA_DIR=%s/data FELIX_METRICS_LISTEN=%[1]s:8080 exec %s", ip,
			strings.ReplaceAll(command, "/etc/", ip+"/etc/"))
		p, err := harness.StartProcess(ip+".log", append(append(strings.Fields(netns.Enter(ip)), s.shell...), script)...)
		s.check(err)
		s.nodes[ip] = p
		s.Cleanup(func() {
			if err := p.Kill(); err != nil || s.Failed() {
				s.Errorf("%s (%v):\n%s", ip, err, p.LogTail())
			}
		})
	}
	for _, ip := range on {
		s.check(s.nodes[ip].WaitReady(s.Context(), func() bool {
			resp, err := http.Get("http://" + ip + ":8080/ready")
			return err == nil && resp.Body.Close() == nil && resp.StatusCode == http.StatusOK
		}))
	}
}
