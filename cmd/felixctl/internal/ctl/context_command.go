package ctl

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/auth"
)

func (a *app) contextCommand() *cobra.Command {
	group := &cobra.Command{
		Use: "context", Aliases: []string{"contexts"}, Short: "Manage contexts (named sets of connection settings)",
		Args: rejectUnknownCommand, RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	group.AddCommand(a.contextAdd(), a.contextList(), a.contextUse(), a.contextRemove(), a.contextCurrent(), a.contextValidate())
	return group
}

// @ loads the context file, treating a missing file as empty.
func (a *app) loadOrEmptyContexts() (*contextFile, error) {
	f, err := a.loadContexts()
	if err != nil && (f.path == "" || !errors.Is(err, fs.ErrNotExist)) {
		return nil, usageErrorf("context file: %w", err)
	}
	return f, nil
}

// @ is the printable form of a context. It never contains a token.
type contextRow struct {
	Name            string `json:"name"`
	Current         bool   `json:"current"`
	Brokers         string `json:"brokers"`
	KafkaBrokers    string `json:"kafka_brokers"`
	KafkaSecurity   string `json:"kafka_security,omitempty"`
	ControlPlaneURL string `json:"controlplane_url"`
	Tenant          string `json:"tenant"`
	Namespace       string `json:"namespace"`
	Token           string `json:"token"` // token file path, or "(inline)"
	ControlToken    string `json:"controlplane_token"`
	File            string `json:"file"`
}

func newContextRow(f *contextFile, name string) contextRow {
	c := f.contexts[name]
	token := func(text, file string) string {
		if c[text] != "" {
			return "(inline)"
		}
		return c[file]
	}
	return contextRow{
		Name: name, Current: name == f.current, Brokers: c["brokers"], KafkaBrokers: c["kafka_brokers"], KafkaSecurity: c["kafka_security"],
		ControlPlaneURL: c["controlplane_url"], Tenant: c["tenant"], Namespace: c["namespace"], Token: token("token", "token_file"),
		ControlToken: token("controlplane_token", "controlplane_token_file"), File: f.path,
	}
}

func (a *app) contextAdd() *cobra.Command {
	var use bool
	var from, kafkaBrokers, kafkaSecurity string
	add := &cobra.Command{
		Use: "add NAME", Short: "Save connection flags as a named context", Args: exactArgs(1),
		Long: `Save the given connection flags in the context file under NAME. File paths are stored as absolute paths.
Prefer token files to inline tokens. Use --from to copy the current context of another file, such as
the file that a development node writes.`,
		Example: "  felixctl context add dev --from data/dev/felixctl.toml --use\n" +
			"  felixctl context add shop --controlplane-url https://felix.example:8443 --controlplane-token-file ~/.felix/api -n shop",
	}
	a.withNamespaceFlag(add)
	fl := add.Flags()
	fl.BoolVar(&use, "use", false, "make the new context current")
	fl.StringVar(&from, "from", "", "copy settings from the current context of this `file`")
	fl.StringVar(&kafkaBrokers, "kafka-brokers", "", "Kafka listener addresses, as `host:port,...`")
	fl.StringVar(&kafkaSecurity, "kafka-security", "", "security protocol of the Kafka listener: "+strings.Join(kafkaSecurityModes, ", "))
	must(add.RegisterFlagCompletionFunc("kafka-security", cobra.FixedCompletions(kafkaSecurityModes, cobra.ShellCompDirectiveNoFileComp)))
	add.RunE = func(cmd *cobra.Command, args []string) error {
		if kafkaSecurity != "" && !slices.Contains(kafkaSecurityModes, kafkaSecurity) {
			return usageErrorf("invalid --kafka-security %q: must be one of %s", kafkaSecurity, strings.Join(kafkaSecurityModes, ", "))
		}
		f, err := a.loadOrEmptyContexts()
		if err != nil {
			return err
		}
		if f.contexts[args[0]] != nil {
			return fmt.Errorf("context %s already exists: remove it first with felixctl context rm %s", args[0], args[0])
		}
		c, err := a.contextFromFlags(cmd, from)
		if err != nil {
			return err
		}
		for key, value := range map[string]string{"kafka_brokers": kafkaBrokers, "kafka_security": kafkaSecurity} {
			if value != "" {
				c[key] = value
			}
		}
		if len(c) == 0 {
			return usageErrorf("a context needs settings: specify connection flags or --from")
		}
		if err := f.put(args[0], c); err != nil {
			return err
		}
		if use {
			f.setCurrent(args[0])
		}
		if err := f.save(); err != nil {
			return err
		}
		text := "saved context %s in %s"
		if use {
			text += " and made it current"
		}
		return a.printDone(newContextRow(f, args[0]), text, args[0], f.path)
	}
	return add
}

// @ builds a context from the flags of cmd. If from names a context file, the flags are applied on top of that file's
// current context.
func (a *app) contextFromFlags(cmd *cobra.Command, from string) (contextSettings, error) {
	c := contextSettings{}
	if from != "" {
		text, err := readLimited(from, maxContextFileBytes)
		if errors.Is(err, fs.ErrNotExist) {
			return nil, notFoundErrorf("--from: %w", err)
		}
		if err != nil {
			return nil, usageErrorf("--from: %w", err)
		}
		contexts, current, err := parseContexts(string(text))
		if err != nil {
			return nil, usageErrorf("--from: %s, %w", from, err)
		}
		if c = contexts[current]; c == nil {
			return nil, notFoundErrorf("--from: %s has no current context", from)
		}
	}
	native := setting{flag: "brokers", key: "brokers", field: func(s *settings) *string { return &s.brokers }}
	for _, s := range append(slices.Clone(settingTable), namespaceSetting, native) {
		if s.key == "" || !cmd.Flags().Changed(s.flag) {
			continue
		}
		value := *s.field(&a.settings)
		if strings.HasSuffix(s.key, "_file") {
			if abs, err := filepath.Abs(value); err == nil {
				value = abs
			}
		}
		for flag, other := range alternativeTokenFlag {
			if flag == s.flag {
				delete(c, strings.ReplaceAll(other, "-", "_"))
			}
		}
		c[s.key] = value
	}
	return c, nil
}

func (a *app) contextList() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List contexts", Args: noArgs, Example: "  felixctl context ls",
		RunE: func(*cobra.Command, []string) error {
			f, err := a.loadOrEmptyContexts()
			if err != nil {
				return err
			}
			rows := []contextRow{}
			table := [][]string{}
			for _, name := range f.names() {
				r := newContextRow(f, name)
				rows = append(rows, r)
				mark := ""
				if r.Current {
					mark = "*"
				}
				table = append(table, []string{
					mark, r.Name, orDash(r.Brokers), orDash(r.KafkaBrokers), orDash(r.ControlPlaneURL), orDash(r.Tenant), orDash(r.Namespace),
				})
			}
			return a.printResult(rows, []string{"", "NAME", "BROKERS", "KAFKA BROKERS", "CONTROL PLANE", "TENANT", "NAMESPACE"}, table)
		},
	}
}

