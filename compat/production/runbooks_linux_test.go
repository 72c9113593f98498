package production

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/felixlog/felix/client"
	"github.com/felixlog/felix/compat/harness"
	"github.com/felixlog/felix/compat/harness/netns"
)

const (
	// fakeSSH runs a command in the directory that stands for a host's file system. Its systemctl works with supervise.
	fakeSSH = `
ssh() { ( cd "$1"; shift; local command="$*"; eval "${command//\/etc\//$PWD/etc/}" ); }
sudo() { if [ $1 = install ]; then install "${@:4}"; else "$@"; fi; }
systemctl() {
  if [ $1 != start ]; then
    touch stopped
    local pid=$(cat data/LOCK)
    kill $pid
    tail --pid $pid --sleep-interval 0.05 -f /dev/null
  fi
  [ $1 = stop ] || rm stopped
}
`
	// supervise stands for the systemd unit. The site replaces /etc/ with the host's directory.
	supervise = `env FELIX_METRICS_LISTEN=0.0.0.0:8080 bash -c 'while sleep 0.05; do [ -e /etc/../stopped ] ||
env $(cat /etc/default-felix 2>/dev/null) setpriv --pdeathsig KILL felix serve --config /etc/felix/felix.yml; done'`
)

// runbook returns the commands of one section of the runbooks.
func runbook(t *testing.T, page, heading string) []string {
	_, section, _ := strings.Cut(page, "# "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	blocks := codeBlocks(section, "sh")
	if len(blocks) == 0 {
		t.Fatalf("the runbooks have no commands under %q", heading)
	}
	return blocks
}

// compat/deploy runs the section about backups, which needs systemd.
func TestRunbooksUnderLoad(t *testing.T) {
	l := startUnderLoad(t)
	s, follow := l.site, l.follow
	s.run("felix init node-4@" + netns.Subnet + "4; mv felix-config/node-4 intruder")

	served := func() string { return s.run("cat */etc/felix/server.pem") }
	before := served()
	if out := follow("Renew the certificates", 0); served() == before || !strings.Contains(out, "node-3/peer.pem") {
		t.Errorf("the certificates were not renewed and listed:\n%s", out)
	}
	l.expectProgress(l.workers)

	follow("Replace the CA that clients trust", 0)
	l.restart()
	follow("Replace the CA that clients trust", 1)
	l.expectProgress(l.workers)
	l.restart()

	out, err := s.try(l.script(`unset "nodes[2]"`, "Replace the peer CA", 0))
	if err == nil || !strings.Contains(out, "node-3: has different CAs") || strings.Contains(out, "now from the new CA") {
		t.Fatalf("the replacement did not stop at a node that it missed (%v):\n%s", err, out)
	}
	follow("Replace the peer CA", 0)
	l.expectProgress(l.workers)
	s.expectOldPeerCARefused()

	follow("Change a node's address", 0)
	moved := netns.Subnet + "33"
	s.run("ln -s " + hosts[2] + " " + moved)
	for _, change := range []string{"del " + hosts[2], "add " + moved} {
		s.check(netns.Run(netns.Enter(hosts[2]) + " ip address " + change + "/24 dev eth0"))
	}
	if out := follow("Change a node's address", 1); strings.Contains(out, "certificate") {
		t.Errorf("status after the move:\n%s", out)
	}
	s.eventually("felixctl topic describe orders --nodes | grep node-3") // it leads again, so clients must use the new address
	l.expectProgress(l.workers)

	l.stop()
	l.checkLog()
	s.run("felixctl consume orders --group packers --exit" + asShop)
	if out := follow("Remove an application", 0); !strings.Contains(out, "packers") {
		t.Errorf("the application's group was not listed:\n%s", out)
	}
	s.expectRejected("felixctl topic list" + asShop)
	s.eventually("test -z \"$( (felixctl group ls; felixctl topic ls) | grep -e packers -e orders)\"")
}

// startUnderLoad follows the production guide, and starts an application.
func startUnderLoad(t *testing.T) *load {
	steps, page := codeBlocks(readGuide(t, "production.md"), "sh"), readGuide(t, "runbooks.md")
	l := &load{site: newSite(t), runbooks: page, acked: map[string]bool{}}
	l.run(steps[1] + installOnHosts)
	l.serve(supervise, hosts...)
	l.run(steps[3] + steps[4])
	l.awaitSecret(asShop)
	l.restart()
	return l
}

// script returns one block of the runbooks, after the functions that it needs and the commands in before.
func (l *load) script(before, heading string, block int) string {
	return fakeSSH + runbook(l.T, l.runbooks, "Runbooks")[0] + before + "\n" + runbook(l.T, l.runbooks, heading)[block]
}

func (l *load) follow(heading string, block int) string {
	l.Helper()
	return l.run(l.script("", heading, block))
}

func TestRunbooksStopBeforeTheyCauseAnOutage(t *testing.T) {
	const (
		// impatient shortens the ten minutes of in_sync.
		impatient = `felixctl() { timeout 3 felixctl "$@"; }`
		// unreachable lets the first check pass, so that the next one is that of push.
		unreachable = `felixctl() { if [ -e checked ]; then
timeout 3 felixctl "$@" --controlplane-url https://127.0.0.1:1; else touch checked; command felixctl "$@"; fi; }`
	)
	l := startUnderLoad(t)
	expectStop := func(before, heading string) {
		t.Helper()
		state := func() string { return l.run("cat */data/LOCK */etc/felix/{felix.yml,peer.pem,server.pem}") }
		was := state()
		if out, err := l.try(l.script(before, heading, 0)); err == nil || state() != was {
			t.Fatalf("%s: got %v, want a failure before any node restarts or changes its certificate:\n%s", heading, err, out)
		}
		l.expectProgress(l.workers)
	}

	l.checkInitAfterSudo()
	expectStop(unreachable, "Replace the peer CA")
	if trusted := l.run("grep -c BEGIN " + hosts[0] + "/etc/felix/peer-ca.pem"); trusted != "2\n" {
		t.Errorf("the node trusts %s CAs, want the old one and the new one", trusted)
	}

	l.run(fakeSSH + "ssh " + hosts[1] + " sudo systemctl stop felix")
	for _, heading := range []string{"Replace the peer CA", "Replace the CA that clients trust", "Change a node's address"} {
		expectStop(impatient, heading)
	}
	for _, function := range []string{"restart_all", "push"} {
		expectStop(impatient+"; "+function+" || exit", "Runbooks")
	}

	l.run(fakeSSH + "ssh " + hosts[1] + " sudo systemctl start felix")
	l.follow("Replace the peer CA", 0)
	l.stop()
	l.checkLog()
}

// checkInitAfterSudo checks that felix init changes nothing while it cannot read one of its files.
func (s *site) checkInitAfterSudo() {
	const file = "felix-config/node-3/peer.pem"
	if err := os.Chown(file, 54321, 54321); err != nil {
		return // the test does not run as root
	}
	state := func() string {
		return s.run("cat felix-config/controllers.txt felix-config/*.pem felix-config/*/felix.yml")
	}
	before := state()
	for _, step := range []string{"renew", "set-address node-3@" + netns.Subnet + "9", "replace-ca peer add"} {
		out, err := s.try("felix init " + step)
		if err == nil || !strings.Contains(out, "sudo chown -R") || strings.Contains(out, "delete") || state() != before {
			s.Errorf("felix init %s: got %v, want only a chown as the remedy, and no change:\n%s", step, err, out)
		}
	}
	s.check(os.Chown(file, nobody, nobody))
}

func TestRunbookRecoversALostConfiguration(t *testing.T) {
	const heading = "Recover a lost felix-config"
	l := startUnderLoad(t)
	l.run("rm -r felix-config")
	l.follow(heading, 0)
	if out, err := l.try("felix init node-1@" + hosts[0]); err == nil || !strings.Contains(out, "ca.key is missing") {
		t.Fatalf("felix init did not refuse to create a new CA (%v):\n%s", err, out)
	}

	l.run("echo 0123456789abcdef > felix-config/admin.secret; scp felix-config/admin.secret " + hosts[0] + ":/etc/felix")
	defaults := hosts[0] + "/etc/default-felix"
	l.run(fakeSSH + "echo FELIX_RESET_ADMIN=true FELIX_ADMIN_SECRET_FILE=" + hosts[0] + "/etc/felix/admin.secret > " +
		defaults + "; ssh " + hosts[0] + " sudo systemctl restart felix")
	l.await(func() error {
		if log, err := os.ReadFile(l.nodes[hosts[0]].LogPath); !strings.Contains(string(log), "administrator reset") {
			return errors.Join(err, errors.New("the administrator was not reset"))
		}
		return nil
	})
	l.run("rm " + defaults + " " + hosts[0] + "/etc/felix/admin.secret")

	l.follow(heading, 1)
	l.follow("Replace the peer CA", 0)
	l.follow("Replace the CA that clients trust", 0)
	l.restart()
	l.follow("Replace the CA that clients trust", 1)
	l.follow("Renew the certificates", 0)
	l.stop()
	l.checkLog()
}

func TestRunbookReplacesExpiredCAs(t *testing.T) {
	l := startUnderLoad(t)
	for _, ca := range []struct{ name, base string }{{"peer", "peer-ca"}, {"server", "ca"}} {
		l.stop()
		l.stop = nil
		end := time.Now().Add(3 * time.Second)
		l.shortenCA("felix-config/"+ca.base, end)
		l.run("for to in felix-config/node-? */etc/felix; do cp felix-config/" + ca.base + ".pem $to; done")
		l.check(harness.Sleep(t.Context(), time.Until(end)+time.Second))
		for _, ip := range hosts[1:] { // so that they need new connections
			l.run(fakeSSH + "ssh " + ip + " sudo systemctl restart felix")
		}
		if out, err := l.try("timeout 3 felixctl cluster status --wait=in-sync"); err == nil {
			t.Fatalf("the cluster works with an expired %s CA:\n%s", ca.name, out)
		}
		l.run(strings.Replace(l.script("", "Replace a CA that has expired", 0), "ca=peer", "ca="+ca.name, 1))
		l.restart()
	}
	l.stop()
	l.checkLog()
}

// shortenCA signs the CA in base.pem again with its own key, so that it ends at the given time.
func (s *site) shortenCA(base string, end time.Time) {
	pair, err := tls.LoadX509KeyPair(base+".pem", base+".key")
	s.check(err)
	pair.Leaf.NotAfter = end
	der, err := x509.CreateCertificate(rand.Reader, pair.Leaf, pair.Leaf, pair.Leaf.PublicKey, pair.PrivateKey)
	s.check(err)
	s.check(os.WriteFile(base+".pem", pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
}

// expectOldPeerCARefused starts a node that trusts the new peer CA, but has a certificate from the old one.
func (s *site) expectOldPeerCARefused() {
	s.run("cat felix-config/peer-ca.pem >> intruder/peer-ca.pem")
	ip := netns.Subnet + "4"
	s.check(netns.AddHost(ip, ip))
	defer func() { s.check(netns.RemoveHost(ip)) }()
	p, err := harness.StartProcess("intruder.log", append(append(strings.Fields(netns.Enter(ip)), s.shell...),
		"exec felix serve --config intruder/felix.yml --data-dir intruder/data")...)
	s.check(err)
	s.await(func() error {
		if !strings.Contains(p.LogTail(), "which is not this cluster's peer CA") {
			return errors.New(p.LogTail())
		}
		return nil
	})
	_ = p.Kill() // it may have exited
	s.run("test -z \"$(felixctl node ls | grep node-4)\"")
}

// clientCAFile is the application's own copy of the CA.
const clientCAFile = "client-ca.pem"

// load is an application that writes over both protocols, and records what was acknowledged.
type load struct {
	*site
	runbooks string // the page
	workers  []*worker
	stop     func()
	starts   int

	mu    sync.Mutex
	acked map[string]bool
}

// restart starts the application again, with a new copy of the CA.
func (l *load) restart() {
	if l.stop != nil {
		l.stop()
	}
	l.starts++
	l.run("cp " + caFile + " " + clientCAFile)
	tokens, err := client.NewRenewingToken(client.Credentials{
		URLs: addrs("https://%s:8443"), User: "shop", Secret: secretFile, CAFile: clientCAFile,
	})
	l.check(err)
	native, err := client.Connect(l.Context(), client.Config{Addrs: addrs("%s:5000"), Token: tokens, CAFile: clientCAFile})
	l.check(err)
	publisher, err := native.NewPublisher(client.Stream{Name: "orders"}, client.PublisherOptions{})
	l.check(err)
	ca, err := os.ReadFile(clientCAFile)
	l.check(err)
	secret, err := secretFile.Token(l.Context())
	l.check(err)
	conf := &tls.Config{RootCAs: x509.NewCertPool()}
	conf.RootCAs.AppendCertsFromPEM(ca)
	kafka, err := kgo.NewClient(kgo.SeedBrokers(addrs("%s:9092")...), kgo.DialTLSConfig(conf),
		kgo.MetadataMinAge(100*writeInterval), kgo.SASL(scram.Auth{User: "shop", Pass: secret}.AsSha256Mechanism()))
	l.check(err)
	context.AfterFunc(l.Context(), kafka.Close)

	var running sync.RWMutex // each write holds it, so that stop interrupts none
	stopped := false
	start := func(name string, write func(ctx context.Context, value []byte) error) *worker {
		prefix := fmt.Sprintf("%s-%d-", name, l.starts)
		return l.startWorker(name, func(ctx context.Context, key []byte) error {
			running.RLock()
			defer running.RUnlock()
			if stopped {
				return errors.New("stopped")
			}
			return errors.Join(write(ctx, append([]byte(prefix), key...)), harness.Sleep(ctx, 4*writeInterval))
		})
	}
	l.workers = []*worker{
		start("native", func(ctx context.Context, value []byte) error {
			_, err := publisher.Publish(ctx, client.Record{Key: value, Value: value})
			return l.record(value, err)
		}),
		start("kafka", func(ctx context.Context, value []byte) error {
			return l.record(value, kafka.ProduceSync(ctx, &kgo.Record{Topic: "orders", Key: value, Value: value}).FirstErr())
		}),
		// The clients keep their connections, so this checks what a new one would see.
		start("handshake", func(ctx context.Context, _ []byte) error { return checkCertificates(ctx, conf) }),
	}
	l.stop = func() {
		l.expectProgress(l.workers)
		running.Lock()
		defer running.Unlock()
		stopped = true
		kafka.Close()
		l.check(native.Close())
	}
	l.expectProgress(l.workers)
}

func (l *load) record(value []byte, err error) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.acked[string(value)] = true
	}
	return err
}

// checkCertificates returns an error if one of the two nodes that keep their address presents a certificate that conf
// rejects.
func checkCertificates(ctx context.Context, conf *tls.Config) error {
	for _, addr := range addrs("%s:9092")[:2] {
		conn, err := (&tls.Dialer{Config: conf}).DialContext(ctx, "tcp", addr)
		if errors.As(err, new(*tls.CertificateVerificationError)) {
			return err
		} else if err == nil {
			_ = conn.Close()
		}
	}
	return nil
}

// checkLog checks that the topic has each acknowledged record once, and no other.
func (l *load) checkLog() {
	stored := strings.Fields(l.run("felixctl consume orders --exit 2>/dev/null"))
	total := len(l.acked)
	for _, value := range stored {
		if !l.acked[value] {
			l.Fatalf("%s was not acknowledged, or is stored twice", value)
		}
		delete(l.acked, value)
	}
	if len(l.acked) > 0 {
		l.Fatalf("%d of %d acknowledged records are missing", len(l.acked), total)
	}
	l.Logf("%d acknowledged records", total)
}
