package config

import "github.com/felixlog/felix/server/internal/config/syntax"

func httpSettings() []setting {
	const rules = " It uses TLS and allows anonymous clients exactly if the first Kafka listener does. Empty " +
		"disables it; port 0 picks a free port."
	return []setting{{
		Key: "schema_registry.listen", Env: "FELIX_SCHEMA_REGISTRY_LISTEN", Flag: "schema-registry-listen", Kind: "addr",
		Default: "", DevDefault: "127.0.0.1:8081", Doc: "Address of the schema registry's HTTP API." + rules,
		bind: func(c *Config) binding { return bindAddr(&c.SchemaRegistryListen) },
	}, {
		Key: "http.listen", Env: "FELIX_HTTP_LISTEN", Flag: "http-listen", Kind: "addr",
		Default: "", DevDefault: "127.0.0.1:8082", Doc: "Address of the HTTP API for records, queues and caches." + rules,
		bind: func(c *Config) binding { return bindAddr(&c.HTTPListen) },
	}}
}

// HTTPSecurity returns the Kafka listener whose TLS and authentication settings the schema registry and the HTTP API
// use.
func (c *Config) HTTPSecurity() KafkaListener {
	if c.Container.NeedsCredentials() { // even if the first listener is PLAINTEXT, which may not be published
		return KafkaListener{SASL: true}
	}
	if all := c.Kafka.Listeners(); len(all) > 0 {
		return all[0]
	}
	return KafkaListener{TLS: c.Kafka.TLS, Anonymous: c.Development}
}

func (c *Config) validateHTTPListeners() (errs syntax.ErrorList) {
	if l := c.HTTPSecurity(); c.AllowInsecure || c.Open || l.TLS && !l.Anonymous {
		return nil
	}
	for _, l := range [][2]string{{"schema_registry.listen", c.SchemaRegistryListen}, {"http.listen", c.HTTPListen}} {
		if key, addr := l[0], l[1]; addr != "" && !IsLoopback(addr) {
			errs.Addf("%s %s is reachable from other machines, and like the first Kafka listener it lacks "+
				"TLS or authentication: bind 127.0.0.1, or pass --allow-insecure", key, addr)
		}
	}
	return errs
}
