package command

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/spf13/cobra"
)

const probeTimeout = 5 * time.Second

func newProbeCommand() *cobra.Command {
	return &cobra.Command{
		Use: "probe URL", Short: "Fail unless a health endpoint returns status 200, for images without curl",
		Example: "  felix probe http://127.0.0.1:8080/ready",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := cobra.ExactArgs(1)(cmd, args); err != nil {
				return usageError(err)
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), probeTimeout)
			defer cancel()
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, args[0], nil)
			if err != nil {
				return usageError(err)
			}
			resp, err := http.DefaultClient.Do(req)
			if err != nil {
				return err
			}
			defer func() { _ = resp.Body.Close() }()
			if resp.StatusCode != http.StatusOK {
				reason, _ := io.ReadAll(io.LimitReader(resp.Body, 256)) // the status alone is still useful
				return fmt.Errorf("%s returned %s: %q", args[0], resp.Status, bytes.TrimSpace(reason))
			}
			return nil
		},
	}
}
