package idp

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/net/http/httpproxy"

	"github.com/felixlog/felix/metadata"
)

const (
	fetchTimeout     = 8 * time.Second
	maxDocumentBytes = 128 << 10
)

// ErrUnreachable means that a token could not be checked because its provider did not respond.
var ErrUnreachable = errors.New("the identity provider is unreachable")

// CheckIssuer validates an issuer's settings without contacting it. Only an operator may name a loopback address,
// because other services on the node's host may trust such connections.
func (v *Verifier) CheckIssuer(i *metadata.Issuer, byOperator bool) error {
	opts := v.opts
	opts.allowLoopback = byOperator
	switch {
	case !strings.Contains(i.URL, "://") || strings.ContainsAny(i.URL, "#|\x00"):
		// These characters separate the issuer from a group or subject.
		return errors.New("issuer must be a URL without # or |")
	case len(i.Audiences) == 0 || slices.Contains(i.Audiences, ""):
		return errors.New("audiences must list at least one value, usually the client ID")
	case i.KeysURL != "":
		if err := opts.checkURL(i.KeysURL); err != nil || i.DiscoveryURL == "" {
			return err
		}
	}
	return opts.checkURL(discoveryURL(i))
}

// optionsFor returns the options for fetching an issuer's keys. Only an issuer that names a loopback address itself,
// which CheckIssuer restricts, may reach one. DNS and discovery documents are under the control of other people.
func (v *Verifier) optionsFor(i *metadata.Issuer) Options {
	opts := v.opts
	u, err := url.Parse(cmp.Or(i.KeysURL, discoveryURL(i)))
	opts.allowLoopback = err == nil && hostAddress(u).IsLoopback()
	return opts
}

func (o Options) checkURL(text string) error {
	u, err := url.Parse(text)
	if err != nil || u.Hostname() == "" || u.User != nil {
		return errors.New("the provider's URLs must be absolute and must not contain credentials")
	}
	ip := hostAddress(u) // a host name is checked after it has been resolved
	allowHTTP := o.AllowHTTP || ip.IsLoopback()
	if u.Scheme != "https" && (u.Scheme != "http" || !allowHTTP) {
		return fmt.Errorf("%.128q must use https", text)
	}
	if ip.IsValid() {
		return o.checkAddress(ip)
	}
	return nil
}

// hostAddress returns the address in u. It is invalid for any host name other than localhost.
func hostAddress(u *url.URL) netip.Addr {
	if u.Hostname() == "localhost" {
		return netip.IPv6Loopback()
	}
	ip, _ := netip.ParseAddr(u.Hostname())
	return ip
}

// sharedAddresses (RFC 6598) is used for internal networks and cloud metadata services.
var sharedAddresses = netip.MustParsePrefix("100.64.0.0/10")

// Gateways translate these addresses to IPv4 (RFC 6052 and RFC 8215).
var (
	nat64Addresses      = netip.MustParsePrefix("64:ff9b::/96")
	localNAT64Addresses = netip.MustParsePrefix("64:ff9b:1::/48")
)

func isPublic(ip netip.Addr) bool {
	if nat64Addresses.Contains(ip) {
		ip = netip.AddrFrom4([4]byte(ip.AsSlice()[12:]))
	}
	return ip.IsGlobalUnicast() && !ip.IsPrivate() && !sharedAddresses.Contains(ip) && !localNAT64Addresses.Contains(ip)
}

func (o Options) checkAddress(ip netip.Addr) error {
	// Prefix.Contains matches neither an IPv4-mapped address nor one with a zone, so those would pass as public.
	ip = ip.Unmap().WithZone("")
	switch {
	case o.AllowPrivate, isPublic(ip), o.allowLoopback && ip.IsLoopback():
		return nil
	case ip.IsLoopback():
		return errors.New("a provider on the node's own host must be added by an operator, with a loopback URL")
	}
	return fmt.Errorf("%s is not a public address: set FELIX_CONTROLPLANE_OIDC_ALLOW_PRIVATE_IDP to allow it", ip)
}

func (o Options) newClient() *http.Client {
	// Checking the address of each connection defeats DNS rebinding.
	dialer := &net.Dialer{Control: func(_, address string, _ syscall.RawConn) error {
		to, err := netip.ParseAddrPort(address)
		if err != nil {
			return err
		}
		return o.checkAddress(to.Addr())
	}}
	t := &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true, MaxResponseHeaderBytes: 64 << 10}
	if o.AllowPrivate { // a proxy hides the address
		t.Proxy = http.ProxyFromEnvironment
	}
	return &http.Client{
		Transport: t, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// get fetches a JSON document.
func (o Options) get(ctx context.Context, target string, out any) error {
	if err := o.checkURL(target); err != nil {
		return err
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target, nil)
	if err != nil {
		return err
	}
	resp, err := o.newClient().Do(req)
	if err != nil {
		if proxy, _ := httpproxy.FromEnvironment().ProxyFunc()(req.URL); proxy != nil && !o.AllowPrivate {
			err = fmt.Errorf("%w; the proxy in the environment is used only with FELIX_CONTROLPLANE_OIDC_ALLOW_PRIVATE_IDP", err)
		}
		return fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	defer func() { _ = resp.Body.Close() }()
	switch {
	case resp.StatusCode >= http.StatusInternalServerError, resp.StatusCode == http.StatusTooManyRequests:
		return fmt.Errorf("%w: %.128q returned status %d", ErrUnreachable, target, resp.StatusCode)
	case resp.StatusCode != http.StatusOK:
		return fmt.Errorf("%.128q returned status %d", target, resp.StatusCode)
	}
	text, err := io.ReadAll(io.LimitReader(resp.Body, maxDocumentBytes))
	if err != nil {
		return fmt.Errorf("%w: %w", ErrUnreachable, err)
	}
	return json.Unmarshal(text, out)
}
