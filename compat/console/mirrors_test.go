package console

import "testing"

func TestMirrorsPageFollowsCopyingAndFailover(t *testing.T) {
	source, target := newCluster(t, 1), newCluster(t, 1)
	source.run(t, `for topic in orders payments; do
			felixctl topic create $topic --partitions 3; seq 300 | felixctl pub $topic
		done
		felixctl topic create clicks --partitions 1`)
	p := target.admin(t)
	p.click("Mirrors")
	p.see("No mirrors yet", "felixctl mirror create")

	from := source.Addrs("kafka")[0]
	p.withoutReload(func() {
		target.run(t, "felixctl mirror create old --topics orders,payments --from "+from)
		p.see("old", from)
		p.seeRow("orders mirroring 3 0")
		p.seeRow("payments mirroring 3 0")

		// At this rate, the first copy outlasts the test.
		source.run(t, "head -c 15000000 /dev/urandom | base64 -w 1000 | felixctl pub clicks")
		target.run(t, `felixctl mirror failover old --topics payments --yes
			felixctl mirror set old --topics orders,payments,clicks --rate 64KiB`)
		p.seeRow("payments stopped")
		p.seeRow("clicks mirroring", "%")
		p.see("First copy", "64 KiB/s on each node", "delayed because")
		p.eval(`document.querySelector("progress.first-copy").value > 0`)
		p.screenshot("mirrors")

		target.run(t, "felixctl mirror failover old --yes")
		p.seeRow("orders stopped")
		p.see("failed over", "Offsets no longer copied")
	})
}

func TestMirroredTopicIsReadableAndOffersNoChanges(t *testing.T) {
	source := newCluster(t, 1)
	source.run(t, "felixctl topic create shipments --partitions 2; seq -f 'parcel-%g' 60 | felixctl produce shipments")
	target := newCluster(t, 1)
	target.run(t, "felixctl mirror create depot --topics shipments --from "+source.Addrs("kafka")[0])
	p := target.admin(t)
	p.click("Mirrors")
	p.seeRow("shipments mirroring 2 0")
	p.open("/streams/default/shipments")
	p.see("read-only", "Mirror depot copies this topic", "50 records of about 60")
	p.seeNo(".tabs a", "Publish")
	expectCommandPrintsTheList(p, target)
	p.screenshot("stream-mirrored")
	p.click("Live tail")
	p.seeIn("#tail-status", "Live")
	source.run(t, "felixctl produce shipments copied-later")
	p.seeIn("#rows", "copied-later")
	p.click("Settings")
	p.seeNo("button", "Add partitions")
	p.seeNo("a", "Trim records")

	target.run(t, "felixctl mirror failover depot --yes")
	eventually(t, "the topic is writable", func() bool {
		p.open("/streams/default/shipments")
		return p.eval(`String(shows(".tabs a", ["Publish"]))`) == "true"
	})
}
