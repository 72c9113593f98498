package connector

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
)

// handshakeError is the error of a TLS handshake.
type handshakeError struct{ error }

func (e handshakeError) Unwrap() error { return e.error }

// credentialError is a failure to get a credential. It hides its cause, which kgo could mistake for a broker's error.
type credentialError string

func (e credentialError) Error() string { return string(e) }

// Describe converts the error of a request to addr into a text that names the setting to check.
func Describe(addr string, err error) string {
	return cmp.Or(describeKnown(addr, err), fmt.Sprintf("a request to %s failed: %v", addr, err))
}

// TooOld describes a broker that lacks the versions of Fetch or Metadata that a mirror needs.
func TooOld(addr string) string {
	return addr + " lacks the protocol of Kafka 2.1 or later, which a mirror needs: upgrade it, or copy its topics " +
		"with MirrorMaker 2"
}

// describeKnown is like Describe, but returns "" for an error without a known remedy.
func describeKnown(addr string, err error) string {
	if credential, ok := errors.AsType[credentialError](err); ok {
		return string(credential)
	}
	if wrongHost, ok := errors.AsType[x509.HostnameError](err); ok {
		return fmt.Sprintf("the TLS certificate of %s is for another host (%v): check the address", addr, wrongHost)
	}
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Sprintf("the TLS certificate of %s is not trusted (%v): check the CA", addr, untrusted.Err)
	}
	if lookup, ok := errors.AsType[*net.DNSError](err); ok {
		return fmt.Sprintf("cannot connect to %s (%v): check the address and the name servers", addr, lookup)
	}
	op, isNetwork := errors.AsType[*net.OpError](err)
	handshake, isHandshake := errors.AsType[handshakeError](err)
	switch {
	case isNetwork && op.Op == "remote error": // a TLS alert
		return fmt.Sprintf("%s rejected the TLS connection (%v): check the client certificate", addr, op.Err)
	case isHandshake:
		return fmt.Sprintf("the TLS handshake with %s failed (%v): check that this listener uses TLS", addr, handshake)
	case isNetwork && op.Op == "dial":
		return fmt.Sprintf("cannot connect to %s (%v): check the address", addr, op.Err)
	case strings.Contains(err.Error(), "below the user defined min"): // kgo has no value for it
		return TooOld(addr)
	case isConnectionLimit(err):
		return addr + " has too many new connections: try again, or use larger brokers"
	case errors.Is(err, kerr.SaslAuthenticationFailed):
		// The broker's message is omitted, because it may repeat the credential.
		return addr + " rejected the credentials: check them and the SASL mechanism"
	case errors.Is(err, kerr.UnsupportedSaslMechanism):
		return addr + " does not offer this SASL mechanism: choose another"
	case errors.Is(err, kerr.IllegalSaslState):
		return addr + " does not use SASL: omit the user, or choose another listener"
	case errors.Is(err, os.ErrDeadlineExceeded):
		return "the connection to " + addr + " has stalled: check the network and the source"
	case errors.Is(err, context.DeadlineExceeded):
		return addr + " did not respond in time: check the address and the network"
	}
	return ""
}
