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
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/server/internal/certs"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/provision"
)

const initHelp = `Write a secure configuration for one node or a cluster: certificates, a configuration file for each
node, the first administrator's secret and a felixctl context.
Without arguments, it configures one node on loopback, or renews the certificates of an existing directory.

The nodes of the first run become the controllers. Run it again with the same --dir to add brokers. Existing
configuration files and secrets are kept. Certificates last a year. See docs/guides/production.md.`

const replaceCAHelp = `Replace the CA that clients trust (server), or the one that nodes trust (peer).
To avoid an outage, install the new files on every node after each of the three steps:

  add      creates a new CA, and trusts it beside the old one
  switch   issues the nodes' certificates from the new CA
  retire   stops trusting the old CA

Repeating a step is harmless. The old key is renamed, not deleted. See docs/guides/runbooks.md.`

// installCertificates tells the operator to install the files that a command has renewed.
const installCertificates = "Install each node's .pem and .key files on its host, without a restart:\n" +
	"  sudo install -o felix -m 600 -t /etc/felix *.pem *.key\n" +
	"Then check that felixctl cluster status says neither \"cannot load\" nor \"different CAs\".\n"

// initCommand holds the flags of felix init and its subcommands.
type initCommand struct {
	provision.Deployment
	p Process
}

func newInitCommand(p Process) *cobra.Command {
	c := &initCommand{p: p}
	cmd := &cobra.Command{
		Use: "init [ID@HOST...]", Short: "Write a production configuration, and renew its certificates", Long: initHelp,
		Example: "  felix init node-1@10.0.0.1 node-2@10.0.0.2 node-3@10.0.0.3\n" +
			"  felix init node-1@felix.example.com --tls-cert chain.pem --tls-key key.pem",
		Args: cobra.ArbitraryArgs, PersistentPreRunE: c.checkFlags, RunE: c.add,
	}
	cmd.PersistentFlags().StringVar(&c.Dir, "dir", provision.DefaultDir, "the configuration's `directory`")
	flags := cmd.Flags()
	flags.StringVar(&c.DataDir, "data-dir", "",
		"data `directory` on each host (default: the controllers', or /var/lib/felix; inside --dir without arguments)")
	flags.StringVar(&c.PostgresURLFile, "postgres-url-file", "", "`file` with the URL of a database for the metadata")
	flags.BoolVar(&c.SchemaRegistry, "schema-registry", false, "serve the schema registry on port 8081")
	flags.BoolVar(&c.HTTP, "http", false, "serve the HTTP API for records, queues and caches on port 8082")
	renew := &cobra.Command{Use: "renew", Short: "Renew the certificates of all nodes", Args: noArgs, RunE: c.renew}
	setAddress := &cobra.Command{Use: "set-address ID@HOST", Short: "Give a node a new address", RunE: c.setAddress}
	replaceCA := &cobra.Command{
		Use: "replace-ca server|peer add|switch|retire", Short: "Replace a CA in three steps", Long: replaceCAHelp,
		RunE: c.replaceCA,
	}
	for _, issuing := range []*cobra.Command{cmd, renew, setAddress, replaceCA} {
		flags := issuing.Flags()
		if issuing != replaceCA {
			flags.StringSliceVar(&c.ExtraNames, "san", nil, "additional host `names` or IP addresses that clients connect to")
		}
		flags.StringVar(&c.CertFile, "tls-cert", "", "`file` with your own certificate chain, valid for every host")
		flags.StringVar(&c.KeyFile, "tls-key", "", "`file` with the private key of --tls-cert")
		flags.StringVar(&c.CAFile, "tls-ca", "", "`file` with the CA of --tls-cert, unless it is a public one")
	}
	cmd.AddCommand(renew, setAddress, replaceCA, &cobra.Command{
		Use: "list", Aliases: []string{"ls"}, Short: "List the certificates, with their names and ends", Args: noArgs,
		Example: "  felix init list\n  sudo felix init list --dir /etc/felix", RunE: c.list,
	})
	return cmd
}

func (c *initCommand) checkFlags(cmd *cobra.Command, _ []string) error {
	if _, err := config.SetFlagsFromEnvironment(cmd.Flags(), c.p.Environ); err != nil {
		return usageError(err)
	}
	if (c.CertFile == "") != (c.KeyFile == "") || c.CertFile == "" && c.CAFile != "" {
		return usageError(errors.New("your own certificate needs both --tls-cert and --tls-key"))
	}
	return nil
}

func (c *initCommand) add(cmd *cobra.Command, args []string) error {
	local := len(args) == 0
	if local {
		// The default node must not be added to another deployment.
		existing, err := c.Hosts()
		if err == nil && !slices.Equal(existing, []provision.Host{{Node: "node-1", Name: "127.0.0.1"}}) {
			if c.SchemaRegistry || c.HTTP || c.PostgresURLFile != "" {
				return usageError(fmt.Errorf("%s already exists: name the nodes that the flags apply to", c.Dir))
			}
			return c.renew(cmd, nil)
		}
		args, c.DataDir = []string{"node-1@127.0.0.1"}, cmp.Or(c.DataDir, config.DirPlaceholder+"/data")
	}
	hosts, err := provision.ParseHosts(args)
	if err != nil {
		return usageError(err)
	}
	if err := c.Add(hosts); err != nil {
		return err
	}
	return c.print(nextSteps(c.Deployment, hosts, local), c.Warnings(hosts))
}

