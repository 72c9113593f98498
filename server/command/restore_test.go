package command

import (
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/provision"
)

func TestRestoreIntoOpenContainerIsRejected(t *testing.T) {
	for _, open := range []bool{false, true} {
		c := &config.Config{NodeID: "node-1", Roles: []string{config.RoleBroker}, Open: open}
		if _, err := newRestore(c, "", nil); (err != nil) != open {
			t.Errorf("open is %v, and got %v", open, err)
		}
	}
}

func TestInitWarnsThatSomeNativeClientsNeedAddresses(t *testing.T) {
	for name, want := range map[string]bool{"b.example.com": true, "192.0.2.2": false} {
		hosts := []provision.Host{{Node: "node-1", Name: "192.0.2.1"}, {Node: "node-2", Name: name}}
		if got := nextSteps(provision.Deployment{}, hosts, false); strings.Contains(got, "Warning") != want {
			t.Errorf("%s: got\n%s", name, got)
		}
	}
}

func TestRetentionWarningFailsOverEachMirrorOnceBeforeItsTopics(t *testing.T) {
	topic := func(name string, mirror *metadata.MirroredTopic) *metadata.Topic {
		return &metadata.Topic{Tenant: "default", Namespace: "default", Name: name, Mirror: mirror}
	}
	warning := retentionWarning([]*metadata.Topic{
		topic("audit", nil),
		topic("events", &metadata.MirroredTopic{Name: "east", State: metadata.Mirroring}),
		topic("invoices", &metadata.MirroredTopic{Name: "west", State: metadata.Mirroring}),
		topic("orders", &metadata.MirroredTopic{Name: "east", State: metadata.Mirroring}),
		topic("promoted", &metadata.MirroredTopic{Name: "old", State: metadata.MirrorStopped}),
	})
	var got []string
	for line := range strings.Lines(warning) {
		if command, ok := strings.CutPrefix(strings.TrimSpace(line), "felixctl "); ok {
			got = append(got, command)
		}
	}
	want := []string{
		"topic set audit -c retention.ms=-1",
		"mirror failover east",
		"topic set events -c retention.ms=-1",
		"mirror failover west",
		"topic set invoices -c retention.ms=-1",
		"topic set orders -c retention.ms=-1",
		"topic set promoted -c retention.ms=-1",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the commands are %q, want %q", got, want)
	}
}
