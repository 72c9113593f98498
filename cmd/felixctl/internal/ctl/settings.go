package ctl

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io/fs"
	"maps"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/auth"
)

// @ holds the global options. ResolveSettings takes each one from the first source that has it: flag, environment,
// context, default.
type settings struct {
	configPath  string
	contextName string

	brokers        string // addresses of the listener that the command uses
	defaultBrokers string // the value Brokers would have without --brokers
	otherBrokers   string // native addresses for a Kafka command and vice versa; used in hints
	tenant         string
	namespace      string
	token          string
	tokenFile      string
	useTLS         bool
	caFile         string
	clientCertFile string
	clientKeyFile  string
	serverName     string

	controlURL       string
	controlToken     string
	controlTokenFile string
	controlCAFile    string

	output  string
	asJSON  bool
	yes     bool
	timeout time.Duration
}

// @ identifies the endpoint that a command connects to.
type serverKind string

const (
	noServer      serverKind = "none"
	kafkaServer   serverKind = "kafka"
	nativeServer  serverKind = "native"
	controlServer serverKind = "control"
)

// @ is the cobra annotation key that stores a command's ServerKind.
const serverAnnotation = "felixctl/server"

// @ marks commands and their subcommands as using endpoint s, and adds them to the matching help group.
func forServer(s serverKind, commands ...*cobra.Command) []*cobra.Command {
	for _, c := range commands {
		if c.Annotations == nil {
			c.Annotations = map[string]string{}
		}
		c.Annotations[serverAnnotation] = string(s)
		c.GroupID = string(s)
	}
	return commands
}

// @ returns the endpoint that cmd uses, which it may inherit from an ancestor.
func serverOf(cmd *cobra.Command) serverKind {
	for c := cmd; c != nil; c = c.Parent() {
		if s, ok := c.Annotations[serverAnnotation]; ok {
			return serverKind(s)
		}
	}
	return noServer
}

// Defaults, which match a development node.
const (
	defaultKafkaBrokers  = "127.0.0.1:9092"
	defaultNativeBrokers = "127.0.0.1:5000"
	defaultControlURL    = "http://127.0.0.1:8443"
	defaultNamespace     = "default"
)

// @ defines a string setting by its flag, environment variable and context key. key is empty if the setting does not
// map to a single context key.
type setting struct {
	flag, envVar, key string
	field             func(*settings) *string
	usage             string
}

// @ lists the global string settings. Environment values are not used as flag defaults, because help prints defaults
// and would reveal tokens.
var settingTable = []setting{
	{
		"config", "FELIX_CLI_CONFIG", "", func(s *settings) *string { return &s.configPath },
		"context `file`; defaults to felixctl/config.toml in your configuration directory",
	},
	{
		"context", "FELIX_CONTEXT", "", func(s *settings) *string { return &s.contextName },
		"`name` of the context to use; defaults to the current context",
	},
	{
		"brokers", "FELIX_BROKERS", "", func(s *settings) *string { return &s.brokers },
		"bootstrap brokers as `host:port,...`; defaults to 127.0.0.1:5000, or 127.0.0.1:9092 for Kafka commands, which check FELIX_KAFKA_BROKERS first",
	},
	{
		"tenant", "FELIX_AUTH_TENANT", "tenant", func(s *settings) *string { return &s.tenant },
		"tenant name, also the SASL user for Kafka commands; defaults to the token's tenant",
	},
	{
		"token", "FELIX_AUTH_TOKEN", "token", func(s *settings) *string { return &s.token },
		"broker token, also the SASL password for Kafka commands",
	},
	{
		"token-file", "FELIX_AUTH_TOKEN_FILE", "token_file", func(s *settings) *string { return &s.tokenFile },
		"file that holds it",
	},
	{
		"ca-file", "FELIX_CA_FILE", "ca_file", func(s *settings) *string { return &s.caFile },
		"PEM file of CA certificates for verifying brokers",
	},
	{
		"client-cert-file", "FELIX_CLIENT_CERT_FILE", "client_cert_file", func(s *settings) *string { return &s.clientCertFile },
		"PEM client certificate for mutual TLS",
	},
	{
		"client-key-file", "FELIX_CLIENT_KEY_FILE", "client_key_file", func(s *settings) *string { return &s.clientKeyFile },
		"PEM private key of the client certificate",
	},
	{
		"server-name", "FELIX_SERVER_NAME", "server_name", func(s *settings) *string { return &s.serverName },
		"host name to verify in broker certificates",
	},
	{
		"controlplane-url", "FELIX_CONTROLPLANE_URL", "controlplane_url", func(s *settings) *string { return &s.controlURL },
		"control API `URL`; defaults to " + defaultControlURL,
	},
	{
		"controlplane-token", "FELIX_CONTROLPLANE_TOKEN", "controlplane_token", func(s *settings) *string { return &s.controlToken },
		"control API token",
	},
	{
		"controlplane-token-file", "FELIX_CONTROLPLANE_TOKEN_FILE", "controlplane_token_file", func(s *settings) *string { return &s.controlTokenFile },
		"file that holds it",
	},
	{
		"controlplane-ca-file", "FELIX_CONTROLPLANE_CA", "controlplane_ca_file", func(s *settings) *string { return &s.controlCAFile },
		"PEM file of CA certificates for verifying the control API",
	},
}

