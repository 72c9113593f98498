package devmode

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"encoding/pem"
	"os"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/felixlog/felix/server/internal/certs"
)

func TestInvalidKeyFileIsNotOverwritten(t *testing.T) {
	files := Files{t.TempDir()}
	ecKey, err := ecdsa.GenerateKey(elliptic.P256(), nil)
	if err != nil {
		t.Fatal(err)
	}
	other, err := certs.EncodeKey(ecKey)
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string][]byte{
		"no_pem": []byte("secret words"), "no_key": pem.EncodeToMemory(&pem.Block{
			Type:  "PRIVATE KEY",
			Bytes: []byte("secret words"),
		}), "other_key": other,
	} {
		if err := os.WriteFile(files.SigningKey(), text, 0o600); err != nil {
			t.Fatal(err)
		}
		_, _, err := files.loadOrCreateSeed()
		if err == nil || !strings.Contains(err.Error(), "remove it") || strings.Contains(err.Error(), "secret words") {
			t.Errorf("%s: got %v, want an error that names the remedy and does not quote the file", name, err)
		}
		if kept, err := os.ReadFile(files.SigningKey()); err != nil || string(kept) != string(text) {
			t.Errorf("%s: the file was changed, %v", name, err)
		}
	}
}

func TestFelixctlContext(t *testing.T) {
	d := &Issuer{files: Files{"/var/lib/felix/dev"}, tenant: "default"}
	got := string(d.felixctlConfig(Addresses{Kafka: "127.0.0.1:9092", Native: "0.0.0.0:5000", API: "127.0.0.1:8443"}))
	const want = `# Written by felix at each start: felixctl --config FILE, or FELIX_CLI_CONFIG=FILE.
current = "dev"

[context.dev]
brokers = "127.0.0.1:5000"
ca_file = "/var/lib/felix/dev/ca.pem"
server_name = "localhost"
kafka_brokers = "127.0.0.1:9092"
kafka_security = "sasl"
tenant = "default"
namespace = "default"
token_file = "/var/lib/felix/dev/token"
controlplane_url = "http://127.0.0.1:8443"
controlplane_token_file = "/var/lib/felix/dev/api-token"
`
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}
