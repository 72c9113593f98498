package provision

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/server/internal/certs"
)

// Exists reports whether an earlier run has written the deployment.
func (d Deployment) Exists() bool { return d.has(controllersFile) }

// Hosts returns the nodes that have a directory in an existing deployment, in the order of their names.
func (d Deployment) Hosts() (hosts []Host, err error) {
	controllers, err := d.loadControllers()
	if err != nil {
		return nil, err
	}
	hosts, err = d.nodeDirs()
	for i, h := range hosts {
		if c := slices.IndexFunc(controllers, h.isSameNode); c >= 0 {
			hosts[i].Name = controllers[c].Name
		}
	}
	if err == nil && len(hosts) == 0 {
		err = fmt.Errorf("%s has no directory of a node: name the nodes, as in felix init node-1@10.0.0.1", d.Dir)
	}
	return hosts, err
}

// checkReadable returns an error if the caller may not read one of the deployment's files, as after a command that ran
// under sudo. Call it before changing any file. A later step would stop halfway, or take the file for a missing one.
func (d Deployment) checkReadable() error {
	for _, pattern := range []string{"*", "*/*.*"} {
		names, _ := fs.Glob(os.DirFS(d.Dir), pattern) // the patterns are valid
		for _, name := range names {
			if name == "lost+found" {
				continue
			}
			if err := unix.Access(d.path(name), unix.R_OK); errors.Is(err, fs.ErrPermission) {
				return &fs.PathError{Op: "read", Path: d.path(name), Err: err}
			}
		}
	}
	return nil
}

// hostsToChange is like Hosts, for a command that will change files.
func (d Deployment) hostsToChange() ([]Host, error) {
	if err := d.checkReadable(); err != nil {
		return nil, err
	}
	return d.Hosts()
}

// nodeDirs returns the nodes that have a directory, with the hosts in their configuration files.
func (d Deployment) nodeDirs() (hosts []Host, _ error) {
	entries, err := os.ReadDir(d.Dir)
	for _, e := range entries {
		h := Host{Node: e.Name()}
		if !e.IsDir() || !d.has(h.Node, serverCertFile) && !d.has(h.Node, configFile) {
			continue
		}
		if id := d.configOf(h).NodeID; id != "" && id != h.Node {
			continue // a copy of another node's directory
		}
		h.Name = d.configuredHost(h)
		hosts = append(hosts, h)
	}
	return hosts, err
}

// configuredHost returns the host in a node's configuration file, or "".
func (d Deployment) configuredHost(h Host) string {
	c := d.configOf(h)
	addr := c.Kafka.Advertise
	if c.Cluster.Enabled() {
		addr = c.Cluster.Advertise
	}
	host, _, _ := net.SplitHostPort(addr) // empty if the file is invalid
	return host
}

// Certificate is a certificate of a deployment.
type Certificate struct {
	*x509.Certificate
	File string // relative to the deployment's directory
}

// Certificates returns the certificates in the .pem files of the directory and its subdirectories. The directory may
// also be that of one node. The error names the files that could not be read, which do not hide the others.
func (d Deployment) Certificates() (all []Certificate, err error) {
	if _, err := os.ReadDir(d.Dir); err != nil {
		return nil, err
	}
	for _, pattern := range []string{"*.pem", "*/*.pem"} {
		files, _ := fs.Glob(os.DirFS(d.Dir), pattern) // the patterns are valid
		for _, file := range files {
			bundle, readErr := certs.ReadBundle(filepath.Join(d.Dir, file))
			err = errors.Join(err, readErr)
			for _, cert := range bundle {
				all = append(all, Certificate{cert, file})
			}
		}
	}
	return all, err
}

// Warnings describes what the operator should know after the certificates of hosts were issued.
func (d Deployment) Warnings(hosts []Host) (warnings []string) {
	for _, ca := range []CA{ServerCA, PeerCA} {
		if next := d.NextStep(ca); next != Add {
			warnings = append(warnings, fmt.Sprintf("the %s CA is being replaced. The next step is %s.", ca.Name,
				d.Command(ca, next)))
		} else if issuer := d.shortLivedIssuer(ca, hosts); issuer != nil {
			remedy := "Replace it before then, starting with " + d.Command(ca, Add) + "."
			if ca == ServerCA && d.has(serverCertFile) {
				remedy = "Get a certificate from another CA before then."
			}
			warnings = append(warnings, fmt.Sprintf("the CA %q ends on %s, before the certificates that it signs. %s",
				issuer.Subject.CommonName, certs.FormatEnd(issuer), remedy))
		}
	}
	warnings = append(warnings, d.MissingNodes()...)
	for _, h := range hosts {
		if configured := d.configuredHost(h); configured != "" && configured != h.Name {
			warnings = append(warnings, fmt.Sprintf("%s still has the address %s. To change it, run felix init "+
				"set-address %s@%s.", d.ConfigFile(h), configured, h.Node, h.Name))
		}
	}
	return warnings
}

// MissingNodes returns a warning for each controller that has no directory, and so gets no new certificates.
func (d Deployment) MissingNodes() (warnings []string) {
	controllers, _ := d.loadControllers() // the directory may be that of one node
	for _, h := range controllers {
		if !d.has(h.Node) {
			warnings = append(warnings, fmt.Sprintf("%s lists %s, which has no directory. If it is in use, run felix "+
				"init %[2]s@%s.", d.path(controllersFile), h.Node, h.Name))
		}
	}
	return warnings
}

// shortLivedIssuer returns a CA in the chain of a host's certificate that ends before that certificate, or nil.
func (d Deployment) shortLivedIssuer(ca CA, hosts []Host) *x509.Certificate {
	for _, h := range hosts {
		chain := certs.ReadChain(d.path(h.Node, ca.leafFile), d.path(ca.File()))
		for _, issuer := range chain {
			if issuer.NotAfter.Before(chain[0].NotAfter) {
				return issuer
			}
		}
	}
	return nil
}
