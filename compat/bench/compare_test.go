package main

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/felixlog/felix/compat/bench/internal/report"
)

// scripted runs comparisons whose trials only pass time. cost returns the cost of a server's nth window.
type scripted struct {
	*bench
	cost     func(server string, n int) float64
	measured []string // the server of each full trial
}

func newScripted(cost func(string, int) float64) *scripted {
	return &scripted{cost: cost, bench: &bench{
		patterns: []string{"*"}, trials: 3, window: 10 * time.Second, warmUps: map[warmKey]report.WarmUp{},
	}}
}

func (b *scripted) run(t *testing.T, name string, c comparison) *report.Scenario {
	t.Helper()
	c.cost = "cost"
	c.setUp = func(_ context.Context, v variant) (trial, error) {
		n := 0
		return func(_ context.Context, window time.Duration) (report.Figures, error) {
			time.Sleep(window)
			if n++; window == b.window {
				b.measured = append(b.measured, v.name)
			}
			return report.Figures{"cost": b.cost(v.name, n)}, nil
		}, nil
	}
	s := b.newScenario("test", name, "", "cost")
	b.compare(t.Context(), s, c)
	return s
}

func TestWarmUpEndsAtSteadyState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newScripted(func(server string, n int) float64 {
			if server == "relay" {
				return float64(1 + n%2)
			}
			return float64(max(3-n, 1))
		})
		c := comparison{variants: []variant{kafkaVariant, felixVariant, relayVariant, nullVariant}}
		first, second, point := b.run(t, "first", c), b.run(t, "second", c), b.run(t, "point", c.sweep())
		for _, tt := range []struct {
			s       *report.Scenario
			server  string
			seconds float64
			steady  bool
		}{
			{first, "kafka", 120, true}, {first, "felix", 8, true}, {first, "relay", 12, false}, {second, "kafka", 30, true},
		} {
			if w := tt.s.WarmUps[tt.server]; w.Seconds != tt.seconds || w.Steady() != tt.steady {
				t.Errorf("%s of %s: %+v", tt.s.Name, tt.server, w)
			}
		}
		if w := point.WarmUps["kafka"]; w.Scenario != second.ID() || len(point.Trials["kafka"]) != 1 {
			t.Errorf("a point of a chart has warm-up %+v and trials %v", w, point.Trials)
		}
		if len(first.Trials["null"]) != 0 {
			t.Error("an optional server ran without being selected")
		}
	})
}

func TestBaselineAlternatesAndDetectsRegression(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newScripted(func(server string, _ int) float64 { return map[string]float64{"felix": 1.05, "baseline": 1}[server] })
		b.baseline = "old"
		s := b.run(t, "paired", comparison{variants: []variant{felixVariant}})
		if want := []string{"felix", "baseline", "baseline", "felix", "felix", "baseline"}; !slices.Equal(b.measured, want) {
			t.Errorf("order %v, want %v", b.measured, want)
		}
		if !strings.Contains(s.Table(), "cost of felix relative to baseline: 1.05, **missed**") {
			t.Errorf("no regression in\n%s", s.Table())
		}
	})
}
