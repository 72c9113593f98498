package connect

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

// nobodyID is Debian's unprivileged user and group. PostgreSQL does not run as root.
const nobodyID = 65534

// postgres is a temporary PostgreSQL server with logical decoding enabled.
type postgres struct {
	binDir, port string
}

func startPostgres(t *testing.T) postgres {
	t.Helper()
	found, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb")
	if len(found) == 0 {
		t.Fatal("PostgreSQL is not installed: run compat/install.sh")
	}
	port, err := harness.FreePort()
	must(t, err)
	db := postgres{binDir: filepath.Dir(found[0]), port: strconv.Itoa(port)}

	dir := t.TempDir()
	var user *syscall.Credential
	if os.Geteuid() == 0 {
		user = &syscall.Credential{Uid: nobodyID, Gid: nobodyID}
		must(t, os.Chmod(filepath.Dir(dir), 0o711))
		must(t, os.Chown(dir, nobodyID, nobodyID))
	}
	data := filepath.Join(dir, "data")
	initdb := exec.CommandContext(t.Context(), found[0], "--no-sync", "--no-locale", "--encoding=UTF8",
		"--auth=trust", "--username=postgres", data)
	initdb.Dir, initdb.SysProcAttr = dir, &syscall.SysProcAttr{Credential: user}
	if out, err := initdb.CombinedOutput(); err != nil {
		t.Fatalf("initdb: %v\n%s", err, out)
	}
	process, err := harness.Command{
		Argv: []string{
			filepath.Join(db.binDir, "postgres"), "-D", data, "-h", "127.0.0.1", "-p", db.port,
			"--unix_socket_directories=", "--wal_level=logical", "--fsync=off",
		},
		LogPath: filepath.Join(dir, "postgres.log"), Credential: user,
	}.Start()
	must(t, err)
	t.Cleanup(func() {
		_, err := process.Stop()
		must(t, err)
	})
	await(t, process, func() error {
		_, err := db.tryQuery(t, "SELECT 1")
		return err
	})
	return db
}

// query runs SQL statements and returns their output.
func (db postgres) query(t *testing.T, sql string) string {
	t.Helper()
	out, err := db.tryQuery(t, sql)
	must(t, err)
	return out
}

func (db postgres) tryQuery(t *testing.T, sql string) (string, error) {
	out, err := exec.CommandContext(t.Context(), filepath.Join(db.binDir, "psql"), "--no-psqlrc", "--tuples-only",
		"-h", "127.0.0.1", "-p", db.port, "-U", "postgres", "-c", sql).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", sql, err, out)
	}
	return strings.TrimSpace(string(out)), nil
}
