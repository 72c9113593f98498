package tenantcmd

import (
	"cmp"
	"context"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/textfile"
)

const maxPasswordBytes = 4 << 10

func (a *app) setPasswordCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "set-password NAME", Short: "Give a user a password of your choice", Args: cli.ExactArgs(1),
		Long: `Set the password with which a user signs in through SCRAM or PLAIN, and create the user if it does not exist.
Use it for applications that have a password from another cluster. The previous password stops working at once, but open
connections stay. To replace a secret without downtime, use felixctl user rotate.`,
		Example: "  felixctl user set-password billing --password-file billing.password",
	}
	file := cmd.Flags().String("password-file", "", "`file` containing the password, or - for standard input")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		var text []byte
		switch *file {
		case "":
			return cli.UsageErrorf("--password-file is required")
		case "-":
			text, err = textfile.ReadAll(a.Proc.In, maxPasswordBytes)
		default:
			text, err = cli.ReadLimited(*file, maxPasswordBytes)
		}
		password := strings.TrimRight(string(text), "\r\n")
		if err != nil || password == "" || len(text) > maxPasswordBytes {
			return cli.UsageErrorf("--password-file: %w", cmp.Or(err, cli.UsageErrorf("the password is empty or too long")))
		}
		return kafkaconn.WithClient(cmd.Context(), a.App, func(ctx context.Context, c *kafka.Client) error {
			if err := c.SetPassword(ctx, args[0], password); err != nil {
				return err
			}
			return a.PrintDone(map[string]string{"name": args[0]}, "set the password of user %s", args[0])
		})
	}
	return cmd
}
