package config

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config/syntax"
)

// validate checks for invalid combinations of settings and reports all of them in one error.
func (l *Loaded) validate() error {
	c := &l.Config
	var errs syntax.ErrorList
	if c.NodeID == "" || strings.ContainsAny(c.NodeID, " /\\\x00") {
		errs.Addf("node_id %q must be a name without spaces and slashes", c.NodeID)
	}
	errs = append(errs, l.validateCluster()...)
	errs = append(errs, c.validatePostgres()...)
	if c.DataDir == "" {
		errs.Addf("data_dir must not be empty: set --data-dir")
	}
	errs = append(errs, c.Native.validate(), c.TieredStorage.validate(c.DataDir))
	if _, err := parseLevels(c.LogLevels); err != nil {
		errs.Addf("log: %w", err)
	}
	if c.Kafka.MaxRequestBytes > c.MemoryBudgetBytes {
		errs.Addf("kafka.max_request_bytes (%d) is larger than memory_budget_bytes (%d): such a request could "+
			"never be admitted",
			c.Kafka.MaxRequestBytes, c.MemoryBudgetBytes)
	}
	if c.MaxBatchDecodedBytes > c.MemoryBudgetBytes {
		errs.Addf("max_batch_decoded_bytes (%d) is larger than memory_budget_bytes (%d)", c.MaxBatchDecodedBytes,
			c.MemoryBudgetBytes)
	}
	if (c.TLS.CertFile == "") != (c.TLS.KeyFile == "") {
		errs.Addf("tls.cert and tls.key must be set together")
	}
	errs = append(errs, l.validateTLS()...)
	errs = append(errs, c.API.validate(c.AllowInsecure)...)
	errs = append(errs, c.Console.validate()...)
	errs = append(errs, c.validateHTTPListeners()...)
	errs = append(errs, c.validateAdmin()...)
	errs = append(errs, l.validateNames()...)
	errs = append(errs, l.validatePorts()...)
	errs = append(errs, c.validateNamedListeners()...)
	if c.Kafka.Listen != "" {
		errs = append(errs, l.validateKafka()...)
	}
	return errors.Join(errs...)
}

// validateTLS checks the certificate settings and rejects a plain HTTP API on a non-loopback address.
func (l *Loaded) validateTLS() []error {
	c := &l.Config
	var errs syntax.ErrorList
	if c.TLS.ClientCAFile != "" && !c.Kafka.TLS && !c.Kafka.UsesTLS() && c.NativeListen == "" {
		errs.Addf("tls.client_ca has no effect without TLS on the Kafka listener (FELIX_KAFKA_TLS=true) or a " +
			"native listener")
	}
	if c.TLS.ClientCAFile != "" && c.TLS.CertFile == "" {
		errs.Addf("tls.client_ca requires tls.cert")
	}
	if c.TLS.BindSubject && c.TLS.ClientCAFile == "" {
		errs.Addf("tls.client_cert_bind_subject needs tls.client_ca")
	}
	if c.TLS.ExportFile != "" && c.TLS.CertFile != "" {
		errs.Addf("tls.cert_export applies only to a generated certificate and cannot be combined with tls.cert")
	}
	if c.NativeListen != "" && c.TLS.RequireCert && c.TLS.CertFile == "" {
		errs.Addf("tls.require_cert is set and there is no tls.cert for the native listener")
	}
	if (c.TLS.APICertFile == "") != (c.TLS.APIKeyFile == "") {
		errs.Addf("api_tls_cert and api_tls_key must be set together")
	}
	if c.APIListen != "" && c.TLS.APICertFile == "" && !c.AllowInsecure && !c.Open && !IsLoopback(c.APIListen) {
		errs.Addf("api_bind %s is reachable from other machines and sends tokens in clear text without api_tls_cert: "+
			"set it, bind 127.0.0.1, or pass --allow-insecure", c.APIListen)
	}
	return errs
}

