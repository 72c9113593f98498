package config

import (
	"cmp"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/felixlog/felix/metadata"
	"github.com/felixlog/felix/server/internal/config/syntax"
)

// The roles of a node.
const (
	RoleBroker     = "broker"
	RoleController = "controller"
)

const developmentDirKey = "development_dir"

// ClusterConfig configures membership, the peer listener and replication. Load replaces automatic values, such as an
// empty Advertise, with the effective ones.
type ClusterConfig struct {
	Controllers              []Controller // empty on a standalone node
	Zone                     string
	DefaultReplicationFactor int // 0 is automatic

	Listen, Advertise         string
	CertFile, KeyFile, CAFile string
	AllowUnauthenticated      bool

	HeartbeatInterval, ExpiryTimeout time.Duration
	PingInterval, ReplicaLagTime     time.Duration
	SuspectAfter                     time.Duration // 0 disables fast failover

	MoveHold           time.Duration // 0 holds no requests
	MoveLimits         metadata.MoveLimits
	MoveBytesPerSecond int64
	RestoreAfter       time.Duration
	RebalanceAfter     time.Duration
	HandoffTimeout     time.Duration     // 0 skips the handover
	PeerWaitTimeout    time.Duration     // 0 stops without regard to other nodes
	PendingFeatures    metadata.Features // not finalized when the cluster is created
	QuorumReads        string            // "majority" or "lease"
}

// Enabled reports whether the node is a member of a cluster, rather than standalone.
func (c *ClusterConfig) Enabled() bool { return len(c.Controllers) > 0 }

// ElectionTimeout returns how long the controllers wait for their leader. It follows the failure detection of the
// brokers, but leaves time for several elections within a lease.
func (c *ClusterConfig) ElectionTimeout() time.Duration {
	return min(c.SuspectAfter*2/5, c.ExpiryTimeout/10)
}

// HasRole reports whether the node has role.
func (c *Config) HasRole(role string) bool { return slices.Contains(c.Roles, role) }

// Controller is an entry of the controllers setting.
type Controller struct{ ID, Addr string }

// String returns id@host:port.
func (c Controller) String() string { return c.ID + "@" + c.Addr }

func bindControllers(p *[]Controller) binding {
	return binding{
		set: func(s string) error {
			var entries []string
			if err := bindList(&entries).set(s); err != nil && s != "" {
				return err
			}
			*p = nil
			for _, entry := range entries {
				id, addr, _ := strings.Cut(entry, "@")
				if id == "" || !isReachable(addr) {
					return fmt.Errorf("%q is not of the form id@host:port", entry)
				}
				if slices.ContainsFunc(*p, func(c Controller) bool { return c.ID == id || c.Addr == addr }) {
					return fmt.Errorf("%q has a duplicate node id or address", entry)
				}
				*p = append(*p, Controller{ID: id, Addr: addr})
			}
			return nil
		},
		get: func() string {
			var entries []string
			for _, c := range *p {
				entries = append(entries, c.String())
			}
			return strings.Join(entries, ",")
		},
	}
}

// isReachable reports whether addr has a specific host and port.
func isReachable(addr string) bool {
	return syntax.CheckAddr(addr) == nil && syntax.PortOf(addr) != "" && !isWildcard(addr)
}

func isWildcard(addr string) bool {
	host, _, _ := net.SplitHostPort(addr)
	return host == "" || net.ParseIP(host).IsUnspecified()
}

// controllerAddr returns the address of node in the controllers setting, or "" if it is not listed.
func (c *ClusterConfig) controllerAddr(node string) string {
	for _, member := range c.Controllers {
		if member.ID == node {
			return member.Addr
		}
	}
	return ""
}

func (l *Loaded) deriveClusterDefaults() {
	c := &l.Config.Cluster
	if c.Enabled() {
		c.Advertise = cmp.Or(c.Advertise, c.controllerAddr(l.Config.NodeID), c.Listen)
		c.Listen = cmp.Or(c.Listen, c.Advertise)
	}
	if l.Origins["node_heartbeat_interval_ms"] == "default" {
		c.HeartbeatInterval = min(c.HeartbeatInterval, (c.ExpiryTimeout / 3).Truncate(time.Millisecond))
	}
}

