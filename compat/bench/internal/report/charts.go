package report

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"image/color"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"

	"gonum.org/v1/plot"
	"gonum.org/v1/plot/font"
	"gonum.org/v1/plot/plotter"
	"gonum.org/v1/plot/vg"
	"gonum.org/v1/plot/vg/draw"
	"gonum.org/v1/plot/vg/vgsvg"
)

const (
	chartWidth  vg.Length = 330
	chartHeight vg.Length = 220
	chartMargin vg.Length = 8
)

// chart is an SVG file. Its draw function reports whether the results had any data for it.
type chart struct {
	file, title string
	draw        func(*plot.Plot, Results) (bool, error)
}

var charts = []chart{
	{"cpu-per-gb", "Server CPU time per GB (lower is better)", drawCPU},
	{"latency", "End-to-end latency against throughput", curves{
		benchmark: "latency", x: "records per second", y: " ms", logY: true,
		columns: []column{{"e2e p99 ms", " p99"}, {"e2e p50 ms", " p50"}},
	}.draw},
	{"failover", "Failover, one timeline per trial", drawFailover},
	{"partitions", "Produce throughput by partitions", curves{
		benchmark: "partitions", x: "active partitions", y: "MB/s (higher is better)", columns: []column{{"MB/s", ""}},
	}.draw},
	{"connections", "Produce throughput by connections", curves{
		benchmark: "connections", x: "connections", y: "MB/s (higher is better)", columns: []column{{"MB/s", ""}},
	}.draw},
}

// series lists the servers in the charts. The colours stay distinct with colour blindness.
var series = []struct {
	server, label string
	color         color.Color
}{{"felix", "Felix", color.RGBA{0x00, 0x72, 0xb2, 0xff}}, {"kafka", "Kafka", color.RGBA{0xe6, 0x9f, 0x00, 0xff}}}

// writeCharts writes the charts that have data, removes the others, and returns Markdown that shows them.
func (r Results) writeCharts(docs string) (images []string, err error) {
	plot.DefaultFont = font.Font{Typeface: "Liberation", Variant: "Sans"}
	plotter.DefaultFont = plot.DefaultFont
	for _, c := range charts {
		name := "benchmarks/" + c.file + ".svg"
		svg, err := c.render(r)
		if err != nil {
			return nil, fmt.Errorf("draw %s: %w", name, err)
		}
		if svg == nil {
			err = os.Remove(filepath.Join(docs, name))
		} else {
			images = append(images, fmt.Sprintf("![%s](%s)", c.title, name))
			err = os.WriteFile(filepath.Join(docs, name), svg, 0o644)
		}
		if err != nil && (svg != nil || !errors.Is(err, fs.ErrNotExist)) {
			return nil, err
		}
	}
	return images, nil
}

// render returns the chart, or nil if it has no data. An opaque background keeps it legible on dark pages.
func (c chart) render(r Results) ([]byte, error) {
	p := plot.New()
	p.Title.Text, p.Title.Padding, p.Legend.Top = c.title, chartMargin, true
	p.Legend.TextStyle.Font.Size, p.Legend.Padding, p.Legend.YPosition = 9, 2, draw.PosCenter
	for _, axis := range []*plot.Axis{&p.X, &p.Y} {
		axis.Label.TextStyle.Font.Size, axis.Tick.Label.Font.Size = 10, 9
	}
	if ok, err := c.draw(p, r); !ok || err != nil {
		return nil, err
	}
	svg := vgsvg.New(chartWidth, chartHeight)
	canvas := draw.New(svg)
	canvas.SetColor(color.White)
	canvas.Fill(canvas.Rectangle.Path())
	p.Draw(draw.Crop(canvas, chartMargin, -chartMargin, chartMargin, -chartMargin))
	var b bytes.Buffer
	_, err := svg.WriteTo(&b)
	// Arial has the same metrics.
	return bytes.ReplaceAll(b.Bytes(), []byte("Liberation Sans"), []byte("Liberation Sans,Arial,sans-serif")), err
}

// curves plots the medians of a benchmark's scenarios against their X, on a logarithmic horizontal axis.
type curves struct {
	benchmark, x, y string
	logY            bool     // y is then the unit of the ticks, because plot misplaces the label of a logarithmic axis
	columns         []column // all but the first are dashed
}

type column struct{ name, suffix string }

func (c curves) draw(p *plot.Plot, r Results) (bool, error) {
	r = slices.DeleteFunc(r.matching(c.benchmark), func(s *Scenario) bool { return s.X == 0 })
	slices.SortFunc(r, func(a, b *Scenario) int { return cmp.Compare(a.X, b.X) })
	if len(r) < 2 {
		return false, nil
	}
	grid := plotter.NewGrid()
	grid.Vertical.Color, grid.Horizontal.Color = nil, color.Gray{0xbb}
	p.Add(grid)
	for _, server := range series {
		for i, column := range c.columns {
			var xys plotter.XYs
			for _, s := range r {
				if y := s.Median(server.server, column.name); y > 0 {
					xys = append(xys, plotter.XY{X: s.X, Y: y})
				}
			}
			line, points, err := plotter.NewLinePoints(xys)
			if err != nil {
				return false, err
			}
			line.Color, line.Width, points.Color, points.Shape = server.color, 1.5, server.color, draw.CircleGlyph{}
			if i > 0 {
				line.Dashes = []vg.Length{3, 2}
			}
			if len(xys) > 0 {
				p.Add(line, points)
				p.Legend.Add(server.label+column.suffix, line)
			}
		}
	}
	c.setAxes(p, r)
	return finite(p.Y.Max), nil
}

