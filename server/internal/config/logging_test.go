package config

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"go.uber.org/zap"
)

func TestLogLevelsByComponent(t *testing.T) {
	var out bytes.Buffer
	c := &Config{LogLevels: "warn,kafkaproto=debug,log.compact=info", LogFormat: "json"}
	logger, _, err := NewLogger(c, &out, &out, false)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"broker", "kafkaproto", "kafkaproto.conn", "log", "log.compact"} {
		l := logger
		for part := range strings.SplitSeq(name, ".") {
			l = l.Named(part)
		}
		l = l.With(zap.String("shard", "x"))
		l.Debug("debug")
		l.Info("info")
		l.Warn("warn")
	}
	got := map[string]int{}
	for line := range strings.Lines(out.String()) {
		var entry struct{ Logger, Level, Msg, Shard string }
		if err := json.Unmarshal([]byte(line), &entry); err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		if entry.Level != entry.Msg || entry.Shard != "x" {
			t.Errorf("got %+v", entry)
		}
		got[entry.Logger]++
	}
	want := map[string]int{"broker": 1, "kafkaproto": 3, "kafkaproto.conn": 3, "log": 1, "log.compact": 2}
	for name, n := range want {
		if got[name] != n {
			t.Errorf("%s: got %d lines, want %d", name, got[name], n)
		}
	}
}

func TestLogText(t *testing.T) {
	var out bytes.Buffer
	logger, _, err := NewLogger(&Config{LogLevels: "info", LogFormat: "text"}, &out, &out, false)
	if err != nil {
		t.Fatal(err)
	}
	logger.Named("node").Info("serving", zap.String("kafka", "127.0.0.1:1"))
	if s := out.String(); !strings.Contains(s, "INFO") || !strings.Contains(s, "serving") || strings.Count(s, "\n") != 1 {
		t.Errorf("got %q, want one readable line", s)
	}
}

func TestAuditEntriesHaveTheirOwnWriter(t *testing.T) {
	var out, audit bytes.Buffer
	logger, _, err := NewLogger(&Config{LogLevels: "info"}, &out, &audit, false)
	if err != nil {
		t.Fatal(err)
	}
	logger.With(zap.Int("n", 1)).Named("audit").Info("denied")
	if out.Len() > 0 || !strings.Contains(audit.String(), `denied  {"n": 1}`) {
		t.Errorf("got %q, and %q for audit", &out, &audit)
	}
}
