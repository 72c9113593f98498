package config

import (
	"math"
	"strconv"
	"time"
)

func kafkaSettings() []setting {
	return append([]setting{
		{
			Key: "kafka.listen", Env: "FELIX_KAFKA_LISTEN", Flag: "kafka-listen", Kind: "addr", Default: "",
			DevDefault: "127.0.0.1:9092",
			Doc:        "Address of the Kafka listener (TCP). Empty disables it; port 0 picks a free port.",
			bind:       func(c *Config) binding { return bindAddr(&c.Kafka.Listen) },
		},
		{
			Key: "kafka.advertise_addr", Env: "FELIX_KAFKA_ADVERTISE_ADDR", Flag: "kafka-advertise", Kind: "addr",
			Default: "", DisablesDevMode: true,
			Doc: "Host and port returned to Kafka clients in Metadata responses. Defaults to `kafka.listen`, and " +
				"is required if that is a wildcard address.",
			bind: func(c *Config) binding { return bindAddr(&c.Kafka.Advertise) },
		},
		{
			Env: "FELIX_KAFKA_TLS", Flag: "kafka-tls", Kind: "bool", Default: "true", DevDefault: "false",
			DisablesDevMode: true,
			Doc: "Use TLS on the Kafka listener, with `tls.cert` or a generated certificate. If `false`, " +
				"passwords and records are sent in clear text.",
			bind: func(c *Config) binding { return bindBool(&c.Kafka.TLS) },
		},
		{
			Env: "FELIX_KAFKA_ANONYMOUS_TENANT", Flag: "kafka-anonymous-tenant", Kind: "text", Default: "",
			DevDefault: "default",
			Insecure:   true, DisablesDevMode: true,
			Doc: "Tenant to which unauthenticated Kafka connections get full access, for development. If empty, " +
				"SASL authentication is required.",
			bind: func(c *Config) binding { return bindString(&c.Kafka.AnonymousTenant) },
		},
		{
			Env: "FELIX_KAFKA_ANONYMOUS_CLUSTER_ADMIN", Kind: "bool", Default: "false", DevDefault: "true",
			Insecure: true,
			Doc: "Allows unauthenticated Kafka connections to change the topic defaults of all tenants. " +
				"Applies only with `FELIX_KAFKA_ANONYMOUS_TENANT`.",
			bind: func(c *Config) binding { return bindBool(&c.Kafka.AnonymousAdmin) },
		},
		{
			Env: "FELIX_KAFKA_SASL_PLAIN_USERS", Kind: "list", Default: "", Secret: true, DisablesDevMode: true,
			Doc: "Static SASL PLAIN users, as `tenant:password,tenant:password`. The user name is the tenant. " +
				"Clients can also use a token as the password.",
			bind: func(c *Config) binding { return bindCredentials(&c.Kafka.PlainUsers) },
		},
		{
			Key: "kafka.auto_create_topics", Env: "FELIX_KAFKA_AUTO_CREATE_TOPICS", Flag: "kafka-auto-create-topics",
			Kind: "bool", Default: "true",
			Doc:  "Create an unknown topic and its namespace when a Kafka client requests it with auto-creation allowed.",
			bind: func(c *Config) binding { return bindBool(&c.Kafka.AutoCreateTopics) },
		},
		{
			Key: "kafka.default_partitions", Env: "FELIX_KAFKA_DEFAULT_PARTITIONS", Kind: "n",
			Default: strconv.Itoa(int(brokerDefaults.DefaultPartitions)),
			Doc:     "Number of partitions for auto-created topics and topics created without a partition count.",
			bind:    func(c *Config) binding { return bindInt(&c.Kafka.DefaultPartitions, 1, 10000) },
		},
		{
			Key: "kafka.max_connections", Env: "FELIX_KAFKA_MAX_CONNECTIONS", Kind: "n",
			Default: strconv.Itoa(kafkaDefaults.MaxConnections),
			Doc: "Maximum number of Kafka connections. Further connections are closed immediately. It is lowered " +
				"to fit the process's open file limit, and 0 allows as many as fit.",
			bind: func(c *Config) binding { return bindInt(&c.Kafka.MaxConnections, 0, math.MaxInt32) },
		},
		{
			Key: "kafka.max_connections_per_ip", Env: "FELIX_KAFKA_MAX_CONNECTIONS_PER_IP", Kind: "n",
			Default: strconv.Itoa(kafkaDefaults.MaxConnectionsPerAddress),
			Doc:     "Maximum number of Kafka connections from one IP address. Loopback is exempt. 0 means unlimited.",
			bind:    func(c *Config) binding { return bindInt(&c.Kafka.MaxConnectionsPerIP, 0, math.MaxInt32) },
		},
		{
			Key: "kafka.auth_timeout_ms", Env: "FELIX_KAFKA_AUTH_TIMEOUT_MS", Kind: "ms",
			Default: millis(kafkaDefaults.AuthTimeout),
			Doc:     "Time limit for a Kafka connection's TLS handshake, and separately for its SASL authentication.",
			bind: func(c *Config) binding {
				return bindDuration(&c.Kafka.AuthTimeout, time.Millisecond, 100*time.Millisecond, time.Hour)
			},
		},
		{
			Key: "kafka.max_request_bytes", Env: "FELIX_KAFKA_MAX_REQUEST_BYTES", Kind: "bytes",
			Default: formatBytes(kafkaDefaults.MaxRequestBytes),
			Doc: "Maximum size of a Kafka request. Before authentication the limit is 64 KiB. The default is at " +
				"most an eighth of `memory_budget_bytes`.",
			bind: func(c *Config) binding { return bindBytes(&c.Kafka.MaxRequestBytes, 64*kib, math.MaxInt32) },
		},
	}, listenerSettings()...)
}
