package server

import (
	"strings"
	"testing"
)

func TestStartRejectsInvalidSettings(t *testing.T) {
	for name, want := range map[string]string{
		"kafka.lisen":        `unknown setting "kafka.lisen"`,
		"kafka.listen":       "not host:port",
		"FELIX_KAFKA_LISTEN": "not host:port",
	} {
		_, err := Start(t.Context(), Options{DataDir: t.TempDir(), Settings: map[string]string{name: "x"}})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want an error containing %q", name, err, want)
		}
	}
}
