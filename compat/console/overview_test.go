package console

import (
	"fmt"
	"testing"
)

func TestOverviewOpensWithEarlierTraffic(t *testing.T) {
	shared.run(t, `felixctl topic create history; seq 100 | felixctl pub history`)
	p := shared.admin(t)
	eventually(t, "a new page has a chart of the traffic", func() bool {
		p.open("/")
		return p.eval(`String(charts.get(document.querySelector("[data-chart=records]")).points.some(
			(point) => point.time < performance.timeOrigin / 1000 && point.values.in > 0))`) == "true"
	})
}

func TestOverviewShowsAFailoverWithoutAReload(t *testing.T) {
	c := newCluster(t, 3)
	c.run(t, `felixctl stream create orders --shards 6 --consistency quorum
		seq -f %g:x 300 | felixctl pub orders --key-delim :`)
	p, victim := c.admin(t), c.Nodes[2]
	// replicas waits until the victim has n replicas in a state, and every shard has a leader.
	replicas := func(state string, n int) {
		t.Helper()
		p.eval(fmt.Sprintf(`document.querySelectorAll(".map td:last-child .replica.%s").length === %d &&
			document.querySelectorAll(".map .replica.leader").length === 6`, state, n))
	}
	p.seeIn(".health", "Healthy")
	replicas("leader", 2)
	p.screenshot("overview")
	p.withoutReload(func() {
		check(t, victim.Kill())
		p.seeIn(".health", victim.ID+" is not responding")
		p.seeIn(".stat", "2 of 3")
		replicas("down", 6)
		p.seeIn(".health", "Degraded")
		p.screenshot("overview-degraded")

		check(t, victim.Restart(t.Context()))
		p.seeIn(".health", "Healthy")
		replicas("down", 0)

		check(t, c.Nodes[0].Kill())
		p.seeIn("#offline", "not responding")
	})
}