func (a *app) contextUse() *cobra.Command {
	return &cobra.Command{
		Use: "use NAME", Short: "Set the current context", Args: exactArgs(1), ValidArgsFunction: a.completeContext,
		Example: "  felixctl context use dev",
		RunE: func(_ *cobra.Command, args []string) error {
			f, err := a.loadOrEmptyContexts()
			if err != nil {
				return err
			}
			if _, err := f.lookup(args[0]); err != nil {
				return err
			}
			f.setCurrent(args[0])
			if err := f.save(); err != nil {
				return err
			}
			return a.printDone(newContextRow(f, args[0]), "switched to context %s", args[0])
		},
	}
}

func (a *app) contextRemove() *cobra.Command {
	return &cobra.Command{
		Use: "rm NAME", Aliases: []string{"remove"}, Short: "Remove a context, keeping its token and certificate files", Args: exactArgs(1),
		ValidArgsFunction: a.completeContext, Example: "  felixctl context rm dev",
		RunE: func(_ *cobra.Command, args []string) error {
			f, err := a.loadOrEmptyContexts()
			if err != nil {
				return err
			}
			if _, err := f.lookup(args[0]); err != nil {
				return err
			}
			row := newContextRow(f, args[0])
			f.remove(args[0])
			if row.Current {
				f.setCurrent("")
			}
			if err := f.save(); err != nil {
				return err
			}
			if row.Current {
				a.infof("there is no current context now: choose one with felixctl context use")
			}
			return a.printDone(row, "removed context %s from %s", args[0], f.path)
		},
	}
}

// @ returns the context file and the name of the context in use. It fails if no context is selected.
func (a *app) activeContext() (*contextFile, string, error) {
	f, err := a.loadOrEmptyContexts()
	if err != nil {
		return nil, "", err
	}
	name := firstOf(a.contextName, f.current)
	if name == "" {
		return nil, "", notFoundErrorf("no context is in use: run felixctl context use, or pass --context")
	}
	_, err = f.lookup(name)
	return f, name, err
}

