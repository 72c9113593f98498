package console

import "testing"

func TestTieredTopicShowsItsRemoteSizeAndDamage(t *testing.T) {
	bucket := t.TempDir()
	c := newCluster(t, 1, "FELIX_TIERED_STORAGE_URL=file://"+bucket)
	c.run(t, "felixctl topic create events -c remote.storage.enable=true -c local.retention.bytes=1 "+
		"-c segment.bytes=1048576; seq -f %01000g 1900 | felixctl produce events --compression none")
	c.run(t, `until felixctl topic describe events -o json | grep -E '"local_start_offset": ?[1-9]'; do sleep 0.1; done`)
	p := c.admin(t)
	p.click("Topics")
	p.seeRow("events", "iB remote")
	p.click("events")
	p.click("Partitions")
	p.seeRow("Local size", "Remote size", "Uploaded end")
	p.screenshot("stream-tiered")
	p.click("Settings")
	p.see("On disk and in the object store", "Size in the object store")

	// The read finds the damage, and keeps retrying.
	c.run(t, "rm "+bucket+"/*/*/0/*.records; timeout 2 felixctl consume events --from earliest --count 1 || true")
	p.click("Overview")
	p.see("Tiered storage: an object is missing or corrupt", "partition 0 of events", "felixctl topic verify")
	p.screenshot("overview-tier-damage")
}

func TestTieredRecordsAreOpenedBrowsedAndSearchedAfterARestart(t *testing.T) {
	c := newCluster(t, 1, "FELIX_TIERED_STORAGE_URL=file://"+t.TempDir())
	// Each action has its own topic, so that none fills the cache for another.
	c.run(t, `for topic in opened browsed searched; do
		felixctl topic create $topic -c remote.storage.enable=true -c local.retention.bytes=1 -c segment.bytes=1048576
		seq -f 'order-%-1000g' 0 1899 | tr ' ' x | felixctl produce $topic --compression none
	done
	for topic in opened browsed searched; do
		until felixctl topic describe $topic -o json | grep -E '"local_start_offset": ?[1-9]'; do sleep 0.1; done
	done`)
	check(t, c.Nodes[0].Stop())
	check(t, c.Nodes[0].Restart(t.Context()))
	p := c.admin(t)
	p.open("/streams/default/opened/records/0/7")
	p.see("Partition 0, offset 7", "order-7x")
	p.open("/streams/default/browsed?start=oldest")
	p.seeIn("#rows", "order-0x", "order-49x")
	p.click("Newer")
	p.seeIn("#rows", "order-50x", "order-99x")
	p.open("/streams/default/searched?q=order-7x")
	p.seeIn("#progress", "1 match.", "Scanned 1,900 records", "The search is complete")
}
