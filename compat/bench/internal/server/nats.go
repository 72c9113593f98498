package server

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
)

// natsPackage is the NATS server's main package. go.mod pins its version.
const natsPackage = "github.com/nats-io/nats-server/v2"

// buildNATS builds the NATS server at path, unless it exists.
func (in *Installation) buildNATS(ctx context.Context, path string) error {
	if _, err := os.Stat(path); err == nil {
		return nil
	}
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-ldflags=-s -w", "-o", path, natsPackage)
	cmd.Dir, cmd.Env = filepath.Join(in.CompatDir, "bench"), append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("build the NATS server: %w: %s", err, out)
	}
	return nil
}

// natsArgs configures a NATS server and returns its command line. The high max_pending prevents slow-consumer
// disconnects.
func (in *Installation) natsArgs(ctx context.Context, cfg Config, s *Server) ([]string, error) {
	binary := filepath.Join(in.WorkDir, "nats-server")
	if err := in.buildNATS(ctx, binary); err != nil {
		return nil, err
	}
	conf := fmt.Sprintf("listen: \"%s\"\nmax_pending: 1GB\nmax_payload: 8MB\n", s.Addr)
	if cfg.Kind == NATSTLS {
		conf += fmt.Sprintf("tls { cert_file: %q, key_file: %q }\n", in.TLS.Cert(), in.TLS.Key())
	}
	if cfg.JetStreamName != "" {
		conf += fmt.Sprintf("server_name: %q\njetstream { store_dir: %q }\n", cfg.JetStreamName, cfg.DataDir)
	}
	path := filepath.Clean(cfg.DataDir) + ".conf"
	return []string{binary, "-c", path}, os.WriteFile(path, []byte(conf), 0o600)
}
