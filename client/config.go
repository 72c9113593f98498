package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/internal/udp"
)

// alpnProtocol is the ALPN ID of the native protocol.
const alpnProtocol = "felix/1"

// Config configures a Client. Addrs and Token are required. Other fields use their default if zero.
type Config struct {
	// Addrs lists bootstrap servers as host:port. One reachable server is enough to discover the cluster. All IP
	// addresses of a host name are tried.
	Addrs []string
	// Tenant is the tenant of the token. Default: "default".
	Tenant string
	// Token is called for every new request stream, so tokens can be renewed while the client runs.
	Token TokenSource

	// CAFile (a PEM file) or RootCAs specifies the CAs that verify servers. Default: the system roots. A node in
	// development mode writes its CA to <data-dir>/dev/ca.pem.
	CAFile  string
	RootCAs *x509.CertPool
	// ServerName, if set, is the DNS name that every server's certificate must have. By default, a certificate must be
	// valid for the host that was dialed, or for "localhost".
	ServerName string
	// Certificates are the client certificates for mutual TLS.
	Certificates []tls.Certificate

	// Transport selects QUIC or TCP. Default: TransportAuto.
	Transport Transport
	// Connections is the number of connections per server for publishes and requests. Shards are spread across them.
	// The client opens more if it publishes to or polls over 256 shards for each. Default: 1.
	Connections int
	// SubscriptionsPerConnection is the number of subscribed or watched shards that share a connection. The client opens
	// as many connections as it needs. Default: 64. Maximum: 512.
	SubscriptionsPerConnection int
	// StreamWindowBytes is the flow control window for each subscribed shard. The connection window covers all of
	// them, so an unread shard never blocks another. Over TCP it is the socket's receive buffer, which only
	// Linux applies and net.core.rmem_max limits. Default: 1 MiB.
	StreamWindowBytes int

	// MTUDiscovery grows QUIC packets from 1,232 to at most 1,452 bytes, which saves CPU time. Enable it only on a network
	// with a fixed MTU: if the path MTU shrinks, open connections stall.
	MTUDiscovery bool
	// IdleTimeout is the time without any packets after which a connection is considered lost. Default: 6 s.
	IdleTimeout time.Duration
	// DialTimeout limits each connection attempt, authentication and metadata request. After a timeout the client
	// tries the next server. The lookup of a host name does not count, and may take 30 s. Default: 5 s.
	DialTimeout time.Duration
	// RequestTimeout limits each request made by a Client method, including retries. Up to 30 s of lookups do
	// not count, and a large request or response continues until it has made no progress for this time. To limit the
	// total time of a call, give its context a deadline. Default: 30 s.
	RequestTimeout time.Duration
	// BackoffMin and BackoffMax control the delay between retries. The delay is random, up to a ceiling that doubles
	// from BackoffMin to BackoffMax. Defaults: 50 ms and 2 s.
	BackoffMin, BackoffMax time.Duration

	// OnConnection, if set, is called with a nil error when a connection to addr is established, and with the cause
	// when a dial fails or the latest connection is lost. Connections that the client closes or cancels are not
	// reported. It may be called concurrently, must not block and must not call the client.
	OnConnection func(addr string, err error)
}

func (c Config) withDefaults() Config {
	c.Tenant = cmp.Or(c.Tenant, "default")
	c.Transport = cmp.Or(c.Transport, TransportAuto)
	c.Connections = cmp.Or(c.Connections, 1)
	c.SubscriptionsPerConnection = cmp.Or(c.SubscriptionsPerConnection, 64)
	c.StreamWindowBytes = cmp.Or(c.StreamWindowBytes, 1<<20)
	c.IdleTimeout = cmp.Or(c.IdleTimeout, 6*time.Second)
	c.DialTimeout = cmp.Or(c.DialTimeout, 5*time.Second)
	c.RequestTimeout = cmp.Or(c.RequestTimeout, 30*time.Second)
	c.BackoffMin = cmp.Or(c.BackoffMin, 50*time.Millisecond)
	c.BackoffMax = cmp.Or(c.BackoffMax, 2*time.Second)
	return c
}

// maxSubscriptionsPerConn is the upper limit for Config.SubscriptionsPerConnection.
const maxSubscriptionsPerConn = 512

