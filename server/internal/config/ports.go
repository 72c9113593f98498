package config

import (
	"strconv"
	"strings"
)

// MaxLocalNodes is the maximum size of a development cluster.
const MaxLocalNodes = 9

// LocalPorts returns the default ports of the node with zero-based index i in a development cluster, by setting. The
// first node has those of a standalone development node.
func LocalPorts(i int) map[string]int {
	ports := map[string]int{
		"kafka.listen": 9092 + i, "quic_bind": 5000 + i, "api_bind": 8443 + i, "metrics_bind": 8180 + i,
		"peer_bind": 5101 + i, "schema_registry.listen": 8381 + i, "http.listen": 8282 + i,
	}
	if i == 0 { // these two are adjacent, so the other nodes cannot count up from them
		ports["schema_registry.listen"], ports["http.listen"] = 8081, 8082
	}
	return ports
}

// findDefaultListeners sets l.DefaultListeners.
func (l *Loaded) findDefaultListeners() {
	c := &l.Config
	if !c.Development || c.Open { // a container's ports are published by number
		return
	}
	l.DefaultListeners = map[string]bool{}
	for key, addr := range map[string]string{
		"quic_bind": c.NativeListen, "api_bind": c.APIListen, "metrics_bind": c.MetricsListen,
		"schema_registry.listen": c.SchemaRegistryListen, "http.listen": c.HTTPListen,
	} {
		isDefault := l.Origins[key] == "development mode"
		if c.SharedDevDir != "" && strings.HasPrefix(l.Origins[key], "file ") { // as felix cluster writes it
			for i := range MaxLocalNodes {
				isDefault = isDefault || addr == "127.0.0.1:"+strconv.Itoa(LocalPorts(i)[key])
			}
		}
		l.DefaultListeners[key] = isDefault
	}
	if c.Native.Advertise != "" { // clients would still be sent to the old port
		delete(l.DefaultListeners, "quic_bind")
	}
}

// findLocalhostListeners sets l.LocalhostListeners.
func (l *Loaded) findLocalhostListeners() {
	c := &l.Config
	l.LocalhostListeners = map[string]bool{}
	for name, addr := range map[string]string{
		"kafka.listen": c.Kafka.Listen, "quic_bind": c.NativeListen, "api_bind": c.APIListen,
		"metrics_bind": c.MetricsListen, "schema_registry.listen": c.SchemaRegistryListen, "http.listen": c.HTTPListen,
		"FELIX_BOOTSTRAP_BIND_ADDR": c.API.BootstrapListen,
	} {
		origin := l.Origins[name]
		isDefault := origin == "default" || origin == "development mode"
		fromFelixCluster := c.SharedDevDir != "" && strings.HasPrefix(origin, "file ")
		l.LocalhostListeners[name] = (isDefault || fromFelixCluster) && strings.HasPrefix(addr, "127.0.0.1:")
	}
}
