package config

import (
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config/syntax"
)

// The default identity of the first administrator.
const (
	DefaultAdminTenant = "default"
	DefaultAdminUser   = "admin"
)

// AdminConfig describes the first administrator.
type AdminConfig struct {
	Tenant, User string
	SecretFile   string // "" creates no administrator
	Reset        bool
}

func adminSettings() []setting {
	return []setting{
		{
			Key: "admin.secret_file", Env: "FELIX_ADMIN_SECRET_FILE", Flag: "admin-secret-file", Kind: "path",
			DisablesDevMode: true,
			Doc: "File with the secret of the first administrator, at least 16 characters long, or with the hash " +
				"that `felix init` writes to `admin.hash`. A controller creates that user, with all permissions, once in " +
				"the life of a cluster. Afterward the file is not read.",
			bind: func(c *Config) binding { return bindString(&c.Admin.SecretFile) },
		},
		{
			Key: "admin.user", Env: "FELIX_ADMIN_USER", Kind: "text", Default: DefaultAdminUser, DisablesDevMode: true,
			Doc:  "Name of the first administrator.",
			bind: func(c *Config) binding { return bindString(&c.Admin.User) },
		},
		{
			Key: "admin.tenant", Env: "FELIX_ADMIN_TENANT", Kind: "text", Default: DefaultAdminTenant, DisablesDevMode: true,
			Doc:  "Tenant of the first administrator. It is created if necessary.",
			bind: func(c *Config) binding { return bindString(&c.Admin.Tenant) },
		},
		{
			Env: "FELIX_RESET_ADMIN", Flag: "reset-admin", Kind: "bool", Default: "false", DisablesDevMode: true,
			Doc: "Recover from a lost credential: at startup, restore the first administrator's permissions and replace " +
				"its secret with the one in `admin.secret_file`. Use it for one start only.",
			bind: func(c *Config) binding { return bindBool(&c.Admin.Reset) },
		},
	}
}

func (c *Config) validateAdmin() []error {
	errs := syntax.ErrorList{metadata.ValidateName("tenant", c.Admin.Tenant)}
	if c.Admin.Reset && c.Admin.SecretFile == "" {
		errs.Addf("--reset-admin requires admin.secret_file")
	}
	if c.Admin.SecretFile != "" && !c.HasRole(RoleController) {
		errs.Addf("admin.secret_file requires the controller role")
	}
	return errs
}
