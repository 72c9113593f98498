package config

import (
	"slices"
	"strings"
	"testing"
)

func loadKafka(variables string) (*Loaded, error) {
	env := []string{"FELIX_KAFKA_SASL_PLAIN_USERS=a:b"}
	for v := range strings.FieldsSeq(variables) {
		env = append(env, "FELIX_KAFKA_"+v)
	}
	return Load(Sources{Environ: env})
}

func TestEachListenerHasItsOwnSecurity(t *testing.T) {
	l, err := loadKafka("LISTEN=localhost:1 LISTENERS=out://:2,PLAINTEXT://localhost:3,mesh://m:4 CLIENT_CA=ca.pem " +
		"ADVERTISED_LISTENERS=OUT://example.com:9 LISTENER_SECURITY_PROTOCOL_MAP=mesh:SSL ANONYMOUS_TENANT=t")
	if err != nil {
		t.Fatal(err)
	}
	want := []KafkaListener{
		{Name: "DEFAULT", Listen: "localhost:1", TLS: true, SASL: true},
		{Name: "OUT", Listen: ":2", Advertise: "example.com:9", TLS: true, SASL: true},
		{Name: "PLAINTEXT", Listen: "localhost:3", Anonymous: true},
		{Name: "MESH", Listen: "m:4", TLS: true, Certificates: true},
	}
	if got := l.Config.Kafka.Listeners(); !slices.Equal(got, want) {
		t.Errorf("got %+v, want %+v", got, want)
	}
}

func TestInvalidListenersAreRejected(t *testing.T) {
	for variables, want := range map[string]string{
		"LISTENERS=h:1":                       "must start with a listener name",
		"LISTENERS=a://h:1,A://h:2":           "appears twice",
		"LISTENERS=a://0.0.0.0:1":             "kafka.advertised_listeners",
		"LISTENERS=SSL://h:1":                 "kafka.client_ca",
		"LISTENERS=PLAINTEXT://localhost:1":   "no authentication",
		"LISTENERS=SASL_PLAINTEXT://h:1":      "--allow-insecure",
		"LISTENERS=default://h:1 LISTEN=h:2":  "already the name",
		"ADVERTISED_LISTENERS=a://h:1":        "not in kafka.listeners",
		"LISTENER_SECURITY_PROTOCOL_MAP=a:no": "not one of",
		"CLIENT_CA=ca.pem":                    "no effect",
	} {
		if _, err := loadKafka(variables); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", variables, err, want)
		}
	}
}
