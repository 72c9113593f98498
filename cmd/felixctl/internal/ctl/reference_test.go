package ctl

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/testutil"
)

const (
	document      = "../../../../docs/reference/felixctl.md"
	documentBegin = "<!-- generated from the commands by make generate: begin -->\n"
	documentEnd   = "<!-- generated: end -->\n"
)

//go:generate go test . -run ^TestReferenceIsUpToDate$ -rewrite
func TestReferenceIsUpToDate(t *testing.T) {
	testutil.GoldenSection(t, document, documentBegin, documentEnd, commandsDocument()+"\n")
}

// commandsDocument renders the Markdown command and flag tables of the reference page.
func commandsDocument() string {
	root := (&app{&cli.App{}}).root()
	var b strings.Builder
	b.WriteString("\n| Command | Description | Example | Exit statuses |\n|---|---|---|---|\n")
	cell := func(s string) string { return strings.NewReplacer("|", `\|`, "\n", " ").Replace(s) }
	for c := range visibleCommands(root) {
		if c.HasSubCommands() || !c.Runnable() {
			continue
		}
		example, _, _ := strings.Cut(strings.TrimSpace(c.Example), "\n")
		var statuses []string
		for _, s := range exitStatuses(c) {
			statuses = append(statuses, fmt.Sprint(s.status))
		}
		fmt.Fprintf(&b, "| `%s` | %s | `%s` | %s |\n", cell(useOf(c)), cell(c.Short), cell(strings.TrimSpace(example)),
			strings.Join(statuses, ", "))
	}
	b.WriteString("\n### Global flags\n\n")
	flagRows(&b, root.PersistentFlags())
	b.WriteString("\n### Flags by command\n")
	for c := range visibleCommands(root) {
		own := pflag.NewFlagSet("", pflag.ContinueOnError)
		c.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
			if f.Name != "help" && root.PersistentFlags().Lookup(f.Name) != f {
				own.AddFlag(f)
			}
		})
		if !own.HasAvailableFlags() || c == root {
			continue
		}
		b.WriteString("\n`" + c.CommandPath() + "`")
		if c.HasSubCommands() {
			b.WriteString(" and its subcommands")
		}
		b.WriteString("\n\n")
		flagRows(&b, own)
	}
	return b.String()
}

// useOf returns a command's usage line without the program name and "[flags]".
func useOf(c *cobra.Command) string {
	return strings.TrimSuffix(strings.TrimPrefix(c.UseLine(), "felixctl "), " [flags]")
}

// flagRows writes flags as a Markdown table.
func flagRows(b *strings.Builder, flags *pflag.FlagSet) {
	b.WriteString("| Flag | Description |\n|---|---|\n")
	flags.VisitAll(func(f *pflag.Flag) {
		fmt.Fprintf(b, "| `%s` | %s |\n", strings.ReplaceAll(flagSyntax(f), "|", `\|`),
			strings.ReplaceAll(flagUsage(f), "|", `\|`))
	})
}

// TestCommandsAreDescribed checks that every command has a description, and every leaf command a valid example.
func TestCommandsAreDescribed(t *testing.T) {
	root := (&app{&cli.App{}}).root()
	for c := range visibleCommands(root) {
		if c.Short == "" {
			t.Errorf("%s has no description", c.CommandPath())
		}
		if c.HasSubCommands() {
			continue
		}
		if c.Example == "" {
			t.Errorf("%s has no example", c.CommandPath())
		}
		for line := range strings.Lines(c.Example) {
			checkExample(t, c, strings.TrimSpace(line))
		}
	}
}

func TestConsoleCommandsAreValid(t *testing.T) {
	for line := range strings.Lines(testutil.ReadFile(t, "../../../../admin/console/testdata/commands.txt")) {
		line = strings.TrimSpace(line)
		c, _, err := (&app{&cli.App{}}).root().Find(shellWords(strings.TrimPrefix(line, "felixctl ")))
		if err != nil || c.HasSubCommands() {
			t.Errorf("%q names no command: %v", line, err)
			continue
		}
		checkExample(t, c, line)
	}
}

// checkExample checks that an example line invokes c with valid flags and arguments. It does not run the command.
func checkExample(t *testing.T, c *cobra.Command, line string) {
	t.Helper()
	if i := max(strings.Index(line, c.CommandPath()), strings.Index(line, "felixctl stream ")); i >= 0 {
		line = line[i+len("felixctl "):]
	} else {
		t.Errorf("%s: the example %q does not call it", c.CommandPath(), line)
		return
	}
	line, _, _ = strings.Cut(line, " > ")
	line, _, _ = strings.Cut(line, " < ")
	line, _, _ = strings.Cut(line, " | ")
	words := shellWords(strings.TrimSuffix(line, ")"))
	fresh := (&app{&cli.App{}}).root()
	found, rest, err := fresh.Find(words)
	if err != nil || found.CommandPath() != c.CommandPath() {
		t.Errorf("%s: the example %q calls %s, %v", c.CommandPath(), line, found.CommandPath(), err)
		return
	}
	if err := found.ParseFlags(rest); err != nil {
		t.Errorf("%s: the example %q: %v", c.CommandPath(), line, err)
		return
	}
	if err := found.ValidateArgs(found.Flags().Args()); err != nil {
		t.Errorf("%s: the example %q: %v", c.CommandPath(), line, err)
	}
}

// shellWords splits line into words, honoring single and double quotes.
func shellWords(line string) []string {
	var words []string
	var word strings.Builder
	quote, inside := rune(0), false
	for _, r := range line {
		switch {
		case quote != 0 && r == quote:
			quote = 0
		case quote == 0 && (r == '\'' || r == '"'):
			quote, inside = r, true
		case quote == 0 && r == ' ':
			if inside {
				words = append(words, word.String())
			}
			word.Reset()
			inside = false
		default:
			word.WriteRune(r)
			inside = true
		}
	}
	if inside {
		words = append(words, word.String())
	}
	return words
}

func TestFlagsAreDescribed(t *testing.T) {
	for c := range visibleCommands((&app{&cli.App{}}).root()) {
		c.NonInheritedFlags().VisitAll(func(f *pflag.Flag) {
			if f.Usage == "" {
				t.Errorf("%s: --%s has no description", c.CommandPath(), f.Name)
			}
		})
	}
}
