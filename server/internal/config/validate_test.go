package config

import (
	"strings"
	"testing"
)

// Load rejects incomplete or conflicting security settings and accepts consistent ones.
func TestValidateSecuritySettings(t *testing.T) {
	file := func(text string) Sources { return Sources{ConfigFile: "f.yml", ReadFile: fileWith(text)} }
	env := func(list ...string) Sources {
		return Sources{Environ: append([]string{"FELIX_KAFKA_SASL_PLAIN_USERS=t:p"}, list...), ReadFile: noFile}
	}
	bootstrap := []string{"FELIX_BOOTSTRAP_ENABLED=true", "FELIX_BOOTSTRAP_TOKEN=0123456789abcdef", "FELIX_BOOTSTRAP_DEV_TOKENS=true"}
	for _, tt := range []struct {
		name string
		src  Sources
		want string // substring of the error
	}{
		{"unknown_key", file("kafkaa: {listen: 127.0.0.1:1}"), "unknown key kafkaa"},
		{"unknown_key_inside", file("kafka:\n  lisen: 127.0.0.1:1"), "unknown key kafka.lisen"},
		{"certificate_without_key", env("FELIX_TLS_CERT=c.pem"), "tls.cert and tls.key must be set together"},
		{"key_without_certificate", env("FELIX_TLS_KEY=k.pem"), "tls.cert and tls.key must be set together"},
		{
			"api_certificate_without_key", env("FELIX_CONTROLPLANE_TLS_CERT=c.pem"),
			"api_tls_cert and api_tls_key must be set together",
		},
		{
			"client_ca_without_certificate", env("FELIX_TLS_CLIENT_CA=ca.pem", "FELIX_QUIC_BIND=127.0.0.1:0"),
			"requires tls.cert",
		},
		{"binding_without_client_ca", env("FELIX_TLS_CERT=c", "FELIX_TLS_KEY=k",
			"FELIX_TLS_CLIENT_CERT_BIND_SUBJECT=1"), "needs tls.client_ca"},
		// This release supports only nodes that have both roles.
		{"broker_alone", Sources{
			Environ: []string{"FELIX_KAFKA_SASL_PLAIN_USERS=t:p"},
			Flags:   map[string]string{"roles": "broker", "node-id": "n1"}, ReadFile: noFile,
		}, "a standalone node needs broker,controller"},
		{"controller_alone", Sources{
			Environ: []string{"FELIX_KAFKA_SASL_PLAIN_USERS=t:p"},
			Flags:   map[string]string{"roles": "controller"}, ReadFile: noFile,
		}, "a standalone node needs broker,controller"},
		{"node_id", Sources{Flags: map[string]string{"node-id": "a/b"}, ReadFile: noFile}, "must be a name"},
		{
			"peer_and_kafka", env("FELIX_INTERNAL_BIND=127.0.0.1:9092", "FELIX_KAFKA_LISTEN=127.0.0.1:9092"),
			"peer_bind and kafka.listen are both on port 9092",
		},
		{
			"peer_and_native", env("FELIX_INTERNAL_BIND=0.0.0.0:5000", "FELIX_QUIC_BIND=127.0.0.1:5000"),
			"peer_bind and native.listen are both on port 5000",
		},
		{"quota_of_a_tenant_twice", env("FELIX_TENANT_PUBLISH_QUOTAS=a:1:0,b:0:0,a:2:0"), `tenant "a" appears twice`},
		{"development_tokens_not_on_loopback", env(append(bootstrap, "FELIX_ALLOW_INSECURE=true",
			"FELIX_BOOTSTRAP_BIND_ADDR=0.0.0.0:9095")...), "FELIX_BOOTSTRAP_DEV_TOKENS"},
		{"development_tokens_without_bootstrap", env("FELIX_BOOTSTRAP_DEV_TOKENS=true"), "FELIX_BOOTSTRAP_DEV_TOKENS"},
		{
			"export_beside_a_certificate", env("FELIX_TLS_CERT=c", "FELIX_TLS_KEY=k", "FELIX_TLS_CERT_EXPORT=e"),
			"tls.cert_export",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if l, err := Load(tt.src); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, %v, want an error with %q", l, err, tt.want)
			}
		})
	}
	t.Run("unknown_variable", func(t *testing.T) {
		l, err := Load(env("FELIX_KAFKA_LISTN=127.0.0.1:1"))
		if err != nil {
			t.Fatal(err)
		}
		if all := strings.Join(l.Warnings, "\n"); !strings.Contains(all, "FELIX_KAFKA_LISTN is not a setting") ||
			!strings.Contains(all, "FELIX_KAFKA_LISTEN") {
			t.Errorf("warnings %q", l.Warnings)
		}
	})
	for name, src := range map[string]Sources{
		"distinct_ports":     env("FELIX_INTERNAL_BIND=127.0.0.1:7000", "FELIX_KAFKA_LISTEN=127.0.0.1:9092"),
		"free_ports":         env("FELIX_INTERNAL_BIND=127.0.0.1:0", "FELIX_KAFKA_LISTEN=127.0.0.1:0"),
		"development_tokens": env(bootstrap...),
		"certificate_and_key": env("FELIX_TLS_CERT=c", "FELIX_TLS_KEY=k", "FELIX_TLS_CLIENT_CA=ca",
			"FELIX_TLS_CLIENT_CERT_BIND_SUBJECT=1"),
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := Load(src); err != nil {
				t.Errorf("unexpected error: %v", err)
			}
		})
	}
}

