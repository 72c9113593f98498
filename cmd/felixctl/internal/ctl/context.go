package ctl

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/cmd/felixctl/internal/nativeconn"
	"github.com/felixlog/felix/cmd/felixctl/internal/schemacmd"
)

func (a *app) contextCommand() *cobra.Command {
	return cli.ParentCommand("context", "Manage contexts (named sets of connection settings)", []string{"contexts"},
		a.contextAddCommand(), a.contextListCommand(), a.contextUseCommand(), a.contextRemoveCommand(),
		a.contextCurrentCommand(), a.contextValidateCommand())
}

// loadOrEmptyContexts loads the context file, treating a missing file as empty.
func (a *app) loadOrEmptyContexts() (*cli.ContextFile, error) {
	f, err := a.LoadContexts()
	if err != nil && (f.Path == "" || !errors.Is(err, fs.ErrNotExist)) {
		return nil, cli.UsageErrorf("context file: %w", err)
	}
	return f, nil
}

// contextRow is the printable form of a context. It never contains a token.
type contextRow struct {
	Name            string `json:"name"`
	Current         bool   `json:"current"`
	Brokers         string `json:"brokers"`
	KafkaBrokers    string `json:"kafka_brokers"`
	KafkaSecurity   string `json:"kafka_security,omitempty"`
	ControlPlaneURL string `json:"controlplane_url"`
	SchemaRegistry  string `json:"schema_registry,omitempty"`
	Tenant          string `json:"tenant"`
	User            string `json:"user,omitempty"`
	Namespace       string `json:"namespace"`
	Token           string `json:"token"` // token file path, or "(inline)"
	ControlToken    string `json:"controlplane_token"`
	File            string `json:"file"`
}

func newContextRow(f *cli.ContextFile, name string) contextRow {
	c := f.Contexts[name]
	token := func(text, file string) string {
		if c[text] != "" {
			return "(inline)"
		}
		return c[file]
	}
	return contextRow{
		Name: name, Current: name == f.Current, Brokers: c["brokers"], KafkaBrokers: c["kafka_brokers"],
		KafkaSecurity:   c["kafka_security"],
		SchemaRegistry:  cli.RedactURLs(c["schema_registry"]),
		ControlPlaneURL: c["controlplane_url"], Tenant: c["tenant"], User: c["user"], Namespace: c["namespace"],
		Token:        token("token", "token_file"),
		ControlToken: token("controlplane_token", "controlplane_token_file"), File: f.Path,
	}
}

func (a *app) contextAddCommand() *cobra.Command {
	var use bool
	var from, kafkaBrokers, kafkaSecurity string
	add := &cobra.Command{
		Use: "add NAME", Short: "Save connection flags as a named context", Args: cli.ExactArgs(1),
		Long: `Save the given connection flags in the context file under NAME. File paths are stored as absolute paths.
Prefer token files to inline tokens. Use --from to copy the current context of another file, such as
the file that a development node writes.`,
		Example: "  felixctl context add dev --from data/dev/felixctl.toml --use\n" +
			"  felixctl context add shop --controlplane-url https://felix.example:8443 --controlplane-token-file " +
			"~/.felix/api -n shop",
	}
	a.WithNamespaceFlag(add)
	fl := add.Flags()
	fl.BoolVar(&use, "use", false, "make the new context current")
	fl.StringVar(&from, "from", "", "copy settings from the current context of this `file`")
	fl.StringVar(&kafkaBrokers, "kafka-brokers", "", "Kafka listener addresses, as `host:port,...`")
	fl.StringVar(&kafkaSecurity, "kafka-security", "",
		"security protocol of the Kafka listener: "+strings.Join(cli.KafkaSecurityModes, ", "))
	cli.CompleteFlag(add, "kafka-security", cli.KafkaSecurityModes...)
	add.RunE = func(cmd *cobra.Command, args []string) error {
		if kafkaSecurity != "" && !slices.Contains(cli.KafkaSecurityModes, kafkaSecurity) {
			return cli.UsageErrorf("invalid --kafka-security %q: must be one of %s", kafkaSecurity,
				strings.Join(cli.KafkaSecurityModes, ", "))
		}
		f, err := a.loadOrEmptyContexts()
		if err != nil {
			return err
		}
		if f.Contexts[args[0]] != nil {
			return fmt.Errorf("context %s already exists: remove it first with felixctl context rm %s", args[0],
				args[0])
		}
		c, err := a.ContextFromFlags(cmd, from)
		if err != nil {
			return err
		}
		for key, value := range map[string]string{"kafka_brokers": kafkaBrokers, "kafka_security": kafkaSecurity} {
			if value != "" {
				c[key] = value
			}
		}
		if len(c) == 0 {
			return cli.UsageErrorf("a context needs settings: specify connection flags or --from")
		}
		if err := f.Put(args[0], c); err != nil {
			return err
		}
		if use {
			f.SetCurrent(args[0])
		}
		if err := f.Save(); err != nil {
			return err
		}
		text := "saved context %s in %s"
		if use {
			text += " and made it current"
		}
		return a.PrintDone(newContextRow(f, args[0]), text, args[0], f.Path)
	}
	return add
}

