package ctl

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/felixlog/felix/cmd/felixctl/internal/backupcmd"
	"github.com/felixlog/felix/cmd/felixctl/internal/cachecmd"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/clustercmd"
	"github.com/felixlog/felix/cmd/felixctl/internal/groupcmd"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/cmd/felixctl/internal/mirrorcmd"
	"github.com/felixlog/felix/cmd/felixctl/internal/nativeconn"
	"github.com/felixlog/felix/cmd/felixctl/internal/queuecmd"
	"github.com/felixlog/felix/cmd/felixctl/internal/recordio"
	"github.com/felixlog/felix/cmd/felixctl/internal/schemacmd"
	"github.com/felixlog/felix/cmd/felixctl/internal/tenantcmd"
	"github.com/felixlog/felix/cmd/felixctl/internal/topiccmd"
	"github.com/felixlog/felix/internal/fileerr"
)

// app adds this package's commands to the shared CLI state.
type app struct{ *cli.App }

// Main runs felixctl and returns the process exit status. Canceling ctx interrupts the command.
func Main(ctx context.Context, p cli.Process) int {
	a := &app{&cli.App{Proc: p}}
	root := a.root()
	root.SetArgs(p.Args)
	root.SetIn(p.In)
	root.SetOut(p.Out)
	root.SetErr(p.Err)
	err := a.execute(ctx, root)
	if err == nil {
		return cli.ExitOK
	}
	err = a.AddSettingsHint(a.ExplainError(ctx, err))
	status := cli.ExitStatusOf(err)
	if status == cli.ExitFailure && cli.IsBrokenPipe(err) {
		return cli.ExitOK
	}
	if cmd, _, _ := root.Find(p.Args); !writesFiles(cmd) {
		err = fileerr.OnlyReading(err)
	}
	a.PrintError(fileerr.Explain(err, p.Environ), status)
	return status
}

// writesFiles reports whether the purpose of cmd includes changing local files.
func writesFiles(cmd *cobra.Command) bool {
	switch cmd.CommandPath() {
	case "felixctl backup create", "felixctl backup prune", "felixctl context add", "felixctl context use",
		"felixctl context rm", "felixctl login", "felixctl man":
		dryRun, _ := cmd.Flags().GetBool("dry-run") // false if cmd has no such flag
		return !dryRun
	}
	return cmd.Flags().Changed("secret-out")
}

// root builds the felixctl command tree.
func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use: "felixctl", Short: "Manage Felix topics, caches, records, consumer groups and clusters",
		Version: cli.Version,
		Long: `felixctl is the command-line client for Felix. Each command group uses a different server endpoint:

  Native commands   --brokers and --token-file
  Admin commands    --controlplane-url and --controlplane-token-file
  Kafka commands    --brokers, plus --tenant and --token-file if the listener requires SASL
  Schema commands   --schema-registry, with the credentials and TLS settings of Kafka commands

produce and consume work with either the native or the Kafka listener.
Instead of tokens, --user and --secret-file work for all commands.
Flags override environment variables, which override the saved context (see felixctl context add).
Without a context, felixctl uses your development node unless it was started with --api-listen.

Exit status: 0 success, 1 other failure, 2 invalid arguments or settings, 3 server unreachable,
4 request rejected, 5 not found, 130 interrupted.`,
		SilenceUsage: true, SilenceErrors: true,
		Args: cli.RejectUnknownCommand, RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error { return a.ResolveSettings(cmd) },
	}
	root.SetVersionTemplate("felixctl {{.Version}}\n")
	root.SetFlagErrorFunc(a.FlagError)
	a.AddGlobalFlags(root)
	hideGlobalFlags(root)
	root.AddGroup(
		&cobra.Group{ID: string(cli.NativeServer), Title: "Native commands:"},
		&cobra.Group{ID: string(cli.ControlServer), Title: "Admin commands (control API):"},
		&cobra.Group{ID: string(cli.KafkaServer), Title: "Kafka commands:"},
		&cobra.Group{ID: string(cli.RegistryServer), Title: "Schema commands:"},
		&cobra.Group{ID: string(cli.NoServer), Title: "Local commands:"},
	)
	root.SetHelpCommandGroupID(string(cli.NoServer))
	for _, commands := range []func(*cli.App) []*cobra.Command{
		topiccmd.Commands, groupcmd.Commands, queuecmd.Commands, cachecmd.Commands, schemacmd.Commands,
		tenantcmd.Commands, clustercmd.Commands, mirrorcmd.Commands, backupcmd.Commands,
	} {
		root.AddCommand(commands(a.App)...)
	}
	records := &recordio.Commands{
		App: a.App, Kafka: kafkaconn.Protocol{}, Native: nativeconn.Protocol{}, Complete: kafkaconn.CompleteTopic(a.App),
	}
	root.AddCommand(records.List()...)
	root.AddCommand(cli.ForServer(cli.ControlServer, a.loginCommand())...)
	root.AddCommand(cli.ForServer(cli.NoServer, a.contextCommand(), a.tokenCommand(), a.versionCommand(),
		a.completionsCommand(), a.manCommand())...)
	root.InitDefaultHelpCmd()
	if help, _, err := root.Find([]string{"help"}); err == nil {
		help.Args = validateHelpTopic
	}
	return root
}

// validateHelpTopic returns a usage error if the arguments of "felixctl help" do not name a command.
func validateHelpTopic(cmd *cobra.Command, args []string) error {
	found, rest, err := cmd.Root().Find(args)
	if err != nil {
		return cli.WithStatus(cli.ExitUsage, err)
	}
	return cli.RejectUnknownCommand(found, rest)
}

// hideGlobalFlags omits the global flags from subcommand help, where they would drown out the command's own flags.
func hideGlobalFlags(root *cobra.Command) {
	defaultHelp := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if cmd == root {
			defaultHelp(cmd, args)
			return
		}
		root.PersistentFlags().VisitAll(func(f *pflag.Flag) { f.Hidden = true })
		defaultHelp(cmd, args)
		cmd.Println()
		cmd.Println("Run felixctl --help for the global connection, timeout and output flags.")
	})
}

func (a *app) versionCommand() *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Show the felixctl version", Args: cli.NoArgs, Example: "  felixctl version",
		RunE: func(*cobra.Command, []string) error {
			if a.WantsJSON() {
				return a.PrintResult(map[string]string{"version": cli.Version}, nil, nil)
			}
			_, err := fmt.Fprintf(a.Proc.Out, "felixctl %s\n", cli.Version)
			return err
		},
	}
}
