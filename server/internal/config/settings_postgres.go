package config

import (
	"time"

	"github.com/felixlog/felix/controller/pgstore"
	"github.com/felixlog/felix/server/internal/config/syntax"
)

// BackendPostgres is the value of PostgresConfig.Backend that selects Postgres.
const BackendPostgres = "postgres"

const (
	postgresURLEnv     = "FELIX_CONTROLPLANE_POSTGRES_URL"
	postgresURLFileKey = "postgres.url_path"
)

// PostgresConfig configures the Postgres metadata store.
type PostgresConfig struct {
	Backend                string // Load sets it to BackendPostgres if there is a URL
	URL, URLPath           string
	Timeout, LeaderTimeout time.Duration
}

// Enabled reports whether the metadata is stored in Postgres.
func (c *PostgresConfig) Enabled() bool { return c.URL+c.URLPath != "" }

func (c *PostgresConfig) deriveBackend() {
	if c.Backend == "auto" && c.Enabled() {
		c.Backend = BackendPostgres
	}
}

func postgresSettings() []setting {
	const shortest = 500 * time.Millisecond
	return []setting{
		{
			Key: "metadata_store", Env: "FELIX_CONTROLPLANE_STORAGE_BACKEND", Kind: "enum", Default: "auto",
			Doc: "Where a controller stores the metadata: `raft`, `postgres`, or `auto` for Postgres if its URL is set. " +
				"With `postgres`, a missing URL is an error.",
			bind: func(c *Config) binding { return bindEnum(&c.Postgres.Backend, "auto", "raft", BackendPostgres) },
		},
		{
			Env: postgresURLEnv, Kind: "text", Default: "", Secret: true, DisablesDevMode: true,
			Doc: "Connection URL of the PostgreSQL database for the cluster's metadata. Set it on all controllers or on " +
				"none. It overrides `" + postgresURLFileKey + "`.",
			bind: func(c *Config) binding { return bindString(&c.Postgres.URL) },
		},
		{
			Key: postgresURLFileKey, Env: postgresURLEnv + "_PATH", Kind: "path", Default: "", DisablesDevMode: true,
			Doc:  "File with the connection URL of the PostgreSQL database for the cluster's metadata.",
			bind: func(c *Config) binding { return bindString(&c.Postgres.URLPath) },
		},
		{
			Key: "postgres.timeout_ms", Env: "FELIX_CONTROLPLANE_POSTGRES_CONNECT_TIMEOUT_MS", Kind: "ms",
			Default: millis(pgstore.DefaultTimeout),
			Doc:     "Time limit for connecting to Postgres, and for each statement.",
			bind:    func(c *Config) binding { return bindMillis(&c.Postgres.Timeout, shortest) },
		},
		{
			Key: "postgres.leader_timeout_ms", Env: "FELIX_CONTROLPLANE_POSTGRES_LEADER_TIMEOUT_MS", Kind: "ms",
			Default: millis(pgstore.DefaultLeaderTimeout),
			Doc: "Time without a write to Postgres after which the leading controller is replaced. It must exceed the " +
				"database's commit latency.",
			bind: func(c *Config) binding { return bindMillis(&c.Postgres.LeaderTimeout, shortest) },
		},
	}
}

func (c *Config) validatePostgres() []error {
	var errs syntax.ErrorList
	switch p := &c.Postgres; {
	case !p.Enabled():
		if p.Backend == BackendPostgres && c.HasRole(RoleController) {
			errs.Addf("metadata_store is postgres: set %s or %s", postgresURLFileKey, postgresURLEnv)
		}
	case p.Backend == "raft":
		errs.Addf("metadata_store is raft, but a Postgres URL is set")
	case !c.HasRole(RoleController):
		errs.Addf("the Postgres URL requires the controller role: brokers get the metadata from the controllers")
	case !c.Cluster.Enabled():
		errs.Addf("the Postgres URL requires a cluster: set controllers, which may list only this node")
	case 3*p.LeaderTimeout > c.Cluster.ExpiryTimeout:
		errs.Addf("postgres.leader_timeout_ms must be at most a third of node_expiry_timeout_ms")
	}
	return errs
}
