package cli

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"
)

// ContextSettings maps the keys of one [context.NAME] table in the context file to their values.
type ContextSettings map[string]string

// contextKeys lists the valid keys of a context, in the order they are written.
var contextKeys = []string{
	"brokers", "kafka_brokers", "kafka_security", "tenant", "namespace", "token", "token_file", "controlplane_url",
	"controlplane_token",
	"controlplane_token_file", "controlplane_ca_file", "ca_file", "client_cert_file", "client_key_file", "server_name",
	"user", "secret", "secret_file", "login_file", "transport", "schema_registry",
}

// Values of kafka_security, which selects SASL and TLS for the Kafka listener independently of the other listeners.
// If it is unset, the context's credentials and TLS settings also apply to Kafka commands.
const (
	securityPlaintext = "plaintext"
	securityTLS       = "tls"
	securitySASL      = "sasl"
	securitySASLTLS   = "sasl_tls"
)

const (
	maxContextFileBytes = 1 << 20
	currentKey          = "current" // top-level key that names the current context
)

// KafkaSecurityModes lists the valid values of kafka_security.
var KafkaSecurityModes = []string{securityPlaintext, securityTLS, securitySASL, securitySASLTLS}

// defaultContextFile returns the default path of the context file, or "" if the environment names no directory for it.
func defaultContextFile(env environ) string {
	var dir string
	switch home := env["HOME"]; {
	case env["XDG_CONFIG_HOME"] != "":
		dir = env["XDG_CONFIG_HOME"]
	case home != "" && runtime.GOOS == "darwin":
		dir = filepath.Join(home, "Library", "Application Support")
	case home != "":
		dir = filepath.Join(home, ".config")
	case env["APPDATA"] != "": // Windows
		dir = env["APPDATA"]
	default:
		return ""
	}
	return filepath.Join(dir, "felixctl", "config.toml")
}

// tomlEntry is a table header or key-value pair in a TOML document.
type tomlEntry struct {
	key        []string // unquoted parts of the dotted key
	isTable    bool
	first, end int // zero-based line range [first, end)
}

// scanTOML returns the entries of a TOML document with their positions, up to the first syntax error.
func scanTOML(text string) []tomlEntry {
	var entries []tomlEntry
	var p unstable.Parser
	for p.Reset([]byte(text)); p.NextExpression(); {
		node := p.Expression()
		e := tomlEntry{isTable: node.Kind != unstable.KeyValue}
		for it := node.Key(); it.Next(); {
			e.key = append(e.key, string(it.Node().Data))
			e.first = strings.Count(text[:it.Node().Raw.Offset], "\n")
		}
		e.end = e.first + 1 + bytes.Count(p.Raw(node.Raw), []byte("\n"))
		entries = append(entries, e)
	}
	return entries
}

// parseContexts decodes a context file and rejects unknown keys. Each context must be a [context.NAME] table, not an
// inline table or a set of dotted keys, so that ContextFile can edit it by lines.
func parseContexts(text string) (contexts map[string]ContextSettings, current string, err error) {
	contexts = map[string]ContextSettings{}
	for _, e := range scanTOML(text) {
		line, key := e.first+1, strings.Join(e.key, ".")
		switch {
		case e.isTable && (len(e.key) != 2 || e.key[0] != "context" || e.key[1] == ""):
			return nil, "", UsageErrorf("line %d: expected [context.NAME]", line)
		case e.isTable:
			contexts[e.key[1]] = ContextSettings{}
		case len(contexts) == 0 && key != currentKey:
			return nil, "", UsageErrorf("line %d: unknown key %s before the first [context.NAME] table", line, key)
		case len(contexts) > 0 && !slices.Contains(contextKeys, key):
			return nil, "", UsageErrorf("line %d: unknown key %s; valid keys are %s", line, key,
				strings.Join(contextKeys, ", "))
		}
	}
	doc := struct {
		Current  string                     `toml:"current"`
		Contexts map[string]ContextSettings `toml:"context"`
	}{Contexts: contexts}
	if err := toml.Unmarshal([]byte(text), &doc); err != nil {
		if decodeErr, ok := errors.AsType[*toml.DecodeError](err); ok {
			line, _ := decodeErr.Position()
			err = fmt.Errorf("line %d: %w", line, err)
		}
		return nil, "", WithStatus(ExitUsage, err)
	}
	return doc.Contexts, doc.Current, nil
}

// withAbsolutePaths returns a copy of c in which paths are resolved against the directory of its context file.
func (c ContextSettings) withAbsolutePaths(file string) ContextSettings {
	c = maps.Clone(c)
	for key, path := range c {
		if !strings.HasSuffix(key, "_file") || path == "" || filepath.IsAbs(path) {
			continue
		}
		if abs, err := filepath.Abs(filepath.Join(filepath.Dir(file), path)); err == nil {
			c[key] = abs
		}
	}
	return c
}

// WithoutCredentials returns a copy of c without its user, login and tokens.
func (c ContextSettings) WithoutCredentials() ContextSettings {
	c = maps.Clone(c)
	delete(c, "user")
	delete(c, "login_file")
	for flag := range alternativeTokenFlag {
		delete(c, strings.ReplaceAll(flag, "-", "_"))
	}
	return c
}

// ReadLimited reads a file. It returns an error if path is a directory or is larger than limit bytes.
func ReadLimited(path string, limit int64) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.IsDir() || info.Size() > limit {
		return nil, errors.New(path + " is a directory or is too large")
	}
	return os.ReadFile(path)
}
