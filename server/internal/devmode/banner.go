package devmode

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/config/kafkaimage"
)

// Felixctl returns the shell word that runs felixctl, for a user who started the server as program. That is
// "./felixctl" in an archive, "./bin/felixctl" after make run, and "felixctl" if the programs are on the PATH.
func Felixctl(program string) string {
	dir, _ := filepath.Split(program)
	path := dir + "felixctl"
	if _, err := os.Stat(path); err != nil {
		return "felixctl"
	}
	if strings.Contains(path, " ") {
		return strconv.Quote(path)
	}
	return path
}

// PrintBanner prints the node's addresses and example commands, which start with felixctl. linked reports that felixctl
// finds the node by itself.
func PrintBanner(w io.Writer, version, felixctl string, a Addresses, c *config.Config, linked bool) {
	files := Files{c.DevDir()}
	metrics := "off"
	if a.Metrics != "" {
		metrics = "http://" + config.Dialable(a.Metrics) + "/metrics, /live and /ready"
	}
	var b strings.Builder
	line := func(format string, args ...any) { _, _ = fmt.Fprintf(&b, format+"\n", args...) }
	line("\n  Felix %s is running in development mode with its data in %s.\n", version, c.DataDir)
	if a.Kafka != "" {
		line("    Kafka     %s   (plaintext, SASL optional, tenant %s)", a.Kafka, c.Kafka.AnonymousTenant)
	}
	if a.Native != "" {
		transports := "QUIC"
		if c.Native.TCP {
			transports = "QUIC and TCP"
		}
		line("    native    %s   (%s; CA certificate %s, token %s)",
			a.Native, transports, certs.CAFile(files.Dir), files.Token())
	}
	if a.API != "" {
		line("    API       http://%s   (token %s)", config.Dialable(a.API), files.APIToken())
	}
	if a.SchemaRegistry != "" {
		line("    schemas   http://%s   (schema registry, no authentication)", config.Dialable(a.SchemaRegistry))
	} else if c.SchemaRegistryListen != "" {
		line("    schemas   off, because %s is in use; see --schema-registry-listen", c.SchemaRegistryListen)
	}
	if a.HTTP != "" {
		line("    HTTP      http://%s   (records, queues and caches, no authentication)", config.Dialable(a.HTTP))
	} else if c.HTTPListen != "" {
		line("    HTTP      off, because %s is in use; see --http-listen", c.HTTPListen)
	}
	line("    metrics   %s\n\n%s  Try it in another terminal:", metrics, ConsoleLines(c))
	if a.Kafka != "" {
		line("    echo hello | kcat -b %[1]s -P -t greetings\n    kcat -b %[1]s -C -t greetings -e\n    "+
			"%[2]s topic list%[3]s", a.Kafka, felixctl, brokersFlag(a.Kafka))
	}
	if a.Native != "" && a.API != "" { // the native protocol does not auto-create streams
		line("%s    %s topic create payments", files.ExportLine(linked), felixctl)
		line("    %[1]s pub payments hello\n    %[1]s sub payments --exit", felixctl)
	}
	line("\n  Press Ctrl-C to shut down gracefully.\n")
	_, _ = io.WriteString(w, b.String()) // the banner is best effort
}

// PrintOpenBanner is like PrintBanner for the development container.
func PrintOpenBanner(w io.Writer, version string, c *config.Config) {
	var b strings.Builder
	line := func(format string, args ...any) { _, _ = fmt.Fprintf(&b, format+"\n", args...) }
	mode, httpAccess := "open to anyone who can reach it", "no authentication"
	if c.Container.NeedsCredentials() {
		mode, httpAccess = "with the security settings of its Kafka variables", "needs a user and its password"
	}
	line("\n  Felix %s is running in development mode, %s.", version, mode)
	if c.OnKafkaVolume() {
		line("  It keeps its data in %s.\n", c.DataDir)
	} else {
		line("  To keep its data, mount a volume on %s.\n", c.DataDir)
	}
	for _, l := range c.Kafka.Listeners() {
		if l.Name != kafkaimage.ToolsListener {
			mechanisms := cmp.Or(strings.Join(c.Container.Mechanisms[l.Name], " or "), "no authentication")
			line("    Kafka     %s   (listener %s on %s, %s)", l.Advertise, l.Name, l.Listen, mechanisms)
		}
	}
	if users := c.Container.Rules.Passwords; len(users) > 0 {
		line("    users     %s", strings.Join(slices.Sorted(maps.Keys(users)), ", "))
	}
	line("    native    %s   (CA certificate and token in %s)", config.Dialable(c.NativeListen), c.DevDir())
	if c.SchemaRegistryListen != "" {
		line("    schemas   http://%s   (schema registry, %s)", config.Dialable(c.SchemaRegistryListen), httpAccess)
	}
	if c.HTTPListen != "" {
		line("    HTTP      http://%s   (records, queues and caches, %s)", config.Dialable(c.HTTPListen), httpAccess)
	}
	line("\n%s  Run felixctl with:\n    docker exec CONTAINER felixctl topic list\n", ConsoleLines(c))
	_, _ = io.WriteString(w, b.String()) // the banner is best effort
}

// ConsoleLines returns the banner's paragraph with a node's sign-in link, or "" if the node has no console.
func ConsoleLines(c *config.Config) string {
	link, err := os.ReadFile(Files{c.LocalDevDir()}.ConsoleLink())
	if err != nil || !c.Console.Enabled || c.APIListen == "" {
		return ""
	}
	return "  Open the console with this single-use link:\n    " + string(link) + "\n"
}

// brokersFlag returns the felixctl flag for a Kafka address, or "" for the default address.
func brokersFlag(addr string) string {
	if addr == "127.0.0.1:9092" {
		return ""
	}
	return " --brokers " + addr
}

// ExportLine returns the banner line that points felixctl at the node, or "" if felixctl finds it through a link.
func (d Files) ExportLine(linked bool) string {
	if linked {
		return ""
	}
	return "    export FELIX_CLI_CONFIG=" + d.FelixctlConfig() + "\n"
}
