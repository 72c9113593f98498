package command

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/logsink"
	"github.com/felixlog/felix/server/internal/provision"
	"github.com/felixlog/felix/server/internal/supervisor"
)

func newClusterCommand(p Process) *cobra.Command {
	out := logsink.New(p.Out) // a blocked write would keep the supervisor from stopping its nodes
	opts := supervisor.Options{Environ: p.Environ, Out: out, Signals: p.Signals}
	c := &opts.Cluster
	c.Host = "127.0.0.1"
	cmd := &cobra.Command{
		Use: "cluster", Short: "Run a development cluster on this machine", Args: noArgs,
		Long: `Run a development cluster on this machine, with one process per node.

The first node has the loopback ports of felix serve. The command prints those of all nodes.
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
		if opts.Environ, err = config.SetFlagsFromEnvironment(flags, p.Environ); err != nil {
			return usageError(err)
		}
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
		defer out.Flush()
		return supervisor.Run(cmd.Context(), opts)
	}
	return cmd
}
