package config

import (
	"strings"
	"testing"
	"testing/fstest"
)

func TestEveryFlagHasAMatchingVariable(t *testing.T) {
	for _, s := range settings() {
		if s.Flag == "" {
			continue
		}
		env := map[string]string{flagVariable(s.Flag): "x"}
		if got, _ := s.resolve(Sources{}, env, nil, "", false); got != "x" || unknownVariableWarnings(env, settings()) != nil {
			t.Errorf("%v does not set --%s", env, s.Flag)
		}
	}
}

func TestSecretFilesAndSynonyms(t *testing.T) {
	files := fstest.MapFS{
		"users": {Data: []byte("acme:hunter2\n")}, "empty": {}, "etc/f.yml": {Data: []byte("data_dir: ${CONFIG_DIR}/d")},
	}
	load := func(env string) (*Loaded, error) {
		return Load(Sources{Environ: strings.Fields(env + " FELIX_CONFIG=etc/f.yml"), ReadFile: files.ReadFile})
	}
	const users = "FELIX_KAFKA_SASL_PLAIN_USERS"
	l, err := load(users + "_FILE=users")
	if err != nil {
		t.Fatal(err)
	}
	if c := l.Config; c.Development || c.Kafka.PlainUsers[0].Password != "hunter2" || c.DataDir != "etc/d" {
		t.Errorf("got %+v", c)
	}
	for env, want := range map[string]string{
		users + "_FILE=missing":                        "does not exist",
		users + "_FILE=empty":                          "empty file",
		users + "_FILE=users " + users + "=a:b":        "different values",
		"FELIX_DATA_DIR=a FELIX_DURABLE_STORAGE_DIR=b": "different values",
	} {
		if _, err := load(env); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want %q", env, err, want)
		}
	}
}
