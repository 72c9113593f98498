package kubernetes

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
)

const (
	// machineDirEnv is set once the tests run in private namespaces. It names the directory for all their files.
	machineDirEnv = "FELIX_TEST_MACHINE_DIR"
	machineIP     = "10.77.0.1"
	podNetwork    = "10.77.0.0/24"
	cgroupRoot    = "/sys/fs/cgroup"
	localVolumes  = 48
)

// hierarchy is a cgroup v1 hierarchy and this process's place in it.
type hierarchy struct{ controllers, path string }

func (h hierarchy) mountPoint() string {
	return filepath.Join(cgroupRoot, strings.TrimPrefix(h.controllers, "name="))
}

func hierarchies() (all []hierarchy, _ error) {
	text, err := os.ReadFile("/proc/self/cgroup")
	for line := range strings.Lines(string(text)) {
		if fields := strings.SplitN(strings.TrimSpace(line), ":", 3); fields[1] != "" {
			all = append(all, hierarchy{fields[1], fields[2]})
		}
	}
	if err == nil && (len(all) == 0 || os.Getuid() != 0) {
		err = errors.New("the private cluster needs root and cgroup v1; or set KUBE_CONTEXT, such as to a kind cluster")
	}
	return all, err
}

// runOnPrivateMachine runs this program again in new namespaces and cgroups, so that nothing outlasts it.
func runOnPrivateMachine(ctx context.Context) (err error) {
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	all, err := hierarchies()
	if err != nil {
		return err
	}
	dir, err := os.MkdirTemp("", "kube-")
	if err != nil {
		return err
	}
	var cgroups []string
	defer func() { err = errors.Join(err, os.RemoveAll(dir), removeCgroups(context.WithoutCancel(ctx), cgroups)) }()
	for _, h := range all {
		cgroup := filepath.Join(h.mountPoint(), h.path, filepath.Base(dir))
		if err := os.Mkdir(cgroup, 0o755); err != nil {
			return err
		}
		cgroups = append(cgroups, cgroup)
		for _, name := range []string{"cpuset.cpus", "cpuset.mems"} { // a new cpuset is empty
			if inherited, readErr := os.ReadFile(filepath.Join(cgroup, "..", name)); readErr == nil {
				err = errors.Join(err, os.WriteFile(filepath.Join(cgroup, name), inherited, 0o644))
			}
		}
	}
	self, selfErr := os.Executable()
	if err := errors.Join(err, selfErr); err != nil {
		return err
	}
	// The inner shell is process 1, and reaps the orphans of containerd.
	const script = `for cgroup in $0; do echo $$ > "$cgroup/cgroup.procs" || exit; done
		exec unshare --cgroup --ipc --mount --net --uts --pid --fork --kill-child --mount-proc sh -c '"$@"; exit' sh "$@"`
	cmd := exec.CommandContext(ctx, "sh", slices.Concat([]string{"-c", script, strings.Join(cgroups, " "), self}, os.Args[1:])...)
	cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), machineDirEnv+"="+dir), os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	return cmd.Run()
}

// removeCgroups retries, because the processes take a moment to exit.
func removeCgroups(ctx context.Context, cgroups []string) (err error) {
	for _, cgroup := range cgroups {
		err = errors.Join(err, retry(ctx, time.Minute, func() error {
			_, err := command(ctx, "find", cgroup, "-type", "d", "-delete")
			return err
		}))
	}
	return err
}

// retry calls try until it succeeds or limit has passed.
func retry(ctx context.Context, limit time.Duration, try func() error) error {
	for deadline := time.Now().Add(limit); ; {
		err := try()
		if err == nil || time.Now().After(deadline) || harness.Sleep(ctx, time.Second) != nil {
			return err
		}
	}
}

// machine is the private cluster. Its processes end with its PID namespace.
type machine struct{ dir, containerd string }

// startMachine starts the private cluster, and points target at it.
func startMachine(ctx context.Context, dir string) error {
	cache := filepath.Join(harness.ModuleDir(), ".cache")
	m := machine{dir, filepath.Join(cache, "containerd")}
	path := []string{cache + "/kubernetes/bin", m.containerd + "/usr/bin", m.containerd + "/usr/sbin", os.Getenv("PATH")}
	target.context, target.current.image, target.previous.image = "private", "localhost/felix:current", "localhost/felix:previous"
	err := errors.Join(os.Setenv("PATH", strings.Join(path, ":")), os.Setenv("HOME", dir), os.Setenv("NO_PROXY", "*"),
		os.Setenv("KUBECONFIG", m.path("kubeconfig")))
	for _, step := range []func(context.Context) error{m.isolate, m.startRuntime, m.startKubernetes, m.addVolumes, startDNS} {
		if err == nil {
			err = step(ctx)
		}
	}
	return err
}

func (m machine) path(name string) string { return filepath.Join(m.dir, name) }

