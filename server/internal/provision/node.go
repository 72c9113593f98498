package provision

import (
	"errors"
	"os"
	"path/filepath"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/datadir"
)

// Settings maps configuration file keys to values.
type Settings map[string]string

func (s Settings) write(path string) error {
	text, err := yaml.Marshal(s)
	if err != nil {
		return err
	}
	const header = "# Start this node with: felix serve --config FILE. See docs/reference/configuration.md.\n"
	return datadir.WriteFile(path, append([]byte(header), text...), 0o600)
}

// memberSettings returns the settings that every member needs. certDir holds the files of issuePeerCert.
func memberSettings(node, controllers, dataDir, certDir string) Settings {
	return Settings{
		"node_id": node, "controllers": controllers, "data_dir": dataDir,
		"peer_tls.cert": filepath.Join(certDir, peerCertFile),
		"peer_tls.key":  filepath.Join(certDir, "peer.key"),
		"peer_tls.ca":   filepath.Join(certDir, "peer-ca.pem"),
	}
}

// issuePeerCert writes a new peer certificate to <dir>/<node>. It creates the peer CA in dir if necessary. firstIssued
// is as for Authority.RenewPeer.
func issuePeerCert(dir, node string, firstIssued time.Time, units ...string) error {
	if err := os.MkdirAll(filepath.Join(dir, node), 0o700); err != nil {
		return err
	}
	ca, err := certs.OpenAuthority(filepath.Join(dir, PeerCA.base), PeerCA.commonName, time.Now())
	if err != nil {
		return err
	}
	cert, key, err := ca.RenewPeer(node, firstIssued, time.Now(), units...)
	if err != nil {
		return err
	}
	return writeFiles(filepath.Join(dir, node), map[string][]byte{
		peerCertFile: cert, "peer.key": key, "peer-ca.pem": ca.PEM(),
	})
}

func writeFiles(dir string, files map[string][]byte) (err error) {
	for name, content := range files {
		err = errors.Join(err, datadir.WriteFile(filepath.Join(dir, name), content, 0o600))
	}
	return err
}
