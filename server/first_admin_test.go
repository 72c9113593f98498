package server

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
)

func TestFirstAdminIsCreatedOnceAndCanBeReset(t *testing.T) {
	dir := t.TempDir()
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	if status := Main(t.Context(), Process{Args: []string{"init", "--dir", dir}, Out: io.Discard, Err: t.Output()}); status != 0 {
		t.Fatalf("felix init exited with status %d", status)
	}
	start := func(reset, secret string, valid bool) *Node {
		t.Helper()
		l, err := config.Load(config.Sources{
			ConfigFile: filepath.Join(dir, "node-1", "felix.yml"), Flags: map[string]string{"reset-admin": reset},
			Overrides: map[string]string{"kafka.listen": "127.0.0.1:0", "api_bind": "127.0.0.1:0", "quic_bind": "", "metrics_bind": ""},
		})
		check(err)
		n, err := openNode(t.Context(), l.Config, nodeOptions{Logger: zap.NewNop()})
		check(err)
		t.Cleanup(n.Abort)
		_, err = n.auth.access.VerifyPassword(t.Context(), access.Attempt{Tenant: "default", User: "admin"}, secret)
		if (err == nil) != valid || len(l.Warnings) > 0 {
			t.Fatalf("got %v and warnings %q, want a valid secret: %v", err, l.Warnings, valid)
		}
		return n
	}
	text, err := os.ReadFile(filepath.Join(dir, "admin.secret"))
	check(err)
	initial := strings.TrimSpace(string(text))
	hash, err := os.ReadFile(filepath.Join(dir, "node-1", "admin.hash"))
	check(err)
	check(start("false", strings.TrimSpace(string(hash)), false).Close(t.Context()))
	n := start("false", initial, true)
	_, err = n.seeder.Propose(t.Context(), metadata.DeleteUser{Tenant: "default", Name: "admin"})
	check(err)
	check(n.Close(t.Context()))
	check(start("false", initial, false).Close(t.Context()))

	const replacement = "0123456789abcdef"
	file := filepath.Join(dir, "node-1", "admin.hash")
	check(os.WriteFile(file, []byte(replacement), 0o600))
	check(start("true", replacement, true).Close(t.Context()))
	check(os.Remove(file))
	start("false", replacement, true)
}
