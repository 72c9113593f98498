package deploy

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness/netns"
)

func TestSystemdUnit(t *testing.T) {
	const ip = netns.Subnet + "30"
	e, text := newEngine(t), read(t, deployDir+"systemd/felix.service")
	installed := filepath.Join(e.dir, "felix.service") // verify requires the program to exist
	check(t, os.WriteFile(installed, []byte(strings.Replace(text, "ExecStart=", "ExecStart="+e.root(), 1)), 0o644))
	if out := run(t, "sh", "-c", `systemd-analyze verify "$0" 2>&1`, installed); strings.Contains(out, "felix") {
		t.Errorf("systemd-analyze: %s", out)
	}
	unit := map[string]string{}
	for line := range strings.Lines(text) {
		key, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		unit[key] = value
	}
	if unit["User"] != "felix" {
		t.Errorf("User = %q, want felix", unit["User"])
	}
	ctl := e.provision("node-1@" + ip)
	c := container{
		ip: ip, user: e.image.user, entrypoint: strings.Fields(unit["ExecStart"]),
		mounts: []mount{
			{Source: "workstation/node-1", Target: configDir, ReadOnly: true},
			{Source: "state", Target: "/var/lib/" + unit["StateDirectory"]},
		},
	}
	e.addHost("node-1", ip)
	p := e.start(c)
	e.exercise(ctl, func() {
		run(t, "env", fmt.Sprint("MAINPID=", p.PID()), "sh", "-c", unit["ExecReload"])
		check(t, p.WaitReady(t.Context(), func() bool { return strings.Contains(p.LogTail(), "reload") }))
		e.stop(p)
		e.start(c)
	})
}