func (a *app) contextListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List contexts", Args: cli.NoArgs,
		Example: "  felixctl context ls",
		RunE: func(*cobra.Command, []string) error {
			f, err := a.loadOrEmptyContexts()
			if err != nil {
				return err
			}
			rows := []contextRow{}
			table := [][]string{}
			for _, name := range f.Names() {
				r := newContextRow(f, name)
				rows = append(rows, r)
				mark := ""
				if r.Current {
					mark = "*"
				}
				table = append(table, []string{
					mark, r.Name, cli.OrDash(r.Brokers), cli.OrDash(r.KafkaBrokers), cli.OrDash(r.ControlPlaneURL),
					cli.OrDash(r.Tenant), cli.OrDash(r.Namespace),
				})
			}
			return a.PrintResult(rows,
				[]string{"", "NAME", "BROKERS", "KAFKA BROKERS", "CONTROL PLANE", "TENANT", "NAMESPACE"}, table)
		},
	}
}

func (a *app) contextUseCommand() *cobra.Command {
	return &cobra.Command{
		Use: "use NAME", Short: "Set the current context", Args: cli.ExactArgs(1), ValidArgsFunction: a.completeContext,
		Example: "  felixctl context use dev",
		RunE: func(_ *cobra.Command, args []string) error {
			f, err := a.loadOrEmptyContexts()
			if err != nil {
				return err
			}
			if _, err := f.Lookup(args[0]); err != nil {
				return err
			}
			f.SetCurrent(args[0])
			if err := f.Save(); err != nil {
				return err
			}
			return a.PrintDone(newContextRow(f, args[0]), "switched to context %s", args[0])
		},
	}
}

func (a *app) contextRemoveCommand() *cobra.Command {
	return &cobra.Command{
		Use: "rm NAME", Aliases: []string{"remove"}, Short: "Remove a context, keeping its token and certificate files",
		Args:              cli.ExactArgs(1),
		ValidArgsFunction: a.completeContext, Example: "  felixctl context rm dev",
		RunE: func(_ *cobra.Command, args []string) error {
			f, err := a.loadOrEmptyContexts()
			if err != nil {
				return err
			}
			if _, err := f.Lookup(args[0]); err != nil {
				return err
			}
			row := newContextRow(f, args[0])
			f.Remove(args[0])
			if row.Current {
				f.SetCurrent("")
			}
			if err := f.Save(); err != nil {
				return err
			}
			if row.Current {
				a.Infof("there is no current context now: choose one with felixctl context use")
			}
			return a.PrintDone(row, "removed context %s from %s", args[0], f.Path)
		},
	}
}

