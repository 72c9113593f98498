package config

func tlsSettings() []setting {
	return []setting{
		{
			Key: "tls.cert", Env: "FELIX_TLS_CERT", Flag: "tls-cert", Kind: "path", Default: "", DisablesDevMode: true,
			Doc:  "Certificate chain (PEM) for the Kafka and native listeners. Requires `tls.key`.",
			bind: func(c *Config) binding { return bindString(&c.TLS.CertFile) },
		},
		{
			Key: "tls.key", Env: "FELIX_TLS_KEY", Flag: "tls-key", Kind: "path", Default: "", DisablesDevMode: true,
			Doc:  "Private key (PEM) for `tls.cert`.",
			bind: func(c *Config) binding { return bindString(&c.TLS.KeyFile) },
		},
		{
			Key: "tls.client_ca", Env: "FELIX_TLS_CLIENT_CA", Kind: "path", Default: "", DisablesDevMode: true,
			Doc: "CA certificate (PEM) that enables mutual TLS: Kafka and native clients must present a " +
				"certificate signed by it.",
			bind: func(c *Config) binding { return bindString(&c.TLS.ClientCAFile) },
		},
		{
			Key: "tls.require_cert", Env: "FELIX_TLS_REQUIRE_CERT", Kind: "bool", Default: "false", DisablesDevMode: true,
			Doc:  "Fail at startup if `tls.cert` is not set, instead of generating a certificate.",
			bind: func(c *Config) binding { return bindBool(&c.TLS.RequireCert) },
		},
		{
			Key: "tls.client_cert_bind_subject", Env: "FELIX_TLS_CLIENT_CERT_BIND_SUBJECT", Kind: "bool",
			Default: "false", DisablesDevMode: true,
			Doc: "Require the client certificate to name the token's principal or actor, as a URI " +
				"`felix:principal:<sub>`, a DNS name or an IP address. Requires `tls.client_ca`.",
			bind: func(c *Config) binding { return bindBool(&c.TLS.BindSubject) },
		},
		{
			Key: "tls.require_alpn", Env: "FELIX_TLS_REQUIRE_ALPN", Kind: "bool", Default: "false", DisablesDevMode: true,
			Doc:  "Reject native clients that do not use ALPN. Clients that use ALPN must always offer `felix/1`.",
			bind: func(c *Config) binding { return bindBool(&c.TLS.RequireALPN) },
		},
		{
			Key: "tls.cert_export", Env: "FELIX_TLS_CERT_EXPORT", Kind: "path", Default: "", DisablesDevMode: true,
			Doc: "Path for a world-readable copy of the generated CA certificate (PEM), for development. Cannot " +
				"be combined with `tls.cert`.",
			bind: func(c *Config) binding { return bindString(&c.TLS.ExportFile) },
		},
	}
}
