package kafkaproto

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

// Listener holds the name and security settings of one listening socket. Responses direct a client to the listener of
// the same name on the other brokers (KIP-103).
type Listener struct {
	// Name is metadata.DefaultListener if empty.
	Name string
	// Verifier checks SASL credentials. If it is nil, SASL is disabled.
	Verifier Verifier
	// SCRAM enables SCRAM-SHA-256 and SCRAM-SHA-512, and VerifyToken enables OAUTHBEARER. Both require Verifier.
	SCRAM       SCRAMVerifier
	VerifyToken func(ctx context.Context, tenant, token string) (Identity, error)
	// Mechanisms, unless it is nil, disables the SASL mechanisms that it does not list.
	Mechanisms []string
	// VerifyCertificate authenticates clients by certificate instead of SASL. TLSConfig must require one.
	VerifyCertificate func(*x509.Certificate) (Identity, error)
	// Anonymous is the identity of connections that do not use SASL. If it is nil, authentication is required.
	Anonymous *Caller
	// Identify replaces all of the above. It returns the user of every connection, which is subject to access rules.
	Identify func() (Identity, error)
	// TLSConfig enables TLS. If it is nil, connections use plaintext.
	TLSConfig *tls.Config
	// BindCertificates requires the client certificate to match the SASL principal. TLSConfig must require client
	// certificates.
	BindCertificates bool
}

func (l *Listener) validate() error {
	switch {
	case l.Verifier == nil && l.VerifyCertificate == nil && l.Anonymous == nil && l.Identify == nil:
		return errors.New("kafkaproto: a listener needs Verifier, VerifyCertificate, Anonymous or Identify")
	case (l.BindCertificates || l.VerifyCertificate != nil) &&
		(l.TLSConfig == nil || l.TLSConfig.ClientAuth != tls.RequireAndVerifyClientCert):
		return errors.New("kafkaproto: the listener needs a TLSConfig that requires and verifies client certificates")
	}
	return nil
}

// node returns a broker with its address on this listener. KafkaHost is empty if the broker has no such listener.
func (l *Listener) node(image *metadata.Image, id ids.BrokerID) (metadata.Node, bool) {
	n, known := image.Node(id)
	return n.OnListener(cmp.Or(l.Name, metadata.DefaultListener)), known
}

// nodes returns the brokers that have this listener, each with its address on it.
func (l *Listener) nodes(image *metadata.Image) []metadata.Node {
	out := make([]metadata.Node, 0, len(image.Nodes()))
	for _, n := range image.Nodes() {
		if n = n.OnListener(cmp.Or(l.Name, metadata.DefaultListener)); n.KafkaHost != "" {
			out = append(out, n)
		}
	}
	return out
}

// securityProtocol returns Kafka's name for the listener's security protocol, such as SASL_SSL.
func (l *Listener) securityProtocol() string {
	name := "PLAINTEXT"
	if l.TLSConfig != nil {
		name = "SSL"
	}
	if l.Verifier != nil && l.Anonymous == nil {
		name = "SASL_" + name
	}
	return name
}
