package provision

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/ports"
)

// MaxLocalNodes is the maximum size of a Local cluster.
const MaxLocalNodes = config.MaxLocalNodes

// Local describes a development cluster on one machine. A node's certificates and configuration are outside its data
// directory, so that it can restart after that directory is deleted.
type Local struct {
	Dir       string // absolute
	Host      string // a loopback IP address
	Nodes     int
	FreePorts bool
}

// NodeID returns the ID of the node with zero-based index i.
func NodeID(i int) string { return "node-" + strconv.Itoa(i+1) }

// DevDir returns the directory of the shared development credentials.
func (l Local) DevDir() string { return filepath.Join(l.Dir, "dev") }

func (l Local) certDir() string { return filepath.Join(l.Dir, "certs") }

func (l Local) configDir() string { return filepath.Join(l.Dir, "config") }

// ConfigFile returns the path of a node's configuration file.
func (l Local) ConfigFile(i int) string { return filepath.Join(l.configDir(), NodeID(i)+".yml") }

// ExistingNodes returns the number of nodes that already have a configuration file.
func (l Local) ExistingNodes() int {
	for i := 0; ; i++ {
		if _, err := os.Stat(l.ConfigFile(i)); err != nil {
			return i
		}
	}
}

// IssueCerts creates or renews the nodes' peer certificates.
func (l Local) IssueCerts() error {
	for i := range l.Nodes {
		if err := issuePeerCert(l.certDir(), NodeID(i), time.Now()); err != nil {
			return err
		}
	}
	return nil
}

// Settings chooses ports and returns the settings of each node. Every node is a broker and a controller.
func (l Local) Settings(ctx context.Context) ([]Settings, error) {
	nodes := make([]Settings, l.Nodes)
	var controllers []string
	for i := range nodes {
		id := NodeID(i)
		s := memberSettings(id, "", filepath.Join(l.Dir, id), filepath.Join(l.certDir(), id))
		s["development_dir"], s["default_replication_factor"] = l.DevDir(), strconv.Itoa(min(l.Nodes, 3))
		for key, port := range config.LocalPorts(i) {
			var err error
			if s[key], err = l.chooseAddr(ctx, key, port); err != nil {
				return nil, err
			}
		}
		nodes[i] = s
		controllers = append(controllers, config.Controller{ID: id, Addr: s["peer_bind"]}.String())
	}
	for _, s := range nodes {
		s["controllers"] = strings.Join(controllers, ",")
	}
	return nodes, nil
}

// FreeListeners returns listen addresses for a standalone node in a test. Unlike those that the kernel chooses for
// port 0, they stay free while the node is stopped.
func FreeListeners(ctx context.Context) (s Settings, err error) {
	l := Local{Host: PrivateLoopback(), FreePorts: true}
	s = Settings{}
	for key, first := range config.LocalPorts(0) {
		if s[key], err = l.chooseAddr(ctx, key, first); err != nil {
			return nil, err
		}
	}
	delete(s, "peer_bind")
	return s, nil
}

// chooseAddr returns an unused address for a listener. Free ports are chosen below the kernel's ephemeral range, so
// that no outgoing connection takes one while its node is down.
func (l Local) chooseAddr(ctx context.Context, key string, port int) (addr string, err error) {
	if !l.FreePorts {
		return defaultAddr(ctx, key, net.JoinHostPort(l.Host, strconv.Itoa(port)))
	}
	const lowest, ephemeral, attempts = 10000, 32768, 100
	for range attempts {
		port = lowest + 2*rand.IntN((ephemeral-lowest)/2)
		// A port is unbound until its node starts, and on macOS all tests share 127.0.0.1. Each even port is therefore
		// reserved, across processes and until ctx is done, by a UDP socket on the next port.
		var reservation net.PacketConn
		reservation, err = new(net.ListenConfig).ListenPacket(ctx, "udp", net.JoinHostPort(l.Host, strconv.Itoa(port+1)))
		if err != nil {
			continue
		}
		context.AfterFunc(ctx, func() { _ = reservation.Close() })
		addr = net.JoinHostPort(l.Host, strconv.Itoa(port))
		err = ports.TryBind(ctx, addr, key == "quic_bind")
		if twin := ports.IPv6Twin(addr); err == nil && twin != "" {
			err = ports.IgnoreMissingIPv6(ports.TryBind(ctx, twin, key == "quic_bind"))
		}
		if err == nil {
			return addr, nil
		}
	}
	return "", err
}

// defaultAddr returns the address to write into a node's configuration for a listener whose usual address is addr.
func defaultAddr(ctx context.Context, key, addr string) (string, error) {
	isFirstKafkaPort := strings.HasSuffix(addr, ":9092")
	switch {
	case key != "kafka.listen" && key != "peer_bind":
		// The node moves or disables these listeners by itself, at each start at which their ports are busy.
		return addr, nil
	case !isFirstKafkaPort:
		// The other nodes must know this address, so a busy port is replaced now and for good.
		return ports.Choose(ctx, addr, false), nil
	case ports.InUse(ctx, addr, false):
		// Clients connect to 9092 by default. If it moved, they would reach the other program without noticing.
		return "", fmt.Errorf("%s or %s: address already in use: stop the program that uses it, or pass --free-ports",
			addr, ports.IPv6Twin(addr))
	}
	return addr, nil
}

// WriteConfigs writes the configuration files of a new cluster, either all or none.
func (l Local) WriteConfigs(ctx context.Context) error {
	nodes, err := l.Settings(ctx)
	if err != nil {
		return err
	}
	staging := l.configDir() + ".tmp"
	if err := errors.Join(os.RemoveAll(staging), os.MkdirAll(staging, 0o700)); err != nil {
		return err
	}
	for i, s := range nodes {
		if err := s.write(filepath.Join(staging, filepath.Base(l.ConfigFile(i)))); err != nil {
			return err
		}
	}
	return os.Rename(staging, l.configDir())
}

// PrivateLoopback returns a random loopback address, so that other tests cannot take the ports of a stopped node. Only
// Linux routes all of 127.0.0.0/8.
func PrivateLoopback() string {
	if runtime.GOOS != "linux" {
		return "127.0.0.1"
	}
	return fmt.Sprintf("127.%d.%d.%d", 1+rand.IntN(254), rand.IntN(256), 1+rand.IntN(254))
}
