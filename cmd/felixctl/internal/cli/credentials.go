package cli

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"strings"
	"time"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/contexts"
	"github.com/felixlog/felix/internal/keypair"
	"github.com/felixlog/felix/internal/textfile"
)

// DevelopmentTenant is the tenant whose tokens are signed with a development node's key file.
const DevelopmentTenant = "default"

// LoadToken returns token if it is set, and the trimmed contents of file otherwise. flag is the flag name to use in
// errors.
func LoadToken(token, file, flag string) (string, error) {
	return loadCredential(token, file, flag, strings.TrimSpace)
}

// LoadPassword is like LoadToken, but keeps the spaces around a chosen password, as "user set-password" does.
func LoadPassword(password, file, flag string) (string, error) {
	return loadCredential(password, file, flag, contexts.TrimPassword)
}

func loadCredential(value, file, flag string, trim func(string) string) (string, error) {
	if value != "" {
		return value, nil
	}
	text, err := ReadLimited(file, 64<<10)
	if err != nil {
		return "", UsageErrorf("--%s: %w", flag, err)
	}
	if value = trim(string(text)); value == "" {
		return "", UsageErrorf("--%s: %s is empty", flag, file)
	}
	return value, nil
}

// ResolveTenant returns the configured tenant, or the tenant named in token if none is configured.
func (a *App) ResolveTenant(token string) (string, error) {
	if a.Tenant != "" {
		return a.Tenant, nil
	}
	claims, err := auth.ParseUnverified(token)
	if err != nil {
		return "", UsageErrorf("--tenant is required because the token is not a Felix token (%s)", auth.DetailOf(err))
	}
	return claims.Tenant, nil
}

// LoadTLSFiles loads a CA bundle and a client key pair into conf. Empty paths are skipped. caFlag is the flag name to
// use in errors about the CA bundle.
func LoadTLSFiles(conf *tls.Config, ca, caFlag, cert, key string) error {
	if ca != "" {
		text, err := textfile.Read(ca)
		if err != nil {
			return UsageErrorf("--%s: %w", caFlag, err)
		}
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM(text) {
			return UsageErrorf("--%s: %s contains no certificate", caFlag, ca)
		}
	}
	if cert != "" {
		pair, err := keypair.Load(cert, key)
		if err != nil {
			return UsageErrorf("--client-cert-file, --client-key-file: %w", err)
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	return nil
}

// KafkaUsesTLS reports whether Kafka commands use TLS, which any TLS setting implies.
func (a *App) KafkaUsesTLS() bool {
	return a.useTLS || a.CAFile != "" || a.ServerName != "" || a.ClientCertFile != ""
}

// TokenHint explains why a server may have rejected token, by checking its expiry and the expected audience and tenant.
func TokenHint(token, audience, tenant string) string {
	claims, err := auth.ParseUnverified(token)
	switch {
	case err != nil:
		return "not a Felix token (" + auth.DetailOf(err) + ")"
	case claims.Audience != audience:
		return fmt.Sprintf("the token is for audience %s, but this command requires %s", claims.Audience, audience)
	case !time.Now().Before(claims.Expires):
		return "the token expired at " + claims.Expires.UTC().Format(time.RFC3339)
	case claims.Tenant != tenant && strings.HasPrefix(claims.KeyID, auth.DevelopmentKeyPrefix):
		mint := "felixctl token mint --tenant " + tenant
		if audience == auth.AudienceControlPlane {
			mint += " --audience controlplane"
		}
		return fmt.Sprintf("the token is for tenant %s, but --tenant is %s: create a token with `%s`", claims.Tenant,
			tenant, mint)
	case claims.Tenant != tenant:
		return fmt.Sprintf("the token is for tenant %s, but --tenant is %s", claims.Tenant, tenant)
	default:
		return "inspect the token with felixctl token show"
	}
}

// ExpirySuffix returns " until <expiry time>" for a token, or "" if the token cannot be parsed.
func ExpirySuffix(token string) string {
	claims, err := auth.ParseUnverified(token)
	if err != nil {
		return ""
	}
	return " until " + claims.Expires.UTC().Format("2006-01-02 15:04 MST")
}

// ActionsHint returns an error message suffix that lists the valid RBAC actions, or "" if action is valid.
func ActionsHint(action string) string {
	if _, err := auth.ParseAction(action); err == nil {
		return ""
	}
	return ": valid actions are " + strings.Join(ActionNames(), ", ")
}

// ActionNames returns the names of all RBAC actions.
func ActionNames() []string {
	var out []string
	for a := auth.StreamPublish; a.String() != ""; a++ {
		out = append(out, a.String())
	}
	return out
}