// writeJSON writes a configuration file. Programs that expect YAML accept it too.
func (m machine) writeJSON(name string, v any) error {
	text, err := json.Marshal(v)
	return errors.Join(err, os.MkdirAll(filepath.Dir(m.path(name)), 0o755), os.WriteFile(m.path(name), text, 0o600))
}

type object = map[string]any

// isolate hides the parts of the host that Kubernetes would change.
func (m machine) isolate(context.Context) error {
	all, err := hierarchies()
	lines := []string{
		"hostname machine", "ip link set lo up", "ip link add pods up type bridge",
		"ip addr add " + machineIP + "/24 dev pods", "ip route add default dev pods",
	}
	for _, dir := range []string{"/run", "/var/lib", "/var/log", cgroupRoot} {
		lines = append(lines, "mount -t tmpfs tmpfs "+dir)
	}
	for _, h := range all {
		options := strings.Replace(h.controllers, "name=", "none,name=", 1)
		lines = append(lines, "mkdir "+h.mountPoint(), "mount -t cgroup -o "+options+" cgroup "+h.mountPoint())
	}
	// These kernel parameters have no namespace. The kubelet leaves them alone if they seem to have its values.
	for name, value := range map[string]string{
		"kernel/keys/root_maxbytes": "25000000", "kernel/keys/root_maxkeys": "1000000", "kernel/panic": "10",
		"kernel/panic_on_oops": "1", "vm/overcommit_memory": "1", "vm/panic_on_oom": "0",
	} {
		err = errors.Join(err, os.WriteFile(m.path(filepath.Base(name)), []byte(value), 0o644))
		lines = append(lines, "mount --bind "+m.path(filepath.Base(name))+" /proc/sys/"+name)
	}
	return errors.Join(err, netns.Run(append(lines, "mount --make-rshared /")...))
}

// daemon starts a program, and waits until the command line in ready succeeds.
func (m machine) daemon(ctx context.Context, ready string, argv ...string) error {
	p, err := harness.StartProcess(m.path(argv[0]+".log"), argv...)
	if err != nil {
		return err
	}
	err = retry(ctx, 3*time.Minute, func() error {
		_, err := command(ctx, strings.Fields(ready)...)
		return err
	})
	if err != nil {
		return fmt.Errorf("%s: %w\n%s", argv[0], err, p.LogTail())
	}
	return nil
}

func (m machine) startRuntime(ctx context.Context) error {
	const pauseImage = "localhost/pause:1"
	config := fmt.Sprintf(`version = 2
root = %q
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
disable_apparmor = true
restrict_oom_score_adj = true
sandbox_image = %q
[plugins."io.containerd.grpc.v1.cri".cni]
bin_dir = %q
conf_dir = %q
`, m.path("containerd"), pauseImage, m.containerd+"/usr/lib/cni", m.path("cni"))
	err := errors.Join(os.WriteFile(m.path("containerd.toml"), []byte(config), 0o600),
		m.writeJSON("cni/pods.conf", object{
			"cniVersion": "0.4.0", "name": "pods", "type": "bridge", "bridge": "pods", "isDefaultGateway": true,
			"ipam": object{"type": "host-local", "subnet": podNetwork},
		}), m.daemon(ctx, "ctr version", "containerd", "--config", m.path("containerd.toml")))
	if err != nil {
		return err
	}
	err = m.importImage(pauseImage, object{"User": "65535", "Entrypoint": []string{"/usr/local/bin/busybox", "sleep", "inf"}},
		m.containerd+"/bin/busybox")
	dockerfile, readErr := os.ReadFile(filepath.Join(harness.ModuleDir(), "..", "deploy", "Dockerfile"))
	stages := strings.Split(string(dockerfile), "\nFROM ")
	_, env, _ := strings.Cut(stages[len(stages)-1], "\nENV ")
	env, _, _ = strings.Cut(env, "\n")
	felix := object{
		"User": "65532:65532", "Entrypoint": []string{"felix"}, "Cmd": []string{"serve"},
		"Env": append(strings.Fields(env), "PATH=/usr/local/bin"),
	}
	for _, v := range []version{target.current, target.previous} {
		err = errors.Join(err, m.importImage(v.image, felix, v.felix, v.felix+"ctl"))
	}
	return errors.Join(err, readErr)
}

