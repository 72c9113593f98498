package console

import (
	"fmt"
	"testing"
	"time"
)

func TestLagChartOmitsPointsThatABrokerLacks(t *testing.T) {
	h := LagHistory{Age: time.Second, Topics: map[string][]LagPoint{"a": make([]LagPoint, LagPoints), "b": make([]LagPoint, LagPoints)}}
	copy(h.Topics["a"][LagPoints-4:], []LagPoint{{1, 1}, {2, 2}, {1, 1}, {4, 2}})
	copy(h.Topics["b"][LagPoints-4:], []LagPoint{{10, 1}, {20, 1}, {30, 1}, {40, 1}})
	got := fmt.Sprint(h.chart(map[string]lagSeries{"a": {"total", 2}, "b": {"total", 1}}))
	if want := "[{21 map[total:22]} {11 map[]} {1 map[total:44]}]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
