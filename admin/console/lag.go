package console

import (
	"maps"
	"slices"
	"time"
)

// LagInterval is the time between two points of a lag history, and LagPoints their number.
const (
	LagInterval = historyInterval
	LagPoints   = historyPoints
)

// LagQuery selects the lag history of a Kafka group, or of its queues.
type LagQuery struct {
	Tenant, Group string
	Topics        []string // as Kafka clients name them, or NAMESPACE/STREAM
	Queues        bool
}

// LagPoint is a group's lag on one topic, summed over the brokers that have recorded it.
type LagPoint struct {
	Records int64
	// Parts counts the shards of a queue. It is 1 for another group, and 0 if no broker has recorded the point.
	Parts int32
}

// LagHistory holds the points of each topic, oldest first. Each has LagPoints of them, of which the last has the given
// age.
type LagHistory struct {
	Topics map[string][]LagPoint
	Age    time.Duration
}

// lagSeries describes the part of a chart that one topic contributes.
type lagSeries struct {
	name  string // topics with the same name are added up
	parts int
}

// lagChart returns the points with which a lag chart opens. The user must be allowed to see the current lag of each
// topic.
func (r *request) lagChart(group string, queues bool, topics map[string]lagSeries) (points []chartPoint) {
	if r.isBackground() || len(topics) == 0 {
		return nil // a refresh does not replace the chart
	}
	history := r.console.opts.LagHistory(r.ctx, LagQuery{
		Tenant: r.tenant(), Group: group, Topics: slices.Collect(maps.Keys(topics)), Queues: queues,
	})
	return history.chart(topics)
}

func (h LagHistory) chart(topics map[string]lagSeries) (points []chartPoint) {
	for i := range LagPoints {
		values, incomplete := map[string]float64{}, map[string]bool{}
		for topic, s := range topics {
			// A broker that has restarted lacks its part, and the sum of the rest would look like progress.
			if all := h.Topics[topic]; i < len(all) && s.parts > 0 && int(all[i].Parts) == s.parts {
				values[s.name] += float64(all[i].Records)
			} else {
				incomplete[s.name] = true
			}
		}
		maps.DeleteFunc(values, func(name string, _ float64) bool { return incomplete[name] })
		if len(values) > 0 || len(points) > 0 && i < LagPoints-1 {
			age := h.Age + time.Duration(LagPoints-1-i)*LagInterval
			points = append(points, chartPoint{age.Round(time.Millisecond).Seconds(), values})
		}
	}
	return points
}