func TestBootstrapSettings(t *testing.T) {
	for _, tt := range []struct {
		name    string
		environ []string
		want    string // substring of the error, or "" for success
	}{
		{"off", nil, ""},
		{"on", []string{"FELIX_BOOTSTRAP_ENABLED=true", "FELIX_BOOTSTRAP_TOKEN=0123456789abcdef"}, ""},
		{"short_token", []string{"FELIX_BOOTSTRAP_ENABLED=true", "FELIX_BOOTSTRAP_TOKEN=x"}, "TOKEN is too short"},
		{"short_previous_token", []string{
			"FELIX_BOOTSTRAP_TOKEN=0123456789abcdef", "FELIX_BOOTSTRAP_TOKEN_PREVIOUS=x",
		}, "PREVIOUS is too short"},
		{"no_token", []string{"FELIX_BOOTSTRAP_ENABLED=true"}, "FELIX_BOOTSTRAP_TOKEN"},
		{"previous_alone", []string{"FELIX_BOOTSTRAP_TOKEN_PREVIOUS=x"}, "PREVIOUS requires"},
		{"not_on_loopback", []string{
			"FELIX_BOOTSTRAP_ENABLED=true", "FELIX_BOOTSTRAP_TOKEN=0123456789abcdef",
			"FELIX_BOOTSTRAP_BIND_ADDR=0.0.0.0:9095",
		}, "reachable"},
		{"dev_tokens_not_on_loopback", []string{
			"FELIX_ALLOW_INSECURE=true", "FELIX_BOOTSTRAP_ENABLED=true", "FELIX_BOOTSTRAP_TOKEN=0123456789abcdef",
			"FELIX_BOOTSTRAP_DEV_TOKENS=true", "FELIX_BOOTSTRAP_BIND_ADDR=0.0.0.0:9095",
		}, "FELIX_BOOTSTRAP_DEV_TOKENS"},
		{"dev_tokens_alone", []string{"FELIX_BOOTSTRAP_DEV_TOKENS=true"}, "FELIX_BOOTSTRAP_DEV_TOKENS"},
		{"dev_tokens", []string{
			"FELIX_BOOTSTRAP_ENABLED=true", "FELIX_BOOTSTRAP_TOKEN=0123456789abcdef",
			"FELIX_BOOTSTRAP_DEV_TOKENS=true",
		}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			// Add the settings that a node needs outside development mode.
			environ := append([]string{"FELIX_KAFKA_TLS=false", "FELIX_KAFKA_SASL_PLAIN_USERS=t:p"}, tt.environ...)
			l, err := Load(Sources{
				ReadFile: noFile, Environ: environ,
				Flags: map[string]string{"kafka-listen": "127.0.0.1:0"},
			})
			switch {
			case tt.want == "" && err != nil:
				t.Errorf("unexpected error: %v", err)
			case tt.want != "" && (err == nil || !strings.Contains(err.Error(), tt.want)):
				t.Errorf("got %v, want an error with %q", err, tt.want)
			}
			if err == nil && l.Config.API.DevTokens &&
				!strings.Contains(strings.Join(l.Warnings, "\n"), "FELIX_BOOTSTRAP_DEV_TOKENS") {
				t.Errorf("no warning: %q", l.Warnings)
			}
		})
	}
}
