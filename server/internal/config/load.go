package config

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/felixlog/felix/server/internal/config/kafkaimage"
	"github.com/felixlog/felix/server/internal/config/syntax"
)

const (
	// FileEnv is the environment variable that names the configuration file. --config overrides it.
	FileEnv       = "FELIX_CONFIG"
	legacyFileEnv = "FELIX_BROKER_CONFIG"
	// defaultConfigFile is read if it exists and no other file is specified.
	defaultConfigFile = "/usr/local/felix/config.yml"
	// DirPlaceholder in a value of the configuration file stands for that file's directory.
	DirPlaceholder = "${CONFIG_DIR}"
	envPrefix      = "FELIX_"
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
	// ConfigFlagGiven reports that --config was given, even if its value is empty.
	ConfigFlagGiven bool
	// Environ is the environment in the format of os.Environ.
	Environ []string
	// ReadFile reads the configuration file and secret files. The default is os.ReadFile.
	ReadFile func(path string) ([]byte, error)
}

// Loaded is the result of Load: a configuration, the source of each value, and warnings.
type Loaded struct {
	Config Config
	// Origins maps each setting name to the source of its value: "default", "development mode", "open mode",
	// "file PATH", "environment NAME", "flag --NAME" or "setting NAME" (an override).
	Origins map[string]string
	// DevModeDisabledBy is the source that turned development mode off, such as "flag --node-id". It is empty in
	// development mode.
	DevModeDisabledBy string
	// DefaultListeners is true for the key of each listener that has its development address because the user chose
	// none. Such a listener leaves its port to another program.
	DefaultListeners map[string]bool
	// LocalhostListeners is true for the name of each listener that is on 127.0.0.1 because the user chose no address.
	// Such a listener also serves ::1.
	LocalhostListeners map[string]bool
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
	if src.ReadFile == nil {
		src.ReadFile = os.ReadFile
	}
	table := settings()
	env, err := readEnvironment(src, table)
	if err != nil {
		return nil, err
	}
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
	// development_dir overrides access settings, so with it development mode does not show that there are none.
	l.Config.Open = env[imageEnv] != "" && path == "" && l.Config.Development && !sharesDevDir(table, src, env, values)
	var open kafkaimage.Defaults
	if l.Config.Open {
		if err := checkOpenIntended(src, env, table); err != nil {
			return nil, err
		}
		if open, err = kafkaimage.Read(src.Environ, src.ReadFile); err != nil {
			return nil, err
		}
	}
	err = l.bind(table, func(s setting) (string, string) {
		text, origin := s.resolve(src, env, values, path, l.Config.Development)
		if v, ok := open.Settings[s.Key]; ok && (origin == "default" || origin == "development mode") {
			return limitOpenDefault(&open, s, v), v.Origin
		}
		return text, origin
	})
	if err != nil {
		return nil, err
	}
	l.deriveDefaults()
	l.Warnings = append(l.warnings(), unknownVariableWarnings(env, table)...)
	l.Warnings = append(l.Warnings, kafkaimage.RemoteStorageWarnings(src.Environ)...)
	l.fitMemoryBudget()
	if !l.Config.Open {
		l.Warnings = append(l.Warnings, kafkaimage.UnusedListenerWarnings(src.Environ)...)
	} else if err := l.applyOpenDefaults(&open); err != nil {
		return nil, err
	}
	if env[imageEnv] != "" {
		err = l.checkImage(src.ReadFile)
	}
	return l, errors.Join(err, l.validate())
}

// bind parses the value of every setting and records its source.
func (l *Loaded) bind(table []setting, resolve func(setting) (text, origin string)) error {
	var bad []error
	for _, s := range table {
		text, origin := resolve(s)
		err := s.bind(&l.Config).set(text)
		if err == nil && s.Kind == "path" {
			err = checkExpanded(text)
		}
		if err != nil {
			if s.Secret {
				err = fmt.Errorf("%s (%s): %w", s.name(), origin, err)
			} else {
				err = fmt.Errorf("%s = %q (%s): %w", s.name(), text, origin, err)
			}
			bad = append(bad, err)
		}
		l.Origins[s.name()] = origin
	}
	return errors.Join(bad...)
}

// unexpanded matches a path that relies on a shell: one that starts with ~, or has a variable as a component.
var unexpanded = regexp.MustCompile(`^~|\$\{|\$\(|(^|/)\$[A-Za-z_]`)

// checkExpanded rejects a path that would otherwise create a directory with a name such as ~, in the working directory.
func checkExpanded(path string) error {
	if unexpanded.MatchString(path) {
		return fmt.Errorf("only %s is expanded, and only in the configuration file: write the full path, or rename a "+
			"directory that has this name literally", DirPlaceholder)
	}
	return nil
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
	for _, name := range s.variables() {
		if v := env[name]; v != "" {
			return v, "environment " + name
		}
	}
	if v, ok := file[s.Key]; ok && s.Key != "" {
		return strings.ReplaceAll(v, DirPlaceholder, filepath.Dir(path)), "file " + path
	}
	if devMode && s.DevDefault != "" {
		return s.DevDefault, "development mode"
	}
	return s.Default, "default"
}

