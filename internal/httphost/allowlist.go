package httphost

import (
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
)

// privateSuffixes cannot be registered in the public DNS.
var privateSuffixes = []string{".svc", ".local", ".internal", ".localhost"}

// Allowlist lists the host names of a listener. The zero value allows localhost and IP addresses.
type Allowlist struct {
	Names []string // further names, without a port
	// Added, if set, returns names that can change while the listener serves.
	Added func() []string
	// Private also allows the names of container networks: those without a dot, and those with a private suffix.
	Private bool
}

// Allows reports whether r cannot be the result of DNS rebinding.
func (a Allowlist) Allows(r *http.Request) bool {
	host := strings.TrimSuffix(strings.ToLower((&url.URL{Host: r.Host}).Hostname()), ".")
	_, err := netip.ParseAddr(host)
	isHost := func(name string) bool { return strings.EqualFold(name, host) }
	switch {
	case r.TLS != nil:
		return true // the browser has checked the name against the certificate
	case err == nil, host == "localhost", host == "":
		return true // no DNS server was asked
	case slices.ContainsFunc(a.Names, isHost), a.Added != nil && slices.ContainsFunc(a.Added(), isHost):
		return true
	case !a.Private:
		return false
	}
	hasSuffix := func(suffix string) bool { return strings.HasSuffix(host, suffix) }
	return !strings.Contains(host, ".") || slices.ContainsFunc(privateSuffixes, hasSuffix)
}

// Protect returns a handler that passes the allowed requests to next, and rejects the others with status 421.
func (a Allowlist) Protect(next http.Handler) http.Handler {
	message := "use localhost or an IP address as the host name"
	if a.Private {
		message = "use localhost, an IP address, the container's name or an advertised host as the host name"
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !a.Allows(r) {
			http.Error(w, message, http.StatusMisdirectedRequest)
			return
		}
		next.ServeHTTP(w, r)
	})
}
