package cluster

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/felixlog/felix/client"
)

const configFile = "felix.yml"

// production holds the administrator's credentials for a cluster that follows docs/guides/production.md. Its nodes
// have default settings, TLS and SCRAM.
type production struct {
	caFile                string
	tls                   *tls.Config
	http                  *http.Client
	apiToken, brokerToken client.TokenSource
	kafka                 []kgo.Opt
}

// open reads the files that felix init has written for d.
func (p *production) open(d *deployment) error {
	p.caFile = filepath.Join(d.initDir(), "ca.pem")
	secretFile := filepath.Join(d.initDir(), "admin.secret")
	ca, caErr := os.ReadFile(p.caFile)
	secret, secretErr := readSecret(secretFile)
	p.tls = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	p.tls.RootCAs.AppendCertsFromPEM(ca)
	p.http = &http.Client{Transport: &http.Transport{TLSClientConfig: p.tls.Clone()}}
	p.kafka = []kgo.Opt{kgo.DialTLSConfig(p.tls), kgo.SASL(scram.Auth{User: "admin", Pass: secret}.AsSha512Mechanism())}
	var apiErr, brokerErr error
	p.apiToken, apiErr = d.renewingToken("admin", secretFile, "felix-controlplane")
	p.brokerToken, brokerErr = d.renewingToken("admin", secretFile, "")
	return errors.Join(caErr, secretErr, apiErr, brokerErr)
}

func readSecret(path string) (string, error) {
	text, err := os.ReadFile(path)
	return strings.TrimSpace(string(text)), err
}

func (d *deployment) renewingToken(user, secretFile, audience string) (*client.RenewingToken, error) {
	return client.NewRenewingToken(client.Credentials{
		URLs: d.addresses("https://", apiPort), User: user, Secret: client.TokenFile(secretFile), Audience: audience,
		CAFile: d.production.caFile,
	})
}

// addresses returns an address for each current member.
func (d *deployment) addresses(scheme, port string) (all []string) {
	for _, n := range d.nodes {
		all = append(all, scheme+n.ip+port)
	}
	return all
}

// productionZone returns one of three zones. The fourth host shares the zone of the third, which it replaces.
func (d *deployment) productionZone(n *node) string {
	return fmt.Sprint("zone-", min(slices.Index(d.all, n)+1, 3))
}

// install runs felix init for nodes, copies all their files to them and adds the settings of the host.
func (d *deployment) install(ctx context.Context, nodes ...*node) error {
	err := d.runInit(ctx, nodes)
	for _, n := range nodes {
		n.etc = n.path(".etc")
		err = errors.Join(err, os.MkdirAll(n.etc, 0o700), d.copyFiles(n, "*"),
			n.set("data_dir", n.dataDir()), n.set("zone", d.productionZone(n)), n.set("metrics_bind", "0.0.0.0"+metricsPort))
	}
	return err
}

// copyFiles overwrites n's files in place, like scp, with those from felix init that match pattern.
func (d *deployment) copyFiles(n *node, pattern string) error {
	paths, err := filepath.Glob(filepath.Join(d.initDir(), n.name, pattern))
	for _, path := range paths {
		content, readErr := os.ReadFile(path)
		err = errors.Join(err, readErr, os.WriteFile(filepath.Join(n.etc, filepath.Base(path)), content, 0o600))
	}
	return err
}

// set adds or replaces a setting in the node's felix.yml.
func (n *node) set(name, value string) error {
	path := filepath.Join(n.etc, configFile)
	text, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	lines := slices.DeleteFunc(slices.Collect(strings.Lines(string(text))),
		func(line string) bool { return strings.HasPrefix(line, name+":") })
	return os.WriteFile(path, []byte(strings.Join(lines, "")+name+": "+value+"\n"), 0o600)
}
