package config

func schemaRegistrySettings() []setting {
	return []setting{{
		Key: "schema_registry.listen", Env: "FELIX_SCHEMA_REGISTRY_LISTEN", Flag: "schema-registry-listen", Kind: "addr",
		Default: "", DevDefault: "127.0.0.1:8081",
		Doc: "Address of the schema registry's HTTP API. It uses TLS and allows anonymous clients exactly if the first " +
			"Kafka listener does. Empty disables it; port 0 picks a free port.",
		bind: func(c *Config) binding { return bindAddr(&c.SchemaRegistryListen) },
	}}
}

// SchemaRegistrySecurity returns the Kafka listener whose TLS and authentication settings the schema registry uses.
func (c *Config) SchemaRegistrySecurity() KafkaListener {
	if all := c.Kafka.Listeners(); len(all) > 0 {
		return all[0]
	}
	return KafkaListener{TLS: c.Kafka.TLS, Anonymous: c.Development}
}

func (c *Config) validateSchemaRegistry() (errs errorList) {
	if c.SchemaRegistryListen == "" || IsLoopback(c.SchemaRegistryListen) || c.AllowInsecure || c.Open {
		return nil
	}
	if l := c.SchemaRegistrySecurity(); l.Anonymous || !l.TLS {
		errs.addf("schema_registry.listen %s is reachable from other machines, and like the first Kafka listener it lacks "+
			"TLS or authentication: bind 127.0.0.1, or pass --allow-insecure", c.SchemaRegistryListen)
	}
	return errs
}
