package certs

import (
	"crypto/tls"
	"fmt"
	"time"

	"github.com/felixlog/felix/internal/keypair"
	"github.com/felixlog/felix/server/internal/config"
)

// ServerConfig returns the TLS configuration for the Kafka and native listeners. If no certificate is configured, it
// generates one for hosts, signed by the CA in <data-dir>/dev/ca.pem.
func ServerConfig(c *config.Config, hosts []string, now time.Time) (*tls.Config, error) {
	certFile, keyFile := Paths(c)
	if c.TLS.CertFile == "" {
		dev := generatedFilesOf(c)
		if err := dev.issue(hosts, now); err != nil {
			return nil, fmt.Errorf("generate a certificate: %w", err)
		}
		if err := exportCA(dev.ca(), c.TLS.ExportFile); err != nil {
			return nil, err
		}
	}
	return loadListenerConfig(c, certFile, keyFile)
}

// Paths returns the certificate and key files of the Kafka and native listeners, whether configured or generated.
func Paths(c *config.Config) (certFile, keyFile string) {
	if c.TLS.CertFile != "" {
		return c.TLS.CertFile, c.TLS.KeyFile
	}
	dev := generatedFilesOf(c)
	return dev.cert(), dev.key()
}

// Check verifies that the configured certificates of all enabled listeners can be loaded. It writes nothing.
func Check(c *config.Config) error {
	if c.TLS.CertFile != "" && (c.NativeListen != "" || c.Kafka.UsesTLS()) {
		if _, err := loadListenerConfig(c, c.TLS.CertFile, c.TLS.KeyFile); err != nil {
			return err
		}
	}
	if c.TLS.APICertFile != "" && c.APIListen != "" {
		if _, err := keypair.Load(c.TLS.APICertFile, c.TLS.APIKeyFile); err != nil {
			return fmt.Errorf("api_tls_cert and api_tls_key: %w", err)
		}
	}
	if err := requireClientCA(new(tls.Config), c.Kafka.ClientCAFile); err != nil {
		return fmt.Errorf("kafka.client_ca: %w", err)
	}
	if c.API.Bootstrap {
		if _, err := BootstrapConfig(&c.API); err != nil {
			return err
		}
	}
	_, err := loadPeerConfig(c)
	return err
}

// loadListenerConfig calls Load for the client listeners and adds the names of their settings to any error.
func loadListenerConfig(c *config.Config, certFile, keyFile string) (*tls.Config, error) {
	conf, err := Load(certFile, keyFile, c.TLS.ClientCAFile)
	if err != nil {
		return nil, fmt.Errorf("tls.cert, tls.key and tls.client_ca: %w", err)
	}
	return conf, nil
}

// Load returns a TLS configuration for a certificate and key. If clientCAFile is not empty, clients must present a
// certificate signed by that CA.
func Load(certFile, keyFile, clientCAFile string) (*tls.Config, error) {
	pair, err := keypair.Load(certFile, keyFile)
	if err != nil {
		return nil, err
	}
	out := &tls.Config{Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS12}
	return out, requireClientCA(out, clientCAFile)
}

// requireClientCA makes conf require a client certificate signed by a CA in file. It does nothing if file is empty.
func requireClientCA(conf *tls.Config, file string) error {
	if file == "" {
		return nil
	}
	pool, err := loadPool(file)
	if err != nil {
		return err
	}
	conf.ClientCAs, conf.ClientAuth = pool, tls.RequireAndVerifyClientCert
	return nil
}

// BootstrapConfig returns the bootstrap listener's TLS configuration, or nil for plain HTTP. With TLS, client
// certificates are always required.
func BootstrapConfig(c *config.APIConfig) (*tls.Config, error) {
	if c.BootstrapCertFile == "" {
		return nil, nil
	}
	conf, err := Load(c.BootstrapCertFile, c.BootstrapKeyFile, c.BootstrapClientCAFile)
	if err != nil {
		return nil, fmt.Errorf("FELIX_BOOTSTRAP_TLS_CERT, _KEY and _CLIENT_CA: %w", err)
	}
	return conf, nil
}
