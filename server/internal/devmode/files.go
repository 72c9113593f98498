package devmode

import (
	"context"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
)

// Files locates the credential files of development mode. All have mode 0600.
type Files struct{ Dir string }

// SigningKey returns the path of the token signing key, which persists across restarts.
func (d Files) SigningKey() string { return filepath.Join(d.Dir, "signing-key.pem") }

// Token returns the path of the token for the Kafka and native listeners.
func (d Files) Token() string { return filepath.Join(d.Dir, "token") }

// APIToken returns the path of the token for the control-plane API.
func (d Files) APIToken() string { return filepath.Join(d.Dir, "api-token") }

// ConsoleLink returns the path of the file with the console's next single-use sign-in link.
func (d Files) ConsoleLink() string { return filepath.Join(d.Dir, "console-link") }

// FelixctlConfig returns the path of the generated felixctl configuration.
func (d Files) FelixctlConfig() string { return filepath.Join(d.Dir, "felixctl.toml") }

// Bootstrap returns the path of the file with the bootstrap listener's URL and secret.
func (d Files) Bootstrap() string { return filepath.Join(d.Dir, "bootstrap.json") }

// writeBootstrap records the bootstrap listener's address and secret for "felixctl token mint". It removes the file
// if addr is empty.
func writeBootstrap(path, addr, secret string) error {
	if addr == "" {
		if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		return nil
	}
	text, err := json.Marshal(map[string]string{"url": "http://" + addr, "token": secret})
	if err != nil {
		return err
	}
	return datadir.WriteFileNoSync(path, append(text, '\n'), 0o600)
}

// loadOrCreateSeed reads the development key, or creates it if the file is missing. It never overwrites an unparsable
// file, which could be the only copy of some key.
func (d Files) loadOrCreateSeed() (seed []byte, created bool, err error) {
	seed, err = d.ReadSeed()
	if errors.Is(err, fs.ErrNotExist) {
		seed, err = d.createSeed()
		return seed, true, err
	}
	return seed, false, err
}

// createSeed generates a development key and replaces the key file.
func (d Files) createSeed() ([]byte, error) {
	seed := NewSeed()
	text, err := certs.EncodeKey(ed25519.NewKeyFromSeed(seed))
	if err != nil {
		return nil, err
	}
	return seed, datadir.WriteFile(d.SigningKey(), text, 0o600)
}

// ReadSeed returns the Ed25519 seed of the stored development key.
func (d Files) ReadSeed() ([]byte, error) {
	text, err := textfile.Read(d.SigningKey())
	if err != nil {
		return nil, err
	}
	block, _ := pem.Decode(text)
	if block == nil {
		return nil, fmt.Errorf("%s is not a PEM file; remove it to generate a new key", d.SigningKey())
	}
	key, err := x509.ParsePKCS8PrivateKey(block.Bytes)
	if err != nil {
		// Omit err, which could quote key material.
		return nil, fmt.Errorf("%s contains no private key; remove it to generate a new one", d.SigningKey())
	}
	private, ok := key.(ed25519.PrivateKey)
	if !ok {
		return nil, fmt.Errorf("%s is not an Ed25519 key; remove it to generate a new one", d.SigningKey())
	}
	return private.Seed(), nil
}

// felixctlConfig returns the contents of a felixctl configuration file for the given nodes.
func (d *Issuer) felixctlConfig(nodes ...Addresses) []byte {
	a := joinAddresses(nodes)
	path := func(p string) string {
		if abs, err := filepath.Abs(p); err == nil {
			return abs
		}
		return p
	}
	var b strings.Builder
	b.WriteString("# Written by felix at each start: felixctl --config FILE, or FELIX_CLI_CONFIG=FILE.\ncurrent = " +
		"\"dev\"\n\n[context.dev]\n")
	set := func(key, value string) {
		if value != "" {
			b.WriteString(key + " = " + strconv.Quote(value) + "\n")
		}
	}
	if a.Native != "" {
		set("brokers", a.Native)
		set("ca_file", path(certs.CAFile(d.files.Dir)))
		set("server_name", "localhost")
	}
	if a.Kafka != "" {
		set("kafka_brokers", a.Kafka)
		set("kafka_security", "sasl") // an anonymous client cannot manage ACLs or passwords
	}
	set("schema_registry", a.SchemaRegistry)
	set("tenant", d.tenant)
	set("namespace", ids.DefaultNamespace)
	set("token_file", path(d.files.Token()))
	if a.API != "" {
		set("controlplane_url", a.API)
		set("controlplane_token_file", path(d.files.APIToken()))
	}
	return []byte(b.String())
}

// Addresses holds the bound address of each listener, or "" if it is disabled.
type Addresses struct {
	Kafka, Native, API, Bootstrap, Metrics, SchemaRegistry, HTTP string

	KafkaListeners string
}

// WriteFiles writes the tokens, the felixctl configuration and the bootstrap file.
func (d *Issuer) WriteFiles(ctx context.Context, addrs Addresses, bootstrapSecret string) error {
	if err := errors.Join(os.MkdirAll(d.files.Dir, 0o700), os.MkdirAll(d.local.Dir, 0o700)); err != nil {
		return err
	}
	if err := d.Mint(ctx); err != nil {
		return err
	}
	err := datadir.WriteFileNoSync(d.local.FelixctlConfig(), d.felixctlConfig(addrs), 0o600)
	if addrs.Bootstrap == "" && d.files != d.local {
		return err // keep the file of another node
	}
	return errors.Join(err, writeBootstrap(d.files.Bootstrap(), addrs.Bootstrap, bootstrapSecret))
}

// WriteClusterConfig writes a felixctl configuration for all nodes of a cluster. c is the configuration of any of them.
func WriteClusterConfig(c *config.Config, nodes []Addresses) error {
	d := NewIssuer(c, Keyring{}, nil)
	return datadir.WriteFileNoSync(d.files.FelixctlConfig(), d.felixctlConfig(nodes...), 0o600)
}

// joinAddresses returns the nodes' client addresses as comma-separated lists. HTTP addresses become URLs.
func joinAddresses(nodes []Addresses) (all Addresses) {
	add := func(list *string, scheme, addr string) {
		if addr != "" {
			*list = strings.TrimPrefix(*list+","+scheme+config.Dialable(addr), ",")
		}
	}
	for _, a := range nodes {
		add(&all.Kafka, "", a.Kafka)
		add(&all.Native, "", a.Native)
		add(&all.API, "http://", a.API)
		add(&all.SchemaRegistry, "http://", a.SchemaRegistry)
	}
	return all
}
