package provision

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
)

const (
	peerPort    = "5001"
	kafkaPort   = "9092"
	nativePort  = "5000"
	apiPort     = "8443"
	schemasPort = "8081"
	httpPort    = "8082"

	controllersFile = "controllers.txt"
	configFile      = "felix.yml"
	defaultDataDir  = "/var/lib/felix"

	seeRecovery = `see "Recover a lost felix-config" in docs/guides/runbooks.md`

	// DefaultDir is the directory of a deployment unless the operator names another.
	DefaultDir = "felix-config"
)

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

// Deployment describes a production installation of one node, or of a cluster on separate hosts.
type Deployment struct {
	Dir     string // holds the CAs, the administrator's credential and one directory per node
	DataDir string // the data directory on each added host; by default the controllers', or /var/lib/felix
	// ExtraNames are additional DNS names and IP addresses for the client listeners' certificates.
	ExtraNames []string
	// CertFile and KeyFile, if set, replace the generated certificates of the client listeners. CAFile verifies them,
	// and is empty for a public CA.
	CertFile, KeyFile, CAFile string
	// PostgresURLFile, if set, holds the URL of the database in which the controllers store the metadata.
	PostgresURLFile string
	// SchemaRegistry enables the schema registry on the hosts that are added. They also get it if a controller has it.
	SchemaRegistry bool
	// HTTP likewise enables the HTTP API.
	HTTP bool
}

func (d Deployment) path(parts ...string) string {
	return filepath.Join(d.Dir, filepath.Join(parts...))
}

func (d Deployment) has(parts ...string) bool {
	_, err := os.Stat(d.path(parts...))
	return !errors.Is(err, fs.ErrNotExist)
}

// ConfigFile returns the path of a host's configuration file.
func (d Deployment) ConfigFile(h Host) string { return d.path(h.Node, configFile) }

// Add issues certificates for hosts, and writes a configuration file for each host that has none. The hosts of the
// first call become the controllers, or a standalone node if there is only one. Later hosts are only brokers.
func (d Deployment) Add(hosts []Host) error {
	if err := d.checkReadable(); err != nil {
		return err
	}
	own, err := d.loadOwnCert(hosts)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(d.Dir, 0o700); err != nil {
		return err
	}
	if err := d.savePostgresURL(); err != nil {
		return err
	}
	controllers, err := d.loadOrCreateControllers(hosts)
	if err != nil {
		return err
	}
	if d.isStandalone(controllers) && !slices.Equal(hosts, controllers) {
		return fmt.Errorf("%s describes the single node %s@%s: to change its address, use felix init set-address; "+
			"to add nodes, move %s and %s aside, and name all nodes",
			d.Dir, controllers[0].Node, controllers[0].Name, d.path(controllersFile), d.ConfigFile(controllers[0]))
	}
	for _, h := range hosts {
		if d.SchemaRegistry && d.has(h.Node, configFile) && !d.servesSchemas(h) {
			return fmt.Errorf("%s already exists: set schema_registry.listen to %s in it, and repeat this command",
				d.ConfigFile(h), h.bindAddr(schemasPort))
		}
		if d.HTTP && d.has(h.Node, configFile) && d.configOf(h).HTTPListen == "" {
			return fmt.Errorf("%s already exists: set http.listen to %s in it, and repeat this command",
				d.ConfigFile(h), h.bindAddr(httpPort))
		}
	}
	if err := errors.Join(d.createAdminSecret(), d.saveOwnCert(own)); err != nil {
		return err
	}
	d.DataDir = cmp.Or(d.DataDir, d.commonDataDir(controllers), defaultDataDir)
	for _, h := range controllers {
		d.SchemaRegistry = d.SchemaRegistry || d.servesSchemas(h)
		d.HTTP = d.HTTP || d.configOf(h).HTTPListen != ""
	}
	for _, h := range hosts {
		if err := d.addHost(h, controllers, own); err != nil {
			return err
		}
	}
	return d.writeContext(controllers, own)
}

// Renew issues new certificates for all nodes of an existing deployment, and returns those nodes.
func (d Deployment) Renew() ([]Host, error) {
	hosts, err := d.hostsToChange()
	if err != nil {
		return nil, err
	}
	return hosts, d.renew(hosts)
}

func (d Deployment) renew(hosts []Host) error {
	own, err := d.loadOwnCert(hosts)
	if err != nil {
		return err
	}
	controllers, err := d.loadControllers()
	if err != nil {
		return err
	}
	if err := d.saveOwnCert(own); err != nil {
		return err
	}
	for _, h := range hosts {
		err = errors.Join(err, d.writeServerCert(h, own), d.renewPeerCert(h))
	}
	return errors.Join(err, d.writeContext(controllers, own))
}

