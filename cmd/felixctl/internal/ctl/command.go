package ctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// @ is the release version. The Makefile sets it at link time.
var Version = "unknown"

// @ holds the arguments (without the program name), environment and standard streams of one invocation.
type Process struct {
	Args    []string
	Environ []string
	In      io.Reader
	Out     io.Writer
	Err     io.Writer
	// InTerminal, OutTerminal and ErrTerminal report whether each stream is a terminal.
	InTerminal, OutTerminal, ErrTerminal bool
}

// @ holds the state that all commands share during one felixctl invocation.
type app struct {
	proc  Process
	errMu sync.Mutex // serializes writes to standard error
	settings
}

// @ runs felixctl and returns the process exit status. Canceling ctx interrupts the command.
func Main(ctx context.Context, p Process) int {
	a := &app{proc: p}
	root := a.root()
	root.SetArgs(p.Args)
	root.SetIn(p.In)
	root.SetOut(p.Out)
	root.SetErr(p.Err)
	err := root.ExecuteContext(ctx)
	if err == nil {
		return exitOK
	}
	err = a.explainError(ctx, err)
	status := exitStatusOf(err)
	if status == exitFailure && isBrokenPipe(err) {
		return exitOK
	}
	a.printError(err, status)
	return status
}

// @ converts context cancellation and deadline errors into user-facing errors with an exit status. It returns other
// errors unchanged.
func (a *app) explainError(ctx context.Context, err error) error {
	var known *statusError
	has := errors.As(err, &known)
	switch {
	case has && known.status == exitInterrupted:
		return err
	case ctx.Err() != nil && errors.Is(err, context.Canceled):
		return interruptedErrorf("interrupted")
	case errors.Is(err, context.DeadlineExceeded) && (!has || known.status == exitUnreachable):
		return unreachableErrorf("no response from the server at %s within %s: it may be overloaded; try a longer --timeout", a.brokers, a.timeout)
	default:
		return err
	}
}

// @ writes err to standard error in the selected output format.
func (a *app) printError(err error, status int) {
	if a.wantsJSON() {
		a.writeStderrJSON(map[string]any{"error": err.Error(), "exit": status})
		return
	}
	a.writeStderr("felixctl: " + err.Error())
}

// @ reports whether --json or -o json was given.
func (a *app) wantsJSON() bool { return a.asJSON || a.output == outputJSON }

// Values of the --output flag.
const (
	outputTable = "table"
	outputJSON  = "json"
)

func (a *app) root() *cobra.Command {
	root := &cobra.Command{
		Use: "felixctl", Short: "Manage Felix streams, caches, records, consumer groups and clusters", Version: Version,
		Long: `felixctl is the command-line client for Felix. Each command group uses a different server endpoint:

  Native commands   --brokers and --token-file
  Admin commands    --controlplane-url and --controlplane-token-file
  Kafka commands    --brokers, plus --tenant and --token-file if the listener requires SASL

Flags override environment variables, which override the saved context (see felixctl context add).
To use a development node, pass --config data/dev/felixctl.toml or set FELIX_CLI_CONFIG to that path.

Exit status: 0 success, 1 other failure, 2 invalid arguments or settings, 3 server unreachable,
4 request rejected, 5 not found, 130 interrupted.`,
		SilenceUsage: true, SilenceErrors: true,
		Args: rejectUnknownCommand, RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
		PersistentPreRunE: func(cmd *cobra.Command, _ []string) error { return a.resolveSettings(cmd) },
	}
	root.SetVersionTemplate("felixctl {{.Version}}\n")
	root.SetFlagErrorFunc(a.flagError)
	a.addGlobalFlags(root)
	hideGlobalFlags(root)
	root.AddGroup(
		&cobra.Group{ID: string(nativeServer), Title: "Native commands:"},
		&cobra.Group{ID: string(controlServer), Title: "Admin commands (control API):"},
		&cobra.Group{ID: string(kafkaServer), Title: "Kafka commands:"},
		&cobra.Group{ID: string(noServer), Title: "Local commands:"},
	)
	root.SetHelpCommandGroupID(string(noServer))
	root.AddCommand(forServer(kafkaServer, a.topicCommand(), a.groupCommand(), a.produceCommand(), a.consumeCommand())...)
	root.AddCommand(a.controlCommands()...)
	root.AddCommand(a.nativeCommands()...)
	root.AddCommand(forServer(noServer, a.contextCommand(), a.tokenCommand(), a.versionCommand(), a.completionsCommand(), a.manCommand())...)
	root.InitDefaultHelpCmd()
	if help, _, err := root.Find([]string{"help"}); err == nil {
		help.Args = validateHelpTopic
	}
	return root
}

// @ returns a usage error if the arguments of "felixctl help" do not name a command.
func validateHelpTopic(cmd *cobra.Command, args []string) error {
	found, rest, err := cmd.Root().Find(args)
	if err != nil {
		return asUsage(err)
	}
	return rejectUnknownCommand(found, rest)
}

