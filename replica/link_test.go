package replica

import (
	"slices"
	"testing"

	"github.com/felixlog/felix/metadata"
)

func TestProbesBackOff(t *testing.T) {
	for name, c := range map[string]struct {
		responds bool
		health   Health
		want     []ticks // between the probes
	}{
		"silent follower":          {want: []ticks{5, 10, 20, 40, 40}},
		"follower that opens":      {responds: true, health: Unavailable, want: []ticks{5, 10, 20, 40, 40}},
		"follower with a bad disk": {responds: true, health: DiskFailing, want: []ticks{5, 5, 5, 5, 5}},
	} {
		t.Run(name, func(t *testing.T) {
			s, m, _ := newScenario(t, metadata.ConsistencyQuorum, true)
			m.writeCommitted()
			s.converge()
			sh := m.leader().manager.sortedShards()[0]
			l := sh.links[0]
			l.waited = 0
			var got []ticks
			for range c.want {
				sh.seq++
				l.sent, l.probe = sh.seq, false
				if c.responds {
					sh.handleState(l, &Message{Shard: sh.id, Seq: l.sent, Health: c.health, Logs: sh.logStates()})
				}
				waited := ticks(0)
				for ; !l.probe && waited < 100; waited++ {
					l.tick()
				}
				got = append(got, waited)
			}
			if !slices.Equal(got, c.want) {
				t.Errorf("ticks between probes = %v, want %v", got, c.want)
			}
		})
	}
}
