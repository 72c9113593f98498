package provision

import (
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/keypair"
	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/server/internal/certs"
)

const (
	serverCertFile = "server.pem"
	serverKeyFile  = "server.key"
	caFile         = "ca.pem"
	peerCertFile   = "peer.pem"
)

// ownCert is the operator's certificate for the client listeners. The zero value stands for generated certificates.
type ownCert struct {
	files      map[string][]byte // by their name in a node's directory
	serverName string            // a DNS name for which the certificate is valid
}

// loadOwnCert reads the operator's certificate, or the copy from an earlier run, and checks that it suits hosts. It
// also checks that the CAs for all other certificates exist.
func (d Deployment) loadOwnCert(hosts []Host) (ownCert, error) {
	own, err := d.readOwnCert(hosts)
	if err != nil {
		return own, err
	}
	return own, d.checkCAsExist(own)
}

// readOwnCert is loadOwnCert without the check of the CAs.
func (d Deployment) readOwnCert(hosts []Host) (own ownCert, err error) {
	paths := map[string]string{serverCertFile: d.CertFile, serverKeyFile: d.KeyFile, caFile: d.CAFile}
	if d.CertFile == "" && !d.has(serverCertFile) {
		return own, nil
	}
	own.files = map[string][]byte{}
	for name, path := range paths {
		if path == "" && d.has(serverCertFile) && d.has(name) { // otherwise ca.pem is the generated CA
			path = d.path(name)
		}
		if path == "" {
			continue
		}
		if own.files[name], err = textfile.Read(path); err != nil {
			return own, err
		}
	}
	names := slices.Clone(d.ExtraNames)
	for _, h := range hosts {
		if h.Name != "" { // Renew does not know the host of a broker without a valid configuration file
			names = append(names, h.Name)
		}
	}
	own.serverName, err = own.verify(names)
	if d.CertFile != "" && d.CAFile == "" && errors.As(err, new(x509.UnknownAuthorityError)) {
		// The CA of the previous certificate has not issued this one, but a public CA may have.
		delete(own.files, caFile)
		own.serverName, err = own.verify(names)
	}
	switch {
	case err == nil:
		return own, nil
	case d.CertFile == "":
		return own, fmt.Errorf("the copy of your own certificate in %s cannot be used (%w): pass a valid one with "+
			"--tls-cert and --tls-key", d.path(serverCertFile), err)
	}
	return own, fmt.Errorf("check --tls-cert, --tls-key and --tls-ca: %w", err)
}

// saveOwnCert keeps the operator's certificate for later runs. If it replaces generated ones, their CA is set aside.
func (d Deployment) saveOwnCert(own ownCert) error {
	if own.files != nil && !d.has(serverCertFile) && d.has(ServerCA.keyFile()) {
		for _, name := range []string{ServerCA.newBase() + ".pem", ServerCA.oldFile(), caFile, ServerCA.keyFile()} {
			if err := d.setAside(name); err != nil {
				return err
			}
		}
	}
	if own.hasPublicCA() { // felixctl would otherwise trust only the previous CA
		if err := d.setAside(caFile); err != nil {
			return err
		}
	}
	return writeFiles(d.Dir, own.files)
}

func (o ownCert) hasPublicCA() bool { return o.files != nil && o.files[caFile] == nil }

// verify applies the checks that clients of each name will make, and returns the server name for native clients.
func (o ownCert) verify(names []string) (string, error) {
	pair, err := keypair.Parse(o.files[serverCertFile], o.files[serverKeyFile])
	if err != nil {
		return "", err
	}
	opts := x509.VerifyOptions{Intermediates: x509.NewCertPool()}
	opts.Intermediates.AppendCertsFromPEM(o.files[serverCertFile])
	if ca, ok := o.files[caFile]; ok {
		opts.Roots = x509.NewCertPool()
		opts.Roots.AppendCertsFromPEM(ca)
	}
	for _, opts.DNSName = range names {
		if _, err := pair.Leaf.Verify(opts); err != nil {
			return "", err
		}
	}
	if len(pair.Leaf.DNSNames) == 0 {
		return "", errors.New("the certificate has no DNS name, which native clients need")
	}
	return strings.Replace(pair.Leaf.DNSNames[0], "*", "felix", 1), nil
}

// writeServerCert writes the certificate for the client listeners. It has its own CA, so it cannot identify a peer.
func (d Deployment) writeServerCert(h Host, own ownCert) error {
	if own.hasPublicCA() && d.has(h.Node, caFile) {
		if err := os.Remove(d.path(h.Node, caFile)); err != nil {
			return err
		}
	}
	if own.files != nil {
		return writeFiles(d.path(h.Node), own.files)
	}
	ca, err := certs.OpenAuthority(d.path(ServerCA.base), ServerCA.commonName, time.Now())
	if err != nil {
		return err
	}
	names := slices.Concat(certs.Hosts(h.addr(peerPort)), kubernetesNames(h.Name), d.ExtraNames, d.currentNames(h))
	slices.Sort(names)
	cert, key, err := ca.IssueServer(slices.Compact(names), time.Now())
	if err != nil {
		return err
	}
	return writeFiles(d.path(h.Node), map[string][]byte{serverCertFile: cert, serverKeyFile: key, caFile: ca.PEM()})
}

// kubernetesNames returns the other names by which clients reach a pod of a StatefulSet, if host has the form
// POD.SERVICE.NAMESPACE.svc, with or without the cluster's domain. Clients usually bootstrap from the Service.
//
// The wildcards cover the other pods. Java caches addresses, so it can meet this pod under another's name after they
// have restarted, and it treats a mismatch as a permanent error.
func kubernetesNames(host string) []string {
	labels := strings.SplitN(host, ".", 5)
	if len(labels) < 4 || labels[3] != "svc" {
		return nil
	}
	domain := "cluster.local"
	if len(labels) == 5 {
		domain = labels[4]
	}
	pod, service, namespace := labels[0], labels[1], labels[2]
	var names []string
	for _, suffix := range []string{"", "." + namespace, "." + namespace + ".svc", "." + namespace + ".svc." + domain} {
		names = append(names, service+suffix, pod+"."+service+suffix, "*."+service+suffix)
	}
	return names
}

// currentNames returns the names in a host's certificate, if it has one, so that a renewal keeps them.
func (d Deployment) currentNames(h Host) []string {
	chain, err := certs.ReadBundle(d.path(h.Node, serverCertFile))
	if err != nil {
		return nil
	}
	return certs.Names(chain[0])
}
