package server

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/server/command"
)

// process is a call of Main running in the background of a test.
type process struct {
	signals chan os.Signal
	reloads chan os.Signal
	status  chan int
	lines   chan string
	ready   string
}

func startMain(t *testing.T, args ...string) *process {
	t.Helper()
	dir := t.TempDir()
	p := &process{
		signals: make(chan os.Signal), status: make(chan int, 1), lines: make(chan string, 100),
		ready: filepath.Join(dir, "ready.json"), reloads: make(chan os.Signal, 1),
	}
	out, in := io.Pipe()
	args = append([]string{
		"serve", "--data-dir", filepath.Join(dir, "data"), "--kafka-listen", "127.0.0.1:0", "--metrics-listen",
		"127.0.0.1:0",
		"--native-listen", "127.0.0.1:0", "--api-listen", "127.0.0.1:0", "--ready-file", p.ready, "--log-format", "json",
	}, args...)
	go func() {
		p.status <- Main(memnet.Context(t), Process{
			Args: args, Out: in, Err: in, Signals: p.signals, Reloads: p.reloads, StartTime: time.Now(),
		})
		_ = in.Close()
	}()
	go func() {
		defer close(p.lines)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			p.lines <- lines.Text()
		}
	}()
	return p
}

// waitLine reads log lines until one contains text.
func (p *process) waitLine(t *testing.T, text string) {
	t.Helper()
	deadline := time.NewTimer(testTimeout)
	defer deadline.Stop()
	for {
		select {
		case line, ok := <-p.lines:
			if !ok {
				t.Fatalf("the process ended without a line with %q", text)
			}
			if strings.Contains(line, text) {
				return
			}
		case <-deadline.C:
			t.Fatalf("no line with %q", text)
		}
	}
}

func (p *process) signal(t *testing.T) {
	t.Helper()
	select {
	case p.signals <- os.Interrupt:
	case <-time.NewTimer(testTimeout).C:
		t.Fatal("timed out sending the signal")
	}
}

func (p *process) wait(t *testing.T) int {
	t.Helper()
	for range p.lines { // drain the output so that Main can exit
	}
	return <-p.status
}

func TestMainServesUntilASignal(t *testing.T) {
	p := startMain(t)
	p.waitLine(t, `"msg":"serving"`)
	p.signal(t)
	p.waitLine(t, `"msg":"drain complete"`)
	if status := p.wait(t); status != command.ExitOK {
		t.Errorf("got exit status %d, want 0", status)
	}
	if _, err := os.Stat(p.ready); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the ready file was not removed: %v", err)
	}
}

func TestPredrainDelaysTheDrain(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "node.yaml")
		noError(t, os.WriteFile(file, []byte("shutdown_predrain_ms: 20000\n"), 0o600))
		p := startMain(t, "--config", file, "--kafka-tls=false", "--kafka-anonymous-tenant", "default")
		p.waitLine(t, `"msg":"serving"`)
		start := time.Now()
		p.signal(t)
		p.waitLine(t, "draining Kafka requests")
		testutil.ExpectElapsed(t, start, 20*time.Second)
		if status := p.wait(t); status != command.ExitOK {
			t.Errorf("got exit status %d, want 0", status)
		}
	})
}

func TestSecondSignalEndsThePredrain(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		dir := t.TempDir()
		file := filepath.Join(dir, "node.yaml")
		if err := os.WriteFile(file, []byte("shutdown_predrain_ms: 3600000\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		p := startMain(t, "--config", file, "--kafka-tls=false", "--kafka-anonymous-tenant", "default")
		p.waitLine(t, `"msg":"serving"`)
		p.signal(t)
		p.waitLine(t, "delaying drain")
		p.signal(t)
		p.waitLine(t, "predrain interrupted")
		if status := p.wait(t); status != command.ExitOK {
			t.Errorf("got exit status %d, want 0", status)
		}
	})
}

func TestSecondSignalForcesTheDrain(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		p := startMain(t)
		p.waitLine(t, `"msg":"serving"`)
		text, err := os.ReadFile(p.ready)
		if err != nil {
			t.Fatal(err)
		}
		addr := func(of string) string {
			_, rest, _ := strings.Cut(string(text), `"`+of+`":"`)
			a, _, _ := strings.Cut(rest, `"`)
			return a
		}
		conn, err := memnet.Of(t).DialContext(t.Context(), "tcp", addr("kafka"))
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		// This client never reads its responses, so the drain cannot finish.
		fillSendBuffer(t, conn, addr("metrics"))
		p.signal(t)
		p.waitLine(t, "draining Kafka requests")
		p.waitLine(t, `still draining Kafka requests","connections":1`)
		p.signal(t)
		p.waitLine(t, "shutdown forced")
		if status := p.wait(t); status != command.ExitFailure {
			t.Errorf("got exit status %d, want %d", status, command.ExitFailure)
		}
	})
}

