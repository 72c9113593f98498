package config

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config/syntax"
)

func listenerSettings() []setting {
	return []setting{
		{
			Key: "kafka.listeners", Env: "FELIX_KAFKA_LISTENERS", Kind: "list", DisablesDevMode: true,
			Doc: "Named Kafka listeners, such as `INTERNAL://:9093,EXTERNAL://:9094`, in addition to or instead of " +
				"`kafka.listen`. Use the same names on every broker.",
			bind: func(c *Config) binding { return bindPerListener(&c.Kafka.NamedListen, "://", syntax.CheckAddr) },
		},
		{
			Key: "kafka.advertised_listeners", Env: "FELIX_KAFKA_ADVERTISED_LISTENERS", Kind: "list",
			DisablesDevMode: true,
			Doc: "Address that clients use for each of `kafka.listeners`, such as `INTERNAL://felix-1:9093`. " +
				"Required for a listener that binds a wildcard address.",
			bind: func(c *Config) binding { return bindPerListener(&c.Kafka.NamedAdvertise, "://", syntax.CheckAddr) },
		},
		{
			Key: "kafka.listener_security_protocol_map", Env: "FELIX_KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
			Kind: "list", DisablesDevMode: true,
			Doc: "Security of each of `kafka.listeners`, such as `INTERNAL:SSL`. The protocols are `SASL_SSL` (the " +
				"default), `SSL` (client certificates), `SASL_PLAINTEXT` and `PLAINTEXT` (anonymous). A listener " +
				"named after a protocol uses that protocol.",
			bind: func(c *Config) binding { return bindPerListener(&c.Kafka.NamedSecurity, ":", syntax.CheckProtocol) },
		},
		{
			Key: "kafka.client_ca", Env: "FELIX_KAFKA_CLIENT_CA", Kind: "path", DisablesDevMode: true,
			Doc: "CA certificate (PEM) for the client certificates of `SSL` listeners. Defaults to `tls.client_ca`, " +
				"but unlike that setting it does not affect other listeners.",
			bind: func(c *Config) binding { return bindString(&c.Kafka.ClientCAFile) },
		},
		{
			Key: "kafka.certificate_user", Env: "FELIX_KAFKA_CERTIFICATE_USER", Kind: "enum", Default: "cn",
			Doc: "The part of a client certificate that names the user on an `SSL` listener: `cn` for the common " +
				"name, or `dn` for the whole subject, which is Kafka's default.",
			bind: func(c *Config) binding { return bindEnum(&c.Kafka.CertificateUser, "cn", "dn") },
		},
		{
			Key: "kafka.default_tenant", Env: "FELIX_KAFKA_DEFAULT_TENANT", Kind: "text", Default: "default",
			Doc:  "Tenant of Kafka users whose name has no `TENANT/` prefix.",
			bind: func(c *Config) binding { return bindString(&c.Kafka.DefaultTenant) },
		},
		{
			Key: "kafka.connections_max_reauth_ms", Env: "FELIX_KAFKA_CONNECTIONS_MAX_REAUTH_MS", Kind: "ms", Default: "0",
			Doc: "How long a SASL connection may be used before it must authenticate again. With 0, only " +
				"OAUTHBEARER connections must do so, when their token expires.",
			bind: func(c *Config) binding {
				return bindDuration(&c.Kafka.MaxSessionLifetime, time.Millisecond, 0, century)
			},
		},
	}
}

// bindPerListener binds a comma-separated list of name, separator and value. As in Kafka, names ignore case.
func bindPerListener(p *syntax.PerListener, separator string, check func(string) error) binding {
	return binding{
		set: func(s string) (err error) {
			*p, err = syntax.ParsePerListener(s, separator, check)
			return err
		},
		get: func() string {
			var entries []string
			for _, v := range *p {
				entries = append(entries, v.Name+separator+v.Value)
			}
			return strings.Join(entries, ",")
		},
	}
}

func (c *Config) validateNamedListeners() []error {
	k := &c.Kafka
	errs := syntax.ErrorList{metadata.ValidateName("tenant", k.DefaultTenant)}
	for _, v := range slices.Concat(k.NamedAdvertise, k.NamedSecurity) {
		if k.NamedListen.Get(v.Name) == "" {
			errs.Addf("listener %s has an advertised address or a security protocol, but is not in kafka.listeners", v.Name)
		}
	}
	named := k.namedListeners()
	for _, l := range named {
		if problem := c.listenerProblem(l); problem != "" {
			errs.Addf("kafka.listeners: %s %s", l.Name, problem)
		}
	}
	checksBrokers := c.Cluster.Enabled() && c.HasRole(RoleController) // which forward their clients' certificates
	hasSSL := slices.ContainsFunc(named, func(l KafkaListener) bool { return l.Certificates })
	if k.ClientCAFile != "" && !checksBrokers && !hasSSL {
		errs.Addf("kafka.client_ca has no effect without an SSL listener in kafka.listeners")
	}
	return errs
}

// listenerProblem describes why a named listener is invalid, or returns "".
func (c *Config) listenerProblem(l KafkaListener) string {
	host, _, _ := net.SplitHostPort(cmp.Or(l.Advertise, l.Listen))
	ip, _ := netip.ParseAddr(host)
	switch {
	case !c.HasRole(RoleBroker):
		return "requires the broker role"
	case l.Name == metadata.DefaultListener && c.Kafka.Listen != "":
		return "is already the name of kafka.listen"
	case host == "" || ip.IsUnspecified() || l.Advertise != "" && syntax.PortOf(l.Advertise) == "":
		return "needs an address that clients can reach in kafka.advertised_listeners"
	case syntax.PortOf(l.Listen) != "" && syntax.PortOf(l.Listen) == syntax.PortOf(c.Cluster.Listen):
		return "is on the port of peer_bind: use different ports"
	case l.Anonymous && c.Kafka.AnonymousTenant == "":
		return "uses PLAINTEXT, which has no authentication: set FELIX_KAFKA_ANONYMOUS_TENANT, or use SASL_SSL"
	case l.Certificates && c.Kafka.ClientCAFile == "" && c.TLS.ClientCAFile == "":
		return "uses SSL, which authenticates clients by certificate: set kafka.client_ca, or use SASL_SSL"
	case l.TLS && c.TLS.RequireCert && c.TLS.CertFile == "":
		return "needs tls.cert, because tls.require_cert is set"
	case !l.TLS && !c.AllowInsecure && !c.Open && !IsLoopback(l.Listen):
		return "is reachable from other machines and does not use TLS: bind 127.0.0.1, or pass --allow-insecure"
	}
	return ""
}

func (k *KafkaConfig) namedListenerWarnings() (out []string) {
	for _, l := range k.namedListeners() {
		switch {
		case l.Anonymous:
			out = append(out, fmt.Sprintf("Kafka listener %s uses PLAINTEXT: anyone who can reach %s can read and "+
				"write every stream of tenant %s", l.Name, l.Listen, k.AnonymousTenant))
		case !l.TLS:
			out = append(out, fmt.Sprintf("Kafka listener %s uses SASL_PLAINTEXT: its traffic is not encrypted", l.Name))
		}
	}
	return out
}
