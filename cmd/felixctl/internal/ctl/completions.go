package ctl

import (
	"io"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

var shells = []string{"bash", "zsh", "fish"}

// bashInitCompletion overrides a function in cobra's bash script so that completion works without the bash-completion
// package. It rejoins the words that bash splits at "=" and ":".
const bashInitCompletion = `
__felixctl_init_completion()
{
    COMPREPLY=()
    if declare -F _get_comp_words_by_ref >/dev/null 2>&1; then
        _get_comp_words_by_ref "$@" cur prev words cword
        return
    fi
    local line=${COMP_LINE:0:COMP_POINT} blanks i
    words=() cword=-1
    for ((i = 0; i <= COMP_CWORD; i++)); do
        blanks=${line%%[![:space:]]*}
        line=${line#"$blanks"}
        cur=${COMP_WORDS[i]}
        ((i < COMP_CWORD)) || cur=$line
        line=${line#"$cur"}
        [[ -z $blanks && $i -gt 0 ]] || ((++cword))
        words[cword]+=$cur
    done
    cur=${words[cword]}
}
`

// completionsCommand returns the "completions" command. It replaces cobra's default, which has one subcommand per
// shell.
func (a *app) completionsCommand() *cobra.Command {
	return &cobra.Command{
		Use: "completions SHELL", Aliases: []string{"completion"}, Short: "Print a shell completion script",
		Long: `Print a completion script for bash, zsh or fish. The script also completes the names of topics,
groups and other resources by querying the configured server.`,
		Example: "  eval \"$(felixctl completions bash)\"\n  felixctl completions fish > " +
			"~/.config/fish/completions/felixctl.fish",
		Args: cli.ExactArgs(1), ValidArgs: shells,
		RunE: func(cmd *cobra.Command, args []string) error {
			root := cmd.Root()
			switch args[0] {
			case "bash":
				if err := root.GenBashCompletionV2(a.Proc.Out, true); err != nil {
					return err
				}
				_, err := io.WriteString(a.Proc.Out, bashInitCompletion)
				return err
			case "zsh":
				return root.GenZshCompletion(a.Proc.Out)
			case "fish":
				return root.GenFishCompletion(a.Proc.Out, true)
			default:
				return cli.UsageErrorf("unsupported shell %q: must be one of bash, zsh, fish", args[0])
			}
		},
	}
}