func (c *Config) validate() error {
	switch {
	case len(c.Addrs) == 0:
		return errors.New("felix: Config.Addrs is empty")
	case c.Token == nil:
		return errors.New("felix: Config.Token is not set")
	case c.Transport != TransportAuto && c.Transport != TransportQUIC && c.Transport != TransportTCP:
		return fmt.Errorf("felix: unknown transport %q: use auto, quic or tcp", c.Transport)
	case c.CAFile != "" && c.RootCAs != nil:
		return errors.New("felix: Config.CAFile and Config.RootCAs are mutually exclusive")
	case c.Connections < 1 || c.StreamWindowBytes < 1<<12:
		return errors.New("felix: Config: Connections or StreamWindowBytes out of bounds")
	case c.SubscriptionsPerConnection < 1 || c.SubscriptionsPerConnection > maxSubscriptionsPerConn:
		return fmt.Errorf("felix: Config.SubscriptionsPerConnection must be 1 to %d", maxSubscriptionsPerConn)
	case c.IdleTimeout < 0 || c.DialTimeout < 0 || c.RequestTimeout < 0 || c.BackoffMin < 0 || c.BackoffMax < c.BackoffMin:
		return errors.New("felix: Config: a duration is negative, or BackoffMax is below BackoffMin")
	}
	return nil
}

// tlsConfig builds the TLS configuration, reading CAFile if it is set.
func (c *Config) tlsConfig() (*tls.Config, error) {
	roots := c.RootCAs
	if c.CAFile != "" {
		text, err := textfile.Read(c.CAFile)
		if err != nil {
			return nil, fmt.Errorf("felix: read CA file: %w", err)
		}
		roots = x509.NewCertPool()
		if !roots.AppendCertsFromPEM(text) {
			return nil, fmt.Errorf("felix: no certificate in CA file %s", c.CAFile)
		}
	}
	return &tls.Config{
		RootCAs: roots, ServerName: c.ServerName, Certificates: c.Certificates, NextProtos: []string{alpnProtocol},
		MinVersion: tls.VersionTLS13,
	}, nil
}

// tlsFor returns the TLS configuration for connections to host.
func (c *Client) tlsFor(host string) *tls.Config {
	if c.tls.ServerName != "" {
		return c.tls
	}
	// Nodes redirect to IP addresses that their certificates may lack, so generated ones are all valid for localhost.
	const sharedName = "localhost"
	conf := c.tls.Clone()
	conf.ServerName = host // for SNI
	if net.ParseIP(host) != nil {
		conf.ServerName = sharedName
	}
	conf.InsecureSkipVerify = true //nolint:gosec // crypto/tls accepts only one name, so VerifyConnection replaces it
	conf.VerifyConnection = func(state tls.ConnectionState) error {
		chain := state.PeerCertificates // never empty for a client
		opts := x509.VerifyOptions{Roots: conf.RootCAs, Intermediates: x509.NewCertPool(), DNSName: host}
		if chain[0].VerifyHostname(sharedName) == nil {
			opts.DNSName = sharedName
		}
		for _, cert := range chain[1:] {
			opts.Intermediates.AddCert(cert)
		}
		if _, err := chain[0].Verify(opts); err != nil {
			return &tls.CertificateVerificationError{UnverifiedCertificates: chain, Err: err}
		}
		return nil
	}
	return conf
}

// quicConfig builds the QUIC configuration. The connection window starts at its full size, because unread event
// streams could exhaust a smaller window before it grew.
func (c *Config) quicConfig() *quic.Config {
	window := uint64(c.StreamWindowBytes)
	all := window*uint64(c.SubscriptionsPerConnection) + responseWindowBytes
	return &quic.Config{
		HandshakeIdleTimeout: c.DialTimeout, MaxIdleTimeout: c.IdleTimeout, KeepAlivePeriod: c.IdleTimeout / 3,
		InitialPacketSize: udp.SafePayloadBytes, DisablePathMTUDiscovery: !c.MTUDiscovery, EnableDatagrams: true,
		InitialStreamReceiveWindow: window, MaxStreamReceiveWindow: window,
		InitialConnectionReceiveWindow: all, MaxConnectionReceiveWindow: all,
		MaxIncomingStreams: -1, MaxIncomingUniStreams: int64(2 * c.SubscriptionsPerConnection),
	}
}

// responseWindowBytes is the part of the connection's flow control window that is reserved for responses.
const responseWindowBytes = 16 << 20

// TokenSource provides access tokens. Token is called for every new request stream, so it must be fast and safe for
// concurrent use.
type TokenSource interface {
	Token(ctx context.Context) (string, error)
}

// StaticToken is a token that never changes.
type StaticToken string

// Token returns t.
func (t StaticToken) Token(context.Context) (string, error) { return string(t), nil }

// TokenFile is the path of a token file. The file is read on every use, so it can be replaced while the client runs.
type TokenFile string

// Token returns the file's contents without surrounding white space.
func (t TokenFile) Token(context.Context) (string, error) {
	text, err := textfile.Read(string(t))
	if err != nil {
		return "", fmt.Errorf("felix: token: %w", err)
	}
	return strings.TrimSpace(string(text)), nil
}

// TokenFunc adapts a function to TokenSource.
type TokenFunc func(ctx context.Context) (string, error)

// Token calls the function.
func (f TokenFunc) Token(ctx context.Context) (string, error) { return f(ctx) }
