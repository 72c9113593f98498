package server

import (
	"cmp"
	"context"
	"io/fs"

	"go.uber.org/zap"

	"github.com/felixlog/felix/server/internal/config"
)

// Options configures an embedded node.
type Options struct {
	// DataDir is the directory that holds the node's data. It is created if necessary. The default is "data".
	DataDir string

	// Settings holds values for the settings in docs/reference/configuration.md. Each is named by its
	// configuration file key ("kafka.listen") or its environment variable ("FELIX_KAFKA_LISTEN").
	Settings map[string]string

	// Logger receives the node's log. If nil, the log is discarded. The log and log_format settings are ignored.
	Logger *zap.Logger
}

// Start starts a node in this process and returns when it is ready for clients. ctx applies only to startup; call
// [Node.Close] to stop the node.
//
// Unlike the felix command, Start ignores the environment and configuration files, and leaves signal handling,
// the umask and the garbage collector to the caller.
func Start(ctx context.Context, opts Options) (*Node, error) {
	loaded, err := config.Load(config.Sources{
		Overrides: opts.Settings,
		Flags:     map[string]string{"data-dir": cmp.Or(opts.DataDir, "data")},
		ReadFile:  func(string) ([]byte, error) { return nil, fs.ErrNotExist },
	})
	if err != nil {
		return nil, err
	}
	logger := cmp.Or(opts.Logger, zap.NewNop())
	for _, w := range loaded.Warnings {
		logger.Named("node").Warn(w)
	}
	return openNode(ctx, loaded.Config, nodeOptions{
		Logger: logger, DefaultListeners: loaded.DefaultListeners, LocalhostListeners: loaded.LocalhostListeners,
	})
}

// Close shuts the node down gracefully. It completes requests in flight, disconnects clients, and syncs and closes
// all logs. The error wraps [ErrForced] if requests had to be aborted because ctx or shutdown_drain_timeout_ms
// expired. Later calls return the result of the first.
func (n *Node) Close(ctx context.Context) error { return n.shutdown(ctx, nil) }
