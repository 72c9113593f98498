package config

import (
	"strings"
	"testing"
	"time"
)

func loadMember(environ ...string) (*Loaded, error) {
	return Load(Sources{Environ: append([]string{
		"FELIX_NODE_ID=a", "FELIX_CONTROLLERS=a@10.0.0.1:1,b@10.0.0.2:1,c@10.0.0.3:1",
		"FELIX_INTERNAL_TLS_CERT=c", "FELIX_INTERNAL_TLS_KEY=k", "FELIX_INTERNAL_TLS_CA=ca",
	}, environ...)})
}

func TestClusterDefaults(t *testing.T) {
	l, err := loadMember("FELIX_NODE_EXPIRY_TIMEOUT_MS=1200")
	if err != nil {
		t.Fatal(err)
	}
	if c := l.Config.Cluster; c.Listen != "10.0.0.1:1" || l.Config.Development ||
		c.HeartbeatInterval.Milliseconds() != 400 {
		t.Errorf("got %+v", c)
	}
}

func TestElectionTimeoutFollowsFailureDetection(t *testing.T) {
	for environ, want := range map[string]time.Duration{
		"FELIX_LEADER_SUSPECT_AFTER_MS=2500": time.Second,
		// Several elections must fit into a lease.
		"FELIX_LEADER_SUSPECT_AFTER_MS=2500 FELIX_NODE_EXPIRY_TIMEOUT_MS=6000": 600 * time.Millisecond,
	} {
		l, err := loadMember(strings.Fields(environ)...)
		if err != nil {
			t.Fatal(err)
		}
		if got := l.Config.Cluster.ElectionTimeout(); got != want {
			t.Errorf("%s: election timeout = %v, want %v", environ, got, want)
		}
	}
}

func TestInvalidClusterSettings(t *testing.T) {
	for environ, want := range map[string]string{
		"FELIX_CONTROLLERS=10.0.0.1:1":    "id@host:port",
		"FELIX_CONTROLLERS=a@0.0.0.0:1":   "id@host:port",
		"FELIX_CONTROLLERS=a@x:1,a@y:1":   "duplicate node id",
		"FELIX_CONTROLLERS=":              "need a cluster",
		"FELIX_NODE_ADVERTISE_ADDR=x:1":   "use the new one in both settings",
		"FELIX_NODE_ID=":                  "node_id must be set",
		"FELIX_NODE_ID=d":                 "set peer_advertise_addr",
		"FELIX_INTERNAL_TLS_CA=":          "felix init",
		"FELIX_ROLES=broker":              "needs the controller role",
		"FELIX_QUIC_BIND=:5000":           "set client_advertise_addr",
		"FELIX_LEADER_SUSPECT_AFTER_MS=1": "at least twice",

		"FELIX_NODE_HEARTBEAT_INTERVAL_MS=14000":                          "at most half",
		"FELIX_ROLES=controller FELIX_QUIC_BIND=127.0.0.1:2":              "need the broker role",
		"FELIX_ROLES=broker FELIX_NODE_ID=d FELIX_BOOTSTRAP_ENABLED=true": "only controllers",
		"FELIX_DEVELOPMENT_DIR=dev FELIX_QUIC_BIND=10.0.0.1:2":            "turns development mode on",
	} {
		if _, err := loadMember(strings.Fields(environ)...); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", environ, err, want)
		}
	}
}
