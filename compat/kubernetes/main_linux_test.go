package kubernetes

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/compat/harness"
)

// target describes the cluster and the releases under test.
var target struct {
	context           string
	current, previous version
}

// version is one release of Felix.
type version struct{ felix, image, chart string }

func TestMain(m *testing.M) {
	if os.Getenv("FELIX_TEST_KUBERNETES") == "" {
		fmt.Println("skipped: run make test-kubernetes")
		return
	}
	code, err := runTests(context.Background(), m)
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

func runTests(ctx context.Context, m *testing.M) (code int, err error) {
	felix, err := harness.FelixBinary()
	previous, previousErr := harness.PreviousRelease(ctx)
	if err := errors.Join(err, previousErr); err != nil {
		return 0, err
	}
	target.context = os.Getenv("KUBE_CONTEXT")
	if target.context == "" && os.Getenv(machineDirEnv) == "" {
		return 0, runOnPrivateMachine(ctx)
	}
	dir, err := os.MkdirTemp(os.Getenv(machineDirEnv), "previous-")
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	const chart = "deploy/helm/felix"
	repository := filepath.Dir(harness.ModuleDir())
	commit, err := harness.PreviousCommit()
	if err == nil {
		_, err = command(ctx, "sh", "-c", `git -C "$0" archive "$1" "$2" | tar -x -C "$3"`, repository, commit, chart, dir)
	}
	if err != nil {
		return 0, err
	}
	target.current = version{felix, os.Getenv("IMAGE"), filepath.Join(repository, chart)}
	target.previous = version{previous, os.Getenv("PREVIOUS_IMAGE"), filepath.Join(dir, chart)}
	if target.context == "" {
		err = startMachine(ctx, os.Getenv(machineDirEnv))
	} else if target.current.image == "" {
		err = errors.New("with KUBE_CONTEXT, set IMAGE to an image of this commit that the cluster can pull")
	}
	if err != nil {
		return 0, err
	}
	return m.Run(), nil
}

// command runs a program and returns its standard output.
func command(ctx context.Context, argv ...string) (string, error) { return pipe(ctx, "", argv...) }

// pipe is like command, but also supplies the standard input.
func pipe(ctx context.Context, input string, argv ...string) (string, error) {
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s%s", strings.Join(argv, " "), err, out, &stderr)
	}
	return string(out), err
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
