package kubernetes

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

const (
	volumeSize = "1Gi"
	// patience limits each wait. A rolling update of four pods takes over two minutes.
	patience = 6 * time.Minute
)

// release is an installation of the chart, named felix, in a namespace of its own.
type release struct {
	t         *testing.T
	namespace string
	dir       string // holds felix-config
}

// newRelease creates the namespace, which enforces the strictest Pod Security Standard.
func newRelease(t *testing.T) *release {
	t.Parallel()
	r := &release{t, "felix-test-" + strings.ToLower(rand.Text()[:6]), t.TempDir()}
	r.kubectl("create", "namespace", r.namespace)
	t.Cleanup(func() {
		ctx := context.WithoutCancel(t.Context())
		if t.Failed() {
			for _, line := range []string{"get pods", "get events", "logs -l app.kubernetes.io/name=felix --prefix --tail=25"} {
				out, err := command(ctx, r.kubectlArgv(strings.Fields(line)...)...)
				t.Logf("kubectl %s: %v\n%s", line, err, out)
			}
		}
		_, err := command(ctx, r.kubectlArgv("delete", "namespace", r.namespace, "--wait=false")...)
		check(t, err)
	})
	r.kubectl("label", "namespace", r.namespace, "pod-security.kubernetes.io/enforce=restricted")
	return r
}

// installRelease installs three nodes of v as deploy/README.md describes, and waits for them.
func installRelease(t *testing.T, v version) *release {
	r := newRelease(t)
	r.configure(v, 0, 1, 2)
	r.install(v)
	r.awaitRollout()
	return r
}

func (r *release) kubectlArgv(args ...string) []string {
	return slices.Concat([]string{"kubectl", "--context", target.context, "--namespace", r.namespace}, args)
}

func (r *release) run(argv ...string) string {
	r.t.Helper()
	out, err := command(r.t.Context(), argv...)
	check(r.t, err)
	return out
}

func (r *release) kubectl(args ...string) string {
	r.t.Helper()
	return r.run(r.kubectlArgv(args...)...)
}

func (r *release) helm(args ...string) string {
	r.t.Helper()
	return r.run(slices.Concat([]string{"helm", "--kube-context", target.context, "--namespace", r.namespace}, args)...)
}

func (r *release) install(v version) {
	r.helm("install", "felix", v.chart, "--set", "image="+v.image+",onePodPerMachine=false,storage.size="+volumeSize+
		",resources.requests.cpu=10m,resources.requests.memory=128Mi")
}

// upgrade changes values, and moves to the current chart.
func (r *release) upgrade(values string) {
	r.helm("upgrade", "felix", target.current.chart, "--reuse-values", "--set", values)
}

func podName(i int) string { return fmt.Sprint("felix-", i) }

func (r *release) config(parts ...string) string {
	return filepath.Join(r.dir, "felix-config", filepath.Join(parts...))
}

// configure runs felix init for some pods, and creates or replaces their Secrets.
func (r *release) configure(v version, pods ...int) {
	argv := []string{v.felix, "init", "--dir", r.config()}
	for _, i := range pods {
		argv = append(argv, fmt.Sprintf("%s@%[1]s.felix.%s.svc", podName(i), r.namespace))
	}
	r.run(argv...)
	for _, i := range pods {
		r.applySecret(i)
	}
}

func (r *release) applySecret(pod int) {
	name := podName(pod)
	secret := r.kubectl("create", "secret", "generic", name, "--from-file", r.config(name), "--dry-run=client", "-o", "yaml")
	_, err := pipe(r.t.Context(), secret, r.kubectlArgv("apply", "-f", "-")...)
	check(r.t, err)
}

// await repeats a kubectl command until its output contains want.
func (r *release) await(want string, args ...string) {
	r.t.Helper()
	check(r.t, retry(r.t.Context(), patience, func() error {
		out, err := command(r.t.Context(), r.kubectlArgv(args...)...)
		if !strings.Contains(out, want) {
			return errors.Join(err, fmt.Errorf("kubectl %s: got %q, want %q", strings.Join(args, " "), out, want))
		}
		return nil
	}))
}

// awaitRollout waits until all pods are up to date and ready.
func (r *release) awaitRollout() {
	r.t.Helper()
	r.kubectl("rollout", "status", "statefulset", "felix", "--timeout", patience.String())
}

func (r *release) podField(pod int, path string) string {
	r.t.Helper()
	return r.kubectl("get", "pod", podName(pod), "-o", "jsonpath={"+path+"}")
}

// awaitReady waits for one pod, which need not exist yet.
func (r *release) awaitReady(pod int) {
	r.t.Helper()
	r.await("True", "get", "pod", podName(pod), "-o", `jsonpath={.status.conditions[?(@.type=="Ready")].status}`)
}

// shell runs a script in the directory of felix-config. In it, kubectl uses the cluster under test.
func (r *release) shell(script string) string {
	r.t.Helper()
	const prelude = `set -e; cd "$0"; context=$1; kubectl() { command kubectl --context "$context" "$@"; }` + "\n"
	return r.run("bash", "-c", prelude+script, r.dir, target.context)
}

// notes returns the commands of one numbered step in the chart's notes.
func (r *release) notes(step int) (script string) {
	_, rest, _ := strings.Cut(r.helm("get", "notes", "felix"), fmt.Sprintf("\n%d. ", step))
	return strings.Split(rest, "\n\n")[1] + "\n"
}

// felixctl runs a command line through the shell function that the chart's notes define.
func (r *release) felixctl(line string) string {
	r.t.Helper()
	script := r.notes(2)
	return r.shell(script[strings.Index(script, "felixctl()"):strings.Index(script, "}\n")+2] + "felixctl " + line)
}