// importImage gives containerd an image that has only the given programs, so that no registry is needed.
func (m machine) importImage(name string, config object, programs ...string) error {
	root, layer := m.path("image/root"), m.path("image/layer.tar")
	err := netns.Run("rm -rf "+m.path("image"), "install -D -t "+root+"/usr/local/bin "+strings.Join(programs, " "),
		"install -d -o 65532 -g 65532 "+root+"/etc/felix "+root+"/var/lib/felix", "tar -cf "+layer+" -C "+root+" .")
	content, readErr := os.ReadFile(layer)
	return errors.Join(err, readErr,
		m.writeJSON("image/config.json", object{
			"os": "linux", "architecture": runtime.GOARCH, "config": config,
			"rootfs": object{"type": "layers", "diff_ids": []string{fmt.Sprintf("sha256:%x", sha256.Sum256(content))}},
		}),
		m.writeJSON("image/manifest.json",
			[]object{{"RepoTags": []string{name}, "Config": "config.json", "Layers": []string{"layer.tar"}}}),
		netns.Run("tar -cf "+m.path("image.tar")+" -C "+m.path("image")+" manifest.json config.json layer.tar",
			"ctr --namespace k8s.io images import "+m.path("image.tar")))
}

func (m machine) startKubernetes(ctx context.Context) error {
	token, key, kubeconfig := rand.Text(), m.path("accounts.key"), "--kubeconfig="+m.path("kubeconfig")
	err := errors.Join(netns.Run("openssl genrsa -out "+key+" 2048"),
		os.WriteFile(m.path("tokens.csv"), []byte(token+",tester,tester,system:masters\n"), 0o600),
		m.writeJSON("kubeconfig", object{
			"apiVersion": "v1", "kind": "Config", "current-context": target.context,
			"contexts": []object{{"name": target.context, "context": object{"cluster": "machine", "user": "tester"}}},
			"users":    []object{{"name": "tester", "user": object{"token": token}}},
			"clusters": []object{{"name": "machine", "cluster": object{
				"server": "https://localhost:6443", "insecure-skip-tls-verify": true,
			}}},
		}),
		m.writeJSON("kubelet.json", object{
			"apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
			"authentication": object{"anonymous": object{"enabled": true}, "webhook": object{"enabled": false}},
			"authorization":  object{"mode": "AlwaysAllow"},
			"clusterDNS":     []string{machineIP}, "clusterDomain": "cluster.local", "resolvConf": "",
			"containerRuntimeEndpoint": "unix:///run/containerd/containerd.sock", "volumePluginDir": m.path("plugins"),
			"failCgroupV1": false, "failSwapOn": false, "makeIPTablesUtilChains": false, "oomScoreAdj": 0,
			// The images cannot be pulled again, so a busy disk must not evict them.
			"imageGCHighThresholdPercent": 100, "evictionHard": object{"nodefs.available": "100Mi"},
		}))
	for _, d := range []struct {
		ready string
		argv  []string
	}{
		{"etcdctl endpoint health", []string{"etcd", "--data-dir=/run/etcd"}},
		{"kubectl get namespace default", []string{
			"kube-apiserver", "--etcd-servers=http://localhost:2379", "--advertise-address=" + machineIP,
			"--cert-dir=" + m.path("pki"), "--token-auth-file=" + m.path("tokens.csv"),
			"--service-account-key-file=" + key, "--service-account-signing-key-file=" + key,
			"--service-account-issuer=machine", "--service-cluster-ip-range=10.78.0.0/24",
			"--kubelet-preferred-address-types=InternalIP",
		}},
		{"kubectl get serviceaccount default", []string{
			"kube-controller-manager", kubeconfig, "--leader-elect=false", "--service-account-private-key-file=" + key,
			"--root-ca-file=" + m.path("pki/apiserver.crt"),
		}},
		{"true", []string{"kube-scheduler", kubeconfig, "--leader-elect=false"}},
		{"kubectl wait --for=condition=Ready node/machine", []string{
			"kubelet", kubeconfig, "--config=" + m.path("kubelet.json"), "--root-dir=" + m.path("kubelet"),
			"--node-ip=" + machineIP,
		}},
	} {
		if err == nil {
			err = m.daemon(ctx, d.ready, d.argv...)
		}
	}
	return err
}

// addVolumes creates the volumes for all tests. As on a new file system, only root may write to them.
func (m machine) addVolumes(ctx context.Context) error {
	var volumes []object
	for i := range localVolumes {
		name := fmt.Sprint("volume-", i)
		if err := os.MkdirAll(m.path(name+"/lost+found"), 0o755); err != nil {
			return err
		}
		anyNode := object{"matchExpressions": []object{{"key": "kubernetes.io/os", "operator": "Exists"}}}
		volumes = append(volumes, object{
			"apiVersion": "v1", "kind": "PersistentVolume", "metadata": object{"name": name},
			"spec": object{
				"local": object{"path": m.path(name)}, "accessModes": []string{"ReadWriteOnce"},
				"capacity":     object{"storage": volumeSize},
				"nodeAffinity": object{"required": object{"nodeSelectorTerms": []object{anyNode}}},
			},
		})
	}
	if err := m.writeJSON("volumes.json", object{"apiVersion": "v1", "kind": "List", "items": volumes}); err != nil {
		return err
	}
	_, err := command(ctx, "kubectl", "create", "-f", m.path("volumes.json"))
	return err
}
