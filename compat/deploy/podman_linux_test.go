package deploy

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
)

// podmanConfig lets Podman run without systemd, even in a container. Its argument is the installation prefix.
const podmanConfig = `[engine]
runtime = "crun"
runtimes = {crun = ["%[1]s/bin/crun"]}
conmon_path = ["%[1]s/bin/conmon"]
helper_binaries_dir = ["%[1]s/lib/podman", "%[1]s/libexec/podman", "%[1]s/bin"]
cgroup_manager = "cgroupfs"
events_logger = "file"
lock_type = "file"
exit_command_delay = 5 # how long a process outlives each exec; Testcontainers needs time to read the status

[network]
firewall_driver = "nftables"
network_config_dir = "/run/containers/network-config"

[containers]
cgroups = "disabled"
default_ulimits = []
http_proxy = false
log_driver = "k8s-file"
`

// startPodman gives Podman private storage, and serves Docker's API for Compose.
func startPodman(t *testing.T) {
	if strings.Fields(read(t, "/proc/self/uid_map"))[2] == "1" {
		t.Skip("Podman needs root")
	}
	podman, err := exec.LookPath("podman")
	check(t, err)
	// These mounts exist only in the test's namespace. crun rejects a mix of cgroup versions.
	for dir, kind := range map[string]string{"/var/lib/containers": "tmpfs", "/sys/fs/cgroup": "cgroup2"} {
		check(t, netns.Run("mkdir -p "+dir, "mount -t "+kind+" podman "+dir))
		t.Cleanup(func() { check(t, netns.Run("umount --lazy "+dir)) })
	}
	home := t.TempDir()
	dir := filepath.Join(home, ".config/containers")
	check(t, os.MkdirAll(dir, 0o755))
	check(t, os.WriteFile(dir+"/policy.json", []byte(`{"default": [{"type": "insecureAcceptAnything"}]}`), 0o644))
	check(t, os.WriteFile(dir+"/test.conf", fmt.Appendf(nil, podmanConfig, filepath.Join(podman, "../..")), 0o644))
	const socket = "unix:///run/podman.sock"
	for _, name := range []string{"GOENV", "GOMODCACHE", "GOCACHE"} { // writeNotices needs them
		t.Setenv(name, strings.TrimSpace(run(t, "go", "env", name)))
	}
	t.Setenv("HOME", home)
	t.Setenv("CONTAINERS_CONF", dir+"/test.conf")
	t.Setenv("DOCKER_HOST", socket)
	api, err := harness.StartProcess(home+"/api.log", podman, "system", "service", "--time=0", socket)
	check(t, err)
	t.Cleanup(func() { check(t, api.Kill()) })
	await(t, "", "podman", "--url", socket, "version")
}

// buildImage builds the last stage of the Dockerfile as "felix". An empty directory replaces the base image.
func buildImage(t *testing.T) {
	sh(t, "tar -c -T /dev/null | podman import - "+baseImage(t, ""))
	buildStage(t, "", "felix")
}

// baseImage returns the image of the FROM line in which only suffix follows it.
func baseImage(t *testing.T, suffix string) string {
	return regexp.MustCompile(`(?m)^FROM (\S+)` + suffix + `$`).FindStringSubmatch(read(t, deployDir+"Dockerfile"))[1]
}

// buildStage builds a target of the Dockerfile. It needs no registry: the binaries under test replace the build stage,
// and the script of the tools stage runs on the host.
func buildStage(t *testing.T, target, tag string) {
	felix, err := harness.FelixBinary()
	check(t, err)
	stage := t.TempDir()
	run(t, "install", "-D", "-t", stage+"/src/bin", felix, felix+"ctl", deployDir+"../LICENSE")
	writeNotices(t, stage+"/src/bin")
	run(t, "install", "-d", stage+"/empty")
	run(t, deployDir+"dev-image/assemble.sh", harness.KafkaJars(), stage+"/out")
	// Podman's default format, OCI, has no health checks.
	run(t, "podman", "build", "--format=docker", "--pull=never", "--layers=false", "--build-context=build="+stage,
		"--build-context=tools="+stage, "--network=none",
		"--runtime-flag=cgroup-manager=disabled", "--ulimit=nofile=1024:1024", "--ulimit=nproc=4096:4096",
		"--file="+deployDir+"Dockerfile", "--target="+target, "--tag=docker.io/library/"+tag, deployDir+"..")
	expectOutput(t, "Mozilla Public License", "id=$(podman create "+tag+"); "+
		"podman cp $id:/usr/share/licenses/felix/THIRD_PARTY_NOTICES - | grep -a Mozilla; podman rm --volumes $id")
}

// removeContainers deletes all containers and volumes. It first prints their logs if the test has failed.
func removeContainers(t *testing.T) {
	if t.Failed() {
		out, _ := exec.Command("sh", "-c", "podman ps -aq | xargs -rn1 podman logs --tail=30").CombinedOutput()
		t.Logf("%s", out)
	}
	check(t, netns.Run("podman rm --all --force --time=0", "podman volume rm --all"))
}

func sh(t *testing.T, script string) string {
	t.Helper()
	return run(t, "timeout", "60", "sh", "-ec", script)
}

func expectOutput(t *testing.T, want, script string) {
	t.Helper()
	if out := sh(t, script); !strings.Contains(out, want) {
		t.Errorf("%s: got %q, want %q", script, out, want)
	}
}

// expectFailure checks that a script prints want and fails before its timeout.
func expectFailure(t *testing.T, want, script string) {
	t.Helper()
	expectOutput(t, want, "if { "+script+"; } 2>&1; then exit 1; fi")
}

// awaitHealthy runs a container's health check until it passes. Without systemd, Podman does not schedule it.
func awaitHealthy(t *testing.T, name string) {
	t.Helper()
	await(t, "healthy=true", "sh", "-c", "podman healthcheck run "+name+
		` && podman inspect -f 'healthy={{eq .State.Health.Status "healthy"}}' `+name)
}

// onNetwork returns the prefix of a command line that runs one of the host's programs in a container on a network.
func onNetwork(network string) string {
	prefix := "podman run --rm -i --no-healthcheck --entrypoint= --network=" + network
	for _, dir := range []string{"/usr", "/lib", "/lib64"} {
		if _, err := os.Stat(dir); err == nil {
			prefix += " -v " + dir + ":" + dir + ":ro"
		}
	}
	return prefix + " felix "
}
