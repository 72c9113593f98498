package config

import (
	"testing"
)

func FuzzConfigFile(f *testing.F) {
	for _, seed := range []string{
		"", "log: info", "kafka: {listen: 127.0.0.1:0}", "a: [1, {b: c}]",
		"kafka:\n  listen: &a x\n  b: *a", "? [a]\n: b", "\xff",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		values, err := parseFile([]byte(text), "f", settings())
		if err != nil {
			return
		}
		known := map[string]bool{}
		for _, s := range settings() {
			known[s.Key] = true
		}
		for key := range values {
			if !known[key] || key == "" {
				t.Errorf("unknown key %q was accepted", key)
			}
		}
	})
}
