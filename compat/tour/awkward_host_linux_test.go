package tour

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness/netns"
)

// awkwardShell replaces the prelude's start and stop. The node logs to a pipe, whose reader exits first, as after
// Ctrl-C on `felix serve | tee`.
const awkwardShell = `[[ $(id -u) != 0 || $ONE_USER ]]
ulimit -n 256
export TZ=PST8
start() {
  stop; rm -f ready log.pipe; mkfifo log.pipe
  cat log.pipe >>node.log & reader=$!
  bin/felix "$@" --ready-file ready >log.pipe 2>&1 & node=$!
  until [[ -e ready ]]; do kill -0 $node; sleep 0.05; done
}
stop() { if [[ $node ]]; then kill $reader; wait $reader || true; kill $node; wait $node; node=; fi; }
`

// afterTour runs on the README's cluster. kcat picks one of the addresses of localhost at random.
const afterTour = `bin/felixctl cluster status --wait --timeout 1m
for i in $(seq 12); do echo $i | kcat -b localhost:$((9092 + i % 3)) -P -t numbers; done
curl -sS --fail 'http://[::1]:8082/health'
[[ $(curl -s -o /dev/null -w '%{http_code}' -H 'Host: attacker.example' 'http://[::1]:8082/health') == 421 ]]
[[ $(ss -Hltun | awk '{print $5}' | grep -Ev '^(127\.0\.0\.1|\[::1\]):|:(5000|8080)$' || true) == '' ]]
bin/felixctl topic trim numbers --before $(date -u -d '1 hour ago' +%FT%T) --yes
[[ $(kcat -b localhost:9092 -C -t numbers -e | wc -l) == 12 ]]
stop
echo finished
`

func TestREADMEWorksOnAnAwkwardHost(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	hosts := filepath.Join(t.TempDir(), "hosts")
	must(os.WriteFile(hosts, []byte("::1 localhost\n127.0.0.1 localhost\n"), 0o644))
	must(netns.Run("mount --bind " + hosts + " /etc/hosts"))
	defer func() { must(netns.Run("umount /etc/hosts")) }()
	for _, addr := range []string{":5000", ":8080"} {
		ln, err := net.Listen("tcp", addr)
		must(err)
		defer ln.Close()
	}
	readme, err := os.ReadFile("../../README.md")
	must(err)
	script := awkwardShell + strings.ReplaceAll(scriptOf(string(readme)), "127.0.0.1", "localhost") + afterTour

	users, err := os.ReadFile("/proc/self/uid_map")
	must(err)
	asUser := "setpriv --reuid 65534 --regid 65534 --clear-groups"
	if strings.Fields(string(users))[2] == "1" { // an unprivileged user runs the test, and no other user is available
		asUser = "env ONE_USER=1"
	}
	out := runAs(t, strings.Fields(asUser), script)
	for _, want := range []string{"hello 2\nhello 3\n", "online", "finished"} {
		if !strings.Contains(out, want) {
			t.Errorf("no %q in the output", want)
		}
	}
}