// deriveDefaults computes the defaults that depend on other settings.
func (l *Loaded) deriveDefaults() {
	l.deriveClusterDefaults()
	// Unlike isExplicit, this includes a value that equals the default, which may be a legal limit.
	l.Config.Storage.RetentionSet = l.Origins["storage.retention_seconds"] != "default"
	if l.Config.Cluster.Enabled() && !l.isExplicit("schema_registry.listen") {
		l.Config.SchemaRegistryListen = "" // the nodes of a development cluster would compete for the default port
	}
	if l.Config.Cluster.Enabled() && !l.isExplicit("http.listen") {
		l.Config.HTTPListen = "" // likewise
	}
	for _, named := range l.Config.Kafka.NamedListen {
		if !l.isExplicit("kafka.listen") && syntax.PortOf(named.Value) == syntax.PortOf(l.Config.Kafka.Listen) {
			l.Config.Kafka.Listen = "" // the named listener replaces that of development mode
		}
	}
	l.findDefaultListeners()
	l.findLocalhostListeners()
	l.Config.Postgres.deriveBackend()
}

// clientAddressKeys lists the settings that hold client-facing addresses.
var clientAddressKeys = []string{"kafka.listen", "quic_bind", "api_bind", "client_advertise_addr"}

func (s setting) isClientAddress() bool { return slices.Contains(clientAddressKeys, s.Key) }

// accessEnvPrefixes lists prefixes of environment variables that configure access or cluster membership. Even an
// unknown variable with such a prefix disables development mode, so that a typo cannot leave the server open.
var accessEnvPrefixes = []string{
	"FELIX_BOOTSTRAP_", "FELIX_CONTROLPLANE_", "FELIX_INTERNAL_", "FELIX_NODE_", "FELIX_RAFT_",
	"FELIX_TLS_", "FELIX_ADMIN_",
}

// devModeDisabledBy returns the source that turns development mode off, or "" if there is none. That source is an
// access or cluster setting, a non-loopback client address, or any client address in a file, which may describe a
// production node behind a local proxy. The development_dir setting overrides all of these.
func devModeDisabledBy(table []setting, src Sources, env, file map[string]string, path string) string {
	if sharesDevDir(table, src, env, file) {
		return ""
	}
	for _, s := range table {
		text, origin := s.resolve(src, env, file, path, false)
		if origin == "default" {
			continue
		}
		_, inFile := file[s.Key]
		// In the image, development mode would also open the other ports to the network.
		if !inFile && env[imageEnv] == "" && s.onlyAddsLoopbackListeners(text) {
			continue
		}
		if s.DisablesDevMode || s.isClientAddress() && text != "" && (inFile || !IsLoopback(text)) {
			return origin
		}
	}
	for _, name := range slices.Sorted(maps.Keys(env)) {
		controlsAccess := slices.ContainsFunc(accessEnvPrefixes, func(prefix string) bool {
			return strings.HasPrefix(name, prefix)
		})
		known := slices.ContainsFunc(table, func(s setting) bool { return slices.Contains(s.variables(), name) })
		foreign := isClientVariable(name) || syntax.IsLinkVariable(name, env)
		if controlsAccess && !known && !foreign && env[name] != "" {
			return "environment " + name
		}
	}
	return ""
}

// onlyAddsLoopbackListeners reports whether s configures named Kafka listeners, and text has no address but loopback.
func (s setting) onlyAddsLoopbackListeners(text string) bool {
	switch s.Key {
	case "kafka.listener_security_protocol_map":
		return true // it is invalid without kafka.listeners, which decides
	case "kafka.listeners", "kafka.advertised_listeners":
		return !slices.ContainsFunc(strings.Split(text, ","), func(entry string) bool {
			_, addr, _ := strings.Cut(strings.TrimSpace(entry), "://")
			return !IsLoopback(addr)
		})
	default:
		return false
	}
}

func sharesDevDir(table []setting, src Sources, env, file map[string]string) bool {
	shared := table[slices.IndexFunc(table, func(s setting) bool { return s.Key == developmentDirKey })]
	dir, _ := shared.resolve(src, env, file, "", false)
	return dir != ""
}

// readConfigFile returns the contents and path of the configuration file, or an empty path if there is none. An
// explicitly named file must exist.
func readConfigFile(src Sources, env map[string]string) (text []byte, path string, err error) {
	named := cmp.Or(src.ConfigFile, env[FileEnv], env[legacyFileEnv], mountedConfig(env[imageEnv]))
	path = cmp.Or(named, defaultConfigFile)
	text, err = src.ReadFile(path)
	switch {
	case err == nil:
		return text, path, nil
	case named == "" && errors.Is(err, fs.ErrNotExist):
		return nil, "", nil
	default:
		return nil, "", fmt.Errorf("configuration file: %w", err)
	}
}

// NeedsRestart returns the names of the settings that differ from those of a running node and cannot be reloaded.
func (l *Loaded) NeedsRestart(running *Loaded) (names []string) {
	for _, s := range settings() {
		if s.Key != "log" && s.bind(&l.Config).get() != s.bind(&running.Config).get() {
			names = append(names, s.name())
		}
	}
	return names
}
