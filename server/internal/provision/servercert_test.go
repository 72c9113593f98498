package provision

import (
	"slices"
	"testing"

	"github.com/felixlog/felix/server/internal/certs"
)

func TestOwnCertificateIsCheckedAndKept(t *testing.T) {
	a, b := Host{"a", "a.example.com"}, Host{"b", "b.example.com"}
	issuer := Deployment{Dir: t.TempDir(), ExtraNames: []string{"*.example.com"}}
	add := func(d Deployment, valid bool, hosts ...Host) {
		t.Helper()
		if err := d.Add(hosts); (err == nil) != valid {
			t.Fatalf("got %v, want success: %v", err, valid)
		}
	}
	add(issuer, true, a)
	add(Deployment{Dir: issuer.Dir}, true, a) // a renewal keeps the wildcard
	add(issuer, false, b)                     // a standalone node has no peers

	d := Deployment{Dir: t.TempDir(), CertFile: issuer.path("a", serverCertFile), KeyFile: issuer.path("a", serverKeyFile)}
	add(d, false, a, b) // unknown CA
	d.CAFile = issuer.path(caFile)
	add(d, false, a, Host{"b", "b.example.org"})
	add(d, true, a, b)
	c := Host{"c", "c.example.com"}
	add(Deployment{Dir: d.Dir}, true, c)
	if got := d.currentNames(c); !slices.Equal(got, issuer.currentNames(a)) {
		t.Errorf("the added node has a certificate for %v", got)
	}
}

func TestCertificateOfAPodCoversItsService(t *testing.T) {
	d := Deployment{Dir: t.TempDir(), DataDir: "data"}
	pod, other := Host{"felix-0", "felix-0.felix.prod.svc"}, Host{"felix-1", "a.b.example.com"}
	if err := d.Add([]Host{pod, other}); err != nil {
		t.Fatal(err)
	}
	names := d.currentNames(pod)
	for _, want := range []string{"felix", "felix.prod.svc", "felix.prod.svc.cluster.local", pod.Name + ".cluster.local"} {
		if !slices.Contains(names, want) {
			t.Errorf("%q lacks %s", names, want)
		}
	}
	chain, err := certs.ReadBundle(d.path(pod.Node, serverCertFile))
	if err != nil {
		t.Fatal(err)
	}
	for host, valid := range map[string]bool{
		"felix-7.felix.prod.svc": true, "felix-7.felix.prod.svc.cluster.local": true, "felix-0.other.prod.svc": false,
	} {
		if err := chain[0].VerifyHostname(host); (err == nil) != valid {
			t.Errorf("%s: got %v", host, err)
		}
	}
	if names := d.currentNames(other); slices.Contains(names, "b") {
		t.Errorf("a host outside Kubernetes has the names %q", names)
	}
}