// @ converts a flag parsing error into a usage error with a hint. Parsing stops at the first bad flag, so it scans
// the raw arguments to find out whether the error should be printed as JSON.
func (a *app) flagError(cmd *cobra.Command, err error) error {
	for i, word := range a.proc.Args {
		asked := word == "--json" || word == "--output=json" || word == "-ojson" || word == "-o=json"
		a.asJSON = a.asJSON || asked || word == outputJSON && i > 0 && (a.proc.Args[i-1] == "-o" || a.proc.Args[i-1] == "--output")
	}
	var unknown *pflag.NotExistError
	if errors.As(err, &unknown) && serverOf(cmd) == kafkaServer && (unknown.GetSpecifiedName() == "n" || unknown.GetSpecifiedName() == "namespace") {
		return usageErrorf("%w: Kafka commands take the namespace as a topic prefix, as in shop.orders (see %s --help)", err, cmd.CommandPath())
	}
	return usageErrorf("%w (see %s --help)", err, cmd.CommandPath())
}

// @ omits the global flags from subcommand help, where they would drown out the command's own flags.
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
		Use: "version", Short: "Show the felixctl version", Args: noArgs, Example: "  felixctl version",
		RunE: func(*cobra.Command, []string) error {
			if a.wantsJSON() {
				return a.printResult(map[string]string{"version": Version}, nil, nil)
			}
			_, err := fmt.Fprintf(a.proc.Out, "felixctl %s\n", Version)
			return err
		},
	}
}

func must(err error) {
	if err != nil {
		panic(err)
	}
}

// @ returns a usage error if --output has an unknown value.
func (a *app) validateOutput() error {
	if a.output != outputTable && a.output != outputJSON {
		return usageErrorf("invalid -o %q: must be table or json", a.output)
	}
	return nil
}

type environ map[string]string

func parseEnviron(list []string) environ {
	env := environ{}
	for _, kv := range list {
		if k, v, ok := strings.Cut(kv, "="); ok {
			env[k] = v
		}
	}
	return env
}

// @ is a cobra argument validator that rejects all positional arguments.
func noArgs(cmd *cobra.Command, args []string) error {
	return explainArgs(cmd, args, cobra.NoArgs(cmd, args))
}

// @ is the argument validator for parent commands. Any argument is an unknown subcommand, so it returns a usage error
// that suggests similar names.
func rejectUnknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}
	if cmd.SuggestionsMinimumDistance == 0 {
		cmd.SuggestionsMinimumDistance = 2
	}
	hint := "see " + cmd.CommandPath() + " --help"
	if near := cmd.SuggestionsFor(args[0]); len(near) > 0 {
		hint = "did you mean " + strings.Join(near, " or ") + "?"
	}
	return usageErrorf("unknown command %q for %q: %s", args[0], cmd.CommandPath(), hint)
}

// @ returns a validator that requires exactly n positional arguments.
func exactArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		return explainArgs(cmd, args, cobra.ExactArgs(n)(cmd, args))
	}
}

func optionalArg(cmd *cobra.Command, args []string) error {
	return explainArgs(cmd, args, cobra.MaximumNArgs(1)(cmd, args))
}

// @ returns a validator that requires between 1 and n positional arguments. If n < 1 there is no maximum.
func oneToNArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if n < 1 {
			return explainArgs(cmd, args, cobra.MinimumNArgs(1)(cmd, args))
		}
		return explainArgs(cmd, args, cobra.RangeArgs(1, n)(cmd, args))
	}
}

// @ converts cobra's argument count error into a usage error that names the missing or extra argument. It also
// rejects empty required arguments, which usually come from an unset shell variable.
func explainArgs(cmd *cobra.Command, args []string, err error) error {
	words := strings.Fields(cmd.Use)[1:]
	if err == nil {
		for i, arg := range args {
			if word := words[min(i, len(words)-1)]; arg == "" && word[0] != '[' {
				return usageErrorf("%s is empty (see %s --help)", strings.TrimSuffix(word, "..."), cmd.CommandPath())
			}
		}
		return nil
	}
	call := strings.Join(append([]string{cmd.CommandPath()}, words...), " ")
	if len(args) < len(words) {
		return usageErrorf("%s is missing: %s (see %s --help)", strings.TrimSuffix(words[len(args)], "..."), call, cmd.CommandPath())
	}
	if len(args) == len(words) {
		return asUsage(err) // cmd.Use does not identify the offending argument
	}
	if extra := args[len(words)]; extra == "true" || extra == "false" {
		return usageErrorf("unexpected argument %q: set a boolean flag with =, as in --flag=%[1]s (see %s --help)", extra, cmd.CommandPath())
	}
	return usageErrorf("unexpected argument %q; usage: %s (see %s --help)", args[len(words)], call, cmd.CommandPath())
}

func asUsage(err error) error {
	if err == nil {
		return nil
	}
	return &statusError{status: exitUsage, err: err}
}

// @ asks the user to approve action, such as "permanently delete orders", and returns an error if they decline. --yes
// skips the prompt and is required unless both standard input and output are terminals.
func (a *app) confirm(action string) error {
	if a.yes {
		return nil
	}
	if !a.proc.InTerminal || !a.proc.OutTerminal {
		return usageErrorf("confirmation required: to %s, pass --yes", action)
	}
	if _, err := fmt.Fprintf(a.proc.Err, "%s%s? [y/N] ", strings.ToUpper(action[:1]), action[1:]); err != nil {
		return err
	}
	var reply string
	if _, err := fmt.Fscanln(a.proc.In, &reply); err != nil && !errors.Is(err, io.EOF) && reply == "" {
		reply = "n" // an empty line means no
	}
	if r := strings.ToLower(reply); r != "y" && r != "yes" {
		return &statusError{status: exitFailure, err: errors.New("not confirmed; nothing was changed")}
	}
	return nil
}
