package mirrorsource

import "strings"

// The SASL mechanisms for a source.
const (
	Plain       = "PLAIN"
	SCRAMSHA256 = "SCRAM-SHA-256"
	SCRAMSHA512 = "SCRAM-SHA-512"
	OAuthBearer = "OAUTHBEARER"
	AWSMSKIAM   = "AWS_MSK_IAM"
)

// Mechanisms returns the values of Source.Mechanism.
func Mechanisms() []string { return []string{Plain, SCRAMSHA256, SCRAMSHA512, OAuthBearer, AWSMSKIAM} }

// Source describes how to connect to another cluster. It is stored in the metadata and sent between nodes, so a new
// field requires a metadata version.
type Source struct {
	Addrs                []string // host:port
	TLS                  bool
	CA, Certificate, Key string // PEM; an empty CA means the system's
	// Mechanism is empty without SASL. For OAuthBearer, User and Password are the client's ID and secret.
	Mechanism, User, Password string
	// These are only for OAuthBearer. Each extension has the form NAME=VALUE (KIP-342).
	TokenURL, Scope string
	Extensions      []string
}

// String keeps the secrets out of formatted output.
func (s Source) String() string { return strings.Join(s.Addrs, ",") }

// GoString is like String.
func (s Source) GoString() string { return s.String() }

// Exposure describes a credential that s would send without TLS, and the remedy. It returns "" if there is none.
func (s Source) Exposure() string {
	switch {
	case s.Mechanism == OAuthBearer && !strings.HasPrefix(s.TokenURL, "https://"):
		return "the client secret would be sent to the token URL without TLS: use an https URL"
	case s.TLS:
		return ""
	case s.Mechanism == Plain:
		return "the mechanism PLAIN would send the password without TLS: use TLS or SCRAM"
	case s.Mechanism == OAuthBearer, s.Mechanism == AWSMSKIAM:
		return "the mechanism " + s.Mechanism + " would send a token without TLS: use TLS"
	}
	return ""
}
