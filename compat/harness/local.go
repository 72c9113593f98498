package harness

import (
	"context"
	"errors"
	"os"
	"path/filepath"

	"github.com/felixlog/felix/internal/testcert"
)

// localServer holds the directory, CA and process of a server that the harness runs.
type localServer struct {
	o    Options
	kind Kind
	dir  string // holds the data directory, log, configuration and certificates
	ca   *testcert.Cert
	proc *Process // nil while the server is stopped
}

// init applies the default options and creates the server's directories.
func (s *localServer) init(kind Kind, o Options) (err error) {
	*s = localServer{o: o.withDefaults(), kind: kind, dir: o.Dir, ca: testcert.NewCA()}
	if s.dir == "" {
		if s.dir, err = os.MkdirTemp("", string(kind)+"-harness-"); err != nil {
			return err
		}
	}
	return os.MkdirAll(s.DataDir(), 0o700)
}

func (s *localServer) Kind() Kind      { return s.kind }
func (s *localServer) DataDir() string { return filepath.Join(s.dir, "data") }
func (s *localServer) LogPath() string { return filepath.Join(s.dir, string(s.kind)+".log") }
func (s *localServer) RootPEM() []byte { return s.ca.CertPEM }

func (s *localServer) PID() int {
	if s.proc == nil {
		return 0
	}
	return s.proc.PID()
}

// launch starts the server's process and waits until ready returns true. On failure it kills the process.
func (s *localServer) launch(ctx context.Context, argv, env []string, ready func() bool) (err error) {
	if s.proc, err = (Command{Argv: argv, Env: env, LogPath: s.LogPath()}).Start(); err != nil {
		return err
	}
	if err := s.proc.WaitReady(ctx, ready); err != nil {
		return errors.Join(err, s.Kill())
	}
	return nil
}

func (s *localServer) Kill() error {
	if s.proc == nil {
		return nil
	}
	err := s.proc.Kill()
	s.proc = nil
	return err
}

// shutdown stops the server gracefully and keeps its data. It returns an error if the server had crashed.
func (s *localServer) shutdown() error {
	if s.proc == nil {
		return nil
	}
	_, err := s.proc.Stop()
	s.proc = nil
	return err
}

func (s *localServer) Stop() error {
	err := s.shutdown()
	if s.o.Dir == "" && os.Getenv("PEER_LOG") == "" {
		err = errors.Join(err, os.RemoveAll(s.dir))
	}
	return err
}