func (c *initCommand) print(text string, warnings []string) error {
	for _, warning := range warnings {
		text += "\nWarning: " + warning + "\n"
	}
	_, err := io.WriteString(c.p.Out, text)
	return err
}

func (c *initCommand) renew(*cobra.Command, []string) error {
	hosts, err := c.Renew()
	if err != nil {
		return err
	}
	var b strings.Builder
	for _, h := range hosts {
		fmt.Fprintf(&b, "Wrote the certificates in %s.\n", filepath.Join(c.Dir, h.Node))
	}
	warnings := c.Warnings(hosts)
	if c.CertFile != "" {
		warnings = append(warnings, "if this certificate has another CA or another first DNS name, clients will reject "+
			"it. Before you install it, give them both CAs, and native clients the server_name in "+c.ContextFile()+
			". Import that context again.")
	}
	return c.print(b.String()+"\n"+installCertificates, warnings)
}

func (c *initCommand) setAddress(_ *cobra.Command, args []string) error {
	hosts, err := provision.ParseHosts(args)
	if err != nil || len(hosts) != 1 {
		return usageError(cmp.Or(err, errors.New("name one node and its new address, such as node-3@10.0.0.33")))
	}
	h := hosts[0]
	warnings, err := c.SetAddress(h)
	if err != nil {
		return err
	}
	return c.print(fmt.Sprintf("%s now has the address %s in %s.\n\n"+
		"Install its felix.yml and its .pem and .key files, and restart it at that address.\n"+
		"Install the other nodes' felix.yml too; they need no restart.\n"+
		"Then replace the old address in your clients' settings, and import %s again.\n",
		h.Node, h.Name, c.Dir, c.ContextFile()), append(warnings, c.Warnings(hosts)...))
}

func (c *initCommand) replaceCA(_ *cobra.Command, args []string) error {
	cas := map[string]provision.CA{provision.ServerCA.Name: provision.ServerCA, provision.PeerCA.Name: provision.PeerCA}
	steps := []provision.Step{provision.Add, provision.Switch, provision.Retire}
	if len(args) != 2 || cas[args[0]].Name == "" || !slices.Contains(steps, provision.Step(args[1])) {
		return usageError(errors.New("name the CA, server or peer, and the step: add, switch or retire"))
	}
	ca, step := cas[args[0]], provision.Step(args[1])
	inProgress := c.NextStep(ca) != provision.Add
	if err := c.ReplaceCA(ca, step); err != nil {
		return err
	}
	file := filepath.Join(c.Dir, ca.File())
	giveToClients := "Give " + file + " to every client, and restart those that read it only once.\n"
	next := "When all of that is done, and not before, run:\n  " + c.Command(ca, c.NextStep(ca)) + "\n"
	if c.HasExpired(ca) {
		next = "The old CA has expired, so do not wait for a healthy status before you run:\n  " +
			c.Command(ca, c.NextStep(ca)) + "\n"
	}
	var done string
	switch {
	case step == provision.Add:
		done = file + " now has the old CA and a new one."
		if ca == provision.ServerCA {
			next = giveToClients + next
		}
	case step == provision.Switch:
		done = "The nodes' certificates are now from the new CA."
	case !inProgress:
		return c.print("No replacement of that CA is in progress, so nothing was changed.\n", nil)
	case ca == provision.ServerCA:
		done, next = file+" now has only the new CA.", giveToClients
	default:
		done = file + " now has only the new CA."
		next = "Finally, restart the nodes one at a time, to close the connections that the old CA has admitted.\n" +
			"Before each restart, wait for felixctl cluster status --wait=in-sync.\n"
	}
	return c.print(done+"\n\n"+installCertificates+next, c.MissingNodes())
}

func (c *initCommand) list(*cobra.Command, []string) error {
	all, err := c.Certificates()
	if len(all) == 0 {
		return cmp.Or(err, fmt.Errorf("%s has no certificates", c.Dir))
	}
	var b strings.Builder
	table, now := tabwriter.NewWriter(&b, 0, 0, 2, ' ', 0), time.Now()
	_, _ = fmt.Fprintln(table, "FILE\tENDS\tSTATE\tISSUER\tNAMES")
	for _, cert := range all {
		state, names := "valid", strings.Join(certs.Names(cert.Certificate), " ")
		if now.After(cert.NotAfter) {
			state = "expired"
		} else if certs.EndsSoon(cert.Certificate, now) {
			state = "ends soon"
		}
		_, _ = fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\n", cert.File, certs.FormatEnd(cert.Certificate), state,
			cert.Issuer.CommonName, cmp.Or(names, cert.Subject.CommonName))
	}
	return errors.Join(table.Flush(), c.print(b.String(), c.Warnings(nil)), err)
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