// @ defines --namespace. The flag is not global, because Kafka commands take the namespace from the topic name.
var namespaceSetting = setting{
	"namespace", "FELIX_NAMESPACE", "namespace", func(s *settings) *string { return &s.namespace },
	"namespace to use; defaults to \"" + defaultNamespace + "\"",
}

// @ maps each token flag to its file flag and back. Setting either one overrides both in lower-priority sources.
var alternativeTokenFlag = map[string]string{
	"token": "token-file", "token-file": "token", "controlplane-token": "controlplane-token-file", "controlplane-token-file": "controlplane-token",
}

// @ registers the flags that all commands share.
func (a *app) addGlobalFlags(root *cobra.Command) {
	f := root.PersistentFlags()
	for _, s := range settingTable {
		f.StringVar(s.field(&a.settings), s.flag, "", s.usage+" ("+s.envVar+")")
	}
	f.BoolVar(&a.useTLS, "tls", false, "use TLS for Kafka commands; implied by --ca-file and --server-name")
	f.StringVarP(&a.output, "output", "o", outputTable, "output `format`: table or json")
	f.BoolVar(&a.asJSON, "json", false, "shorthand for -o json")
	f.BoolVarP(&a.yes, "yes", "y", false, "skip confirmation prompts")
	f.DurationVar(&a.timeout, "timeout", 10*time.Second, "how long to wait for a server response")
	must(root.RegisterFlagCompletionFunc("output", cobra.FixedCompletions([]string{outputTable, outputJSON}, cobra.ShellCompDirectiveNoFileComp)))
	must(root.RegisterFlagCompletionFunc("context", func(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
		return a.contextNames(), cobra.ShellCompDirectiveNoFileComp
	}))
	must(root.RegisterFlagCompletionFunc("tenant", a.completeFlagFrom(tenantsPath, "tenant_id")))
}

// @ adds the --namespace flag to commands and returns them.
func (a *app) withNamespaceFlag(commands ...*cobra.Command) []*cobra.Command {
	for _, c := range commands {
		s := namespaceSetting
		c.PersistentFlags().StringVarP(s.field(&a.settings), s.flag, "n", "", s.usage+" ("+s.envVar+")")
		must(c.RegisterFlagCompletionFunc(s.flag, a.completeFlagFrom(namespacesPath, "namespace")))
	}
	return commands
}

