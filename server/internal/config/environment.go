package config

import (
	"errors"
	"fmt"
	"strings"

	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/server/internal/config/syntax"
)

// flagVariable returns the environment variable that matches a flag, such as FELIX_DATA_DIR for data-dir.
func flagVariable(flag string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// variables returns every environment variable that sets s, starting with the one that matches its flag.
func (s setting) variables() []string {
	var names []string
	if s.Flag != "" && flagVariable(s.Flag) != s.Env {
		names = append(names, flagVariable(s.Flag))
	}
	names = append(names, s.Env)
	if s.Secret {
		names = append(names, s.fileVariable())
	}
	return names
}

// fileVariable returns the variable that names a file with the value of a secret setting.
func (s setting) fileVariable() string { return s.Env + "_FILE" }

// readEnvironment returns the FELIX_ variables, with the path of each secret file replaced by its contents. It rejects
// different values for two names of one setting.
func readEnvironment(src Sources, table []setting) (map[string]string, error) {
	env := map[string]string{}
	for _, kv := range src.Environ {
		if k, v, ok := strings.Cut(kv, "="); ok && strings.HasPrefix(k, envPrefix) {
			env[k] = v
		}
	}
	errs := syntax.ErrorList{checkSynonyms(env, FileEnv, legacyFileEnv)}
	for _, s := range table {
		if name := s.fileVariable(); s.Secret && env[name] != "" {
			text, err := textfile.ReadWith(src.ReadFile, env[name])
			if env[name] = strings.TrimRight(string(text), "\r\n"); err != nil {
				errs.Addf("%s: %w", name, err)
			} else if env[name] == "" { // treating it as unset could turn development mode on
				errs.Addf("%s names an empty file", name)
			}
		}
		errs = append(errs, checkSynonyms(env, s.variables()...))
	}
	return env, errors.Join(errs...)
}

func checkSynonyms(env map[string]string, names ...string) error {
	for i, a := range names {
		for _, b := range names[i+1:] {
			if env[a] != "" && env[b] != "" && env[a] != env[b] {
				return fmt.Errorf("%s and %s give one setting different values: unset one of them", a, b)
			}
		}
	}
	return nil
}
