package mirror

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"

	"github.com/twmb/franz-go/pkg/kerr"
)

// failure means that a topic can no longer be copied exactly. Every other error only delays the copy.
type failure struct {
	text string
	// suspected is set if a source broker with outdated metadata could cause the same symptom. The topic then fails
	// only if the symptom lasts for confirmTime.
	suspected bool
	deleted   bool // the source has deleted the topic
}

func (f *failure) Error() string { return f.text }

func failf(format string, args ...any) error { return &failure{text: fmt.Sprintf(format, args...)} }

func suspectf(format string, args ...any) error {
	return &failure{text: fmt.Sprintf(format, args...), suspected: true}
}

// suspectDeleted is like suspectf for a topic that the source has deleted.
func suspectDeleted(text string) error { return &failure{text: text, suspected: true, deleted: true} }

// connectError is an error whose text names the setting to check.
type connectError struct{ text string }

func (e *connectError) Error() string { return e.text }

// handshakeError is the error of a TLS handshake.
type handshakeError struct{ error }

func (e handshakeError) Unwrap() error { return e.error }

// explain converts the error of a request to addr into one that an operator can act on.
func explain(addr string, err error) error {
	if f, ok := errors.AsType[*failure](err); ok {
		return f
	}
	if explained, ok := errors.AsType[*connectError](err); ok {
		return explained
	}
	return &connectError{text: describe(addr, err)}
}

func describe(addr string, err error) string {
	if wrongHost, ok := errors.AsType[x509.HostnameError](err); ok {
		return fmt.Sprintf("the TLS certificate of %s is for another host (%v): check the address", addr, wrongHost)
	}
	if untrusted, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Sprintf("the TLS certificate of %s is not trusted (%v): check the CA", addr, untrusted.Err)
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
	case errors.Is(err, kerr.SaslAuthenticationFailed):
		return addr + " rejected the user or password: check them and the SASL mechanism"
	case errors.Is(err, kerr.UnsupportedSaslMechanism):
		return addr + " does not offer this SASL mechanism: choose another"
	case errors.Is(err, kerr.IllegalSaslState):
		return addr + " does not use SASL: omit the user, or choose another listener"
	case errors.Is(err, context.DeadlineExceeded):
		return addr + " did not respond in time: check the address and the network"
	}
	return fmt.Sprintf("a request to %s failed: %v", addr, err)
}

// sourceError returns the error for the code in a response about a topic, or nil.
func sourceError(code int16) error {
	switch err := kerr.ErrorForCode(code); {
	case err == nil:
		return nil
	case errors.Is(err, kerr.TopicAuthorizationFailed):
		return errors.New("the source denies access: its user needs Read and DescribeConfigs on the topic")
	default:
		return fmt.Errorf("the source responded with %w", err)
	}
}
