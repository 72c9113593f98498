package config

import (
	"strings"
	"testing"
)

func TestUnknownVariableWarns(t *testing.T) {
	tests := []struct{ name, variable, want string }{
		{"missing_segment", "FELIX_FSYNC_MODE", "FELIX_DURABLE_FSYNC_MODE"},
		{"missing_segment_kafka", "FELIX_KAFKA_CONNECTIONS", "FELIX_KAFKA_MAX_CONNECTIONS"},
		{"misspelling", "FELIX_KAFKA_LISTN", "FELIX_KAFKA_LISTEN"},
		{"nothing_near", "FELIX_ZZZZ", "has no effect"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			l, err := Load(Sources{ReadFile: noFile, Environ: []string{tt.variable + "=1"}})
			if err != nil {
				t.Fatal(err)
			}
			if len(l.Warnings) != 1 || !strings.HasPrefix(l.Warnings[0], tt.variable+" is not a setting") ||
				!strings.Contains(l.Warnings[0], tt.want) {
				t.Errorf("got %q, want one warning that names %s and %s", l.Warnings, tt.variable, tt.want)
			}
		})
	}
	l, err := Load(Sources{ReadFile: noFile, Environ: []string{"FELIX_CACHE_CONN_POOL=1", "FELIX_BROKERS=a:1"}})
	if err != nil || len(l.Warnings) != 0 {
		t.Errorf("got %q, %v for variables of clients, want no warning", l.Warnings, err)
	}
}
