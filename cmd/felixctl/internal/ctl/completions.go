package ctl

import (
	"io"

	"github.com/spf13/cobra"
)

var shells = []string{"bash", "zsh", "fish"}

// bashWords takes the place of a function of cobra's script, which needs the package bash-completion: where that is not installed each Tab
// would print an error into the line. Words are what stands between blanks: bash itself also splits at "=" and ":".
const bashWords = `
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

// completionsCommand stands in for cobra's own, which has the shells as commands and another name.
func (a *app) completionsCommand() *cobra.Command {
	return &cobra.Command{
		Use: "completions SHELL", Aliases: []string{"completion"}, Short: "Write a script that makes a shell complete felixctl's commands and names",
		Long: `Write a completion script for bash, zsh or fish. Names of streams, topics, groups, nodes and so on are asked of the server that the
settings lead to, as far as it answers.`,
		Example: "  source <(felixctl completions bash)\n  felixctl completions fish > ~/.config/fish/completions/felixctl.fish",
		Args:    exactly(1), ValidArgs: shells,
		RunE: func(cmd *cobra.Command, args []string) error {
			root := cmd.Root()
			switch args[0] {
			case "bash":
				if err := root.GenBashCompletionV2(a.p.Out, true); err != nil {
					return err
				}
				_, err := io.WriteString(a.p.Out, bashWords)
				return err
			case "zsh":
				return root.GenZshCompletion(a.p.Out)
			case "fish":
				return root.GenFishCompletion(a.p.Out, true)
			default:
				return usageErrorf("%q is none of bash, zsh, fish", args[0])
			}
		},
	}
}