func (c *Config) validateRoles() error {
	unknown := func(role string) bool { return role != RoleBroker && role != RoleController }
	switch roles := strings.Join(c.Roles, ","); {
	case len(c.Roles) == 0 || slices.ContainsFunc(c.Roles, unknown):
		return fmt.Errorf("roles %q: use broker, controller or both", roles)
	case !c.Cluster.Enabled() && (!c.HasRole(RoleBroker) || !c.HasRole(RoleController)):
		return fmt.Errorf("roles %q: a standalone node needs broker,controller; set controllers to join a cluster", roles)
	case !c.HasRole(RoleController) && c.Cluster.controllerAddr(c.NodeID) != "":
		return fmt.Errorf("roles %q: node %s is listed in controllers, so it needs the controller role", roles, c.NodeID)
	case !c.HasRole(RoleController) && c.API.Bootstrap:
		return fmt.Errorf("roles %q: unset FELIX_BOOTSTRAP_ENABLED, because only controllers can sign tokens", roles)
	case !c.HasRole(RoleBroker) && c.Kafka.Listen+c.NativeListen+c.HTTPListen != "":
		return fmt.Errorf("roles %q: http.listen, kafka.listen and quic_bind need the broker role", roles)
	}
	return nil
}

func (c *ClusterConfig) validateTimings() []error {
	var errs syntax.ErrorList
	if 2*c.HeartbeatInterval > c.ExpiryTimeout {
		errs.Addf("node_heartbeat_interval_ms must be at most half of node_expiry_timeout_ms, or leases would lapse")
	}
	if c.SuspectAfter != 0 && c.SuspectAfter < 2*c.PingInterval {
		errs.Addf("leader_suspect_after_ms must be 0 or at least twice peer_ping_interval_ms")
	}
	return errs
}

func (l *Loaded) validateCluster() []error {
	c := &l.Config.Cluster
	errs := syntax.ErrorList(append(c.validateTimings(), l.Config.validateRoles(), l.Config.validateSharedDevMode()))
	if !c.Enabled() {
		if c.Advertise+c.CertFile+c.KeyFile+c.CAFile != "" || c.DefaultReplicationFactor > 1 {
			errs.Addf("peer_advertise_addr, peer_tls and a default_replication_factor above 1 need a cluster: set controllers")
		}
		return errs
	}
	if l.Origins["node_id"] == "default" {
		errs.Addf("controllers is set, so node_id must be set too; a node that ran without it is named %s", l.Config.NodeID)
	}
	if listed := c.controllerAddr(l.Config.NodeID); !isReachable(c.Advertise) {
		errs.Addf("set peer_advertise_addr to a host and port that other nodes can reach")
	} else if listed != "" && listed != c.Advertise {
		errs.Addf("controllers lists this node, %s, at %s, but its peer_advertise_addr is %s: if its address has "+
			"changed, use the new one in both settings; if it is another node, give it its own node_id",
			l.Config.NodeID, listed, c.Advertise)
	}
	if !c.AllowUnauthenticated && slices.Contains([]string{c.CertFile, c.KeyFile, c.CAFile}, "") {
		errs.Addf("a cluster needs peer_tls.cert, peer_tls.key and peer_tls.ca: generate them with felix init, " +
			"or set FELIX_INTERNAL_ALLOW_UNAUTHENTICATED=true on a trusted network")
	}
	if native := l.Config.NativeListen; native != "" && isWildcard(native) && l.Config.Native.Advertise == "" {
		errs.Addf("quic_bind %s is a wildcard address: set client_advertise_addr, so that clients can find this node", native)
	}
	return errs
}

// validateSharedDevMode keeps a copied development configuration from exposing a node.
func (c *Config) validateSharedDevMode() error {
	if c.SharedDevDir == "" {
		return nil
	}
	if c.Kafka.AnonymousTenant == "" {
		return fmt.Errorf("%s needs FELIX_KAFKA_ANONYMOUS_TENANT, the tenant of the development tokens", developmentDirKey)
	}
	for _, addr := range []string{c.Kafka.Listen, c.NativeListen, c.APIListen} {
		if addr != "" && !IsLoopback(addr) && !c.AllowInsecure {
			return fmt.Errorf("%s turns development mode on, but %s is reachable from other machines: "+
				"bind 127.0.0.1, or pass --allow-insecure", developmentDirKey, addr)
		}
	}
	return nil
}

func (c *ClusterConfig) warnings() []string {
	switch {
	case !c.Enabled() && c.Listen != "":
		return []string{"peer_bind has no effect: controllers is not set, so this is a standalone node"}
	case c.Enabled() && c.AllowUnauthenticated:
		return []string{"FELIX_INTERNAL_ALLOW_UNAUTHENTICATED is on: anyone who can reach " + c.Listen +
			" can read and change all data"}
	}
	return nil
}
