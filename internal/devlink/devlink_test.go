package devlink

import (
	"os"
	"path/filepath"
	"testing"
)

func TestLinkLastsAsLongAsItsNodesRun(t *testing.T) {
	dir := t.TempDir()
	env, first, second := []string{"HOME=" + dir}, filepath.Join(dir, "first"), filepath.Join(dir, "second")
	expect := func(when, want string) {
		t.Helper()
		if got := Find(env); got != want {
			t.Errorf("%s: got %q, want %q", when, got, want)
		}
	}
	releaseA, releaseB, releaseOther := Hold(env, first), Hold(env, first), Hold(env, second)
	Create(env, DefaultAPI, first)
	Create(env, DefaultAPI, second)
	releaseOther()
	releaseA()
	expect("one node is left", first)
	releaseB()
	expect("all have stopped", "")

	if err := os.WriteFile(first+lockSuffix, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	Create(env, DefaultAPI, first)
	expect("the node was killed", "")
	Create(env, DefaultAPI, second)
	expect("another has started", second)
}
