package network

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"time"
)

const (
	// LookupTimeout limits the lookup of one host name. A resolver waits five seconds for a silent name server before
	// it asks the next one, and does so again for each domain of its search list.
	LookupTimeout = 30 * time.Second
	// attemptDelay is how long one address of a host may take before the next is tried as well (RFC 8305, section 5).
	attemptDelay = 250 * time.Millisecond
)

// Resolver looks up host names. A Network may implement it.
type Resolver interface {
	LookupHost(ctx context.Context, host string) ([]string, error)
}

// IsName reports whether host needs a lookup. An IP address does not, nor does "", which means this machine.
func IsName(host string) bool {
	_, err := netip.ParseAddr(host)
	return err != nil && host != ""
}

// IsLookupError reports whether err was caused by a lookup that failed or did not finish in time.
func IsLookupError(err error) bool { return errors.As(err, new(*net.DNSError)) }

// LookupHost returns the IP addresses of host, in the order in which to try them. If host is not a name, it is the
// only result. The lookup takes at most LookupTimeout. Its error is a *net.DNSError, also if ctx ends first.
func LookupHost(ctx context.Context, host string) ([]string, error) {
	if !IsName(host) {
		return []string{host}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, LookupTimeout)
	defer cancel()
	lookup := lookupSystem
	if r, ok := From(ctx).(Resolver); ok {
		lookup = r.LookupHost
	}
	ips, err := lookup(ctx, host)
	switch {
	case err == nil:
		return ips, nil
	case ctx.Err() != nil:
		return nil, LookupEnded(ctx, host)
	case IsLookupError(err):
		return nil, err
	}
	return nil, &net.DNSError{Name: host, Err: err.Error(), UnwrapErr: err}
}

// LookupEnded returns the error of a lookup that had no answer when ctx ended.
func LookupEnded(ctx context.Context, host string) error {
	return &net.DNSError{
		Name: host, Err: "no answer from the name servers yet", UnwrapErr: ctx.Err(),
		IsTimeout: errors.Is(ctx.Err(), context.DeadlineExceeded), IsTemporary: true,
	}
}

// lookupSystem sorts the addresses as net.Dialer does, which net.Resolver.LookupHost does not do for /etc/hosts.
func lookupSystem(ctx context.Context, host string) ([]string, error) {
	addrs, err := net.DefaultResolver.LookupIPAddr(ctx, host)
	ips := make([]string, len(addrs))
	for i := range addrs {
		ips[i] = addrs[i].String()
	}
	return ips, err
}

// Dial is like dialer.DialContext, but the lookup of addr's host does not count against connectTimeout. ctx applies
// to both. A connectTimeout of 0 means no limit.
func Dial(ctx context.Context, dialer Dialer, network, addr string, connectTimeout time.Duration) (net.Conn, error) {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	if replaced, ok := dialer.(Network); ok {
		ctx = With(ctx, replaced)
	}
	ips, err := LookupHost(ctx, host)
	if err != nil {
		return nil, &net.OpError{Op: "dial", Net: network, Err: err}
	}
	if connectTimeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, connectTimeout)
		defer cancel()
	}
	return DialAny(ctx, ips, port, func(ctx context.Context, addr string) (net.Conn, error) {
		return dialer.DialContext(ctx, network, addr)
	})
}

// DialFunc connects to an address of the form "host:port". ctx applies only until it returns.
type DialFunc func(ctx context.Context, addr string) (net.Conn, error)

// DialAny returns the first connection that succeeds to port at one of ips. It starts the next attempt when the
// previous one has failed or is slow. If all fail, it returns the error of the first address, as net.Dialer does.
func DialAny(ctx context.Context, ips []string, port string, dial DialFunc) (net.Conn, error) {
	if len(ips) == 0 {
		return nil, fmt.Errorf("no address to dial at port %s", port)
	}
	first := net.JoinHostPort(ips[0], port)
	if len(ips) == 1 {
		return dial(ctx, first)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	delay, endDelay := context.WithTimeout(ctx, attemptDelay)
	defer endDelay()
	var others sync.WaitGroup
	var other net.Conn
	others.Go(func() {
		if <-delay.Done(); ctx.Err() != nil {
			return
		}
		if c, err := DialAny(ctx, ips[1:], port, dial); err == nil {
			other = c
			cancel()
		}
	})
	c, err := dial(ctx, first)
	if err == nil {
		cancel()
	}
	endDelay()
	others.Wait()
	switch {
	case other == nil:
		return c, err
	case err == nil:
		_ = c.Close() // both have connected at the same moment
	}
	return other, nil
}
