package server

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/server/internal/provision"
	"github.com/felixlog/felix/server/internal/supervisor"
)

func newClusterCommand(p Process) *cobra.Command {
	opts := supervisor.Options{Environ: p.Environ, Out: p.Out, Signals: p.Signals}
	c := &opts.Cluster
	c.Host = "127.0.0.1"
	cmd := &cobra.Command{
		Use: "cluster", Short: "Run a development cluster on this machine", Args: noArgs,
		Long: `Run a development cluster on this machine, with one process per node.

The first node listens on the same loopback ports as felix serve, and each further node on the next ones.
Topics have three replicas by default. Credentials for all nodes are in <data-dir>/dev. The nodes inherit
FELIX_* environment variables.

A node that is killed stays down until you run felix serve --config <data-dir>/config/<node>.yml.
Running this command again restarts the same cluster on the same ports. See docs/guides/cluster.md.`,
	}
	flags := cmd.Flags()
	flags.IntVar(&c.Nodes, "nodes", 3, "number of nodes in a new cluster")
	flags.StringVar(&c.Dir, "data-dir", "data", "`directory` for the data, configuration and logs of all nodes")
	flags.BoolVar(&c.FreePorts, "free-ports", false, "choose unused ports for a new cluster")
	flags.StringVar(&opts.ReadyFile, "ready-file", "", "JSON `file` that lists the nodes once all are ready")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		switch existing := c.ExistingNodes(); {
		case c.Dir == "":
			return usageError(errors.New("--data-dir must not be empty"))
		case c.Nodes < 1 || c.Nodes > provision.MaxLocalNodes:
			return usageError(fmt.Errorf("--nodes must be 1 to %d", provision.MaxLocalNodes))
		case existing > 0 && existing != c.Nodes && flags.Changed("nodes"):
			return usageError(fmt.Errorf("%s holds a cluster of %d nodes: omit --nodes, or choose another --data-dir",
				c.Dir, existing))
		case existing > 0:
			c.Nodes = existing
		}
		if c.Dir, err = filepath.Abs(c.Dir); err != nil {
			return err
		}
		if opts.Executable, err = os.Executable(); err != nil {
			return err
		}
		return supervisor.Run(cmd.Context(), opts)
	}
	return cmd
}

func newCertsCommand(p Process) *cobra.Command {
	var d provision.Deployment
	cmd := &cobra.Command{
		Use: "certs ID@HOST...", Short: "Generate certificates and configuration files for a cluster",
		Long: `Generate certificates and a configuration file for each node of a cluster.

The first run creates two CAs in --dir, one for peers and one for the client listeners, and makes its nodes
the controllers. Run it again with the same --dir to add brokers, or to renew certificates, which last
a year. An existing configuration file is never changed. See docs/guides/cluster.md.`,
		Example: "  felix certs node-1@10.0.0.1 node-2@10.0.0.2 node-3@10.0.0.3\n  felix certs node-4@10.0.0.4",
	}
	cmd.Flags().StringVar(&d.Dir, "dir", "felix-certs", "`directory` for the CAs and the nodes' files")
	cmd.Flags().StringVar(&d.InstallDir, "install-dir", "/etc/felix", "`directory` that will hold a node's files on its host")
	cmd.Flags().StringVar(&d.DataDir, "data-dir", "/var/lib/felix", "data `directory` on each host")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if len(args) == 0 {
			return usageError(errors.New("name at least one node, as in node-1@10.0.0.1"))
		}
		hosts, err := provision.ParseHosts(args)
		if err != nil {
			return usageError(err)
		}
		if err := d.Add(hosts); err != nil {
			return err
		}
		for _, h := range hosts {
			_, _ = fmt.Fprintf(p.Out, "Copy %s to %s on %s.\n", filepath.Join(d.Dir, h.Node), d.InstallDir, h.Name)
		}
		_, err = fmt.Fprintf(p.Out, "Start each node with: felix serve --config %s\n"+
			"Give clients %s. Keep the rest of %s secret; you need it to add nodes.\n",
			filepath.Join(d.InstallDir, "felix.yml"), filepath.Join(d.Dir, "ca.pem"), d.Dir)
		return err
	}
	return cmd
}
