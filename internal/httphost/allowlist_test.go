package httphost

import (
	"net/http"
	"testing"
)

func TestAllowsOnlyNamesThatAWebPageCannotHave(t *testing.T) {
	for host, want := range map[string]struct{ strict, private bool }{
		"LocalHost:80": {true, true}, "10.0.0.1": {true, true}, "[::1]:80": {true, true},
		"Felix.example.com": {true, true},
		"registry:8081":     {false, true}, "felix.ns.svc": {false, true},
		"felix.ns.svc.cluster.local.:80": {false, true},
		"host.docker.internal":           {false, true},
		"attacker.example:8081":          {}, "attacker.example.": {},
		"localhost.attacker.example": {}, "127.0.0.1.nip.io": {},
		"a.svc.attacker.example": {}, "attacker.notlocal": {}, "a.felix.example.com": {},
	} {
		r, names := &http.Request{Host: host}, []string{"felix.example.com"}
		strict, private := Allowlist{Names: names}.Allows(r), Allowlist{Names: names, Private: true}.Allows(r)
		if strict != want.strict || private != want.private {
			t.Errorf("%s: got %v and %v, want %+v", host, strict, private, want)
		}
	}
}
