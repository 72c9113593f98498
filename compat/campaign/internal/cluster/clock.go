package cluster

import (
	"bytes"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/felixlog/felix/compat/harness"
)

// clockFileEnv names the file that holds the error of a server's wall clock: seconds, as a native int64.
const clockFileEnv = "WALL_CLOCK_FILE"

// clockSource is added to package time.
const clockSource = `package time

import (
	"syscall"
	"unsafe"
)

var wallClockError = func() *int64 {
	path, _ := syscall.Getenv("` + clockFileEnv + `")
	fd, err := syscall.Open(path, syscall.O_RDONLY|syscall.O_CLOEXEC, 0)
	if err != nil {
		return new(int64)
	}
	b, err := syscall.Mmap(fd, 0, 8, syscall.PROT_READ, syscall.MAP_SHARED)
	if err != nil {
		panic(err)
	}
	return (*int64)(unsafe.Pointer(&b[0]))
}()
`

// buildWithAdjustableClock builds the server in dir with a time.Now that adds the error in clockFileEnv. Linux has no
// namespace for the wall clock, and Go programs bypass libfaketime. The server's own source is unchanged, the error
// also reaches its libraries, and the monotonic clock is unaffected, as in a real step.
func buildWithAdjustableClock(ctx context.Context, dir string) (path string, err error) {
	goroot, err := exec.CommandContext(ctx, "go", "env", "GOROOT").Output()
	if err != nil {
		return "", fmt.Errorf("go env: %w", err)
	}
	tmp, err := os.MkdirTemp("", "felix-clock-")
	if err != nil {
		return "", err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(tmp)) }()
	// A Go that GOTOOLCHAIN has downloaded is in the module cache, where overlays are refused. A link gives it another path.
	root := filepath.Join(tmp, "goroot")
	if err := os.Symlink(string(bytes.TrimSpace(goroot)), root); err != nil {
		return "", err
	}
	pkg := filepath.Join(root, "src", "time")
	source, err := os.ReadFile(filepath.Join(pkg, "time.go"))
	const reading = "func Now() Time {\n\tsec, nsec, mono := runtimeNow()\n"
	if !bytes.Contains(source, []byte(reading)) {
		return "", errors.Join(err, errors.New("time.Now has changed in this Go release: update the clock faults"))
	}
	source = bytes.Replace(source, []byte(reading), []byte(reading+"\tsec += *wallClockError\n"), 1)
	replace := map[string]string{}
	for name, text := range map[string][]byte{"time.go": source, "wallclock.go": []byte(clockSource)} {
		replace[filepath.Join(pkg, name)] = filepath.Join(tmp, name)
		err = errors.Join(err, os.WriteFile(filepath.Join(tmp, name), text, 0o600))
	}
	overlay := filepath.Join(tmp, "overlay.json")
	mapping, jsonErr := json.Marshal(map[string]any{"Replace": replace})
	path, pathErr := filepath.Abs(filepath.Join(dir, "felix-clock"))
	if err := errors.Join(err, jsonErr, pathErr, os.WriteFile(overlay, mapping, 0o600)); err != nil {
		return "", err
	}
	logf("building a server with an adjustable clock; the first build takes a few minutes")
	build := exec.CommandContext(ctx, filepath.Join(root, "bin", "go"), "build", "-trimpath", "-overlay", overlay, "-o", path, "./cmd/felix")
	build.Dir = filepath.Dir(harness.ModuleDir())
	build.Env = append(os.Environ(), "CGO_ENABLED=0", "GOROOT="+root, "GOTOOLCHAIN=local")
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build with an adjustable clock: %w: %s", err, out)
	}
	return path, nil
}

// maxClockStep is more than shortRetention, and less than the clock skew that tokens tolerate.
const maxClockStep = 55 * time.Second

// wallClock is the clock of a server from buildWithAdjustableClock.
type wallClock struct {
	path string
}

// set gives the clock an error in whole seconds. It takes effect at once, also in a running server.
func (c *wallClock) set(offset time.Duration) error {
	// The server has mapped the file, so it must not be truncated.
	f, err := os.OpenFile(c.path, os.O_WRONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	return errors.Join(binary.Write(f, binary.NativeEndian, int64(offset/time.Second)), f.Close())
}
