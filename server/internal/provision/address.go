package provision

import (
	"fmt"
	"net"
	"os"
	"regexp"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
	"github.com/felixlog/felix/server/internal/ports"
)

var (
	advertisedKeys = []string{
		"peer_advertise_addr", "kafka.advertise_addr", "kafka.advertised_listeners", "client_advertise_addr",
	}
	bindKeys = []string{
		"peer_bind", "kafka.listen", "kafka.listeners", "quic_bind", "api_bind", "schema_registry.listen", "http.listen",
		"metrics_bind",
	}
)

// SetAddress gives an existing node a new host: in its certificate, its configuration file, the other nodes' lists of
// controllers and the felixctl context. The certificate keeps the old address, so it can be installed before the move.
// It returns a warning for each setting that still has the old address.
func (d Deployment) SetAddress(h Host) (warnings []string, _ error) {
	hosts, err := d.hostsToChange()
	if err != nil {
		return nil, err
	}
	if !h.isAmong(hosts) || !d.has(h.Node, configFile) {
		return nil, fmt.Errorf("%s does not exist: to add that node, run felix init %s@%s", d.ConfigFile(h), h.Node, h.Name)
	}
	old := Host{Node: h.Node, Name: d.configuredHost(h)}
	if old.Name == "" {
		return nil, fmt.Errorf("%s is invalid, or advertises no address: correct it first", d.ConfigFile(h))
	}
	if i := slices.IndexFunc(hosts, func(o Host) bool { return o.Name == h.Name && o.Node != h.Node }); i >= 0 {
		return nil, fmt.Errorf("%s is the address of %s: if that node was removed, delete %s", h.Name, hosts[i].Node,
			d.path(hosts[i].Node))
	}
	if _, err := d.loadOwnCert([]Host{h}); err != nil {
		return nil, err // before any file changes
	}
	controllers, err := d.loadControllers()
	if err != nil {
		return nil, err
	}
	if i := slices.IndexFunc(controllers, h.isSameNode); i >= 0 {
		controllers[i] = h
	}
	for _, node := range hosts { // an invalid file must stop this before any other changes
		if err := d.editConfig(node, func(_, value string) string { return value }); err != nil {
			return nil, err
		}
	}
	if err := d.writeControllers(controllers); err != nil {
		return nil, err
	}
	entry := regexp.MustCompile(`(^|[,\s])` + regexp.QuoteMeta(h.Node) + `@[^,\s]+:`)
	mentionsOld := regexp.MustCompile(`(^|[^\w.-])` + regexp.QuoteMeta(old.Name) + `($|[^\w.-])`)
	for _, node := range hosts {
		err := d.editConfig(node, func(key, value string) string {
			if key == "controllers" {
				value = entry.ReplaceAllString(value, "${1}"+h.Node+"@"+h.addr(""))
			} else if node.Node == h.Node {
				value = movedValue(key, value, old, h)
			}
			if old != h && mentionsOld.MatchString(value) {
				warnings = append(warnings, fmt.Sprintf("%s still has the old address in %s. If it means %s, change it "+
					"before you install that file.", d.ConfigFile(node), key, h.Node))
			}
			return value
		})
		if err != nil {
			return nil, err
		}
	}
	return slices.Compact(warnings), d.renew([]Host{h})
}

// movedValue is like movedAddress, but also accepts a list of named listeners.
func movedValue(key, value string, old, next Host) string {
	entries := strings.Split(value, ",")
	for i, entry := range entries {
		if name, addr, isNamed := strings.Cut(strings.TrimRight(entry, " "), "://"); isNamed {
			entries[i] = name + "://" + movedAddress(key, addr, old, next)
		} else {
			entries[i] = movedAddress(key, entry, old, next)
		}
	}
	return strings.Join(entries, ",")
}

// movedAddress returns the value of a setting after its node has moved. An address that the operator has changed to
// something else, such as a load balancer, stays.
func movedAddress(key, value string, old, next Host) string {
	host, port, err := net.SplitHostPort(value)
	resolved, _ := ports.ResolveLocalhost(value)
	// Metrics have no authentication, and a named listener may have none, so never widen them beyond loopback.
	mayWiden := key != "metrics_bind" && key != "kafka.listeners"
	switch {
	case err != nil:
		return value
	case slices.Contains(advertisedKeys, key) && host == old.Name:
		return next.addr(port)
	case !slices.Contains(bindKeys, key):
		return value
	case mayWiden && (value == old.bindAddr(port) || resolved == old.bindAddr(port)):
		return next.bindAddr(port)
	case host == old.Name && !config.IsLoopback(value):
		return next.addr(port)
	default:
		return value
	}
}

// editConfig replaces each value in a node's configuration file, if it has one, with the result of change. It keeps
// comments and the order of the keys.
func (d Deployment) editConfig(h Host, change func(key, value string) string) error {
	if !d.has(h.Node, configFile) {
		return nil
	}
	text, err := os.ReadFile(d.ConfigFile(h))
	if err != nil {
		return err
	}
	doc, err := config.DecodeSingleDocument(text) // writing the file back would drop a second one
	if err != nil {
		return fmt.Errorf("%s: %w", d.ConfigFile(h), err)
	}
	if !editValues(doc, "", change) {
		return nil
	}
	if text, err = yaml.Marshal(doc); err != nil {
		return err
	}
	return datadir.WriteFile(d.ConfigFile(h), text, 0o600)
}

func editValues(n *yaml.Node, key string, change func(key, value string) string) (changed bool) {
	if n.Kind == yaml.ScalarNode {
		old := n.Value
		n.Value = change(key, old)
		return n.Value != old
	}
	for i, child := range n.Content {
		childKey := key
		if n.Kind == yaml.MappingNode {
			if i%2 == 0 {
				continue // a key, which precedes its value
			}
			childKey = strings.TrimPrefix(key+"."+n.Content[i-1].Value, ".")
		}
		changed = editValues(child, childKey, change) || changed
	}
	return changed
}
