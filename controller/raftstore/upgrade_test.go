package raftstore

import (
	"archive/zip"
	"bytes"
	"errors"
	"fmt"
	"os"
	"slices"
	"testing"

	"github.com/felixlog/felix/controller"
	"github.com/felixlog/felix/metadata"
)

// testdata/legacy.zip is the raft directory of a server at metadata version 0. It created resources named "snapshot",
// restarted, created resources named "log" and was killed. Never regenerate it.
func TestUpgradeLegacyDirectory(t *testing.T) {
	archive, err := zip.OpenReader("testdata/legacy.zip")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	if err := errors.Join(os.CopyFS(dir, archive), archive.Close()); err != nil {
		t.Fatal(err)
	}
	load := func() *metadata.Image {
		c, err := controller.Open(t.Context(), controller.Options{Store: Opener(Options{Dir: dir, Node: "node-1"})})
		if err != nil {
			t.Fatal(err)
		}
		if err := c.Close(); err != nil {
			t.Fatal(err)
		}
		return c.Image()
	}
	m := load()
	got := fmt.Sprintf("version %d, %d keys, %d deleted topics",
		m.MetadataVersion(), len(m.Tenant("default").Keys), len(m.Deleted()))
	if want := "version 1, 3 keys, 2 deleted topics"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	for _, name := range []string{"snapshot", "log"} {
		stream, topic := m.Topic("default", "default", name), m.Topic("default", "default", name+"-topic")
		for what, ok := range map[string]bool{
			"stream":    stream.Consistency == metadata.ConsistencyQuorum && stream.Routing == metadata.RoutingJumpHash,
			"topic":     topic.ReplicationFactor == 1 && len(topic.Partitions) == 3 && topic.Config.RetentionMs == 7e6,
			"rejection": m.Topic("default", "default", name+"-rejected") == nil,
			"cache":     m.Cache("default", "default", name).Shards == 4,
			"tenant":    m.Tenant(name).Incarnation > 0,
			"namespace": m.Namespace("default", name) != nil,
			"policy":    len(slices.Collect(m.PoliciesOf("default", "role:"+name))) == 1,
			"grouping":  m.HasGrouping(metadata.Grouping{Tenant: "default", User: "p:" + name, Role: "role:" + name}),
		} {
			if !ok {
				t.Errorf("the %s in the %s was not preserved", what, name)
			}
		}
	}
	if !bytes.Equal(controller.EncodeSnapshot(load()), controller.EncodeSnapshot(m)) {
		t.Error("the second start changed the metadata")
	}
}

func TestEveryControllerMustSupportAMetadataVersion(t *testing.T) {
	withGroup(t, func(t *testing.T, g *group) {
		g.start(brokerOnly)
		check := func() error { return g.nodes[brokerOnly].CheckMembers(t.Context(), metadata.MetadataLatest) }
		g.check(check())
		if g.nodes["n1"].CheckMembers(t.Context(), metadata.MetadataLatest+1) == nil {
			t.Error("a future version was accepted")
		}
		g.kill("n3")
		if check() == nil {
			t.Error("a stopped controller was accepted")
		}
		g.start("n3")
		g.check(g.nodes["n3"].CheckMembers(t.Context(), metadata.MetadataLatest))
	})
}
