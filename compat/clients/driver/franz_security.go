package driver

import (
	"crypto/tls"
	"crypto/x509"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// securityOpts converts librdkafka's TLS and SASL properties. For OAUTHBEARER, sasl.password holds the token.
func securityOpts(config map[string]string) ([]kgo.Opt, error) {
	if config["ssl.ca.pem"] == "" {
		return nil, nil
	}
	conf := &tls.Config{RootCAs: x509.NewCertPool()}
	conf.RootCAs.AppendCertsFromPEM([]byte(config["ssl.ca.pem"]))
	if key := config["ssl.key.pem"]; key != "" {
		pair, err := tls.X509KeyPair([]byte(config["ssl.certificate.pem"]), []byte(key))
		if err != nil {
			return nil, err
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	opts := []kgo.Opt{kgo.DialTLSConfig(conf)}
	switch user, password := config["sasl.username"], config["sasl.password"]; config["sasl.mechanism"] {
	case "PLAIN":
		opts = append(opts, kgo.SASL(plain.Auth{User: user, Pass: password}.AsMechanism()))
	case "SCRAM-SHA-256":
		opts = append(opts, kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha256Mechanism()))
	case "SCRAM-SHA-512":
		opts = append(opts, kgo.SASL(scram.Auth{User: user, Pass: password}.AsSha512Mechanism()))
	case "OAUTHBEARER":
		opts = append(opts, kgo.SASL(oauth.Auth{Token: password}.AsMechanism()))
	}
	return opts, nil
}