// servesSchemas reports whether a host's configuration file enables the schema registry.
func (d Deployment) servesSchemas(h Host) bool { return d.configOf(h).SchemaRegistryListen != "" }

// configOf returns the settings in a host's configuration file, which are empty if that is not valid.
func (d Deployment) configOf(h Host) *config.Config {
	l, err := config.Load(config.Sources{ConfigFile: d.ConfigFile(h)})
	if err != nil {
		return new(config.Config)
	}
	return &l.Config
}

// commonDataDir returns the data_dir on which the configuration files of hosts agree, or "". It returns the value as it
// is written, because a loaded one would have this machine's path in place of config.DirPlaceholder.
func (d Deployment) commonDataDir(hosts []Host) string {
	var dirs []string
	for _, h := range hosts {
		var file struct {
			DataDir string `yaml:"data_dir"`
		}
		text, err := textfile.Read(d.ConfigFile(h))
		if err == nil && yaml.Unmarshal(text, &file) == nil {
			dirs = append(dirs, file.DataDir)
		}
	}
	if len(slices.Compact(dirs)) != 1 {
		return ""
	}
	return dirs[0]
}

// storeURL returns the tiered_storage.url in the existing configuration files, or "". The controllers go first, because
// another directory may be that of a removed node.
func (d Deployment) storeURL(controllers []Host) string {
	hosts := slices.Clone(controllers)
	entries, _ := os.ReadDir(d.Dir) // Add has just written to it
	for _, e := range entries {
		hosts = append(hosts, Host{Node: e.Name()})
	}
	for _, h := range hosts {
		if url := d.configOf(h).TieredStorage.URL; url != "" {
			return url
		}
	}
	return ""
}

func (d Deployment) isStandalone(controllers []Host) bool {
	return len(controllers) == 1 && !d.has("peer-ca.pem") && !d.has(postgresURLFile)
}

func (h Host) isSameNode(other Host) bool { return other.Node == h.Node }

func (h Host) isAmong(hosts []Host) bool { return slices.ContainsFunc(hosts, h.isSameNode) }

// writePeerCert writes a host's peer certificate, unless it is a standalone node.
func (d Deployment) writePeerCert(h Host, controllers []Host, firstIssued time.Time) error {
	switch {
	case d.isStandalone(controllers):
		return nil
	case h.isAmong(controllers):
		return issuePeerCert(d.Dir, h.Node, firstIssued)
	default:
		return issuePeerCert(d.Dir, h.Node, firstIssued, peer.BrokerOnlyUnit)
	}
}

// renewPeerCert replaces a host's peer certificate with one that has the same time of issue. The directory may be that
// of a revoked node, which only naming it to Add may admit again.
func (d Deployment) renewPeerCert(h Host) error {
	controllers, err := d.loadControllers()
	if err != nil || d.isStandalone(controllers) {
		return err
	}
	chain, err := certs.ReadBundle(d.path(h.Node, peerCertFile))
	if err != nil {
		return fmt.Errorf("%w: if the node is in use, run felix init %s@%s; otherwise delete its directory",
			err, h.Node, cmp.Or(h.Name, "HOST"))
	}
	return d.writePeerCert(h, controllers, peer.IssueTime(chain[0]))
}

// checkCAsExist returns an error if a CA is missing although a node has it. A new one would cut off that node or its
// clients.
func (d Deployment) checkCAsExist(own ownCert) error {
	hosts, _ := d.nodeDirs() // none before the first run
	if len(hosts) > 0 && !d.Exists() && !d.has(caFile) && !d.has(serverCertFile) && !d.has(PeerCA.File()) {
		return fmt.Errorf("%s has the directories of existing nodes, but not their CAs, and new ones would cut off "+
			"those nodes and their clients: %s", d.Dir, seeRecovery)
	}
	for _, ca := range []CA{ServerCA, PeerCA} {
		i := slices.IndexFunc(hosts, func(h Host) bool { return d.has(h.Node, ca.File()) })
		if i < 0 || ca == ServerCA && own.files != nil {
			continue
		}
		if !d.has(ca.File()) {
			return fmt.Errorf("%s is missing: copy it back from %s, or %s", d.path(ca.File()), d.path(hosts[i].Node),
				seeRecovery)
		}
		if !d.has(ca.keyFile()) {
			return fmt.Errorf("%s is missing: restore it, or replace the CA with %s", d.path(ca.keyFile()),
				d.Command(ca, d.NextStep(ca)))
		}
	}
	return nil
}

