package ctl

import (
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// rpkCommands maps commands of Redpanda's rpk to their equivalents. They are not aliases, because their flags differ.
var rpkCommands = map[string]string{
	"topic produce":          "produce",
	"topic consume":          "consume",
	"topic alter-config":     "topic set",
	"topic trim-prefix":      "topic trim NAME --before OFFSET",
	"topic describe-storage": "topic describe",
	"group seek":             "group reset-offsets",
	"group offset-delete":    "group delete-offsets",

	"cluster health":                 "cluster status",
	"cluster info":                   "cluster status",
	"cluster metadata":               "cluster status",
	"cluster logdirs":                "partition ls",
	"cluster partitions":             "partition ls",
	"cluster partitions move":        "placement move",
	"cluster partitions move-status": "placement moves",
	"cluster partitions move-cancel": "placement cancel",
	"cluster partitions balance":     "placement rebalance",
	"cluster maintenance":            "node",
	"cluster maintenance enable":     "node drain",
	"cluster maintenance disable":    "node undrain",
	"cluster quotas":                 "quota client",
	"cluster txn":                    "txn",
	"cluster config edit":            "cluster config set",
	"cluster config export":          "cluster config ls",
	"redpanda admin brokers":         "node",

	"registry":                            "schema",
	"registry subject list":               "schema ls",
	"registry subject delete":             "schema rm",
	"registry schema create":              "schema register",
	"registry schema get":                 "schema show",
	"registry schema list":                "schema ls",
	"registry schema delete":              "schema rm",
	"registry schema check-compatibility": "schema check",
	"registry compatibility-level":        "schema compatibility",
	"registry mode":                       "schema mode",

	"security":             "user",
	"security user create": "user create",
	"security user list":   "user ls",
	"security user delete": "user rm",
	"security user update": "user set-password",
	"security acl":         "acl",
	"security acl create":  "acl add",
	"security acl list":    "acl ls",
	"security acl delete":  "acl rm",
	"security role":        "rbac",
	"acl user":             "user",
	"acl user create":      "user create",

	"profile":                   "context",
	"profile create":            "context add",
	"profile list":              "context ls",
	"profile use":               "context use",
	"profile delete":            "context rm",
	"profile current":           "context current",
	"profile print":             "context current",
	"generate shell-completion": "completions",
}

// findRPKCommand returns the longest key of rpkCommands with which the arguments start, apart from flags, or "".
func findRPKCommand(root *cobra.Command, args []string) (found string) {
	var words []string
	for i := 0; i < len(args); i++ {
		arg := args[i]
		if strings.HasPrefix(arg, "-") {
			if takesValue(root, arg) {
				i++
			}
			continue
		}
		if arg == "ls" {
			arg = "list"
		}
		words = append(words, arg)
		if key := strings.Join(words, " "); rpkCommands[key] != "" {
			found = key
		}
	}
	return found
}

// takesValue reports whether the argument after a global flag of felixctl or rpk is its value.
func takesValue(root *cobra.Command, arg string) bool {
	name, long := strings.CutPrefix(arg, "--")
	if f := root.PersistentFlags().Lookup(name); f != nil {
		return f.NoOptDefVal == ""
	}
	if long {
		return name != "verbose" && name != "help" && !strings.Contains(name, "=")
	}
	return len(arg) == 2 && !strings.ContainsAny(arg, "hvy")
}

// execute runs the command line. For a command of rpk it names the equivalent, whatever the flags are.
func (a *app) execute(ctx context.Context, root *cobra.Command) error {
	typed := findRPKCommand(root, a.Proc.Args)
	if typed == "" {
		return root.ExecuteContext(ctx)
	}
	ours := rpkCommands[typed]
	if _, unknown, _ := root.Find(strings.Fields(typed)); len(unknown) > 0 {
		target, _, _ := root.Find(strings.Fields(ours))
		return a.FlagError(target, fmt.Errorf("unknown command %q: use felixctl %s", typed, ours))
	}
	err := root.ExecuteContext(ctx)
	if cli.ExitStatusOf(err) == cli.ExitUsage {
		return fmt.Errorf("%w; the usage is felixctl %s", err, ours)
	}
	return err
}
