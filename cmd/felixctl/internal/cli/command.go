package cli

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Must panics if err is not nil. It is for flag registration, which fails only on a programming error.
func Must(err error) {
	if err != nil {
		panic(err)
	}
}

// NoArgs is a cobra argument validator that rejects all positional arguments.
func NoArgs(cmd *cobra.Command, args []string) error {
	return explainArgs(cmd, args, cobra.NoArgs(cmd, args))
}

// RejectUnknownCommand is the argument validator for parent commands. Any argument is an unknown subcommand, so it
// returns a usage error that suggests similar names.
func RejectUnknownCommand(cmd *cobra.Command, args []string) error {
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
	return UsageErrorf("unknown command %q for %q: %s", args[0], cmd.CommandPath(), hint)
}

// ExactArgs returns a validator that requires exactly n positional arguments.
func ExactArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		return explainArgs(cmd, args, cobra.ExactArgs(n)(cmd, args))
	}
}

// MinArgs returns a validator that requires at least n positional arguments.
func MinArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		return explainArgs(cmd, args, cobra.MinimumNArgs(n)(cmd, args))
	}
}

// OptionalArg is a cobra argument validator that accepts at most one positional argument.
func OptionalArg(cmd *cobra.Command, args []string) error {
	return explainArgs(cmd, args, cobra.MaximumNArgs(1)(cmd, args))
}

// OneToNArgs returns a validator that requires between 1 and n positional arguments. If n < 1 there is no maximum.
func OneToNArgs(n int) cobra.PositionalArgs {
	return func(cmd *cobra.Command, args []string) error {
		if n < 1 {
			return explainArgs(cmd, args, cobra.MinimumNArgs(1)(cmd, args))
		}
		return explainArgs(cmd, args, cobra.RangeArgs(1, n)(cmd, args))
	}
}

// explainArgs converts cobra's argument count error into a usage error that names the missing or extra argument. It
// also rejects empty required arguments, which usually come from an unset shell variable.
func explainArgs(cmd *cobra.Command, args []string, err error) error {
	words := strings.Fields(cmd.Use)[1:]
	if err == nil {
		for i, arg := range args {
			if word := words[min(i, len(words)-1)]; arg == "" && word[0] != '[' {
				return UsageErrorf("%s is empty (see %s --help)", strings.TrimSuffix(word, "..."), cmd.CommandPath())
			}
		}
		return nil
	}
	call := strings.Join(append([]string{cmd.CommandPath()}, words...), " ")
	if len(args) < len(words) {
		return UsageErrorf("%s is missing: %s (see %s --help)", strings.TrimSuffix(words[len(args)], "..."), call,
			cmd.CommandPath())
	}
	if len(args) == len(words) {
		return WithStatus(ExitUsage, err) // cmd.Use does not identify the offending argument
	}
	if extra := args[len(words)]; extra == "true" || extra == "false" {
		return UsageErrorf("unexpected argument %q: set a boolean flag with =, as in --flag=%[1]s (see %s --help)",
			extra, cmd.CommandPath())
	}
	return UsageErrorf("unexpected argument %q; usage: %s (see %s --help)", args[len(words)], call, cmd.CommandPath())
}

// FlagError converts a flag parsing error into a usage error with a hint. Parsing stops at the first bad flag, so it
// scans the raw arguments to find out whether the error should be printed as JSON.
func (a *App) FlagError(cmd *cobra.Command, err error) error {
	for i, word := range a.Proc.Args {
		isJSON := word == "--json" || word == "--output=json" || word == "-ojson" || word == "-o=json"
		a.asJSON = a.asJSON || isJSON || word == OutputJSON && i > 0 &&
			(a.Proc.Args[i-1] == "-o" || a.Proc.Args[i-1] == "--output")
	}
	if args := cmd.Flags().Args(); cmd.HasSubCommands() && len(args) > 0 {
		return RejectUnknownCommand(cmd, args) // the flag may be valid for the intended command
	}
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		number := "-" + unknown.GetSpecifiedShortnames()
		_, notNumber := strconv.ParseFloat(number, 64)
		if notNumber == nil && cmd.ValidateArgs(append(slices.Clone(cmd.Flags().Args()), number)) == nil {
			return UsageErrorf("%s looks like a flag: put all flags first, and -- before the number, as in %s -- %[1]s",
				number, strings.Join(append([]string{cmd.CommandPath()}, cmd.Flags().Args()...), " "))
		}
	}
	return UsageErrorf("%w (see %s --help)", err, cmd.CommandPath())
}

// ParentCommand returns a command that only groups subcommands. Running it prints its help.
func ParentCommand(use, short string, aliases []string, commands ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{
		Use: use, Short: short, Aliases: aliases,
		Args: RejectUnknownCommand, RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	c.AddCommand(commands...)
	return c
}

// Unique returns names without duplicates, preserving order.
func Unique(names []string) []string {
	var out []string
	for _, name := range names {
		if !slices.Contains(out, name) {
			out = append(out, name)
		}
	}
	return out
}

// ServerKind identifies the endpoint that a command connects to.
type ServerKind string

// Endpoints. NoServer marks local commands.
const (
	NoServer       ServerKind = "none"
	KafkaServer    ServerKind = "kafka"
	NativeServer   ServerKind = "native"
	ControlServer  ServerKind = "control"
	RegistryServer ServerKind = "registry"
)

// serverAnnotation is the cobra annotation key that stores a command's ServerKind.
const serverAnnotation = "felixctl/server"

// ForServer marks commands and their subcommands as using endpoint s, and adds them to the matching help group.
func ForServer(s ServerKind, commands ...*cobra.Command) []*cobra.Command {
	for _, c := range commands {
		if c.Annotations == nil {
			c.Annotations = map[string]string{}
		}
		c.Annotations[serverAnnotation] = string(s)
		c.GroupID = string(s)
	}
	return commands
}

// ServerOf returns the endpoint that cmd uses, which it may inherit from an ancestor.
func ServerOf(cmd *cobra.Command) ServerKind {
	for c := cmd; c != nil; c = c.Parent() {
		if s, ok := c.Annotations[serverAnnotation]; ok {
			return ServerKind(s)
		}
	}
	return NoServer
}

// AliasFlags makes cmd accept each key of aliases as another name for the flag that it maps to.
func AliasFlags(cmd *cobra.Command, aliases map[string]string) {
	next := cmd.Flags().GetNormalizeFunc()
	cmd.Flags().SetNormalizeFunc(func(f *pflag.FlagSet, name string) pflag.NormalizedName {
		return next(f, cmp.Or(aliases[name], name))
	})
}

// Nest adds commands to parent, although they use another server, and returns parent.
func Nest(parent *cobra.Command, s ServerKind, commands ...*cobra.Command) *cobra.Command {
	for _, cmd := range ForServer(s, commands...) {
		cmd.GroupID = "" // only the root command has help groups
		parent.AddCommand(cmd)
	}
	return parent
}