// fillSendBuffer sends ApiVersions requests without reading, until the server is blocked writing responses.
func fillSendBuffer(t *testing.T, conn net.Conn, metrics string) {
	t.Helper()
	handled := ""
	requests := bytes.Repeat([]byte{0, 0, 0, 10, 0, 18, 0, 0, 0, 0, 0, 1, 0xff, 0xff}, 1000)
	for left := requests; ; {
		if err := conn.SetWriteDeadline(time.Now().Add(2 * time.Second)); err != nil {
			t.Fatal(err)
		}
		n, err := conn.Write(left)
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded) && n == 0:
			_, body, err := httpGet(memnet.Context(t), metrics, "/metrics")
			if err != nil {
				t.Fatal(err)
			}
			previous := handled
			if _, handled, _ = strings.Cut(body, `felix_kafka_requests_total{api="ApiVersions"`); handled == "" {
				t.Fatal("no requests are counted")
			}
			handled, _, _ = strings.Cut(handled, "\n")
			if handled == previous && !strings.Contains(body, "felix_inflight_requests 0\n") {
				return
			}
		case err != nil && !errors.Is(err, os.ErrDeadlineExceeded):
			t.Fatal(err)
		}
		if left = left[n:]; len(left) == 0 {
			left = requests
		}
	}
}

func TestMainExitStatus(t *testing.T) {
	tests := []struct {
		name string
		args []string
		want int
		text string
	}{
		{"version", []string{"--version"}, command.ExitOK, "felix "},
		{"version_command", []string{"version"}, command.ExitOK, "felix " + Version},
		{"help", []string{"serve", "--help"}, command.ExitOK, "--kafka-listen"},
		{"print_config", []string{"serve", "--print-config"}, command.ExitOK, "Development mode"},
		{"unknown_flag", []string{"serve", "--nope"}, command.ExitUsage, "unknown flag"},
		{"argument", []string{"serve", "here"}, command.ExitUsage, "unknown command"},
		{"command", []string{"sreve"}, command.ExitUsage, "unknown command"},
		{
			"contradiction_printed",
			[]string{"serve", "--print-config", "--tls-cert", "a.pem"},
			command.ExitUsage,
			"must be set together",
		},
		{
			"contradiction_with_origins",
			[]string{"serve", "--print-config", "--tls-cert", "a.pem"},
			command.ExitUsage,
			"cert: a.pem  # flag --tls-cert",
		},
		{"redpanda", []string{"redpanda", "start", "--smp", "1"}, command.ExitUsage, "KAFKA_ADVERTISED_LISTENERS"},
		{"redpanda_joined", []string{"rpk redpanda start", "--smp 1"}, command.ExitUsage, "KAFKA_LISTENERS"},
		{"redpanda_short", []string{"start", "--kafka-addr=:9092"}, command.ExitUsage, "KAFKA_LISTENERS"},
		{"bad_value", []string{"serve", "--fsync", "always"}, command.ExitUsage, "periodic"},
		{"missing_config", []string{"serve", "--config", "/none.yml"}, command.ExitUsage, "no such file"},
		{"cannot_start", []string{"serve", "--data-dir", "/dev/null"}, command.ExitFailure, "data directory"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var out strings.Builder
			status := Main(t.Context(), Process{Args: tt.args, Out: &out, Err: &out})
			if status != tt.want || !strings.Contains(out.String(), tt.text) {
				t.Errorf("got status %d and %q, want %d and %q", status, out.String(), tt.want, tt.text)
			}
		})
	}
}

func TestMainStopsWhileItsLogIsNotRead(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		unread, out := io.Pipe()
		defer unread.Close()
		dir, signals, status := t.TempDir(), make(chan os.Signal, 1), make(chan int)
		ready := filepath.Join(dir, "ready")
		go func() {
			status <- Main(memnet.Context(t), Process{
				Args: []string{"serve", "--data-dir", dir, "--ready-file", ready}, Out: out, Err: out, Signals: signals,
			})
		}()
		testutil.Within(t, time.Minute, func() error { _, err := os.Stat(ready); return err })
		token := strings.TrimSpace(testutil.ReadFile(t, filepath.Join(dir, "dev", "api-token")))
		req, _ := http.NewRequest(http.MethodGet, "http://127.0.0.1:8443/v1/placement/replication", nil)
		req.Header.Set("Authorization", "Bearer "+token)
		resp, err := (&http.Transport{DialContext: memnet.Of(t).DialContext, DisableKeepAlives: true}).RoundTrip(req)
		testutil.Must(t, err)
		report, _ := io.ReadAll(resp.Body)
		resp.Body.Close()
		if !strings.Contains(string(report), "its log is not being read") {
			t.Errorf("status has no notice: %s", report)
		}
		signals <- os.Interrupt
		if got := <-status; got != command.ExitOK {
			t.Errorf("got exit status %d", got)
		}
	})
}
