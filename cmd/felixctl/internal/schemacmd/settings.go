package schemacmd

import (
	"context"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/schemas/importer"
)

func (a *app) settingCommand(s *importer.Setting) *cobra.Command {
	cmd := &cobra.Command{
		Use: s.Name + " [SUBJECT]", Short: "Show or set the " + s.Name + " of a subject or the tenant",
		Args:    cli.OptionalArg,
		Example: "  felixctl schema " + s.Name + " orders-value --set " + strings.ToLower(s.Values[0]),
	}
	set := cmd.Flags().String("set", "", "new `value`: "+strings.ToLower(strings.Join(s.Values, ", ")))
	cli.Enum(s.Values).RegisterCompletion(cmd, "set")
	reset := cmd.Flags().Bool("reset", false, "use the tenant's value for a subject, or the default for the tenant")
	var force bool
	if s == &importer.Mode {
		cmd.Flags().BoolVar(&force, "force", false, "allow --set import although schemas exist")
	}
	cmd.RunE = a.withRegistry(func(ctx context.Context, c *sr.Client, args []string) (err error) {
		subject, value := strings.Join(args, ""), ""
		if force {
			ctx = sr.WithParams(ctx, sr.Force)
		}
		if cmd.Flags().Changed("set") {
			if *reset {
				return cli.UsageErrorf("--set and --reset are mutually exclusive")
			}
			if value, err = cli.Enum(s.Values).Parse("set", *set); err != nil {
				return err
			}
		}
		if value != "" || *reset {
			if err := s.Set(ctx, c, subject, value); err != nil {
				return err
			}
		}
		if value, _, err = s.Get(sr.WithParams(ctx, sr.DefaultToGlobal), c, subject); err != nil {
			return err
		}
		return a.PrintDone(map[string]string{"subject": subject, s.Name: value}, "%s", value)
	})
	return cmd
}
