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
	setAddress(t, d, moved)
	setAddress(t, d, moved)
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
		if _, err := d.SetAddress(h); err == nil || !maps.Equal(before, snapshot(t, d)) {
			t.Errorf("%v: got %v, want an error and no change", h, err)
		}
	}
}

func TestSetAddressMovesASingleNodeOffLoopback(t *testing.T) {
	d := Deployment{Dir: t.TempDir(), DataDir: "data"}
	check(t, d.Add([]Host{{"a", "127.0.0.1"}}))
	if got := d.configOf(Host{Node: "a"}).Kafka.Listen; got != "localhost:9092" {
		t.Errorf("the node listens on %s, which lacks ::1", got)
	}
	moved := Host{"a", "felix.example.com"}
	setAddress(t, d, moved)
	if c := d.configOf(moved); c.Kafka.Advertise != "felix.example.com:9092" || c.APIListen != "0.0.0.0:8443" {
		t.Errorf("got:\n%s", snapshot(t, d)["a/"+configFile])
	}
}

func setAddress(t *testing.T, d Deployment, h Host) (warnings []string) {
	t.Helper()
	warnings, err := d.SetAddress(h)
	check(t, err)
	return warnings
}

func TestSetAddressMovesNamedListenersAndReportsOtherUses(t *testing.T) {
	d := newDeployment(t)
	const own = `kafka.listeners: [PARTNER://10.0.0.3:9094, LOCAL://127.0.0.1:9095]
kafka.advertised_listeners: PARTNER://10.0.0.3:9094, LOCAL://127.0.0.1:9095
console.url: https://10.0.0.3:8443
`
	check(t, os.WriteFile(d.path("c", configFile), []byte(snapshot(t, d)["c/"+configFile]+own), 0o600))
	warnings := setAddress(t, d, Host{"c", "10.0.0.33"})
	text := snapshot(t, d)["c/"+configFile]
	if strings.Count(text, "PARTNER://10.0.0.33:9094") != 2 || strings.Count(text, "LOCAL://127.0.0.1:9095") != 2 {
		t.Errorf("got:\n%s", text)
	}
	if len(warnings) != 1 || !strings.Contains(warnings[0], "console.url") {
		t.Errorf("got the warnings %q", warnings)
	}
}

func TestSetAddressChangesNothingBesideAnInvalidFile(t *testing.T) {
	d := newDeployment(t)
	for _, text := range []string{"a: [", snapshot(t, d)["c/"+configFile] + "---\nzone: a\n"} {
		check(t, os.WriteFile(d.path("c", configFile), []byte(text), 0o600))
		before := snapshot(t, d)
		if _, err := d.SetAddress(Host{"a", "10.0.0.11"}); err == nil || !maps.Equal(before, snapshot(t, d)) {
			t.Errorf("got %v, want an error and no change", err)
		}
	}
}
