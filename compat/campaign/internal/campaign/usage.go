package campaign

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/felixlog/felix/compat/harness"
)

// Usage is a sample of a server's resource usage.
type Usage struct {
	Resident    float64 // bytes
	Heap        float64 // bytes
	Goroutines  float64
	Descriptors float64
}

// ReadUsage samples a server's resource usage from /proc and its metrics endpoint.
func ReadUsage(ctx context.Context, server harness.Server) (Usage, error) {
	var f Usage
	var err error
	if f.Resident, f.Descriptors, err = processUsage(server.PID()); err != nil {
		return f, err
	}
	page, err := scrapeMetrics(ctx, server)
	if err != nil {
		return f, err
	}
	if f.Goroutines, err = page.Value("go_goroutines"); err != nil {
		return f, err
	}
	f.Heap, err = page.Value("go_memstats_heap_alloc_bytes")
	return f, err
}

// processUsage returns a process's RSS in bytes and its number of open file descriptors.
func processUsage(pid int) (resident, descriptors float64, err error) {
	memory, err := harness.ReadMemory(pid)
	if err != nil {
		return 0, 0, err
	}
	open, err := harness.OpenFiles(pid)
	return float64(memory.RSS), float64(open), err
}

// Metrics maps a series name, including any labels, to its value.
type Metrics map[string]float64

// Value returns the value of an unlabelled metric, or an error if it is missing.
func (p Metrics) Value(name string) (float64, error) {
	v, ok := p[name]
	if !ok {
		return 0, fmt.Errorf("the server has no metric %s", name)
	}
	return v, nil
}

// scrapeMetrics fetches the server's Prometheus metrics.
func scrapeMetrics(ctx context.Context, server harness.Server) (Metrics, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+server.ListenerAddr("metrics")+"/metrics", nil)
	if err != nil {
		return nil, err
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	defer res.Body.Close()
	if res.StatusCode != http.StatusOK {
		return nil, fmt.Errorf("scrape metrics: %s", res.Status)
	}
	return parseMetrics(res.Body)
}

// parseMetrics parses the Prometheus text format.
func parseMetrics(r io.Reader) (Metrics, error) {
	out := Metrics{}
	lines := bufio.NewScanner(r)
	for lines.Scan() {
		name, value, _ := strings.Cut(lines.Text(), " ")
		if v, err := strconv.ParseFloat(value, 64); err == nil {
			out[name] = v
		}
	}
	return out, lines.Err()
}