// @ merges flags, environment and context into the settings for cmd and validates them. Completion functions must
// call it themselves, because cobra runs PersistentPreRunE before it parses the flags of the command being completed.
func (a *app) resolveSettings(cmd *cobra.Command) error {
	if err := a.validateOutput(); err != nil {
		return err
	}
	if a.timeout <= 0 {
		return usageErrorf("--timeout must be positive")
	}
	for _, pair := range [][2]string{{"token", "token-file"}, {"controlplane-token", "controlplane-token-file"}} {
		if cmd.Flags().Changed(pair[0]) && cmd.Flags().Changed(pair[1]) {
			return usageErrorf("--%s and --%s are mutually exclusive", pair[0], pair[1])
		}
	}
	if a.asJSON && cmd.Flags().Changed("output") && a.output != outputJSON {
		return usageErrorf("--json and -o %s are mutually exclusive", a.output)
	}
	env := parseEnviron(a.proc.Environ)
	for _, s := range settingTable[:2] { // --config and --context select the context, so resolve them first
		// "topic create --config name=value" marks the flag as changed without setting a path.
		if into := s.field(&a.settings); !cmd.Flags().Changed(s.flag) || s.flag == "config" && *into == "" {
			*into = env[s.envVar]
		}
	}
	to := serverOf(cmd)
	if to == noServer {
		a.mergeSources(cmd, noServer, nil)
		return nil
	}
	c, err := a.selectedContext()
	if err != nil {
		return err
	}
	return a.applyContext(cmd, to, c)
}

// @ resolves and validates the settings for the given endpoint, using c for values that no flag or environment
// variable sets.
func (a *app) applyContext(cmd *cobra.Command, to serverKind, c contextSettings) error {
	if to == kafkaServer {
		var err error
		if c, err = a.kafkaContext(c); err != nil {
			return err
		}
	}
	a.mergeSources(cmd, to, c)
	if (a.clientCertFile == "") != (a.clientKeyFile == "") {
		return usageErrorf("--client-cert-file and --client-key-file must be used together")
	}
	if to == kafkaServer && (a.tenant == "") != (a.token == "" && a.tokenFile == "") {
		return usageErrorf("Kafka SASL authentication requires both --tenant and --token or --token-file; omit them if the listener does not use SASL")
	}
	if to == kafkaServer && a.tenant != "" && !a.kafkaUsesTLS() {
		a.warnIfClearText()
	}
	return nil
}

// @ warns that the SASL password will be sent unencrypted if any seed broker is not a loopback address.
func (a *app) warnIfClearText() {
	seeds, err := parseSeeds(a.brokers, kafkaPort)
	if err != nil {
		return // reported when connecting
	}
	for _, seed := range seeds {
		if host, _, err := net.SplitHostPort(seed); err == nil && !isLoopback(host) {
			a.warnf("sending the token to %s in clear text: use --tls or --ca-file", seed)
			return
		}
	}
}

// @ returns a copy of c without the SASL or TLS settings that kafka_security disables, and enables TLS if
// kafka_security requires it. This lets one context describe a plaintext Kafka listener and a secured native
// listener.
func (a *app) kafkaContext(c contextSettings) (contextSettings, error) {
	security := c["kafka_security"]
	if !slices.Contains(kafkaSecurityModes, security) && security != "" {
		return nil, usageErrorf("invalid kafka_security %q: must be one of %s", security, strings.Join(kafkaSecurityModes, ", "))
	}
	c = maps.Clone(c)
	if security == securityPlaintext || security == securityTLS {
		delete(c, "tenant")
		delete(c, "token")
		delete(c, "token_file")
	}
	if security == securityPlaintext || security == securitySASL {
		for _, key := range []string{"ca_file", "server_name", "client_cert_file", "client_key_file"} {
			delete(c, key)
		}
	} else {
		a.useTLS = a.useTLS || security != ""
	}
	return c, nil
}

