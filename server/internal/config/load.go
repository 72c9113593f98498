package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"slices"
	"strings"
)

const (
	// FileEnv is the environment variable that names the configuration file. --config overrides it.
	FileEnv = "FELIX_BROKER_CONFIG"
	// defaultConfigFile is read if it exists and no other file is specified.
	defaultConfigFile = "/usr/local/felix/config.yml"
	envPrefix         = "FELIX_"
)

// Sources holds the inputs of Load.
type Sources struct {
	// Overrides holds values set by an embedding program, by file key or variable name. They take precedence over
	// all other sources. If a setting appears under both names, the variable name wins.
	Overrides map[string]string
	// Flags maps the name of each given flag, without leading dashes, to its value.
	Flags map[string]string
	// ConfigFile is the value of --config; empty when it was not given.
	ConfigFile string
	// Environ is the environment in the format of os.Environ.
	Environ []string
	// ReadFile reads the configuration file. The default is os.ReadFile.
	ReadFile func(path string) ([]byte, error)
}

// Loaded is the result of Load: a configuration, the source of each value, and warnings.
type Loaded struct {
	Config Config
	// Origins maps each setting name to the source of its value: "default", "development mode",
	// "file PATH", "environment NAME", "flag --NAME" or "setting NAME" (an override).
	Origins map[string]string
	// DevModeDisabledBy is the source that turned development mode off, such as "flag --node-id". It is empty in
	// development mode.
	DevModeDisabledBy string
	// Warnings lists unknown variables and insecure or ineffective settings, for the caller to log.
	Warnings []string
}

// Load merges overrides, flags, the environment, the configuration file and defaults, in decreasing precedence. It
// rejects malformed or out-of-range values, unknown file keys and conflicting settings.
//
// If the only errors are conflicts, Load returns the result along with the error, so that the caller can show where
// each value came from.
func Load(src Sources) (*Loaded, error) {
	l := &Loaded{Origins: map[string]string{}}
	env := felixVariables(src.Environ)
	table := settings()
	file, path, err := readConfigFile(src, env)
	if err != nil {
		return nil, err
	}
	values, err := parseFile(file, path, table)
	if err != nil {
		return nil, err
	}
	for name := range src.Overrides {
		if !slices.ContainsFunc(table, func(s setting) bool { return name == s.name() || name == s.Env }) {
			return nil, fmt.Errorf("unknown setting %q", name)
		}
	}
	l.DevModeDisabledBy = devModeDisabledBy(table, src, env, values, path)
	l.Config.Development = l.DevModeDisabledBy == ""
	var bad []error
	for _, s := range table {
		text, origin := s.resolve(src, env, values, path, l.Config.Development)
		if err := s.bind(&l.Config).set(text); err != nil {
			if s.Secret {
				err = fmt.Errorf("%s (%s): %w", s.name(), origin, err)
			} else {
				err = fmt.Errorf("%s = %q (%s): %w", s.name(), text, origin, err)
			}
			bad = append(bad, err)
		}
		l.Origins[s.name()] = origin
	}
	if err := errors.Join(bad...); err != nil {
		return nil, err
	}
	l.deriveDefaults()
	l.Warnings = append(l.warnings(), unknownVariableWarnings(env, table)...)
	l.fitMemoryBudget()
	return l, l.validate()
}

// resolve returns the setting's value and its source. An empty environment variable counts as unset, as in most
// service managers. In other sources an empty value is significant; for example, it disables a listener.
func (s setting) resolve(src Sources, env, file map[string]string, path string, devMode bool) (text, origin string) {
	for _, name := range []string{s.Env, s.name()} {
		if v, ok := src.Overrides[name]; ok {
			return v, "setting " + name
		}
	}
	if v, ok := src.Flags[s.Flag]; ok && s.Flag != "" {
		return v, "flag --" + s.Flag
	}
	if v := env[s.Env]; v != "" && s.Env != "" {
		return v, "environment " + s.Env
	}
	if v, ok := file[s.Key]; ok && s.Key != "" {
		return v, "file " + path
	}
	if devMode && s.DevDefault != "" {
		return s.DevDefault, "development mode"
	}
	return s.Default, "default"
}

// deriveDefaults computes the defaults that depend on other settings.
func (l *Loaded) deriveDefaults() {
	l.deriveClusterDefaults()
	if n := &l.Config.Native; l.Origins["max_subscriptions_per_conn_total"] == "default" {
		n.SubscriptionsPerConn = 4 * min(n.SubscriptionsPerIdentity, math.MaxInt32/4)
	}
}

// clientAddressKeys lists the settings that hold client-facing addresses.
var clientAddressKeys = []string{"kafka.listen", "quic_bind", "api_bind", "client_advertise_addr"}

// accessEnvPrefixes lists prefixes of environment variables that configure access or cluster membership. Even an
// unknown variable with such a prefix disables development mode, so that a typo cannot leave the server open.
var accessEnvPrefixes = []string{
	"FELIX_BOOTSTRAP_", "FELIX_CONTROLPLANE_", "FELIX_INTERNAL_", "FELIX_NODE_", "FELIX_RAFT_", "FELIX_REGION_",
	"FELIX_TLS_",
}

// devModeDisabledBy returns the source that turns development mode off, or "" if there is none. That source is a
// configuration file, an access or cluster setting, or a non-loopback client address. Other settings, such as
// directories, sizes and log levels, leave development mode on. The development_dir setting overrides all of these.
func devModeDisabledBy(table []setting, src Sources, env, file map[string]string, path string) string {
	shared := table[slices.IndexFunc(table, func(s setting) bool { return s.Key == developmentDirKey })]
	if dir, _ := shared.resolve(src, env, file, path, false); dir != "" {
		return ""
	}
	if path != "" {
		return "file " + path
	}
	for _, s := range table {
		text, origin := s.resolve(src, env, nil, "", false)
		if origin == "default" {
			continue
		}
		if s.DisablesDevMode || slices.Contains(clientAddressKeys, s.Key) && text != "" && !IsLoopback(text) {
			return origin
		}
	}
	for _, name := range slices.Sorted(maps.Keys(env)) {
		controlsAccess := slices.ContainsFunc(accessEnvPrefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
		known := slices.ContainsFunc(table, func(s setting) bool { return s.Env == name })
		if controlsAccess && !known && !isClientVariable(name) && env[name] != "" {
			return "environment " + name
		}
	}
	return ""
}

func felixVariables(environ []string) map[string]string {
	env := map[string]string{}
	for _, kv := range environ {
		if k, v, ok := strings.Cut(kv, "="); ok && strings.HasPrefix(k, envPrefix) {
			env[k] = v
		}
	}
	return env
}

// readConfigFile returns the contents and path of the configuration file, or an empty path if there is none. An
// explicitly named file must exist.
func readConfigFile(src Sources, env map[string]string) (text []byte, path string, err error) {
	read := src.ReadFile
	if read == nil {
		read = os.ReadFile
	}
	named := cmp.Or(src.ConfigFile, env[FileEnv])
	path = cmp.Or(named, defaultConfigFile)
	text, err = read(path)
	switch {
	case err == nil:
		return text, path, nil
	case named == "" && errors.Is(err, fs.ErrNotExist):
		return nil, "", nil
	default:
		return nil, "", fmt.Errorf("configuration file: %w", err)
	}
}
