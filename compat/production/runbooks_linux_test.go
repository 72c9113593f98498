package production

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"strings"
	"sync"
	"testing"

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
setpriv --pdeathsig KILL felix serve --config /etc/felix/felix.yml; done'`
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
	steps, page := codeBlocks(readGuide(t, "production.md"), "sh"), readGuide(t, "runbooks.md")
	s, setup := newSite(t), fakeSSH+runbook(t, page, "Runbooks")[0]
	follow := func(heading string, block int) string {
		t.Helper()
		return s.run(setup + runbook(t, page, heading)[block])
	}
	s.run(steps[1] + installOnHosts)
	s.serve(supervise, hosts...)
	s.run(steps[3] + steps[4] + "felixctl user grant shop --group packers")
	s.awaitSecret(asShop)
	s.run("felix init node-4@" + netns.Subnet + "4; mv felix-config/node-4 intruder")
	l := &load{site: s, acked: map[string]bool{}}
	l.restart()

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

	out, err := s.try(setup + `unset "nodes[2]"; ` + runbook(t, page, "Replace the peer CA")[0])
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
	workers []*worker
	stop    func()
	starts  int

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
