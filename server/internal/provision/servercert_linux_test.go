package provision

import (
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

func TestCertificateOfAPublicCAReplacesThatOfAPrivateCA(t *testing.T) {
	const isChild = "TEST_SETS_SYSTEM_ROOTS"
	if os.Getenv(isChild) == "" { // a process loads the system's CAs only once
		cmd := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env, cmd.Stdout, cmd.Stderr = append(os.Environ(), isChild+"=1"), t.Output(), t.Output()
		testutil.Must(t, cmd.Run())
		return
	}
	hosts, dir := []Host{{"a", "a.example.com"}}, t.TempDir()
	issue := func() (d Deployment, ca string) {
		issuer := Deployment{Dir: t.TempDir()}
		testutil.Must(t, issuer.Add(hosts))
		d = Deployment{Dir: dir, CertFile: issuer.path("a", serverCertFile), KeyFile: issuer.path("a", serverKeyFile)}
		return d, issuer.path(caFile)
	}
	private, privateCA := issue()
	public, publicCA := issue()
	unknown, _ := issue()
	t.Setenv("SSL_CERT_FILE", publicCA)
	first := private
	first.CAFile = privateCA
	testutil.Must(t, first.Add(hosts))
	if err := unknown.Add(hosts); err == nil {
		t.Error("the certificate of an unknown CA was accepted")
	}
	testutil.Must(t, private.Add(hosts)) // the private CA is remembered
	testutil.Must(t, public.Add(hosts))
	if public.has("a", caFile) || strings.Contains(testutil.ReadFile(t, public.ContextFile()), caFile) {
		t.Error("the private CA is still in use")
	}
	testutil.Must(t, Deployment{Dir: dir}.Add(hosts))
}
