package harness

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"strings"
)

// SumMetric returns the sum of all series of a metric on the given metrics listeners. A missing metric counts as 0.
func SumMetric(ctx context.Context, name string, addrs ...string) (sum float64, _ error) {
	for _, addr := range addrs {
		var page strings.Builder
		if _, err := transfer(ctx, http.MethodGet, "http://"+addr+"/metrics", "", &page); err != nil {
			return 0, err
		}
		for line := range strings.Lines(page.String()) {
			if !strings.HasPrefix(line, name+" ") && !strings.HasPrefix(line, name+"{") {
				continue
			}
			fields := strings.Fields(line)
			value, err := strconv.ParseFloat(fields[len(fields)-1], 64)
			if err != nil {
				return 0, fmt.Errorf("metric %s: %w", name, err)
			}
			sum += value
		}
	}
	return sum, nil
}
