package config

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

func listenerSettings() []setting {
	return []setting{
		{
			Key: "kafka.listeners", Env: "FELIX_KAFKA_LISTENERS", Kind: "list", DisablesDevMode: true,
			Doc: "Named Kafka listeners, such as `INTERNAL://:9093,EXTERNAL://:9094`, in addition to or instead of " +
				"`kafka.listen`. Use the same names on every broker.",
			bind: func(c *Config) binding { return bindPerListener(&c.Kafka.NamedListen, "://", checkAddr) },
		},
		{
			Key: "kafka.advertised_listeners", Env: "FELIX_KAFKA_ADVERTISED_LISTENERS", Kind: "list",
			DisablesDevMode: true,
			Doc: "Address that clients use for each of `kafka.listeners`, such as `INTERNAL://felix-1:9093`. " +
				"Required for a listener that binds a wildcard address.",
			bind: func(c *Config) binding { return bindPerListener(&c.Kafka.NamedAdvertise, "://", checkAddr) },
		},
		{
			Key: "kafka.listener_security_protocol_map", Env: "FELIX_KAFKA_LISTENER_SECURITY_PROTOCOL_MAP",
			Kind: "list", DisablesDevMode: true,
			Doc: "Security of each of `kafka.listeners`, such as `INTERNAL:SSL`. The protocols are `SASL_SSL` (the " +
				"default), `SSL` (client certificates), `SASL_PLAINTEXT` and `PLAINTEXT` (anonymous). A listener " +
				"named after a protocol uses that protocol.",
			bind: func(c *Config) binding { return bindPerListener(&c.Kafka.NamedSecurity, ":", checkProtocol) },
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

// PerListener is a setting with one value for each named listener.
type PerListener []listenerValue

type listenerValue struct{ name, value string }

func (p PerListener) get(name string) string {
	for _, v := range p {
		if v.name == name {
			return v.value
		}
	}
	return ""
}

// bindPerListener binds a comma-separated list of name, separator and value. As in Kafka, names ignore case.
func bindPerListener(p *PerListener, separator string, check func(string) error) binding {
	return binding{
		set: func(s string) error {
			*p = nil
			for entry := range strings.FieldsFuncSeq(s, func(r rune) bool { return r == ',' }) {
				name, value, ok := strings.Cut(strings.TrimSpace(entry), separator)
				switch name = strings.ToUpper(name); {
				case !ok || name == "" || !ids.ValidNameChars(name):
					return fmt.Errorf("%q must start with a listener name and %q", entry, separator)
				case p.get(name) != "":
					return fmt.Errorf("listener %s appears twice", name)
				}
				if err := check(value); err != nil {
					return err
				}
				*p = append(*p, listenerValue{name, value})
			}
			return nil
		},
		get: func() string {
			var entries []string
			for _, v := range *p {
				entries = append(entries, v.name+separator+v.value)
			}
			return strings.Join(entries, ",")
		},
	}
}

// securityProtocols maps Kafka's security protocols to listener settings.
var securityProtocols = map[string]KafkaListener{
	"SASL_SSL":       {TLS: true, SASL: true},
	"SSL":            {TLS: true, Certificates: true},
	"SASL_PLAINTEXT": {SASL: true},
	"PLAINTEXT":      {Anonymous: true},
}

func checkProtocol(s string) error {
	if _, ok := securityProtocols[s]; !ok {
		return fmt.Errorf("%q is not one of SASL_SSL, SSL, SASL_PLAINTEXT, PLAINTEXT", s)
	}
	return nil
}

func (c *Config) validateNamedListeners() []error {
	k := &c.Kafka
	errs := errorList{metadata.ValidateName("tenant", k.DefaultTenant)}
	for _, v := range slices.Concat(k.NamedAdvertise, k.NamedSecurity) {
		if k.NamedListen.get(v.name) == "" {
			errs.addf("listener %s has an advertised address or a security protocol, but is not in kafka.listeners", v.name)
		}
	}
	named := k.namedListeners()
	for _, l := range named {
		if problem := c.listenerProblem(l); problem != "" {
			errs.addf("kafka.listeners: %s %s", l.Name, problem)
		}
	}
	checksBrokers := c.Cluster.Enabled() && c.HasRole(RoleController) // which forward their clients' certificates
	hasSSL := slices.ContainsFunc(named, func(l KafkaListener) bool { return l.Certificates })
	if k.ClientCAFile != "" && !checksBrokers && !hasSSL {
		errs.addf("kafka.client_ca has no effect without an SSL listener in kafka.listeners")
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
	case host == "" || ip.IsUnspecified() || l.Advertise != "" && portOf(l.Advertise) == "":
		return "needs an address that clients can reach in kafka.advertised_listeners"
	case portOf(l.Listen) != "" && portOf(l.Listen) == portOf(c.Cluster.Listen):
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
