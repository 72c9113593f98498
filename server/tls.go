package server

import (
	"crypto/tls"
	"fmt"
	"time"

	"github.com/felixlog/felix/server/internal/certs"
)

// clientTLS returns a copy of the TLS configuration shared by the Kafka and native listeners, creating it on first
// use.
func (n *Node) clientTLS(now func() time.Time) (*tls.Config, error) {
	if n.tls == nil {
		var addrs []string
		for _, l := range n.kafkaListeners {
			addrs = append(addrs, l.Advertise)
		}
		addrs = append(addrs, n.addrs.Native, n.config.Native.Advertise)
		conf, err := certs.ServerConfig(&n.config, certs.Hosts(addrs...), now())
		if err != nil {
			return nil, err
		}
		certFile, keyFile := certs.Paths(&n.config)
		n.watchCert(conf, certFile, keyFile, n.metrics.certificate, now)
		n.tls = conf
	}
	return n.tls.Clone(), nil
}

// apiTLS returns the API's TLS configuration, or nil for plain HTTP if no API certificate is configured.
func (n *Node) apiTLS(now func() time.Time) (*tls.Config, error) {
	c := &n.config.TLS
	if c.APICertFile == "" {
		return nil, nil
	}
	conf, err := certs.Load(c.APICertFile, c.APIKeyFile, "")
	if err != nil {
		return nil, fmt.Errorf("api_tls_cert and api_tls_key: %w", err)
	}
	n.watchCert(conf, c.APICertFile, c.APIKeyFile, n.metrics.certificate.WithoutExpiry(), now)
	return conf, nil
}

// watchCert reloads the certificate of conf when its files change, and on SIGHUP.
func (n *Node) watchCert(conf *tls.Config, certFile, keyFile string, m *certs.Metrics, now func() time.Time) {
	n.certReloads = append(n.certReloads, certs.Watch(conf, certFile, keyFile, m, n.logger, now))
}
