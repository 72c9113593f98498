package config

import (
	"strings"
	"testing"
)

func TestPostgresSettingsAreValidatedAndNotPrinted(t *testing.T) {
	const (
		url    = postgresURLEnv + "=postgres://felix:hunter2@db/felix "
		member = "FELIX_NODE_ID=a FELIX_CONTROLLERS=a@127.0.0.1:1 FELIX_INTERNAL_ALLOW_UNAUTHENTICATED=true "
	)
	for environ, want := range map[string]string{
		url: "requires a cluster",
		member + "FELIX_CONTROLPLANE_STORAGE_BACKEND=postgres":   "metadata_store is postgres",
		member + url + "FELIX_CONTROLPLANE_STORAGE_BACKEND=raft": "metadata_store is raft",
		member + url + "FELIX_ROLES=broker":                      "URL requires the controller role",
		member + url + "FELIX_NODE_EXPIRY_TIMEOUT_MS=2000":       "at most a third",
	} {
		l, err := Load(Sources{Environ: strings.Fields(environ)})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Fatalf("%s: %v, want %q", environ, err, want)
		}
		var printed strings.Builder
		if err := l.Print(&printed); err != nil || strings.Contains(printed.String(), "hunter2") {
			t.Errorf("%s: Print failed or revealed the password: %v", environ, err)
		}
	}
}
