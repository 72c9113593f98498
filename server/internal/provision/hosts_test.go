package provision

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/felixlog/felix/internal/peer"
	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/config"
)

func TestAddedNodeJoinsTheFirstControllers(t *testing.T) {
	dir := t.TempDir()
	add := func(hosts ...Host) *config.Config {
		d := Deployment{Dir: dir, DataDir: "data"}
		if err := d.Add(hosts); err != nil {
			t.Fatal(err)
		}
		l, err := config.Load(config.Sources{ConfigFile: d.ConfigFile(hosts[0])})
		if err != nil {
			t.Fatal(err)
		}
		return &l.Config
	}
	first, added := add(Host{"a", "10.0.0.1"}, Host{"b", "10.0.0.2"}, Host{"c", "10.0.0.3"}), add(Host{"d", "fd00::4"})
	if !first.HasRole(config.RoleController) || added.HasRole(config.RoleController) || len(added.Cluster.Controllers) != 3 {
		t.Errorf("got roles %v and %v, and controllers %v", first.Roles, added.Roles, added.Cluster.Controllers)
	}
	added.Cluster.CAFile = first.Cluster.CAFile
	if err := certs.Check(added); err != nil {
		t.Error(err)
	}
	promoted := *added
	promoted.Roles = first.Roles
	if err := certs.Check(&promoted); !errors.Is(err, peer.ErrCertificate) || added.Admin.SecretFile != "" {
		t.Errorf("a broker got a controller's credentials: %v, %+v", err, added.Admin)
	}
	added.NodeID = "a"
	if err := certs.Check(added); !errors.Is(err, peer.ErrCertificate) {
		t.Errorf("got %v for another node's certificate", err)
	}
	if err := os.Remove(filepath.Join(dir, "peer-ca.key")); err != nil {
		t.Fatal(err)
	}
	if err := (Deployment{Dir: dir}).Add([]Host{{"e", "10.0.0.5"}}); err == nil {
		t.Error("a CA whose key is missing was replaced")
	}
}

func TestParseHostsRejectsInvalidArguments(t *testing.T) {
	for _, args := range []string{"a", "../a@x", "a@x:1", "a@0.0.0.0", "a@x a@y", "a@x b@x"} {
		if _, err := ParseHosts(strings.Fields(args)); err == nil {
			t.Errorf("%s was accepted", args)
		}
	}
}

func TestAddedNodeGetsTheObjectStoreOfTheOthers(t *testing.T) {
	const url = "s3://bucket/prefix"
	d := Deployment{Dir: t.TempDir(), DataDir: "data"}
	first, added := []Host{{"a", "10.0.0.1"}, {"b", "10.0.0.2"}, {"c", "10.0.0.3"}}, Host{"d", "10.0.0.4"}
	if err := d.Add(first); err != nil {
		t.Fatal(err)
	}
	s := d.settings(first[1], first)
	s["tiered_storage.url"] = url
	if err := errors.Join(s.write(d.ConfigFile(first[1])), d.Add([]Host{added})); err != nil {
		t.Fatal(err)
	}
	if got := d.configOf(added).TieredStorage.URL; got != url {
		t.Errorf("got %q, want %q", got, url)
	}
}

func TestAddedNodeGetsTheDataDirectoryOfTheControllers(t *testing.T) {
	for name, c := range map[string]struct{ first, second, flag, want string }{
		"default":                {"", defaultDataDir, "", defaultDataDir},
		"another disk":           {"/mnt/felix", "/mnt/felix", "", "/mnt/felix"},
		"flag":                   {"/mnt/felix", "/mnt/felix", "/srv/felix", "/srv/felix"},
		"the controllers differ": {"/mnt/a", "/mnt/b", "", defaultDataDir},
		"placeholder":            {"${CONFIG_DIR}/data", "${CONFIG_DIR}/data", "", "${CONFIG_DIR}/data"},
	} {
		d, added := Deployment{Dir: t.TempDir(), DataDir: c.first}, Host{"d", "10.0.0.4"}
		check(t, d.Add(threeHosts))
		d.DataDir = c.second
		check(t, d.settings(threeHosts[1], threeHosts).write(d.ConfigFile(threeHosts[1])))
		d.DataDir = c.flag
		check(t, d.Add([]Host{added}))
		want := strings.Replace(c.want, config.DirPlaceholder, d.path(added.Node), 1)
		if got := d.configOf(added).DataDir; got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}

func TestAddedNodeGetsTheRegistryAndTheHTTPAPIOfTheOthers(t *testing.T) {
	for _, enabled := range []bool{false, true} {
		d, added := Deployment{Dir: t.TempDir(), DataDir: "data"}, Host{"d", "10.0.0.4"}
		check(t, Deployment{Dir: d.Dir, DataDir: "data", SchemaRegistry: enabled, HTTP: enabled}.Add(threeHosts))
		check(t, d.Add([]Host{added}))
		if c := d.configOf(added); (c.SchemaRegistryListen != "") != enabled || (c.HTTPListen != "") != enabled {
			t.Errorf("got %q and %q, want listeners: %v", c.SchemaRegistryListen, c.HTTPListen, enabled)
		}
	}
}