// @ sets each setting from its flag, environment variable, context key or default, in that order of priority.
func (a *app) mergeSources(cmd *cobra.Command, to serverKind, c contextSettings) {
	env := parseEnviron(a.proc.Environ)
	given := func(s setting) bool { return cmd.Flags().Changed(s.flag) || env[s.envVar] != "" }
	byFlag := map[string]setting{}
	for _, s := range settingTable {
		byFlag[s.flag] = s
	}
	for _, s := range append(slices.Clone(settingTable[2:]), namespaceSetting) {
		into := s.field(&a.settings)
		other, isSecret := byFlag[alternativeTokenFlag[s.flag]]
		switch {
		case cmd.Flags().Changed(s.flag):
		case isSecret && cmd.Flags().Changed(other.flag):
			*into = "" // the alternative flag overrides the environment
		case env[s.envVar] != "":
			*into = env[s.envVar]
		case isSecret && given(other):
			*into = "" // the alternative environment variable overrides the context
		default:
			*into = c[s.key]
		}
	}
	a.defaultBrokers, a.otherBrokers = firstOf(env["FELIX_BROKERS"], c["brokers"], defaultNativeBrokers), firstOf(c["kafka_brokers"], defaultKafkaBrokers)
	if to == kafkaServer {
		a.defaultBrokers, a.otherBrokers = firstOf(env["FELIX_KAFKA_BROKERS"], env["FELIX_BROKERS"], c["kafka_brokers"], defaultKafkaBrokers),
			firstOf(c["brokers"], defaultNativeBrokers)
	}
	if !cmd.Flags().Changed("brokers") {
		a.brokers = a.defaultBrokers
	}
	a.namespace = firstOf(a.namespace, defaultNamespace)
	a.controlURL = firstOf(a.controlURL, defaultControlURL)
}

// @ returns a hint if --brokers seems to point at the Kafka listener for a native command or vice versa, and ""
// otherwise. own names the listener that the command needs.
func (a *app) wrongListenerHint(own, ownPort, other, otherPort string) string {
	asked, err1 := parseSeeds(a.brokers, ownPort)
	others, err2 := parseSeeds(a.otherBrokers, otherPort)
	if err1 != nil || err2 != nil {
		return ""
	}
	for _, seed := range asked {
		host, port, err := net.SplitHostPort(seed)
		if err != nil || !slices.Contains(others, seed) && (port != otherPort || !isLoopback(host)) {
			continue
		}
		text := "that is the " + other + " listener, but this command needs the " + own + " one"
		if a.defaultBrokers != a.brokers {
			text += ", at " + a.defaultBrokers
		}
		return text
	}
	return ""
}

// firstOf is the first text that is not empty.
func firstOf(list ...string) string {
	for _, s := range list {
		if s != "" {
			return s
		}
	}
	return ""
}

// @ returns token if it is set, and the trimmed contents of file otherwise. flag is the flag name to use in errors.
func loadToken(token, file, flag string) (string, error) {
	if token != "" {
		return token, nil
	}
	text, err := readLimited(file, 64<<10)
	if err != nil {
		return "", usageErrorf("--%s: %w", flag, err)
	}
	if token = strings.TrimSpace(string(text)); token == "" {
		return "", usageErrorf("--%s: %s is empty", flag, file)
	}
	return token, nil
}

// @ returns the configured tenant, or the tenant named in token if none is configured.
func (a *app) resolveTenant(token string) (string, error) {
	if a.tenant != "" {
		return a.tenant, nil
	}
	claims, err := auth.Look(token)
	if err != nil {
		return "", usageErrorf("--tenant is required because the token is not a Felix token (%s)", auth.DetailOf(err))
	}
	return claims.Tenant, nil
}

// @ loads a CA bundle and a client key pair into conf. Empty paths are skipped.
func loadTLSFiles(conf *tls.Config, ca, caFlag, cert, key string) error {
	if ca != "" {
		text, err := os.ReadFile(ca)
		if err != nil {
			return usageErrorf("--%s: %w", caFlag, err)
		}
		conf.RootCAs = x509.NewCertPool()
		if !conf.RootCAs.AppendCertsFromPEM(text) {
			return usageErrorf("--%s: %s contains no certificate", caFlag, ca)
		}
	}
	if cert != "" {
		pair, err := tls.LoadX509KeyPair(cert, key)
		if err != nil {
			return usageErrorf("--client-cert-file, --client-key-file: %w", err)
		}
		conf.Certificates = []tls.Certificate{pair}
	}
	return nil
}

// @ returns the context selected by --context, or the file's current context. It returns nil if there is neither.
func (a *app) selectedContext() (contextSettings, error) {
	file, err := a.loadContexts()
	if err != nil && (!errors.Is(err, fs.ErrNotExist) || a.configPath != "") {
		return nil, usageErrorf("context file: %w", err)
	}
	name := firstOf(a.contextName, file.current)
	if name == "" {
		return nil, nil
	}
	return file.lookup(name)
}