// activeContext returns the context file and the name of the context in use. It fails if no context is selected.
func (a *app) activeContext() (*cli.ContextFile, string, error) {
	f, err := a.loadOrEmptyContexts()
	if err != nil {
		return nil, "", err
	}
	name := cmp.Or(a.ContextName, f.Current)
	if name == "" {
		return nil, "", cli.NotFoundErrorf("no context is in use: run felixctl context use, or pass --context")
	}
	_, err = f.Lookup(name)
	return f, name, err
}

func (a *app) contextCurrentCommand() *cobra.Command {
	return &cobra.Command{
		Use: "current", Short: "Show the context in use", Args: cli.NoArgs, Example: "  felixctl context current",
		RunE: func(*cobra.Command, []string) error {
			f, name, err := a.activeContext()
			if err != nil {
				return err
			}
			return a.PrintDone(newContextRow(f, name), "%s", name)
		},
	}
}

func (a *app) completeContext(_ *cobra.Command, given []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(given) > 0 {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return a.ContextNames(), cobra.ShellCompDirectiveNoFileComp
}

// checkRow is the result of "context validate" for one endpoint.
type checkRow struct {
	Server  string `json:"server"`
	Address string `json:"address"`
	OK      bool   `json:"ok"`
	Result  string `json:"result"`
	Exit    int    `json:"exit"`
}

func (a *app) contextValidateCommand() *cobra.Command {
	return &cobra.Command{
		Use: "validate [NAME]", Short: "Test the addresses and tokens of a context",
		ValidArgsFunction: a.completeContext,
		Long: `Connect and authenticate to each endpoint in the context, and report the results. Flags and environment
variables override the context as usual. The first failure determines the exit status.`,
		Example: "  felixctl context validate dev",
		Args:    cli.OptionalArg,
		RunE: func(cmd *cobra.Command, args []string) error {
			if len(args) == 1 {
				a.ContextName = args[0]
			}
			f, name, err := a.activeContext()
			if err != nil {
				return err
			}
			return a.validate(cmd, f.Contexts[name])
		},
	}
}

// validate probes each endpoint that context c configures and prints the results.
func (a *app) validate(cmd *cobra.Command, c cli.ContextSettings) error {
	checks := []struct {
		server cli.ServerKind
		key    string
		try    func(context.Context, *cli.App) (address, result string, err error)
	}{
		{cli.ControlServer, "controlplane_url", cli.ProbeControl},
		{cli.NativeServer, "brokers", nativeconn.Probe},
		{cli.KafkaServer, "kafka_brokers", kafkaconn.Probe},
		{cli.RegistryServer, "schema_registry", func(_ context.Context, probe *cli.App) (string, string, error) {
			return schemacmd.Probe(cmd, probe)
		}},
	}
	rows, table := []checkRow{}, [][]string{}
	var failed error
	for _, check := range checks {
		if c[check.key] == "" {
			continue
		}
		probe := &cli.App{Proc: a.Proc, Settings: a.Settings}
		err := probe.ApplyContext(cmd, check.server, c)
		row := checkRow{Server: string(check.server), Address: c[check.key], OK: true}
		if check.server == cli.RegistryServer {
			row.Address = cli.RedactURLs(row.Address)
		}
		if err == nil {
			row.Address, row.Result, err = check.try(cmd.Context(), probe)
		}
		if errors.Is(err, cli.ErrNoRegistry) { // a flag or variable names another cluster
			continue
		}
		if err != nil {
			err = probe.ExplainError(cmd.Context(), err)
			row.OK, row.Result, row.Exit = false, err.Error(), cli.ExitStatusOf(err)
			if failed == nil {
				failed = cli.WithStatus(row.Exit, errors.New("context validation failed"))
			}
		}
		rows = append(rows, row)
		state := "ok"
		if !row.OK {
			state = "FAILED"
		}
		table = append(table, []string{row.Server, row.Address, state, row.Result})
	}
	return errors.Join(a.PrintResult(rows, []string{"SERVER", "ADDRESS", "STATE", "RESULT"}, table), failed)
}
