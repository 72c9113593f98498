package server

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestReadyFile(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "ready.json")
	want := Addresses{Kafka: "127.0.0.1:1", Metrics: "127.0.0.1:2"}
	for range 2 { // the second replaces the first
		if err := writeReady(path, want); err != nil {
			t.Fatal(err)
		}
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var got Addresses
	if err := json.Unmarshal(text, &got); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
		t.Errorf("got %v, %v, want only the ready file", entries, err)
	}
	if err := writeReady(filepath.Join(dir, "none", "ready.json"), want); err == nil {
		t.Error("a ready file in a missing directory was written")
	}
}

func TestReadyFileNamesTheListeners(t *testing.T) {
	path := filepath.Join(t.TempDir(), "ready.json")
	if err := writeReady(path, Addresses{Kafka: "a:1", Native: "b:2", API: "c:3", Metrics: "d:4"}); err != nil {
		t.Fatal(err)
	}
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var got map[string]string
	if err := json.Unmarshal(text, &got); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(map[string]string{"kafka": "a:1", "native": "b:2", "api": "c:3", "metrics": "d:4"},
		got); diff != "" {
		t.Error(diff)
	}
}
