package config

import (
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/admin/api"
	"github.com/felixlog/felix/auth/idp"
	"github.com/felixlog/felix/server/internal/config/syntax"
)

// APIConfig configures the control-plane API and the bootstrap listener. The API's address and certificate are in
// Config and TLSConfig.
type APIConfig struct {
	Bootstrap                         bool
	BootstrapListen                   string
	BootstrapToken, BootstrapPrevious string
	DevTokens                         bool
	// Setting these three files enables mutual TLS. Either all or none must be set.
	BootstrapCertFile, BootstrapKeyFile, BootstrapClientCAFile string
	TokenTTL                                                   time.Duration

	RefreshTokenTTL                 time.Duration
	OIDCAlgorithms                  string
	OIDCAllowPrivate, OIDCAllowHTTP bool
}

func apiSettings() []setting {
	return []setting{
		{
			Key: "exchange_token_ttl_seconds", Env: "FELIX_EXCHANGE_TOKEN_TTL_SECONDS", Kind: "s",
			Default:    seconds(api.DefaultTokenTTL),
			DevDefault: "3600",
			Doc:        "Lifetime of access tokens issued by the control-plane API.",
			bind:       func(c *Config) binding { return bindDuration(&c.API.TokenTTL, time.Second, time.Second, day) },
		},
		{
			Key: "refresh_token_ttl_seconds", Env: "FELIX_REFRESH_TOKEN_TTL_SECONDS", Kind: "s",
			Default: seconds(api.DefaultRefreshTokenTTL),
			Doc:     "How long a login through an identity provider can be refreshed without contacting the provider.",
			bind: func(c *Config) binding {
				return bindDuration(&c.API.RefreshTokenTTL, time.Second, time.Second, 365*day)
			},
		},
		{
			Key: "oidc_allowed_algorithms", Env: "FELIX_CONTROLPLANE_OIDC_ALLOWED_ALGORITHMS", Kind: "text",
			Default: "ES256,RS256",
			Doc: "Comma-separated signature algorithms to accept from identity providers, out of " +
				strings.Join(idp.Algorithms, ", ") + ".",
			bind: func(c *Config) binding { return bindString(&c.API.OIDCAlgorithms) },
		},
		{
			Env: "FELIX_CONTROLPLANE_OIDC_ALLOW_PRIVATE_IDP", Kind: "bool", Default: "false", Insecure: true,
			Doc:  "Allow identity providers on private networks or behind `HTTPS_PROXY`.",
			bind: func(c *Config) binding { return bindBool(&c.API.OIDCAllowPrivate) },
		},
		{
			Env: "FELIX_CONTROLPLANE_OIDC_ALLOW_INSECURE_HTTP", Kind: "bool", Default: "false", Insecure: true,
			Doc:  "Allow identity providers that use plain HTTP, on any network.",
			bind: func(c *Config) binding { return bindBool(&c.API.OIDCAllowHTTP) },
		},
		{
			Env: "FELIX_BOOTSTRAP_ENABLED", Kind: "bool", Default: "false", DisablesDevMode: true,
			Doc: "Enable the bootstrap listener, which creates a tenant's first signing key and administrators. " +
				"Requires `FELIX_BOOTSTRAP_TOKEN`.",
			bind: func(c *Config) binding { return bindBool(&c.API.Bootstrap) },
		},
		{
			Env: "FELIX_BOOTSTRAP_BIND_ADDR", Kind: "addr", Default: "127.0.0.1:9095", DisablesDevMode: true,
			Doc: "Address of the bootstrap listener. It uses plain HTTP, meant for loopback, unless " +
				"`FELIX_BOOTSTRAP_TLS_CERT` is set. Port 0 picks a free port.",
			bind: func(c *Config) binding { return bindAddr(&c.API.BootstrapListen) },
		},
		{
			Env: "FELIX_BOOTSTRAP_TOKEN", Kind: "text", Default: "", Secret: true, DisablesDevMode: true,
			Doc: "Shared secret that bootstrap requests must send in the `X-Felix-Bootstrap-Token` header. " +
				"It must have at least 16 characters.",
			bind: func(c *Config) binding { return bindString(&c.API.BootstrapToken) },
		},
		{
			Env: "FELIX_BOOTSTRAP_TOKEN_PREVIOUS", Kind: "text", Default: "", Secret: true, DisablesDevMode: true,
			Doc:  "Previous value of `FELIX_BOOTSTRAP_TOKEN`, still accepted while the secret is being rotated.",
			bind: func(c *Config) binding { return bindString(&c.API.BootstrapPrevious) },
		},
		{
			Env: "FELIX_BOOTSTRAP_DEV_TOKENS", Kind: "bool", Default: "false", Insecure: true, DisablesDevMode: true,
			Doc: "Let holders of the bootstrap token issue tokens for any principal, for development. " +
				"Requires a loopback bootstrap address.",
			bind: func(c *Config) binding { return bindBool(&c.API.DevTokens) },
		},
		{
			Env: "FELIX_BOOTSTRAP_TLS_CERT", Kind: "path", Default: "", DisablesDevMode: true,
			Doc: "Certificate chain (PEM) for the bootstrap listener. Requires `FELIX_BOOTSTRAP_TLS_KEY` and " +
				"`FELIX_BOOTSTRAP_TLS_CLIENT_CA`.",
			bind: func(c *Config) binding { return bindString(&c.API.BootstrapCertFile) },
		},
		{
			Env: "FELIX_BOOTSTRAP_TLS_KEY", Kind: "path", Default: "", DisablesDevMode: true,
			Doc:  "Private key (PEM) for `FELIX_BOOTSTRAP_TLS_CERT`.",
			bind: func(c *Config) binding { return bindString(&c.API.BootstrapKeyFile) },
		},
		{
			Env: "FELIX_BOOTSTRAP_TLS_CLIENT_CA", Kind: "path", Default: "", DisablesDevMode: true,
			Doc:  "CA certificate (PEM) that must have signed the certificate of every bootstrap client.",
			bind: func(c *Config) binding { return bindString(&c.API.BootstrapClientCAFile) },
		},
	}
}

