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
