package campaign

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/felixlog/felix/compat/harness"
)

const metricsText = "# HELP go_goroutines Number.\n# TYPE go_goroutines gauge\ngo_goroutines 61\ngo_memstats_heap_alloc_bytes 3.5e+06\n" +
	"go_memstats_heap_alloc_bytes_total 9\nfelix_x{a=\"b\"} 1\nfelix_broken one\n"

// fakeServer is a harness.Server that provides only a PID and a metrics address.
type fakeServer struct {
	harness.Server
	pid     int
	metrics string
}

func (f fakeServer) PID() int { return f.pid }

func (f fakeServer) ListenerAddr(name string) string {
	return map[string]string{"metrics": f.metrics}[name]
}

func TestReadUsage(t *testing.T) {
	for _, tt := range []struct {
		name   string
		status int
		page   string
		want   string // part of the error; empty for none
	}{
		{"right", http.StatusOK, metricsText, ""},
		{"no-heap", http.StatusOK, "go_goroutines 61\n", "no metric go_memstats_heap_alloc_bytes"},
		{"no-goroutines", http.StatusOK, "go_memstats_heap_alloc_bytes 1\n", "no metric go_goroutines"},
		{"refused", http.StatusServiceUnavailable, metricsText, "503 Service Unavailable"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.URL.Path != "/metrics" {
					t.Errorf("unexpected request for %s", r.URL.Path)
				}
				w.WriteHeader(tt.status)
				_, _ = w.Write([]byte(tt.page)) // a failed write surfaces in the client
			}))
			defer site.Close()
			got, err := ReadUsage(t.Context(),
				fakeServer{pid: os.Getpid(), metrics: strings.TrimPrefix(site.URL, "http://")})
			if text := fmt.Sprint(err); tt.want == "" && err != nil || !strings.Contains(text, tt.want) {
				t.Fatalf("got %q, want %q", text, tt.want)
			}
			if err == nil && (got.Resident < 1<<20 || got.Descriptors < 3 || got.Heap != 3.5e6 || got.Goroutines != 61) {
				t.Errorf("this process has %+v", got)
			}
		})
	}
	t.Run("no-answer", func(t *testing.T) {
		site := httptest.NewServer(http.NotFoundHandler())
		site.Close()
		if _, err := ReadUsage(t.Context(),
			fakeServer{pid: os.Getpid(), metrics: strings.TrimPrefix(site.URL, "http://")}); err == nil {
			t.Error("ReadUsage succeeded for a stopped server")
		}
	})
}

func TestProcessUsage(t *testing.T) {
	// Use a child process, whose descriptor count is stable.
	dir := t.TempDir()
	cmd := exec.Command("sh", "-c", `exec 7>"$1" 8>"$2"; echo ready; exec cat`, "sh", filepath.Join(dir, "seven"), filepath.Join(dir, "eight"))
	in, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	if _, err := out.Read(make([]byte, 1)); err != nil {
		t.Fatal(err)
	}
	if resident, descriptors, err := processUsage(cmd.Process.Pid); err != nil || resident <= 0 || descriptors < 5 {
		t.Errorf("got %g bytes, %g descriptors, %v; want nonzero RSS and at least 5 descriptors", resident,
			descriptors, err)
	}
	in.Close()
	_ = cmd.Wait() // its output was not read to the end
	if _, _, err := processUsage(cmd.Process.Pid); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("exited process: got %v, want ErrNotExist", err)
	}
}

func TestParseMetrics(t *testing.T) {
	page, err := parseMetrics(strings.NewReader(metricsText))
	if err != nil || len(page) != 4 || page["go_goroutines"] != 61 || page["go_memstats_heap_alloc_bytes"] != 3.5e6 || page[`felix_x{a="b"}`] != 1 {
		t.Errorf("read %v, %v", page, err)
	}
	if v, err := page.Value("go_goroutines"); v != 61 || err != nil {
		t.Errorf("goroutines %g, %v", v, err)
	}
	if _, err := page.Value("go_threads"); err == nil {
		t.Error("Value succeeded for a missing metric")
	}
	broken := errors.New("broken")
	if _, err := parseMetrics(iotest.ErrReader(broken)); !errors.Is(err, broken) {
		t.Errorf("got %v, want the read error", err)
	}
}
