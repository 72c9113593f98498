package cli

import "github.com/felixlog/felix/internal/contexts"

// ContextSettings maps the keys of one context to their values.
type ContextSettings = contexts.Settings

// Values of kafka_security, which selects SASL and TLS for the Kafka listener independently of the other listeners.
// If it is unset, the context's credentials and TLS settings also apply to Kafka commands.
const (
	securityPlaintext = "plaintext"
	securityTLS       = "tls"
	securitySASL      = "sasl"
	securitySASLTLS   = "sasl_tls"
)

// KafkaSecurityModes lists the valid values of kafka_security.
var KafkaSecurityModes = []string{securityPlaintext, securityTLS, securitySASL, securitySASLTLS}

// ReadLimited reads a file. It returns an error if path is a directory or is larger than limit bytes.
func ReadLimited(path string, limit int64) ([]byte, error) { return contexts.ReadLimited(path, limit) }