func (a *app) contextCurrent() *cobra.Command {
	return &cobra.Command{
		Use: "current", Short: "Show the context in use", Args: noArgs, Example: "  felixctl context current",
		RunE: func(*cobra.Command, []string) error {
			f, name, err := a.activeContext()
			if err != nil {
				return err
			}
			return a.printDone(newContextRow(f, name), "%s", name)
		},
	}
}

func (a *app) completeContext(_ *cobra.Command, given []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(given) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.contextNames(), cobra.ShellCompDirectiveNoFileComp
}

// @ is the result of "context validate" for one endpoint.
type checkRow struct {
	Server  string `json:"server"`
	Address string `json:"address"`
	OK      bool   `json:"ok"`
	Result  string `json:"result"`
	Exit    int    `json:"exit"`
}

func (a *app) contextValidate() *cobra.Command {
	return &cobra.Command{
		Use: "validate [NAME]", Short: "Test the addresses and tokens of a context", ValidArgsFunction: a.completeContext,
		Long: `Connect and authenticate to each endpoint in the context, and report the results. Flags and environment
variables override the context as usual. The first failure determines the exit status.`,
		Example: "  felixctl context validate dev",
		Args:    optionalArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				a.contextName = args[0]
			}
			f, name, err := a.activeContext()
			if err != nil {
				return err
			}
			return a.validate(cmd, f.contexts[name])
		},
	}
}

func (a *app) validate(cmd *cobra.Command, c contextSettings) error {
	checks := []struct {
		server serverKind
		key    string
		try    func(*app, context.Context) (address, result string, err error)
	}{
		{controlServer, "controlplane_url", (*app).probeControl},
		{nativeServer, "brokers", (*app).probeNative},
		{kafkaServer, "kafka_brokers", (*app).probeKafka},
	}
	rows, table := []checkRow{}, [][]string{}
	var failed error
	for _, check := range checks {
		if c[check.key] == "" {
			continue
		}
		probe := &app{proc: a.proc, settings: a.settings}
		err := probe.applyContext(cmd, check.server, c)
		row := checkRow{Server: string(check.server), Address: c[check.key], OK: true}
		if err == nil {
			row.Address, row.Result, err = check.try(probe, cmd.Context())
		}
		if err != nil {
			err = probe.explainError(cmd.Context(), err)
			row.OK, row.Result, row.Exit = false, err.Error(), exitStatusOf(err)
			if failed == nil {
				failed = &statusError{status: row.Exit, err: errors.New("context validation failed")}
			}
		}
		rows = append(rows, row)
		state := "ok"
		if !row.OK {
			state = "FAILED"
		}
		table = append(table, []string{row.Server, row.Address, state, row.Result})
	}
	return errors.Join(a.printResult(rows, []string{"SERVER", "ADDRESS", "STATE", "RESULT"}, table), failed)
}

func (a *app) probeKafka(ctx context.Context) (address, result string, err error) {
	c, err := a.connect(ctx)
	if err != nil {
		return a.brokers, "", err
	}
	c.Close()
	result = "connected without SASL; using the listener's default tenant"
	if a.tenant != "" {
		result = "SASL authentication succeeded"
	}
	return a.brokers, result, nil
}

func (a *app) probeControl(ctx context.Context) (address, result string, err error) {
	c, err := a.newControlClient()
	if err != nil {
		return a.controlURL, "", err
	}
	defer c.close()
	if err := c.do(ctx, http.MethodGet, "/v1/system/ready", nil, nil); err != nil {
		return a.controlURL, "", err
	}
	// Any tenant-scoped request verifies the token. A 403 still means that authentication succeeded.
	err = c.do(ctx, http.MethodGet, c.tenantPath("namespaces")+"?limit=1", nil, nil)
	var serverErr *APIError
	if errors.As(err, &serverErr) && serverErr.Status == http.StatusForbidden {
		err = nil
	}
	return a.controlURL, "ready; token accepted for tenant " + c.tenant + expirySuffix(c.token), err
}

// @ returns " until <expiry time>" for a token, or "" if the token cannot be parsed.
func expirySuffix(token string) string {
	claims, err := auth.Look(token)
	if err != nil {
		return ""
	}
	return " until " + claims.Expires.UTC().Format("2006-01-02 15:04 MST")
}
