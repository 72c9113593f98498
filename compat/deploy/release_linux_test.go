package deploy

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

const releaseDir = deployDir + "release/"

// writeNotices writes THIRD_PARTY_NOTICES for both programs into dir.
func writeNotices(t *testing.T, dir string) {
	notices := run(t, releaseDir+"notices.sh", "./cmd/felixctl", "./cmd/felix")
	check(t, os.WriteFile(dir+"/THIRD_PARTY_NOTICES", []byte(notices), 0o644))
}

func TestNoticesCoverEveryLinkedModule(t *testing.T) {
	felix, err := harness.FelixBinary()
	check(t, err)
	dir := t.TempDir()
	writeNotices(t, dir)
	notices := read(t, dir+"/THIRD_PARTY_NOTICES")
	wanted := []string{"standard library: LICENSE", ": NOTICE\n", "Mozilla Public License, version 2.0", "= htmx"}
	linked := run(t, "go", "version", "-m", felix, felix+"ctl")
	for _, m := range regexp.MustCompile(`\tdep\t(\S+)\t(\S+)`).FindAllStringSubmatch(linked, -1) {
		wanted = append(wanted, "= "+m[1]+"@"+m[2]+": ")
	}
	if len(wanted) < 50 {
		t.Fatalf("found too few modules in %s", linked)
	}
	for _, want := range wanted {
		if !strings.Contains(notices, want) {
			t.Errorf("the notices lack %q", want)
		}
	}
}

func TestReleasedChartNamesItsImage(t *testing.T) {
	const image = "registry.example.com/felix:1.2.3"
	packed := filepath.Join(t.TempDir(), "chart.tgz")
	run(t, releaseDir+"chart.sh", image, packed)
	expectOutput(t, `image: "`+image+`"`, "helm template felix --kube-version=1.30.0 "+packed)
	expectOutput(t, `image: "own"`, "helm template felix --kube-version=1.30.0 --set=image=own "+packed)
	expectFailure(t, "set image", "helm template felix --kube-version=1.30.0 "+chart)
}

// buildPackages packs the binaries under test into dir, with the given version. It returns the packages' path without
// an extension.
func buildPackages(t *testing.T, dir, version string) string {
	felix, err := harness.FelixBinary()
	check(t, err)
	files := t.TempDir()
	run(t, "install", felix, felix+"ctl", files)
	writeNotices(t, files)
	arch := strings.TrimSpace(run(t, "go", "env", "GOARCH"))
	output := filepath.Join(dir, "felix-"+version+"-linux-amd64") // the name in the guide
	run(t, "env", "VERSION="+version, releaseDir+"packages.sh", files, files, arch, output)
	return output
}

func TestRPMHasTheProgramsTheUnitAndTheNotices(t *testing.T) {
	file := buildPackages(t, t.TempDir(), "1.2.3-rc.1") + ".rpm"
	listing := run(t, "rpm", "--query", "--package", "--scripts", "--queryformat",
		"%{NAME} %{VERSION}\n[%{FILEMODES:perms} %{FILEUSERNAME} %{FILENAMES}\n]", file)
	for _, want := range []string{
		"felix 1.2.3~rc.1", "-rwxr-xr-x root /usr/bin/felix\n", "-rwxr-xr-x root /usr/bin/felixctl\n",
		"-rw-r--r-- root /usr/lib/systemd/system/felix.service", "drwx------ felix /etc/felix\n",
		"drwx------ felix /var/lib/felix\n", "/usr/share/licenses/felix/THIRD_PARTY_NOTICES",
		"/usr/share/bash-completion/completions/felixctl", "/usr/share/zsh/site-functions/_felixctl", "useradd --system",
		"-rw-r--r-- root /usr/lib/systemd/system/felix-backup.service",
		"-rw-r--r-- root /usr/lib/systemd/system/felix-backup.timer",
	} {
		if !strings.Contains(listing, want) {
			t.Errorf("no %q in:\n%s", want, listing)
		}
	}
}

// debian is a minimal Debian system that systemd has booted as a container. It has only a loopback interface.
type debian struct {
	t    *testing.T
	root string
	init string // the PID of its systemd
}

func bootDebian(t *testing.T) *debian {
	if strings.Fields(read(t, "/proc/self/uid_map"))[2] == "1" {
		t.Skip("booting a container needs root")
	}
	d := &debian{t: t, root: t.TempDir()}
	run(t, "tar", "-xf", filepath.Join(harness.ModuleDir(), ".cache/debian.tar"), "-C", d.root)
	p, err := harness.StartProcess(filepath.Join(t.TempDir(), "boot.log"), "systemd-nspawn", "--directory="+d.root,
		"--boot", "--machine=felix-test", "--private-network", "--register=no", "--keep-unit", "--console=pipe")
	check(t, err)
	t.Cleanup(func() {
		if t.Failed() {
			journal, _ := d.try("journalctl --lines=40")
			t.Log(p.LogTail(), journal)
		}
		_, err := p.Stop()
		check(t, err)
	})
	check(t, p.WaitReady(t.Context(), func() bool {
		pid, _ := try(t, "pgrep", "--exact", "--parent", strconv.Itoa(p.PID()), "systemd")
		d.init = strings.TrimSpace(pid)
		state, _ := d.try("systemctl is-system-running || true")
		return state == "running\n" || state == "degraded\n"
	}))
	return d
}

