package provision

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
)

const (
	adminSecretFile = "admin.secret"
	adminHashFile   = "admin.hash"
	contextFile     = "felixctl.toml"
)

// ContextFile returns the path of the administrator's felixctl context.
func (d Deployment) ContextFile() string { return d.path(contextFile) }

func (d Deployment) createAdminSecret() error {
	if d.has(adminSecretFile) {
		return nil
	}
	return datadir.WriteFile(d.path(adminSecretFile), []byte(access.NewSecret()), 0o600)
}

// writeAdminHash gives a controller what it needs to create the administrator, but not to authenticate as that user.
func (d Deployment) writeAdminHash(h Host) error {
	secret, err := textfile.Read(d.path(adminSecretFile))
	if err != nil {
		return err
	}
	hash, err := access.HashSecret(strings.TrimSpace(string(secret)))
	if err != nil {
		return err
	}
	return datadir.WriteFile(d.path(h.Node, adminHashFile), []byte(hash+"\n"), 0o600)
}

// writeContext writes a felixctl context that lists every controller, so that it works while one is down.
func (d Deployment) writeContext(controllers []Host, own ownCert) error {
	addrs := func(scheme, port string) string {
		return joinHosts(controllers, ",", func(h Host) string { return scheme + h.addr(port) })
	}
	text := fmt.Appendf(nil, `# Written by felix init. Import it with: felixctl context add NAME --from FILE
current = "production"

[context.production]
brokers = %q
kafka_brokers = %q
kafka_security = "sasl_tls"
controlplane_url = %q
tenant = %q
user = %q
secret_file = %q
server_name = %q
`, addrs("", nativePort), addrs("", kafkaPort), addrs("https://", apiPort),
		config.DefaultAdminTenant, config.DefaultAdminUser, adminSecretFile, cmp.Or(own.serverName, "localhost"))
	if d.servesSchemas(controllers[0]) {
		text = fmt.Appendf(text, "schema_registry = %q\n", addrs("https://", schemasPort))
	}
	if d.has(caFile) {
		text = fmt.Appendf(text, "ca_file = %q\ncontrolplane_ca_file = %[1]q\n", caFile)
	}
	return datadir.WriteFile(d.ContextFile(), text, 0o600)
}
