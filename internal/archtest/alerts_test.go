package archtest

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/testutil"
)

var (
	metricName        = regexp.MustCompile(`\bfelix_\w+`)
	alertAdvice       = regexp.MustCompile("(?i)\\balert|\\b(watch|monitor)\\s+`felix_")
	monitoringHeading = regexp.MustCompile(`^#+ (Alert|Monitor)`)
)

// metricsToAlertOn returns the metrics in the paragraphs and table rows of a page that speak of alerts or of watching a
// metric. A table's header applies to all its rows, and a heading such as "Alerts" to its whole section.
func metricsToAlertOn(page string) (names []string) {
	wholeSection := false
	for block := range strings.SplitSeq(page, "\n\n") {
		if strings.HasPrefix(block, "#") {
			wholeSection = monitoringHeading.MatchString(block)
		}
		parts := []string{block}
		if strings.HasPrefix(block, "|") {
			parts = strings.Split(block, "\n")
		}
		for _, part := range parts {
			if wholeSection || alertAdvice.MatchString(parts[0]) || alertAdvice.MatchString(part) {
				names = append(names, metricName.FindAllString(part, -1)...)
			}
		}
	}
	return names
}

func TestAlertAdviceIsFoundInParagraphsTablesAndSections(t *testing.T) {
	page := "Alert on\n`felix_a`.\n\nWatch `felix_b`.\n\nSee `felix_x`.\n\n| Alert |\n| `felix_c` |\n\n" +
		"| Metric |\n| `felix_d`: alert on 0 |\n| `felix_y` |\n\n## Alerts\n\n`felix_e`\n\n## Logs\n\n`felix_z`"
	want := []string{"felix_a", "felix_b", "felix_c", "felix_d", "felix_e"}
	if got := metricsToAlertOn(page); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestMetricsThatGuidesAlertOnHaveRules(t *testing.T) {
	root := moduleRoot(t)
	rules := testutil.ReadFile(t, filepath.Join(root, "deploy/prometheus/alerts.yml"))
	rules = regexp.MustCompile(`(?m)^ *(#|summary:).*`).ReplaceAllString(rules, "")
	covered := metricName.FindAllString(rules, -1)
	guides, err := filepath.Glob(filepath.Join(root, "docs/guides/*.md"))
	if len(guides) == 0 {
		t.Fatalf("found no guides: %v", err)
	}
	for _, guide := range guides {
		for _, name := range metricsToAlertOn(testutil.ReadFile(t, guide)) {
			if !slices.Contains(covered, name) {
				t.Errorf("%s says to alert on %s, which has no rule in alerts.yml", filepath.Base(guide), name)
			}
		}
	}
}
