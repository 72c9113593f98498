package contexts

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"

	"github.com/pelletier/go-toml/v2"
	"github.com/pelletier/go-toml/v2/unstable"

	"github.com/felixlog/felix/internal/textfile"
)

// Settings maps the keys of one [context.NAME] table in the context file to their values.
type Settings map[string]string

// Keys lists the valid keys of a context, in the order they are written.
var Keys = []string{
	"brokers", "kafka_brokers", "kafka_security", "tenant", "namespace", "token", "token_file", "controlplane_url",
	"controlplane_token",
	"controlplane_token_file", "controlplane_ca_file", "ca_file", "client_cert_file", "client_key_file", "server_name",
	"user", "secret", "secret_file", "login_file", "transport", "schema_registry",
}

const (
	// MaxFileBytes limits the size of a context file or a login file.
	MaxFileBytes = 1 << 20
	// CurrentKey is the top-level key that names the current context.
	CurrentKey = "current"
	// NativePort is the default port of the native listener.
	NativePort = "5000"
)

// ParseEnviron returns the variables in a process environment.
func ParseEnviron(environ []string) map[string]string {
	env := map[string]string{}
	for _, kv := range environ {
		if k, v, ok := strings.Cut(kv, "="); ok {
			env[k] = v
		}
	}
	return env
}

// DefaultFile returns the default path of the context file, or "" if the environment names no directory for it.
func DefaultFile(env map[string]string) string { return defaultFileOn(runtime.GOOS, env) }

func defaultFileOn(goos string, env map[string]string) string {
	var dir string
	switch home := env["HOME"]; {
	case env["XDG_CONFIG_HOME"] != "":
		dir = env["XDG_CONFIG_HOME"]
	case env["APPDATA"] != "" && (goos == "windows" || home == ""):
		// On Windows, only some shells set HOME, such as Git Bash. All of them must find the same file.
		dir = env["APPDATA"]
	case home != "" && goos == "darwin":
		dir = filepath.Join(home, "Library", "Application Support")
	case home != "":
		dir = filepath.Join(home, ".config")
	default:
		return ""
	}
	return filepath.Join(dir, "felixctl", "config.toml")
}

// Entry is a table header or key-value pair in a TOML document.
type Entry struct {
	Key        []string // unquoted parts of the dotted key
	IsTable    bool
	First, End int // zero-based line range [First, End)
}

// Scan returns the entries of a TOML document with their positions, up to the first syntax error.
func Scan(text string) []Entry {
	var entries []Entry
	var p unstable.Parser
	for p.Reset([]byte(text)); p.NextExpression(); {
		node := p.Expression()
		e := Entry{IsTable: node.Kind != unstable.KeyValue}
		for it := node.Key(); it.Next(); {
			e.Key = append(e.Key, string(it.Node().Data))
			e.First = strings.Count(text[:it.Node().Raw.Offset], "\n")
		}
		e.End = e.First + 1 + bytes.Count(p.Raw(node.Raw), []byte("\n"))
		entries = append(entries, e)
	}
	return entries
}

// Parse decodes a context file and rejects unknown keys. Each context must be a [context.NAME] table, not an
// inline table or a set of dotted keys, so that felixctl can edit it by lines.
func Parse(text string) (contexts map[string]Settings, current string, err error) {
	contexts = map[string]Settings{}
	for _, e := range Scan(text) {
		line, key := e.First+1, strings.Join(e.Key, ".")
		switch {
		case e.IsTable && (len(e.Key) != 2 || e.Key[0] != "context" || e.Key[1] == ""):
			return nil, "", fmt.Errorf("line %d: expected [context.NAME]", line)
		case e.IsTable:
			contexts[e.Key[1]] = Settings{}
		case len(contexts) == 0 && key != CurrentKey:
			return nil, "", fmt.Errorf("line %d: unknown key %s before the first [context.NAME] table", line, key)
		case len(contexts) > 0 && !slices.Contains(Keys, key):
			return nil, "", fmt.Errorf("line %d: unknown key %s; valid keys are %s", line, key,
				strings.Join(Keys, ", "))
		}
	}
	doc := struct {
		Current  string              `toml:"current"`
		Contexts map[string]Settings `toml:"context"`
	}{Contexts: contexts}
	if err := toml.Unmarshal([]byte(text), &doc); err != nil {
		if decodeErr, ok := errors.AsType[*toml.DecodeError](err); ok {
			line, _ := decodeErr.Position()
			err = fmt.Errorf("line %d: %w", line, err)
		}
		return nil, "", err
	}
	return doc.Contexts, doc.Current, nil
}

// WithAbsolutePaths returns a copy of c in which paths are resolved against the directory of its context file.
func (c Settings) WithAbsolutePaths(file string) Settings {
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
func (c Settings) WithoutCredentials() Settings {
	c = maps.Clone(c)
	for _, key := range []string{
		"user", "secret", "secret_file", "login_file", "token", "token_file", "controlplane_token",
		"controlplane_token_file",
	} {
		delete(c, key)
	}
	return c
}

// ReadLimited reads a text file. It returns an error if path is a directory or is larger than limit bytes.
func ReadLimited(path string, limit int64) ([]byte, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.IsDir() || info.Size() > limit {
		return nil, errors.New(path + " is a directory or is too large")
	}
	return textfile.Read(path)
}

// Read returns the contexts in a file, with absolute paths, and the name of the current one.
func Read(path string) (all map[string]Settings, current string, err error) {
	text, err := ReadLimited(path, MaxFileBytes)
	if err != nil {
		return nil, "", err
	}
	if all, current, err = Parse(string(text)); err != nil {
		return nil, "", fmt.Errorf("%s, %w", path, err)
	}
	for name, c := range all {
		all[name] = c.WithAbsolutePaths(path)
	}
	return all, current, nil
}

// ErrNoCurrent means that a file has no current context.
var ErrNoCurrent = errors.New("has no current context")

// ReadCurrent returns the current context of a file.
func ReadCurrent(path string) (Settings, error) {
	all, current, err := Read(path)
	if err == nil && all[current] == nil {
		err = fmt.Errorf("%s %w", path, ErrNoCurrent)
	}
	return all[current], err
}

// generatedSecret matches a secret that Felix has generated. White space around one is never part of it.
var generatedSecret = regexp.MustCompile(`^\s*felix_[A-Z2-7]{26}\s*$`)

// TrimPassword returns the secret in the text of a file. It keeps the spaces around a chosen password, as "felixctl
// user set-password" does.
func TrimPassword(text string) string {
	if generatedSecret.MatchString(text) {
		return strings.TrimSpace(text)
	}
	return strings.TrimRight(text, "\r\n")
}

// ParseAddrs parses a comma-separated list of host or host:port addresses and adds defaultPort where the port is
// missing. An IPv6 address with a port must be in brackets.
func ParseAddrs(list, defaultPort string) ([]string, error) {
	var seeds []string
	for seed := range strings.SplitSeq(list, ",") {
		seed = strings.TrimSpace(seed)
		host, port, err := net.SplitHostPort(seed)
		if err != nil {
			host, port = strings.TrimSuffix(strings.TrimPrefix(seed, "["), "]"), defaultPort
			if strings.Contains(host, ":") && net.ParseIP(host) == nil {
				host = ""
			}
		}
		if n, err := strconv.ParseUint(port, 10, 16); host == "" || err != nil || n == 0 {
			return nil, errors.New("expected host:port[,host:port...]")
		}
		seeds = append(seeds, net.JoinHostPort(host, port))
	}
	return seeds, nil
}
