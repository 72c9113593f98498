package command

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/provision"
)

const initHelp = `Write a secure configuration for one node or a cluster: certificates, a configuration file for each
node, the first administrator's secret and a felixctl context.
Without arguments, it configures one node on loopback.

The nodes of the first run become the controllers. Run it again with the same --dir to add brokers, or to renew
certificates, which last a year. Existing configuration files and secrets are kept. See docs/guides/production.md.`

func newInitCommand(p Process) *cobra.Command {
	var d provision.Deployment
	cmd := &cobra.Command{
		Use: "init [ID@HOST...]", Short: "Write a production configuration for one node or a cluster", Long: initHelp,
		Example: "  felix init node-1@10.0.0.1 node-2@10.0.0.2 node-3@10.0.0.3\n" +
			"  felix init node-1@felix.example.com --tls-cert chain.pem --tls-key key.pem",
	}
	flags := cmd.Flags()
	flags.StringVar(&d.Dir, "dir", "felix-config", "output `directory`")
	flags.StringVar(&d.DataDir, "data-dir", "",
		"data `directory` on each host (default /var/lib/felix, or inside --dir without arguments)")
	flags.StringSliceVar(&d.ExtraNames, "san", nil, "additional host `names` or IP addresses that clients connect to")
	flags.StringVar(&d.CertFile, "tls-cert", "", "`file` with your own certificate chain, valid for every host")
	flags.StringVar(&d.KeyFile, "tls-key", "", "`file` with the private key of --tls-cert")
	flags.StringVar(&d.CAFile, "tls-ca", "", "`file` with the CA of --tls-cert, unless it is a public one")
	flags.StringVar(&d.PostgresURLFile, "postgres-url-file", "", "`file` with the URL of a database for the metadata")
	flags.BoolVar(&d.SchemaRegistry, "schema-registry", false, "serve the schema registry on port 8081")
	flags.BoolVar(&d.HTTP, "http", false, "serve the HTTP API for records, queues and caches on port 8082")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if _, err := config.SetFlagsFromEnvironment(flags, p.Environ); err != nil {
			return usageError(err)
		}
		if (d.CertFile == "") != (d.KeyFile == "") || d.CertFile == "" && d.CAFile != "" {
			return usageError(errors.New("your own certificate needs both --tls-cert and --tls-key"))
		}
		local := len(args) == 0
		if local {
			args, d.DataDir = []string{"node-1@127.0.0.1"}, cmp.Or(d.DataDir, config.DirPlaceholder+"/data")
		}
		d.DataDir = cmp.Or(d.DataDir, "/var/lib/felix")
		hosts, err := provision.ParseHosts(args)
		if err != nil {
			return usageError(err)
		}
		if err := d.Add(hosts); err != nil {
			return err
		}
		_, err = io.WriteString(p.Out, nextSteps(d, hosts, local))
		return err
	}
	return cmd
}

// nextSteps returns the instructions that felix init prints.
func nextSteps(d provision.Deployment, hosts []provision.Host, local bool) string {
	var b strings.Builder
	fmt.Fprintf(&b, "Wrote %s. It holds private keys and the administrator's secret: keep it safe.\n\n", d.Dir)
	if local {
		fmt.Fprintf(&b, "Start the node:\n  felix serve --config %s\n", d.ConfigFile(hosts[0]))
	} else {
		for _, h := range hosts {
			fmt.Fprintf(&b, "Copy %s to %s.\n", filepath.Join(d.Dir, h.Node), h.Name)
		}
		fmt.Fprintf(&b, "Start each node from its own directory. With the systemd unit:\n"+
			"  sudo install -o felix -m 600 -t /etc/felix %s/*\n  sudo systemctl enable --now felix\n"+
			"Otherwise, run felix serve --config DIRECTORY/felix.yml as the node's user.\n", hosts[0].Node)
	}
	fmt.Fprintf(&b, "Then connect as the administrator:\n"+
		"  felixctl context add production --from %s --use\n  felixctl cluster status --wait\n", d.ContextFile())
	isName := func(h provision.Host) bool { return net.ParseIP(h.Name) == nil }
	if len(hosts) > 1 && slices.ContainsFunc(hosts, isName) {
		b.WriteString("\nWarning: the Rust and Python clients of the native protocol cannot follow a redirect to a " +
			"host name.\nIf you use them, give IP addresses instead. Kafka clients, the Go client and felixctl work " +
			"with either.\n")
	}
	return b.String()
}