func (l *Loaded) validateKafka() []error {
	k := &l.Config.Kafka
	var errs syntax.ErrorList
	if k.TLS && l.Config.TLS.RequireCert && l.Config.TLS.CertFile == "" {
		errs.Addf("tls.require_cert is set and there is no tls.cert for the Kafka listener")
	}
	// With the API or the bootstrap listener, clients can authenticate with tokens. Startup warns if no tenant can
	// issue one yet.
	if k.AnonymousTenant == "" && len(k.PlainUsers) == 0 && l.Config.APIListen == "" && !l.Config.API.Bootstrap {
		errs.Addf("the Kafka listener has no authentication method: set FELIX_KAFKA_SASL_PLAIN_USERS "+
			"(tenant:password), or FELIX_BOOTSTRAP_ENABLED for tokens, or for development "+
			"FELIX_KAFKA_ANONYMOUS_TENANT=default and FELIX_KAFKA_TLS=false on a loopback address%s", l.devModeHint())
	}
	if !l.Config.AllowInsecure && !IsLoopback(k.Listen) {
		if k.Listeners()[0].Anonymous {
			errs.Addf("kafka.listen %s is reachable from other machines and FELIX_KAFKA_ANONYMOUS_TENANT allows "+
				"anonymous access: "+
				"bind 127.0.0.1, or pass --allow-insecure", k.Listen)
		}
		if !k.TLS {
			errs.Addf("kafka.listen %s is reachable from other machines and FELIX_KAFKA_TLS=false sends passwords "+
				"and records in clear text: "+
				"bind 127.0.0.1, or pass --allow-insecure", k.Listen)
		}
	}
	errs = append(errs, validateAdvertise(k))
	if g := &l.Config.Groups; g.MaxSessionTimeout < g.MinSessionTimeout {
		errs.Addf("kafka.group_max_session_timeout_ms (%d) is below kafka.group_min_session_timeout_ms (%d): no "+
			"member could join",
			g.MaxSessionTimeout.Milliseconds(), g.MinSessionTimeout.Milliseconds())
	}
	both := l.isExplicit("kafka.max_connections") && l.isExplicit("kafka.max_connections_per_ip")
	if both && k.MaxConnections > 0 && k.MaxConnectionsPerIP > k.MaxConnections {
		errs.Addf("kafka.max_connections_per_ip (%d) is larger than kafka.max_connections (%d): it would never apply",
			k.MaxConnectionsPerIP, k.MaxConnections)
	}
	return errs
}

// devModeHint returns a message suffix that explains why development mode is off, or "" if it is on.
func (l *Loaded) devModeHint() string {
	if l.Config.Development {
		return ""
	}
	return fmt.Sprintf(" (development mode was turned off by %s)", l.DevModeDisabledBy)
}

// validateNames checks tenant names early. The controller would reject them only after startup has
// created directories and bound ports.
func (l *Loaded) validateNames() []error {
	k := &l.Config.Kafka
	var errs []error
	if k.AnonymousTenant != "" {
		errs = append(errs, metadata.ValidateName("tenant", k.AnonymousTenant))
	}
	for _, u := range k.PlainUsers {
		errs = append(errs, metadata.ValidateName("tenant", u.Tenant))
	}
	return errs
}

func validateAdvertise(k *KafkaConfig) error {
	addr, name := k.Advertise, "kafka.advertise_addr"
	if addr == "" {
		addr, name = k.Listen, "kafka.listen"
	}
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip.IsUnspecified() {
		return fmt.Errorf("%s %q is a wildcard address: set FELIX_KAFKA_ADVERTISE_ADDR to an address that clients "+
			"can reach", name, addr)
	}
	if k.Advertise != "" && port == "0" {
		return fmt.Errorf("kafka.advertise_addr %q: clients cannot connect to port 0", addr)
	}
	return nil
}

