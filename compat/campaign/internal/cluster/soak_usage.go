package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/plotutil"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgimg"

	"github.com/felixlog/felix/compat/campaign/internal/campaign"
)

const (
	usageInterval = 5 * time.Second
	// minJudgedTime is the shortest run whose growth is checked. The first quarter must cover the warm-up, and the others
	// several rounds.
	minJudgedTime = 20 * time.Minute
	growthFactor  = 1.1
	mebibyte      = 1 << 20
)

// resource is something that must not keep growing. Its median in the last quarter of a run may be at most growthFactor
// times that in the second quarter, plus slack.
type resource struct {
	name   string
	metric string // empty unless it is a series of the node's metrics
	unit   float64
	slack  float64
}

var resources = []resource{
	{"resident MiB", "process_resident_memory_bytes", mebibyte, 8},
	{"heap MiB", "go_memstats_heap_alloc_bytes", mebibyte, 4},
	{"goroutines", "go_goroutines", 1, 10},
	{"descriptors", "process_open_fds", 1, 10},
	{"files", "", 1, 10},
	{"disk MiB", "", mebibyte, 8},
	{"metric series", "", 1, 10},
	{"metadata KiB", "", 1 << 10, 2}, // of the latest snapshot
	{"objects", "", 1, 10},
}

// usageHistory holds the samples of each resource. It is safe for concurrent use.
type usageHistory struct {
	mu      sync.Mutex
	started time.Time
	series  map[string]map[string]plotter.XYs // by resource and owner; X is in minutes
}

func (h *usageHistory) add(owner string, values map[string]float64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.series == nil {
		h.series, h.started = map[string]map[string]plotter.XYs{}, time.Now()
	}
	for _, r := range resources {
		if h.series[r.name] == nil {
			h.series[r.name] = map[string]plotter.XYs{}
		}
		if v, ok := values[r.name]; ok {
			h.series[r.name][owner] = append(h.series[r.name][owner], plotter.XY{X: time.Since(h.started).Minutes(), Y: v / r.unit})
		}
	}
}

// sample measures the nodes that are running, and the object store.
func (h *usageHistory) sample(ctx context.Context, d *deployment) {
	for _, n := range d.all {
		page, err := d.get(ctx, n.ip+metricsPort, "/metrics")
		if err != nil {
			continue
		}
		values := parseUsage(page)
		_ = filepath.WalkDir(n.dataDir(), func(_ string, entry fs.DirEntry, err error) error {
			if err != nil {
				return nil //nolint:nilerr // it has just been deleted
			}
			if info, err := entry.Info(); err == nil {
				values["files"]++
				values["disk MiB"] += float64(info.Size())
				if entry.Name() == "state.bin" {
					values["metadata KiB"] = float64(info.Size())
				}
			}
			return nil
		})
		h.add(n.name, values)
	}
	if objects, err := d.store.server.List(ctx, ""); err == nil {
		h.add("bucket", map[string]float64{"objects": float64(len(objects))})
	}
}

func parseUsage(page []byte) map[string]float64 {
	values := map[string]float64{}
	for line := range bytes.Lines(page) {
		if line[0] == '#' {
			continue
		}
		values["metric series"]++
		name, value, _ := strings.Cut(strings.TrimSpace(string(line)), " ")
		if i := slices.IndexFunc(resources, func(r resource) bool { return r.metric == name }); i >= 0 {
			values[resources[i].name], _ = strconv.ParseFloat(value, 64) // the format is Prometheus's
		}
	}
	return values
}

// medians returns the medians of the second and the last quarter of a series.
func medians(points plotter.XYs) (early, late float64) {
	var quarters [4][]float64
	for _, p := range points {
		i := min(int(4*p.X/(points[len(points)-1].X+1e-9)), 3)
		quarters[i] = append(quarters[i], p.Y)
	}
	return campaign.Median(quarters[1]), campaign.Median(quarters[3])
}

// checkGrowth returns an error for each resource that has grown, or that was not measured.
func (h *usageHistory) checkGrowth() (err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, r := range resources {
		if len(h.series[r.name]) == 0 {
			err = errors.Join(err, fmt.Errorf("%s was not measured", r.name))
		}
		for owner, points := range h.series[r.name] {
			early, late := medians(points)
			if points[len(points)-1].X >= minJudgedTime.Minutes() && late > growthFactor*early+r.slack {
				err = errors.Join(err, fmt.Errorf("%s: %s grew from %.1f to %.1f", owner, r.name, early, late))
			}
		}
	}
	return err
}

// summary describes the bucket, and the node that has never restarted.
func (h *usageHistory) summary() string {
	h.mu.Lock()
	defer h.mu.Unlock()
	var parts []string
	for _, r := range resources {
		if owners := slices.Sorted(maps.Keys(h.series[r.name])); len(owners) > 0 {
			early, late := medians(h.series[r.name][owners[0]])
			parts = append(parts, fmt.Sprintf("%s %.0f/%.0f", r.name, early, late))
		}
	}
	return "medians of the second/last quarter on node-1: " + strings.Join(parts, ", ")
}

// draw writes a PNG file with a chart of each resource.
func (h *usageHistory) draw(path string) error {
	const columns = 3
	h.mu.Lock()
	defer h.mu.Unlock()
	var plots []*plot.Plot
	for _, r := range resources {
		p := plot.New()
		p.Title.Text, p.X.Label.Text, p.Y.Min = r.name, "minutes", 0
		for i, owner := range slices.Backward(slices.Sorted(maps.Keys(h.series[r.name]))) { // the first node is drawn on top
			line, err := plotter.NewLine(h.series[r.name][owner])
			if err != nil {
				return err
			}
			line.Color = plotutil.Color(i)
			p.Add(line)
			p.Legend.Add(owner, line)
		}
		plots = append(plots, p)
	}
	rows, image := slices.Collect(slices.Chunk(plots, columns)), vgimg.New(16*vg.Inch, 10*vg.Inch)
	tiles := draw.Tiles{Rows: len(rows), Cols: columns, PadX: vg.Inch / 4, PadY: vg.Inch / 4}
	for i, canvases := range plot.Align(rows, tiles, draw.New(image)) {
		for j, canvas := range canvases {
			rows[i][j].Draw(canvas)
		}
	}
	var png bytes.Buffer
	_, err := vgimg.PngCanvas{Canvas: image}.WriteTo(&png)
	return errors.Join(err, os.WriteFile(path, png.Bytes(), 0o644))
}
