package provision

import (
	"bytes"
	"crypto/x509"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/server/internal/certs"
)

var threeHosts = []Host{{"a", "10.0.0.1"}, {"b", "10.0.0.2"}, {"c", "10.0.0.3"}}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newDeployment(t *testing.T) Deployment {
	d := Deployment{Dir: t.TempDir(), DataDir: "data"}
	check(t, d.Add(threeHosts))
	check(t, d.Add([]Host{{"broker", "10.0.0.4"}}))
	return d
}

// snapshot returns the contents of all files, by their paths in the directory.
func snapshot(t *testing.T, d Deployment) map[string]string {
	files := map[string]string{}
	check(t, fs.WalkDir(os.DirFS(d.Dir), ".", func(path string, e fs.DirEntry, err error) error {
		if err != nil || e.IsDir() {
			return err
		}
		text, err := os.ReadFile(d.path(path))
		files[path] = string(text)
		return err
	}))
	return files
}

// accepts reports whether a node with the first files accepts the certificate of a node with the second.
func accepts(t *testing.T, ca CA, truster, holder map[string]string, node string) bool {
	file := filepath.Join(t.TempDir(), "leaf.pem")
	check(t, os.WriteFile(file, []byte(holder[node+"/"+ca.leafFile]), 0o600))
	chain, err := certs.ReadBundle(file)
	check(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(truster["b/"+ca.File()]))
	_, err = chain[0].Verify(x509.VerifyOptions{Roots: roots})
	return err == nil
}

func TestEachStepOfACAReplacementIsCompatibleWithThePreviousOne(t *testing.T) {
	for _, ca := range []CA{ServerCA, PeerCA} {
		t.Run(ca.Name, func(t *testing.T) {
			d := newDeployment(t)
			first := snapshot(t, d)
			before := first
			repeat := func(step Step) func() error { return func() error { return d.ReplaceCA(ca, step) } }
			renew := func() error { _, err := d.Renew(); return err }
			for i, action := range []func() error{
				repeat(Add), repeat(Add), renew, repeat(Switch), repeat(Switch), renew, repeat(Retire), repeat(Retire), renew,
			} {
				check(t, action())
				after := snapshot(t, d)
				for _, node := range []string{"a", "broker"} {
					if !accepts(t, ca, before, after, node) || !accepts(t, ca, after, before, node) {
						t.Fatalf("action %d cuts off %s while only some nodes have the files", i, node)
					}
				}
				before = after
			}
			if accepts(t, ca, before, first, "a") {
				t.Error("a certificate of the old CA is still accepted")
			}
			if !slices.Contains(slices.Collect(maps.Values(before)), first[ca.keyFile()]) {
				t.Error("the old key was deleted")
			}
			broker := d.configOf(Host{Node: "broker"})
			broker.Roles = d.configOf(threeHosts[0]).Roles
			if certs.Check(broker) == nil {
				t.Error("the broker got a controller's certificate")
			}
		})
	}
}

func TestStepOutOfOrderChangesNothing(t *testing.T) {
	d := newDeployment(t)
	refuse := func(step Step, remedy string) {
		t.Helper()
		before := snapshot(t, d)
		if err := d.ReplaceCA(PeerCA, step); err == nil || !strings.Contains(err.Error(), remedy) {
			t.Errorf("%s: got %v, want %q", step, err, remedy)
		}
		if !maps.Equal(before, snapshot(t, d)) {
			t.Errorf("%s has changed files", step)
		}
	}
	revert := func(files map[string]string, path string) {
		check(t, os.WriteFile(d.path(path), []byte(files[path]), 0o600))
	}
	first := snapshot(t, d)
	refuse(Switch, "peer add")
	check(t, d.ReplaceCA(PeerCA, Add))
	refuse(Retire, "peer switch")
	revert(first, "c/peer-ca.pem")
	refuse(Switch, "peer add")
	check(t, d.ReplaceCA(PeerCA, Add))
	check(t, d.ReplaceCA(PeerCA, Switch))
	refuse(Add, "peer retire")
	revert(first, "c/peer.pem")
	refuse(Retire, "peer switch")
}

func TestSwitchContinuesAfterAnInterruption(t *testing.T) {
	moves := [][2]string{{"peer-ca.key", "peer-ca.key.retired-x"}, {"peer-ca.new.key", "peer-ca.key"}}
	for done := range len(moves) {
		d := newDeployment(t)
		check(t, d.ReplaceCA(PeerCA, Add))
		for _, move := range moves[:done+1] { // after the first, it is as if the old key had been lost
			check(t, os.Rename(d.path(move[0]), d.path(move[1])))
		}
		check(t, d.ReplaceCA(PeerCA, Switch))
		check(t, d.ReplaceCA(PeerCA, Retire))
		check(t, certs.Check(d.configOf(threeHosts[0])))
	}
}

func TestRenewalKeepsEveryCAOfTheBundle(t *testing.T) {
	d := newDeployment(t)
	bundle := snapshot(t, newDeployment(t))["peer-ca.pem"] + snapshot(t, d)["peer-ca.pem"]
	check(t, os.WriteFile(d.path("peer-ca.pem"), []byte(bundle), 0o600))
	check(t, d.Add(threeHosts))
	if got, err := os.ReadFile(d.path("a", "peer-ca.pem")); err != nil || !bytes.Equal(got, []byte(bundle)) {
		t.Errorf("got %s, %v", got, err)
	}
}