// setAxes labels the axes, and leaves space for the legend above the data.
func (c curves) setAxes(p *plot.Plot, r Results) {
	var xs, ys plot.ConstantTicks
	for _, s := range r {
		label := fmt.Sprint(s.X)
		if s.X >= 1000 {
			label = fmt.Sprint(s.X/1000, "k")
		}
		xs = append(xs, plot.Tick{Value: s.X, Label: label})
	}
	p.X.Label.Text, p.X.Scale, p.X.Tick.Marker = c.x, plot.LogScale{}, xs
	if !c.logY {
		p.Y.Label.Text, p.Y.Min, p.Y.Max = c.y, 0, 1.3*p.Y.Max
		return
	}
	for e := -3; e <= 5; e++ {
		for _, v := range []float64{math.Pow10(e), round(3 * math.Pow10(e))} {
			ys = append(ys, plot.Tick{Value: v, Label: fmt.Sprint(v, c.y)})
		}
	}
	p.Y.Min, p.Y.Max = p.Y.Min/1.5, p.Y.Max*math.Cbrt(3*p.Y.Max/p.Y.Min)
	p.Y.Scale, p.Legend.Left = plot.LogScale{}, true
	p.Y.Tick.Marker = slices.DeleteFunc(ys, func(t plot.Tick) bool { return t.Value < p.Y.Min || t.Value > p.Y.Max })
}

// bars is a horizontal bar chart with groups of bars from top to bottom.
type bars struct {
	p      *plot.Plot
	y      float64
	ticks  plot.ConstantTicks
	values plotter.XYLabels
	err    error
}

// add draws a segment of the current bar.
func (b *bars) add(from, to float64, c color.Color) *plotter.Polygon {
	top, bottom := b.y-0.05, b.y-0.95
	corners := plotter.XYs{{X: from, Y: top}, {X: to, Y: top}, {X: to, Y: bottom}, {X: from, Y: bottom}}
	bar, err := plotter.NewPolygon(corners)
	if err != nil {
		b.err = err
		return &plotter.Polygon{}
	}
	bar.Color, bar.Width = c, 0
	b.p.Add(bar)
	return bar
}

// next writes text at x, and moves to the next bar.
func (b *bars) next(x float64, text string) {
	b.values.XYs, b.values.Labels = append(b.values.XYs, plotter.XY{X: x, Y: b.y - 0.5}), append(b.values.Labels, text)
	b.y--
}

// group labels the bars that fill adds, if any.
func (b *bars) group(label string, fill func()) {
	top := b.y
	if fill(); b.y < top {
		b.ticks = append(b.ticks, plot.Tick{Value: (top + b.y) / 2, Label: label + "\u00a0"})
		b.y -= 0.6
	}
}

func (b *bars) finish(xLabel string) (bool, error) {
	if b.y == 0 || b.err != nil {
		return false, b.err
	}
	labels, err := plotter.NewLabels(b.values)
	if err != nil {
		return false, err
	}
	for i := range labels.TextStyle {
		labels.TextStyle[i].Font.Size, labels.TextStyle[i].YAlign = 8, draw.YCenter
	}
	labels.Offset.X = 3
	b.p.Add(labels)
	b.p.X.Label.Text, b.p.Y.Tick.Marker, b.p.Y.Tick.Length, b.p.Y.Width = xLabel, b.ticks, 0, 0
	return true, nil
}

func drawCPU(p *plot.Plot, r Results) (bool, error) {
	b, legend := &bars{p: p}, map[string]bool{}
	for _, w := range [][2]string{
		{"produce/batch-64KiB", "produce, 64 KiB"},
		{"produce/batch-1MB", "produce, 1 MB"},
		{"consume/plaintext", "consume"},
		{"consume/tls", "consume, TLS"},
	} {
		for _, s := range r.matching(w[0]) {
			b.group(w[1], func() {
				for _, server := range series {
					if v := s.Median(server.server, "core-s/GB"); v > 0 {
						if bar := b.add(0, v, server.color); !legend[server.label] {
							legend[server.label] = true
							p.Legend.Add(server.label, bar)
						}
						b.next(v, number(v))
					}
				}
			})
		}
	}
	p.X.Max *= 1.4 // space for the legend
	return b.finish("CPU seconds per GB")
}

// drawFailover draws a timeline for each trial: writes succeed, stall from the fault at time zero, and resume.
func drawFailover(p *plot.Plot, r Results) (bool, error) {
	const column = "stall ms"
	b, end := &bars{p: p}, 0.0
	for _, s := range r.matching("cluster/failover") {
		for server := range s.Trials {
			_, worst := s.Spread(server, column)
			end = max(end, 1.2*worst/1000)
		}
	}
	for _, fault := range [][2]string{
		{"killed-leader", "kill -9"}, {"paused-leader", "paused"}, {"rolling-restart", "restart"},
	} {
		for _, s := range r.matching("cluster/failover/" + fault[0]) {
			for _, server := range slices.Backward(series) {
				b.group(server.label+", "+fault[1], func() {
					for _, f := range s.Trials[server.server] {
						stall := f[column] / 1000
						b.add(-end/10, end, color.Gray{0xe4})
						b.add(0, stall, server.color)
						b.next(stall, number(stall)+" s")
					}
				})
			}
		}
	}
	return b.finish("seconds after the fault (colour: writes stall)")
}
