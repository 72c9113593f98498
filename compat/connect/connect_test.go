package connect

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"github.com/felixlog/felix/compat/harness"
)

// waitTimeout limits each wait. It allows for two JVMs on a busy machine.
const waitTimeout = 3 * time.Minute

// startServer starts the server under test, with its files in the test's directory.
func startServer(t *testing.T, dir string) harness.Server {
	t.Helper()
	server, err := harness.FromEnv(harness.Options{Dir: filepath.Join(dir, "server")})
	if err != nil {
		t.Fatal(err)
	}
	if err := server.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := server.Stop(); err != nil {
			t.Error(err)
		}
	})
	return server
}

// unique adds a timestamp to name to avoid collisions on a reused remote server.
func unique(name string) string { return fmt.Sprintf("%s-%d", name, time.Now().UnixNano()) }

// TestStandalone checks that a standalone worker copies a file exactly, and resumes correctly after a clean restart.
func TestStandalone(t *testing.T) {
	dir := t.TempDir()
	server := startServer(t, dir)
	p, err := NewPipe(dir, unique("alone"))
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	for run := range 2 {
		// Write some lines before the worker starts and more while it runs.
		if err := p.Write(3000); err != nil {
			t.Fatal(err)
		}
		worker, err := startStandalone(filepath.Join(dir, "worker"), server.Addr(), kafkaClasspath(), p.connectors())
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
		err = p.Feed(ctx, 1000, 1000)
		for err == nil && p.checkDelivered() != nil {
			err = errors.Join(worker.CheckAlive(), harness.Sleep(ctx, pollInterval))
		}
		cancel()
		if err != nil {
			t.Errorf("run %d: %v, %v\n%s", run, err, p.checkDelivered(), worker.LogTail())
		}
		if _, err := worker.Stop(); err != nil {
			t.Fatal(err)
		}
		in, inErr := os.ReadFile(p.in)
		out, outErr := os.ReadFile(p.out)
		if err := errors.Join(inErr, outErr); err != nil {
			t.Fatal(err)
		}
		if !bytes.Equal(in, out) {
			t.Fatalf("run %d: the sink has %d bytes, the source %d; problems %q", run, len(out), len(in),
				p.checker.check(p.written, true))
		}
	}
}

// TestDistributed checks that a two-worker cluster loses no lines when the source task's worker and then the server
// are killed.
func TestDistributed(t *testing.T) {
	dir := t.TempDir()
	server := startServer(t, dir)
	group := unique("connect")
	cluster := Cluster{Addr: server.Addr(), Group: group}
	p, err := NewPipe(dir, group+"-lines")
	if err != nil {
		t.Fatal(err)
	}
	workers := []*Worker{
		NewWorker(cluster, filepath.Join(dir, "worker-1")), NewWorker(cluster, filepath.Join(dir, "worker-2")),
	}
	deployment, err := NewDeployment(cluster, workers, []*Pipe{p})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := deployment.Stop(); err != nil {
			t.Error(err)
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), 3*waitTimeout)
	defer cancel()
	if err := deployment.Start(ctx); err != nil {
		t.Fatal(err)
	}
	if err := deployment.CreateConnectors(ctx); err != nil {
		t.Fatal(err)
	}
	// feed writes lines while injecting a fault, then verifies the sink file.
	feed := func(name string, exact bool, injectFault func() error) {
		t.Helper()
		began := time.Now()
		var wg sync.WaitGroup
		var faultErr error
		wg.Go(func() {
			if faultErr = harness.Sleep(ctx, 500*time.Millisecond); faultErr == nil {
				faultErr = injectFault()
			}
		})
		err := p.Feed(ctx, 1500, 1000)
		wg.Wait()
		if err := errors.Join(err, faultErr); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		verifyCtx, cancel := context.WithTimeout(ctx, waitTimeout)
		defer cancel()
		problems, err := deployment.Verify(verifyCtx, exact)
		if err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		for _, problem := range problems {
			t.Errorf("%s: %s", name, problem)
		}
		written, duplicates := deployment.Totals()
		t.Logf("%s: %d lines, %d duplicates, %v", name, written, duplicates, time.Since(began).Round(time.Millisecond))
	}
	feed("start", true, func() error { return nil })
	if err := deployment.CheckTopics(ctx); err != nil {
		t.Error(err)
	}
	feed("kill a worker and start it", false, func() error {
		w, err := deployment.Owner(ctx, p)
		if err != nil {
			return err
		}
		return errors.Join(w.Kill(), w.Start())
	})
	if server.PID() != 0 {
		feed("kill the server", false, func() error { return errors.Join(server.Kill(), server.Restart(ctx)) })
	}
	feed("stop a worker and start it", true, func() error { return errors.Join(workers[0].Stop(), workers[0].Start()) })
	checkOffsetReset(ctx, t, deployment, p)
}

// checkOffsetReset resets the sink's offsets and checks that the whole topic is redelivered.
func checkOffsetReset(ctx context.Context, t *testing.T, deployment *Deployment, p *Pipe) {
	t.Helper()
	_, before := deployment.Totals()
	for _, do := range []func(RESTClient) error{
		func(r RESTClient) error { return r.Stop(ctx, p.sink()) },
		// Resetting offsets fails with 400 until the connector's tasks have stopped.
		func(r RESTClient) error {
			return deployment.retry(ctx, func() error { return r.ResetOffsets(ctx, p.sink()) })
		},
		func(r RESTClient) error { return r.Resume(ctx, p.sink()) },
	} {
		if err := deployment.Call(ctx, do); err != nil {
			t.Fatal(err)
		}
	}
	ends, err := deployment.adm.ListEndOffsets(ctx, p.name)
	if err != nil {
		t.Fatal(err)
	}
	end, _ := ends.Lookup(p.name, 0)
	verifyCtx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	problems, err := deployment.Verify(verifyCtx, false)
	if err != nil {
		t.Fatal(err)
	}
	_, after := deployment.Totals()
	if len(problems) > 0 || after-before != end.Offset {
		t.Errorf("%d lines redelivered after the offset reset, want %d; problems %q", after-before, end.Offset, problems)
	}
}
