package load

import (
	"testing"
	"time"
)

func TestSearchFindsHighestPassingRate(t *testing.T) {
	for name, overloaded := range map[string]Result{
		"slow server":    {EndToEnd: &Quantiles{P99: 21, Count: 1}},
		"lagging sender": {EndToEnd: &Quantiles{P99: 11, Count: 1}, senderLag: time.Second},
	} {
		for _, capacity := range []float64{0, 130, 1000, 77_000} {
			steps := 0
			res, err := searchRate(1000, func(rate float64) (*Result, error) {
				steps++
				if rate > capacity || steps == 1 { // the first step fails by chance
					return new(overloaded), nil
				}
				return &Result{EndToEnd: &Quantiles{}, Ack: &Quantiles{P99: 11}}, nil
			})
			if err != nil || res.MaxRate > capacity || res.MaxRate < capacity/1.1 {
				t.Errorf("%s with capacity %v: result %+v, error %v", name, capacity, res, err)
			}
		}
	}
}