// minBootstrapTokenLength keeps the bootstrap token from being guessed.
const minBootstrapTokenLength = 16

// validate rejects incomplete or insecure bootstrap settings.
func (c *APIConfig) validate(allowInsecure bool) []error {
	var errs syntax.ErrorList
	if c.BootstrapToken == "" && c.BootstrapPrevious != "" {
		errs.Addf("FELIX_BOOTSTRAP_TOKEN_PREVIOUS requires FELIX_BOOTSTRAP_TOKEN")
	}
	checkLength := func(name, token string) {
		if token != "" && len(token) < minBootstrapTokenLength {
			errs.Addf("%s is too short: use at least %d characters, for example from `openssl rand -hex 16`",
				name, minBootstrapTokenLength)
		}
	}
	checkLength("FELIX_BOOTSTRAP_TOKEN", c.BootstrapToken)
	checkLength("FELIX_BOOTSTRAP_TOKEN_PREVIOUS", c.BootstrapPrevious)
	if c.Bootstrap && c.BootstrapToken == "" {
		errs.Addf("FELIX_BOOTSTRAP_ENABLED requires FELIX_BOOTSTRAP_TOKEN")
	}
	if tls := []string{c.BootstrapCertFile, c.BootstrapKeyFile, c.BootstrapClientCAFile}; slices.Contains(tls, "") &&
		strings.Join(tls, "") != "" {
		errs.Addf("set all three or none of FELIX_BOOTSTRAP_TLS_CERT, FELIX_BOOTSTRAP_TLS_KEY and " +
			"FELIX_BOOTSTRAP_TLS_CLIENT_CA")
	}
	if c.Bootstrap && !allowInsecure && !IsLoopback(c.BootstrapListen) && c.BootstrapCertFile == "" {
		errs.Addf("FELIX_BOOTSTRAP_BIND_ADDR %s is reachable from other machines and sends the bootstrap token in "+
			"clear text: "+
			"bind 127.0.0.1, set FELIX_BOOTSTRAP_TLS_CERT, or pass --allow-insecure", c.BootstrapListen)
	}
	if c.DevTokens && (!c.Bootstrap || !IsLoopback(c.BootstrapListen)) {
		errs.Addf("FELIX_BOOTSTRAP_DEV_TOKENS requires FELIX_BOOTSTRAP_ENABLED=true and a loopback " +
			"FELIX_BOOTSTRAP_BIND_ADDR")
	}
	for _, name := range idp.SplitAlgorithms(c.OIDCAlgorithms) {
		if !slices.Contains(idp.Algorithms, name) {
			errs.Addf("oidc_allowed_algorithms: %q is not one of %s", name, strings.Join(idp.Algorithms, ", "))
		}
	}
	return errs
}

// warnings returns a warning for each insecure API setting that is enabled.
func (c *APIConfig) warnings() (list []string) {
	if c.DevTokens {
		list = append(list, "FELIX_BOOTSTRAP_DEV_TOKENS is on: anyone with the bootstrap token can act as any principal")
	}
	if c.OIDCAllowPrivate {
		list = append(list, "FELIX_CONTROLPLANE_OIDC_ALLOW_PRIVATE_IDP is on: "+
			"tenant administrators can make this node send requests to the internal network")
	}
	if c.OIDCAllowHTTP {
		list = append(list, "FELIX_CONTROLPLANE_OIDC_ALLOW_INSECURE_HTTP is on: "+
			"anyone who can intercept a provider's keys can log in as its subjects")
	}
	return list
}
