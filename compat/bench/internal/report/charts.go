package report

import (
	"bytes"
	"errors"
	"fmt"
	"image/color"
	"io/fs"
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
	{"failover", "Failover, one timeline per trial", drawFailover},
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
	for _, s := range r.matching("cluster/failover") {
		for _, server := range slices.Backward(series) {
			b.group(server.label+", kill -9", func() {
				for _, f := range s.Trials[server.server] {
					stall := f[column] / 1000
					b.add(-end/10, end, color.Gray{0xe4})
					b.add(0, stall, server.color)
					b.next(stall, number(stall)+" s")
				}
			})
		}
	}
	return b.finish("seconds after the fault (colour: writes stall)")
}
