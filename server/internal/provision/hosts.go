package provision

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
)

const peerPort = "5001"

// Host is a node that has a machine of its own.
type Host struct{ Node, Name string }

func (h Host) addr(port string) string { return net.JoinHostPort(h.Name, port) }

// ParseHosts parses arguments of the form id@host.
func ParseHosts(args []string) ([]Host, error) {
	var hosts []Host
	for _, arg := range args {
		node, name, _ := strings.Cut(arg, "@")
		if ip := net.ParseIP(name); !ids.ValidName(node) || ip.IsUnspecified() || ip == nil && !ids.ValidName(name) {
			return nil, fmt.Errorf("%q is not of the form id@host, such as node-1@10.0.0.1", arg)
		}
		if slices.ContainsFunc(hosts, func(h Host) bool { return h.Node == node || h.Name == name }) {
			return nil, fmt.Errorf("%q has a duplicate node id or host", arg)
		}
		hosts = append(hosts, Host{Node: node, Name: name})
	}
	return hosts, nil
}

// Deployment describes a cluster on separate hosts.
type Deployment struct {
	Dir        string // holds the CAs and one directory per node
	InstallDir string // where each host will keep its directory
	DataDir    string // the data directory on each host
}

// Add issues certificates for hosts, and writes a configuration file for each host that has none. The hosts of the
// first call become the controllers. Hosts that are added later are only brokers.
func (d Deployment) Add(hosts []Host) error {
	if err := os.MkdirAll(d.Dir, 0o700); err != nil {
		return err
	}
	controllers, err := d.loadOrCreateControllers(hosts)
	if err != nil {
		return err
	}
	for _, h := range hosts {
		if err := issuePeerCert(d.Dir, h.Node); err != nil {
			return err
		}
		if err := d.issueServerCert(h); err != nil {
			return err
		}
		path := filepath.Join(d.Dir, h.Node, "felix.yml")
		if _, err = os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			err = d.settings(h, controllers).write(path)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (d Deployment) loadOrCreateControllers(hosts []Host) (string, error) {
	path := filepath.Join(d.Dir, "controllers.txt")
	if text, err := os.ReadFile(path); !errors.Is(err, fs.ErrNotExist) {
		return strings.Join(strings.Fields(string(text)), ","), err
	}
	var entries []string
	for _, h := range hosts {
		entries = append(entries, config.Controller{ID: h.Node, Addr: h.addr(peerPort)}.String())
	}
	return strings.Join(entries, ","), datadir.WriteFile(path, []byte(strings.Join(entries, "\n")+"\n"), 0o600)
}

// issueServerCert writes the certificate for the client listeners. It has its own CA, so it cannot identify a peer.
func (d Deployment) issueServerCert(h Host) error {
	ca, err := certs.OpenAuthority(filepath.Join(d.Dir, "ca"), "Felix server CA", time.Now())
	if err != nil {
		return err
	}
	cert, key, err := ca.IssueServer(certs.Hosts(h.addr(peerPort)), time.Now())
	if err != nil {
		return err
	}
	return writeFiles(filepath.Join(d.Dir, h.Node), map[string][]byte{"server.pem": cert, "server.key": key, "ca.pem": ca.PEM()})
}

func (d Deployment) settings(h Host, controllers string) Settings {
	s := memberSettings(h.Node, controllers, d.DataDir, d.InstallDir)
	s["roles"] = config.RoleBroker
	if strings.Contains(","+controllers, ","+h.Node+"@") {
		s["roles"] += "," + config.RoleController
	}
	all := Host{Name: "0.0.0.0"}
	if strings.Contains(h.Name, ":") {
		all.Name = "::"
	}
	s["peer_bind"], s["peer_advertise_addr"] = all.addr(peerPort), h.addr(peerPort)
	s["kafka.listen"], s["kafka.advertise_addr"] = all.addr("9092"), h.addr("9092")
	s["quic_bind"], s["client_advertise_addr"] = all.addr("5000"), h.addr("5000")
	s["api_bind"] = all.addr("8443")
	s["tls.cert"], s["tls.key"] = filepath.Join(d.InstallDir, "server.pem"), filepath.Join(d.InstallDir, "server.key")
	s["api_tls_cert"], s["api_tls_key"] = s["tls.cert"], s["tls.key"]
	return s
}