func TestCAThatEndsBeforeItsCertificatesIsAWarning(t *testing.T) {
	d := Deployment{Dir: t.TempDir(), DataDir: "data"}
	_, err := certs.OpenAuthority(d.path("peer-ca"), "old", time.Now().AddDate(-9, -6, 0))
	check(t, err)
	check(t, d.Add(threeHosts))
	if got := d.Warnings(threeHosts); len(got) != 1 || !strings.Contains(got[0], "replace-ca peer add") {
		t.Errorf("got %q", got)
	}
}

func TestOnlyNamingANodeGivesItALaterTimeOfIssue(t *testing.T) {
	d, broker := newDeployment(t), Host{"broker", "10.0.0.44"}
	issued := func() time.Time {
		chain, err := certs.ReadBundle(d.path(broker.Node, peerCertFile))
		check(t, err)
		return peer.IssueTime(chain[0])
	}
	revoked := time.Now().Add(-time.Hour).Truncate(time.Second)
	check(t, issuePeerCert(d.Dir, broker.Node, revoked, peer.BrokerOnlyUnit))
	_, err := d.Renew()
	check(t, errors.Join(err, d.ReplaceCA(PeerCA, Add), d.ReplaceCA(PeerCA, Switch)))
	setAddress(t, d, broker)
	if !issued().Equal(revoked) {
		t.Errorf("a revoked node has got a certificate of %v", issued())
	}
	check(t, d.Add([]Host{broker}))
	if !issued().After(revoked) {
		t.Error("the node cannot be admitted again")
	}
}

func TestMissingCAIsNeverCreatedAgain(t *testing.T) {
	for _, ca := range []CA{ServerCA, PeerCA} {
		d := newDeployment(t)
		check(t, errors.Join(os.Remove(d.path(ca.File())), os.Remove(d.path(ca.keyFile()))))
		before := snapshot(t, d)
		if _, err := d.Renew(); err == nil || d.Add(threeHosts) == nil || !maps.Equal(before, snapshot(t, d)) {
			t.Errorf("%s: got %v, want an error and no change", ca.Name, err)
		}
	}
}

func TestSwitchWithoutTheNewKeyFails(t *testing.T) {
	d := newDeployment(t)
	check(t, errors.Join(d.ReplaceCA(PeerCA, Add), os.Remove(d.path("peer-ca.new.key"))))
	if err := d.ReplaceCA(PeerCA, Switch); err == nil {
		t.Fatal("the old key was taken for the new one")
	}
	check(t, os.Remove(d.path("peer-ca.new.pem")))
	check(t, errors.Join(d.ReplaceCA(PeerCA, Add), d.ReplaceCA(PeerCA, Switch), d.ReplaceCA(PeerCA, Retire)))
}

func TestNodeDirectoriesWithoutTheirCAsAreNotInitializedAgain(t *testing.T) {
	lost, d := newDeployment(t), Deployment{Dir: t.TempDir(), DataDir: "data"}
	for _, h := range threeHosts {
		check(t, os.CopyFS(d.path(h.Node), os.DirFS(lost.path(h.Node))))
	}
	before := snapshot(t, d)
	err := d.Add(threeHosts)
	if err == nil || !strings.Contains(err.Error(), seeRecovery) || !maps.Equal(before, snapshot(t, d)) {
		t.Errorf("got %v, want an error that names the runbook, and no change", err)
	}
}

func TestCAReplacementDoesNotHandOutAnExpiredOwnCertificate(t *testing.T) {
	dir := t.TempDir()
	issuer, err := certs.OpenAuthority(filepath.Join(dir, "ca"), "company", time.Now().AddDate(-3, 0, 0))
	check(t, err)
	issue := func(at time.Time) (cert, key []byte) {
		cert, key, err := issuer.IssueServer([]string{"felix.example.com", "10.0.0.1", "10.0.0.2", "10.0.0.3"}, at)
		check(t, err)
		return cert, key
	}
	valid, key := issue(time.Now())
	check(t, writeFiles(dir, map[string][]byte{serverCertFile: valid, serverKeyFile: key}))
	d := Deployment{Dir: t.TempDir(), DataDir: "data"}
	withFlags := d
	withFlags.CertFile, withFlags.KeyFile = filepath.Join(dir, serverCertFile), filepath.Join(dir, serverKeyFile)
	withFlags.CAFile = filepath.Join(dir, "ca.pem")
	check(t, withFlags.Add(threeHosts))
	expired, key := issue(time.Now().AddDate(-2, 0, 0))
	for _, to := range []string{d.Dir, d.path("a")} {
		check(t, writeFiles(to, map[string][]byte{serverCertFile: expired, serverKeyFile: key}))
	}

	before := snapshot(t, d)
	err = d.ReplaceCA(PeerCA, Add)
	if err == nil || !strings.Contains(err.Error(), "--tls-cert") || !maps.Equal(before, snapshot(t, d)) {
		t.Fatalf("got %v, want an error that names --tls-cert, and no change", err)
	}
	check(t, withFlags.ReplaceCA(PeerCA, Add))
	if snapshot(t, d)["a/"+serverCertFile] != string(valid) {
		t.Error("the node's directory does not have the certificate of --tls-cert")
	}
	check(t, d.ReplaceCA(PeerCA, Switch))
}

func TestEditedFilesMayStartWithAByteOrderMark(t *testing.T) {
	d := newDeployment(t)
	for _, name := range []string{controllersFile, caFile, PeerCA.File()} {
		check(t, os.WriteFile(d.path(name), []byte("\ufeff"+snapshot(t, d)[name]), 0o600))
	}
	_, err := d.Renew()
	check(t, err)
}
