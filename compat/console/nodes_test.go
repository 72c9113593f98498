package console

import (
	"strings"
	"testing"
)

func TestNodeCanBeDrainedAndRemoved(t *testing.T) {
	c := newCluster(t, 4) // the shards have three replicas
	c.run(t, `felixctl stream create orders --shards 4 --consistency quorum
		seq -f %g:x 300 | felixctl pub orders --key-delim :
		felixctl placement pause`)
	last := c.Nodes[3].ID
	p := c.admin(t)
	p.click("Nodes")
	p.seeRow(last, "live", "broker", "ago", "used,", "free")
	p.screenshot("nodes")

	p.click(last)
	p.click("Drain")
	p.see("planned moves", "orders")
	p.screenshot("node-drain")
	p.confirm("Start the drain", last)
	p.seeIn("#drain", "Draining 0 of", "Placement is paused")
	p.screenshot("node")
	p.click("Cancel drain")
	p.submit()
	p.seeIn("#state", "live")

	p.click("Drain")
	p.confirm("Start the drain", last)
	p.seeIn("#drain", "Draining 0 of")
	p.withoutReload(func() {
		c.run(t, "felixctl placement resume")
		p.seeIn("#drain", "The drain is complete")
	})
	p.confirm("Remove", last)
	p.see("Removed " + last)
	eventually(t, "the node exits", func() bool { return c.Nodes[3].CheckAlive() != nil })
	check(t, c.Nodes[3].Kill())
}

func TestDrainWithoutASpareNodeSaysWhatRemains(t *testing.T) {
	c := newCluster(t, 3)
	c.run(t, `felixctl topic create everywhere --replicas 3; felixctl topic create once --partitions 6 --replicas 1
		seq -f %g:x 60 | felixctl produce once --key-delim :; felixctl placement pause`)
	p := c.admin(t)
	p.open("/nodes/node-3")
	p.confirm("Remove", "node-3")
	p.seeIn("dialog[open] [role=alert]", "drain")
	p.open("/nodes/node-3/drain")
	p.see("too few brokers", "remain on node-3")
	p.screenshots("drain-short")
	if got := p.fetch("/nodes/node-3/drain", "action", "drain", "confirm", "node-3"); !strings.HasPrefix(got, "422 ") {
		t.Errorf("without the preview: got status %.3s", got)
	}
	p.confirm("Start the drain", "node-3")
	p.see("felixctl node drain node-3 --yes --force")

	p.open("/nodes")
	p.seeRow("node-3", "0 of")
	total := p.eval(`document.body.innerText.match(/0 of (\d+) partitions/)[1]`)
	c.run(t, "felixctl placement resume")
	p.seeRow("node-3", "2 of "+total+" partitions moved")
	p.screenshots("nodes-draining")
	p.click("node-3")
	p.seeIn("#drain", "2 of "+total, "waits for another node")
	p.screenshots("node-stalled")
}

func TestShardMoveCanBeStartedAndCancelled(t *testing.T) {
	shared.run(t, "felixctl stream create logs.archive --replication 1; seq 100 | felixctl pub logs.archive")
	before := shared.run(t, "felixctl shard ls --name logs.archive -o json")
	destination := shared.Nodes[0].ID
	if strings.Contains(before, destination) {
		destination = shared.Nodes[1].ID
	}
	shared.run(t, "felixctl placement pause --copies")
	p := shared.admin(t)
	p.open("/moves")
	p.click("Move a partition")
	p.fill("name", "logs.archive", "destination", destination)
	p.submit()
	p.seeRow("logs.archive", destination, "operator")
	p.screenshot("moves")
	p.clickInRow("logs.archive", "Cancel move")
	p.submit()
	p.see("felixctl placement cancel default logs.archive 0")
	p.click("Resume")
	p.submit()
	p.see("No partitions are moving", "Placement automatic")
	if after := shared.run(t, "felixctl shard ls --name logs.archive -o json"); strings.Contains(after, destination) {
		t.Errorf("the partition has moved: %s", after)
	}
}
