package config

import (
	"net/url"
	"strings"

	"github.com/felixlog/felix/server/internal/config/syntax"
)

// ConsoleConfig configures the web console.
type ConsoleConfig struct {
	Enabled bool
	URL     string

	OIDCIssuer, OIDCClientID, OIDCClientSecret, OIDCScopes string
}

func consoleSettings() []setting {
	return []setting{
		{
			Key: "console.enabled", Env: "FELIX_CONSOLE_ENABLED", Kind: "bool", Default: "true",
			Doc:  "Serve the [web console](../guides/console.md) on the API listener.",
			bind: func(c *Config) binding { return bindBool(&c.Console.Enabled) },
		},
		{
			Key: "console.url", Env: "FELIX_CONSOLE_URL", Kind: "text", Default: "",
			Doc: "Scheme, host and port at which browsers reach the console, such as `https://felix.example.com`. " +
				"Required only if the API uses plain HTTP and browsers use a host name other than `localhost`.",
			bind: func(c *Config) binding { return bindString(&c.Console.URL) },
		},
		{
			Key: "console.oidc_issuer", Env: "FELIX_CONSOLE_OIDC_ISSUER", Kind: "text", Default: "",
			Doc:  "URL of the OpenID Connect provider that the sign-in page offers. The tenant must also trust it.",
			bind: func(c *Config) binding { return bindString(&c.Console.OIDCIssuer) },
		},
		{
			Key: "console.oidc_client_id", Env: "FELIX_CONSOLE_OIDC_CLIENT_ID", Kind: "text", Default: "",
			Doc:  "The console's client ID at `console.oidc_issuer`.",
			bind: func(c *Config) binding { return bindString(&c.Console.OIDCClientID) },
		},
		{
			Env: "FELIX_CONSOLE_OIDC_CLIENT_SECRET", Kind: "text", Default: "", Secret: true,
			Doc:  "The console's client secret. Leave it empty for a public client.",
			bind: func(c *Config) binding { return bindString(&c.Console.OIDCClientSecret) },
		},
		{
			Key: "console.oidc_scopes", Env: "FELIX_CONSOLE_OIDC_SCOPES", Kind: "text", Default: "profile,email",
			Doc:  "Comma-separated scopes that the console requests in addition to `openid`.",
			bind: func(c *Config) binding { return bindString(&c.Console.OIDCScopes) },
		},
	}
}

func (c *ConsoleConfig) validate() []error {
	var errs syntax.ErrorList
	if u, err := url.Parse(c.URL); c.URL != "" &&
		(err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Host == "" || strings.Trim(u.Path, "/") != "") {
		errs.Addf("console.url must be an http or https URL without a path, such as https://felix.example.com")
	}
	if (c.OIDCIssuer == "") != (c.OIDCClientID == "") || c.OIDCIssuer == "" && c.OIDCClientSecret != "" {
		errs.Addf("sign-in through a provider requires both console.oidc_issuer and console.oidc_client_id")
	}
	if u, err := url.Parse(c.OIDCIssuer); c.OIDCIssuer != "" &&
		(err != nil || u.Scheme != "https" && (u.Scheme != "http" || !IsLoopback(u.Hostname()+":0"))) {
		errs.Addf("console.oidc_issuer must be an https URL, unless it is on loopback")
	}
	return errs
}
