package server

import (
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"go.uber.org/zap"

	"github.com/felixlog/felix/controller/liveness"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/server/command"
	"github.com/felixlog/felix/server/internal/certs"
)

func TestHangupReloadsCertificatesAndLogLevels(t *testing.T) {
	dir := t.TempDir()
	ca, err := certs.OpenAuthority(filepath.Join(dir, "ca"), "test", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	write := func(settings string) {
		cert, key, err := ca.IssueServer(certs.Hosts(), time.Now())
		if err != nil {
			t.Fatal(err)
		}
		settings += "\ntls.cert: ${CONFIG_DIR}/cert\ntls.key: ${CONFIG_DIR}/key"
		for name, content := range map[string][]byte{"cert": cert, "key": key, "felix.yml": []byte(settings)} {
			if err := os.WriteFile(filepath.Join(dir, name), content, 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
	write("log: warn")
	p := startMain(t, "--config", filepath.Join(dir, "felix.yml"))
	p.waitLine(t, "no tenant has a signing key")

	write("log: info\nzone: b")
	p.reloads <- syscall.SIGHUP
	p.waitLine(t, `after a restart","settings":["zone"]`)
	p.waitLine(t, "configuration reloaded")

	write("log: loud")
	p.reloads <- syscall.SIGHUP
	p.waitLine(t, "certificate reloaded")
	p.waitLine(t, "keeping the previous log levels")
	p.signal(t)
	if status := p.wait(t); status != command.ExitOK {
		t.Errorf("got exit status %d, want 0", status)
	}
}

func TestHangupReloadsWhileTheStopIsDelayed(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "node.yaml")
		noError(t, os.WriteFile(file, []byte("shutdown_predrain_ms: 5000\n"), 0o600))
		p := startMain(t, "--config", file, "--kafka-tls=false", "--kafka-anonymous-tenant", "default")
		defer p.wait(t)
		p.waitLine(t, `"msg":"serving"`)
		p.signal(t)
		synctest.Wait()
		p.reloads <- syscall.SIGHUP
		p.waitLine(t, "configuration reloaded")
	})
}

func TestAbortedRequestsDoNotFailTheExitOfARemovedNode(t *testing.T) {
	t.Parallel()
	for cause, want := range map[error]error{liveness.ErrRemoved: nil, net.ErrClosed: ErrForced} {
		n, err := openNode(t.Context(), loadTestConfig(t, t.TempDir()).Config, nodeOptions{Logger: zap.NewNop()})
		noError(t, err)
		t.Cleanup(n.Abort)
		n.config.ShutdownDrain = 500 * time.Millisecond
		send := func(request string) net.Conn {
			c, err := new(net.Dialer).DialContext(t.Context(), "tcp", n.Addrs().API)
			noError(t, err)
			t.Cleanup(func() { _ = c.Close() })
			_, err = io.WriteString(c, request)
			noError(t, err)
			return c
		}
		send("GET")
		// A response on a later connection shows that the server has accepted the unfinished request.
		_, _ = io.Copy(io.Discard, send("GET / HTTP/1.0\r\n\r\n"))

		n.tasks.fail(cause)
		if err := errors.Join(n.waitForStop(t.Context()), n.shutdown(t.Context(), nil)); !errors.Is(err, want) {
			t.Errorf("after %q: got %v, want %v", cause, err, want)
		}
	}
}
