package streams

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/harness"
)

const (
	testLines = 1500
	testRate  = 1000
	// verifyTimeout limits each wait. It allows for the 6 s session timeout after a kill and for a slow JVM.
	verifyTimeout = 3 * time.Minute
)

// TestWordCount verifies the counts after a clean restart, a kill with loss of local state, and a server kill.
func TestWordCount(t *testing.T) {
	for _, mode := range []Mode{AtLeastOnce, ExactlyOnce} {
		t.Run(string(mode), func(t *testing.T) {
			t.Parallel()
			testWordCount(t, mode)
		})
	}
}

func testWordCount(t *testing.T, mode Mode) {
	ctx, cancel := context.WithTimeout(t.Context(), 12*time.Minute)
	defer cancel()
	dir := t.TempDir()
	server, err := harness.FromEnv(harness.Options{Dir: filepath.Join(dir, "server")})
	if err != nil {
		t.Fatal(err)
	}
	if err := server.Start(ctx); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Stop(); err != nil {
			t.Error(err)
		}
	})
	// Use a unique ID because a remote server keeps topics from earlier runs.
	job, err := NewJob(ctx, server.Addr(), fmt.Sprintf("words-%d", time.Now().UnixNano()), 2, mode)
	if err != nil {
		t.Fatal(err)
	}
	defer job.Close()
	app := NewApp(job, AppOptions{Dir: filepath.Join(dir, "app")})
	t.Cleanup(func() {
		if t.Failed() && app.child != nil {
			t.Log(app.child.LogTail())
		}
		if err := app.Close(); err != nil {
			t.Error(err)
		}
	})
	random := rand.New(rand.NewPCG(1, 1))
	// feed writes lines while injecting a fault, then verifies the counts.
	feed := func(name string, exact bool, injectFault func() error) {
		t.Helper()
		began := time.Now()
		var wg sync.WaitGroup
		var faultErr error
		wg.Go(func() { // inject the fault halfway through
			if faultErr = harness.Sleep(ctx, testLines*time.Second/testRate/2); faultErr == nil {
				faultErr = injectFault()
			}
		})
		err := job.Feed(ctx, random, testLines, testRate)
		wg.Wait()
		if err := errors.Join(err, faultErr); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		verifyCtx, cancel := context.WithTimeout(ctx, verifyTimeout)
		defer cancel()
		problems, dirtyCloses, err := job.Verify(verifyCtx, exact, []*App{app}, app.CheckAlive)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for _, problem := range problems {
			t.Errorf("%s: %s", name, problem)
		}
		written, duplicates := job.Totals()
		took := time.Since(began).Round(time.Millisecond)
		t.Logf("%s: %d words written, %d duplicates, %d dirty closes, %v", name, written, duplicates, dirtyCloses, took)
	}

	if err := app.Start(); err != nil {
		t.Fatal(err)
	}
	feed("start", true, func() error { return nil })
	if err := job.CheckTopics(ctx); err != nil {
		t.Error(err)
	}
	feed("close and start", true, func() error { return errors.Join(app.Close(), app.Start()) })
	feed("kill, lose the state and start", false, func() error {
		return errors.Join(app.Kill(), app.Wipe(), app.Start())
	})
	if server.PID() != 0 {
		feed("kill the server", false, func() error { return errors.Join(server.Kill(), server.Restart(ctx)) })
	}
	feed("no fault", true, func() error { return nil })

	purgeCtx, cancel := context.WithTimeout(ctx, verifyTimeout)
	defer cancel()
	if err := job.AwaitPurged(purgeCtx, app.CheckAlive); err != nil {
		t.Error(err)
	}
	left, updates, problems, err := job.CheckChangelog(ctx)
	if err != nil {
		t.Fatal(err)
	}
	for _, problem := range problems {
		t.Error(problem)
	}
	t.Logf("changelog: %d records of %d updates", left, updates)
	if err := app.Close(); err != nil {
		t.Error(err)
	}
	if err := job.Delete(ctx); err != nil {
		t.Error(err)
	}
}
