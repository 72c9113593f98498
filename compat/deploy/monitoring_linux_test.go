package deploy

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const (
	alerts           = deployDir + "prometheus/alerts.yml"
	alertTests       = deployDir + "prometheus/alerts_test.yml"
	backupAlertTests = deployDir + "prometheus/alerts_backup_test.yml"
	dashboard        = deployDir + "grafana/felix.json"
)

var metricName = regexp.MustCompile(`felix_\w+`)

func TestAlerts(t *testing.T) {
	run(t, "promtool", "check", "rules", alerts)
	run(t, "promtool", "test", "rules", alertTests, backupAlertTests)
	for _, m := range regexp.MustCompile(`alert: (\w+)`).FindAllStringSubmatch(read(t, alerts), -1) {
		if !strings.Contains(read(t, alertTests)+read(t, backupAlertTests), `"`+m[1]+`"`) {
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
	// That node does not use Postgres, and the backup unit writes its own metric.
	elsewhere := read(t, "../../controller/pgstore/metrics.go") + read(t, deployDir+"systemd/felix-backup.service")
	for _, name := range metricName.FindAllString(read(t, alerts)+read(t, dashboard), -1) {
		row := "| `" + name + "` |"
		if base, ok := strings.CutSuffix(name, "_bucket"); ok {
			row = "| `" + base + "` | histogram |"
		}
		if !strings.Contains(reference, row) && !slices.Contains(metricName.FindAllString(elsewhere, -1), name) {
			t.Errorf("metric %s does not exist", name)
		}
	}
}
