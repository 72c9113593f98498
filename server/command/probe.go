package command

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/internal/contexts"
)

const (
	probeTimeout     = 5 * time.Second
	metricsListenEnv = "FELIX_METRICS_LISTEN"
)

// probeURL resolves a path against the metrics listener. The production image has no shell that could do this for its
// health check.
func probeURL(arg string, environ []string) (string, error) {
	if !strings.HasPrefix(arg, "/") {
		return arg, nil
	}
	host, port, err := net.SplitHostPort(contexts.ParseEnviron(environ)[metricsListenEnv])
	if err != nil {
		return "", fmt.Errorf("%s is not HOST:PORT: set it, or specify a whole URL", metricsListenEnv)
	}
	if host == "" || net.ParseIP(host).IsUnspecified() {
		host = "127.0.0.1"
	}
	return "http://" + net.JoinHostPort(host, port) + arg, nil
}

func newProbeCommand(environ []string) *cobra.Command {
	return &cobra.Command{
		Use: "probe URL", Short: "Fail unless a health endpoint returns status 200, for images without curl",
		Long: "Fail unless a health endpoint returns status 200, for images without curl. If URL is only a path, the\n" +
			"address comes from " + metricsListenEnv + ".",
		Example: "  felix probe http://127.0.0.1:8080/ready\n  felix probe /ready",
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := cobra.ExactArgs(1)(cmd, args); err != nil {
				return usageError(err)
			}
			url, err := probeURL(args[0], environ)
			if err != nil {
				return usageError(err)
			}
			ctx, cancel := context.WithTimeout(cmd.Context(), probeTimeout)
			defer cancel()
			req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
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
				return fmt.Errorf("%s returned %s: %q", url, resp.Status, bytes.TrimSpace(reason))
			}
			return nil
		},
	}
}