func (d Deployment) addHost(h Host, controllers []Host, own ownCert) error {
	if err := os.MkdirAll(d.path(h.Node), 0o700); err != nil {
		return err
	}
	err := errors.Join(d.writeServerCert(h, own), d.writePeerCert(h, controllers, time.Now()))
	if h.isAmong(controllers) {
		err = errors.Join(err, d.copyPostgresURL(h))
	}
	if err != nil || d.has(h.Node, configFile) {
		return err
	}
	if h.isAmong(controllers) {
		if err := d.writeAdminHash(h); err != nil {
			return err
		}
	}
	return d.settings(h, controllers).write(d.ConfigFile(h))
}

func (d Deployment) loadOrCreateControllers(hosts []Host) ([]Host, error) {
	if !d.Exists() {
		return hosts, d.writeControllers(hosts)
	}
	return d.loadControllers()
}

func (d Deployment) writeControllers(hosts []Host) error {
	return datadir.WriteFile(d.path(controllersFile), []byte(joinHosts(hosts, "\n", Host.controllerEntry)+"\n"), 0o600)
}

func (d Deployment) loadControllers() ([]Host, error) {
	path := d.path(controllersFile)
	text, err := textfile.Read(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("%s does not exist: pass the directory that felix init wrote as --dir, or %s", path,
			seeRecovery)
	}
	var controllers []Host
	for entry := range strings.FieldsSeq(string(text)) {
		node, addr, _ := strings.Cut(entry, "@")
		name, port, err := net.SplitHostPort(addr)
		if err != nil || port != peerPort {
			return nil, fmt.Errorf("%s: %q is not of the form id@host:%s", path, entry, peerPort)
		}
		controllers = append(controllers, Host{Node: node, Name: name})
	}
	if err == nil && len(controllers) == 0 {
		err = fmt.Errorf("%s is empty", path)
	}
	return controllers, err
}

func (h Host) controllerEntry() string {
	return config.Controller{ID: h.Node, Addr: h.addr(peerPort)}.String()
}

func joinHosts(hosts []Host, separator string, format func(Host) string) string {
	var entries []string
	for _, h := range hosts {
		entries = append(entries, format(h))
	}
	return strings.Join(entries, separator)
}

// bindAddr returns the address to listen on, which covers all interfaces unless the host is a loopback address.
func (h Host) bindAddr(port string) string {
	switch {
	case config.IsLoopback(h.addr(port)):
		return h.addr(port)
	case strings.Contains(h.Name, ":"):
		return "[::]:" + port
	}
	return "0.0.0.0:" + port
}

func (d Deployment) settings(h Host, controllers []Host) Settings {
	const dir = config.DirPlaceholder
	s := Settings{"node_id": h.Node, "data_dir": d.DataDir}
	if !d.isStandalone(controllers) {
		s = memberSettings(h.Node, joinHosts(controllers, ",", Host.controllerEntry), d.DataDir, dir)
		s["peer_bind"], s["peer_advertise_addr"] = h.bindAddr(peerPort), h.addr(peerPort)
	}
	s["roles"] = config.RoleBroker
	if h.isAmong(controllers) {
		s["roles"] += "," + config.RoleController
		s["admin.secret_file"] = filepath.Join(dir, adminHashFile)
		if d.has(postgresURLFile) {
			s["postgres.url_path"] = filepath.Join(dir, postgresURLFile)
		}
	}
	listenOn := h
	if h.Name == "127.0.0.1" && d.isStandalone(controllers) {
		listenOn.Name = "localhost" // it includes ::1, which clients of that name may try
	}
	s["kafka.listen"], s["kafka.advertise_addr"] = listenOn.bindAddr(kafkaPort), h.addr(kafkaPort)
	s["quic_bind"], s["client_advertise_addr"] = listenOn.bindAddr(nativePort), h.addr(nativePort)
	s["api_bind"] = listenOn.bindAddr(apiPort)
	if d.SchemaRegistry {
		s["schema_registry.listen"] = listenOn.bindAddr(schemasPort)
	}
	if d.HTTP {
		s["http.listen"] = listenOn.bindAddr(httpPort)
	}
	if url := d.storeURL(controllers); url != "" {
		s["tiered_storage.url"] = url
	}
	s["tls.cert"], s["tls.key"] = filepath.Join(dir, serverCertFile), filepath.Join(dir, serverKeyFile)
	s["api_tls_cert"], s["api_tls_key"] = s["tls.cert"], s["tls.key"]
	return s
}
