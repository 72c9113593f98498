package cluster

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
)

// expect checks that got, an error or a list of violations, contains want. An empty want expects no violation.
func expect(t *testing.T, got any, want string) {
	t.Helper()
	text := fmt.Sprint(got)
	if none := got == nil || text == "[]"; none != (want == "") || !strings.Contains(text, want) {
		t.Errorf("got %s, want %q", text, want)
	}
}

func TestAwaitReportsTheCauseOfATimeout(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		expect(t, await(t.Context(), "x", func(context.Context) error { return errors.New("cause") }), "waiting for x: cause")
	})
}

func TestRecoveryRequiresProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &offsetWorkload{}
		w.add("group", 5)
		r := &runner{deployment: &deployment{}, workloads: map[string]workload{"offsets": w}}
		expect(t, r.awaitRecovery(t.Context()), `no progress: ["offsets: group"]`)
		w.Failf("lost")
		expect(t, r.awaitRecovery(t.Context()), "a check failed")
	})
}