// try runs a script as root, in root's home directory.
func (d *debian) try(script string) (string, error) {
	out, err := exec.Command("timeout", "120", "nsenter", "--all", "--target="+d.init, "env", "-i", "HOME=/root",
		"PATH=/usr/sbin:/usr/bin", "DEBIAN_FRONTEND=noninteractive", "bash", "-ec", "cd; "+script).CombinedOutput()
	return string(out), err
}

func (d *debian) run(script string) string {
	d.t.Helper()
	out, err := d.try(script)
	if err != nil {
		d.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

func (d *debian) expect(want, script string) {
	d.t.Helper()
	if got := d.run(script); !strings.Contains(got, want) {
		d.t.Fatalf("%s: got %q, want %q", script, got, want)
	}
}

func TestDebianPackageInstallsUpgradesAndRemoves(t *testing.T) {
	const (
		ctl     = "felixctl --config felix-config/felixctl.toml "
		state   = "systemctl show felix --property=ActiveState,UnitFileState --value | xargs"
		process = "systemctl show felix --property=MainPID --value"
		consume = ctl + "cluster status --wait && " + ctl + "consume orders --exit"
	)
	guide := read(t, "../../"+productionGuide)
	steps := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(guide, -1)
	quote := func(pattern string) string {
		t.Helper()
		text := regexp.MustCompile(pattern).FindString(guide)
		if text == "" {
			t.Fatalf("the guide has no %s", pattern)
		}
		return text
	}
	initOneMachine := quote("felix init node-1@127[^`]+")
	install, start := steps[0][1], steps[2][1]
	d := bootDebian(t)

	first := buildPackages(t, d.root+"/root", "1.2.3-rc.1")
	d.run(install)
	d.expect("inactive disabled", state)
	d.expect("__start_felixctl", "cat /usr/share/bash-completion/completions/felixctl")
	d.expect("Apache License", "cat /usr/share/licenses/felix/THIRD_PARTY_NOTICES")

	d.run(initOneMachine + "; " + start + steps[3][1])
	d.run(ctl + "cluster status --wait; " + ctl + "topic create orders; echo first | " + ctl + "produce orders")
	d.expect("felix /usr/bin/felix", `p=/proc/$(`+process+`); echo $(stat -c %U $p) $(readlink $p/exe)`)
	d.run("systemctl reload felix")

	before := d.run(process)
	check(t, os.Remove(first+".deb"))
	buildPackages(t, d.root+"/root", "1.2.3")
	d.expect("(1.2.3) over (1.2.3~rc.1)", install)
	d.expect("active enabled", state)
	if after := d.run(process); after != before {
		t.Errorf("the upgrade replaced the process %q with %q", before, after)
	}
	d.expect("first", "systemctl restart felix; "+consume)

	d.run("apt-get purge -y felix; test ! -e /usr/bin/felix; test -s /etc/felix/felix.yml; id felix")
	d.expect("inactive", state)
	d.expect("drain complete", "journalctl --unit=felix --lines=20")

	d.run(install)
	d.expect("inactive disabled", state)
	d.expect("first", "systemctl start felix; "+consume)

	// A command that ran as root has left its files in the data directory.
	d.run("systemctl stop felix; chown -R root /var/lib/felix/raft /var/lib/felix/shards")
	denied := d.run("sudo -u felix felix serve --config /etc/felix/felix.yml || true")
	_, remedy, found := strings.Cut(denied, "this user with ")
	if !found {
		t.Fatalf("no remedy in %q", denied)
	}
	d.expect("first", remedy+"systemctl start felix; "+consume)

	// The node was installed from an archive before it got the package.
	d.run("cp /usr/bin/felix* /usr/local/bin; sed s,/usr/,/usr/local/, /usr/lib/systemd/system/felix.service " +
		">/etc/systemd/system/felix.service; systemctl daemon-reload; systemctl reenable felix; systemctl restart felix")
	d.expect("/usr/local/bin/felix takes precedence", "dpkg --install felix-*.deb")
	d.run(regexp.MustCompile("rm /usr/local/bin/felix [^`]+").FindString(read(t, deployDir+"README.md")))
	d.expect("first", consume)
	d.expect("/usr/bin/felix", "readlink /proc/$("+process+")/exe")

	// A new node keeps its data on a second disk. A bind mount stands in for that.
	d.run("systemctl disable --now felix; rm -r felix-config /etc/felix/* /var/lib/felix/*; mkdir -p /disk /mnt/data; " +
		"echo /disk /mnt/data none bind >>/etc/fstab; systemctl daemon-reload; systemctl start mnt-data.mount")
	d.run(strings.Replace(initOneMachine, "init", "init "+quote("--data-dir /[^`]+"), 1) + "; " +
		quote("sudo install -d [^`]+") + "; " + start)
	d.expect("ReadWritePaths=/mnt/data/felix",
		"until journalctl --unit=felix --priority=err | grep 'read-only file system'; do sleep 0.1; done")
	d.run("systemctl stop felix; mkdir /etc/systemd/system/felix.service.d; " +
		"echo '" + quote("\\[Unit][^`]+") + "' >/etc/systemd/system/felix.service.d/override.conf; " +
		"systemctl daemon-reload; systemctl start felix")
	d.run(ctl + "cluster status --wait; " + ctl + "topic create orders; echo second | " + ctl + "produce orders")
	d.expect("inactive", "systemctl stop mnt-data.mount; "+state)
	d.expect("second", "systemctl start felix; test -d /disk/felix/shards; "+consume)
}
