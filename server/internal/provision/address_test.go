package provision

import (
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
)

func TestSetAddressChangesEveryReferenceToTheNode(t *testing.T) {
	d := newDeployment(t)
	const own = "# a comment\ntiered_storage:\n    url: file:///10.0.0.3:9000\n"
	check(t, os.WriteFile(d.path("c", configFile), []byte(snapshot(t, d)["c/"+configFile]+own), 0o600))
	moved := Host{"c", "fd00::33"}
	check(t, d.Add([]Host{moved}))
	if got := d.Warnings([]Host{moved}); len(got) != 1 || !strings.Contains(got[0], "set-address c@fd00::33") {
		t.Errorf("got %q for a node that is named with another address", got)
	}
	check(t, d.SetAddress(moved))
	check(t, d.SetAddress(moved))
	for path, text := range snapshot(t, d) {
		if strings.Contains(strings.Replace(text, own, "", 1), "10.0.0.3") {
			t.Errorf("%s has the old address:\n%s", path, text)
		}
	}
	c := d.configOf(moved)
	if c.Kafka.Advertise != "[fd00::33]:9092" || c.Kafka.Listen != "[::]:9092" || c.TieredStorage.URL == "" {
		t.Errorf("got:\n%s", snapshot(t, d)["c/"+configFile])
	}
	if names := d.currentNames(moved); !slices.Contains(names, "10.0.0.3") || !slices.Contains(names, moved.Name) {
		t.Errorf("the certificate is for %q, want both addresses", names)
	}

	before := snapshot(t, d)
	for _, h := range []Host{{"unknown", "10.0.0.9"}, {"a", "10.0.0.2"}} {
		if err := d.SetAddress(h); err == nil || !maps.Equal(before, snapshot(t, d)) {
			t.Errorf("%v: got %v, want an error and no change", h, err)
		}
	}
}

func TestSetAddressMovesASingleNodeOffLoopback(t *testing.T) {
	d := Deployment{Dir: t.TempDir(), DataDir: "data"}
	check(t, d.Add([]Host{{"a", "127.0.0.1"}}))
	moved := Host{"a", "felix.example.com"}
	check(t, d.SetAddress(moved))
	if c := d.configOf(moved); c.Kafka.Advertise != "felix.example.com:9092" || c.APIListen != "0.0.0.0:8443" {
		t.Errorf("got:\n%s", snapshot(t, d)["a/"+configFile])
	}
}