// isExplicit reports whether the user gave the setting a non-default value. Restating the default does not count, so
// that loading the output of Print causes no new errors or warnings.
func (l *Loaded) isExplicit(name string) bool {
	if o := l.Origins[name]; o == "default" || o == "development mode" {
		return false
	}
	for _, s := range settings() {
		if s.name() == name {
			var unset Config
			return s.bind(&unset).set(s.Default) != nil || s.bind(&unset).get() != s.bind(&l.Config).get()
		}
	}
	return false
}

// warnings returns a warning for each insecure or ineffective setting.
func (l *Loaded) warnings() []string {
	c := &l.Config
	var out []string
	warn := func(format string, args ...any) { out = append(out, fmt.Sprintf(format, args...)) }

	if c.AllowInsecure {
		warn("FELIX_ALLOW_INSECURE is on: anonymous and plaintext listeners may bind any address")
	}
	if len(c.Kafka.Listeners()) == 0 && c.HasRole(RoleBroker) {
		warn("kafka.listen is not set: no client can connect; pass --kafka-listen 127.0.0.1:9092%s", l.devModeHint())
	}
	if c.Kafka.Listen != "" && !l.Config.Development {
		if c.Kafka.Listeners()[0].Anonymous {
			warn("FELIX_KAFKA_ANONYMOUS_TENANT is set: anyone who can reach %s can read and write every stream of "+
				"tenant %s", c.Kafka.Listen, c.Kafka.AnonymousTenant)
		}
		if c.Kafka.AnonymousAdmin {
			warn("FELIX_KAFKA_ANONYMOUS_CLUSTER_ADMIN is set: anonymous clients can change the topic defaults of all tenants")
		}
		if !c.Kafka.TLS {
			warn("FELIX_KAFKA_TLS is false: passwords and records are sent to %s in clear text", c.Kafka.Listen)
		}
	}
	if c.TLS.CertFile == "" && !l.Config.Development {
		if c.Kafka.UsesTLS() {
			warn("tls.cert is not set: the Kafka listener uses a generated certificate")
		}
		if c.NativeListen != "" {
			warn("tls.cert is not set: the native listener uses a generated certificate")
		}
	}
	if c.APIListen != "" && c.TLS.APICertFile == "" && !l.Config.Development {
		warn("api_tls_cert is not set: the API at %s uses plain HTTP, so tokens are sent in clear text", c.APIListen)
	}
	for _, key := range []string{"storage.fsync_interval_ms", "storage.fsync_transactions"} {
		if l.isExplicit(key) && c.Storage.SyncMode != "periodic" {
			warn("%s has no effect: storage.fsync_mode is %s", key, c.Storage.SyncMode)
		}
	}
	if !c.Open { // which has one warning for all listeners
		out = append(out, c.Kafka.namedListenerWarnings()...)
	}
	out = append(out, c.API.warnings()...)
	out = append(out, c.Cluster.warnings()...)
	for _, s := range settings() {
		if s.Inapplicable != "" && l.Origins[s.name()] != "default" {
			warn("%s has no effect: %s", s.name(), s.Inapplicable)
		}
	}
	return out
}

// validatePorts rejects a client listener that uses the same port as the peer listener.
func (l *Loaded) validatePorts() []error {
	c := &l.Config
	peer := syntax.PortOf(c.Cluster.Listen)
	if peer == "" {
		return nil
	}
	var errs []error
	for _, client := range []struct{ name, addr string }{
		{"kafka.listen", c.Kafka.Listen},
		{"native.listen", c.NativeListen},
		{"api_bind", c.APIListen},
		{"schema_registry.listen", c.SchemaRegistryListen},
		{"http.listen", c.HTTPListen},
	} {
		if syntax.PortOf(client.addr) == peer {
			errs = append(errs, fmt.Errorf("peer_bind and %s are both on port %s: use different ports", client.name, peer))
		}
	}
	return errs
}
