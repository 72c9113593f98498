package deploy

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

const (
	alerts     = deployDir + "prometheus/alerts.yml"
	alertTests = deployDir + "prometheus/alerts_test.yml"
	dashboard  = deployDir + "grafana/felix.json"
)

func TestAlerts(t *testing.T) {
	run(t, "promtool", "check", "rules", alerts)
	run(t, "promtool", "test", "rules", alertTests)
	for _, m := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(read(t, alerts), -1) {
		if !strings.Contains(read(t, alertTests), `"`+m[1]+`"`) {
			t.Errorf("%s has no test", m[1])
		}
	}
}

func TestDashboardQueriesParse(t *testing.T) {
	var d struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	check(t, json.Unmarshal([]byte(strings.ReplaceAll(read(t, dashboard), "$__rate_interval", "1m")), &d))
	rules := []byte("groups:\n- name: dashboard\n  rules:\n")
	for i, panel := range d.Panels {
		for j, target := range panel.Targets {
			rules = fmt.Appendf(rules, "  - {record: panel_%d_%d, expr: %q}\n", i, j, target.Expr)
		}
	}
	file := filepath.Join(t.TempDir(), "rules.yml")
	check(t, os.WriteFile(file, rules, 0o600))
	run(t, "promtool", "check", "rules", file)
}

// The reference is generated from a running node. Unlike a scrape, it includes metrics that have no series yet.
func TestMonitoringUsesExistingMetrics(t *testing.T) {
	reference := read(t, "../../docs/reference/metrics.md")
	for _, name := range regexp.MustCompile(`felix_\w+`).FindAllString(read(t, alerts)+read(t, dashboard), -1) {
		row := "| `" + name + "` |"
		if base, ok := strings.CutSuffix(name, "_bucket"); ok {
			row = "| `" + base + "` | histogram |"
		}
		if !strings.Contains(reference, row) {
			t.Errorf("metric %s does not exist", name)
		}
	}
}
