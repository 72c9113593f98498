package tenantcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/units"
	"github.com/felixlog/felix/metadata/mirrorsource"
	"github.com/felixlog/felix/mirror/connector"
)

// aclCopy is one run of "acl copy".
type aclCopy struct {
	*app
	skipACLs, skipQuotas, dryRun bool
	warnings                     []string
}

func (a *app) aclCopyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "copy", Short: "Copy the ACLs and client quotas of another cluster, once", Args: cli.NoArgs,
		Long: `Read the ACLs and client quotas of a Kafka or Felix cluster, show the plan, ask, and add them to your tenant.
The command removes nothing, and can be repeated. It skips an ALLOW that has no meaning here or would allow more than
on the source. If a DENY cannot be copied, it changes nothing.

felixctl itself connects to the source, where its user needs Describe and DescribeConfigs on the cluster.`,
		Example: "  felixctl acl copy --from kafka.example.com:9093 --source-tls --source-mechanism SCRAM-SHA-512 " +
			"--source-user admin --source-secret-file admin.secret",
	}
	sourceFlags, c := cli.AddSourceFlags(cmd), &aclCopy{app: a}
	cmd.Flags().BoolVar(&c.skipACLs, "skip-acls", false, "copy only the client quotas")
	cmd.Flags().BoolVar(&c.skipQuotas, "skip-quotas", false, "copy only the ACLs")
	cmd.Flags().BoolVar(&c.dryRun, "dry-run", false, "only show the plan")
	cmd.MarkFlagsMutuallyExclusive("skip-acls", "skip-quotas")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		settings, err := sourceFlags()
		if err != nil || settings.Addresses == nil {
			return cmp.Or(err, cli.UsageErrorf("--from is required, as in --from kafka.example.com:9092"))
		}
		return c.run(cmd.Context(), &settings)
	}
	return cmd
}

func (c *aclCopy) run(ctx context.Context, settings *apitypes.MirrorSettings) error {
	source, err := c.readSource(ctx, settings)
	if err != nil {
		return err
	}
	var target *kafka.Access
	err = kafkaconn.WithClient(ctx, c.App, func(ctx context.Context, client *kafka.Client) (err error) {
		target, err = c.readTarget(ctx, client)
		return err
	})
	if err != nil {
		return err
	}
	plan := kafka.PlanAccessCopy(source, target)
	plan.Warnings = slices.Concat(c.warnings, plan.Warnings, c.boundAdministrators(ctx, plan.Add),
		c.namesakeAdministrators(ctx, plan.HavePassword))
	if err := c.printPlan(plan); err != nil {
		return err
	}
	changes := units.CountNoun(len(plan.Add), "ACL") + " and " + units.CountNoun(len(plan.Quotas), "client quota")
	switch {
	case len(plan.Blockers) > 0:
		return cli.RejectedErrorf("nothing was copied, because the other ACLs would allow too much without %s: follow its "+
			"reason, or replace it on the source with a DENY for each of its users", plan.Blockers[0].Item)
	case len(plan.Add)+len(plan.Quotas) == 0:
		c.Infof("there is nothing to copy")
		return nil
	case c.dryRun:
		c.Infof("%s would be copied; nothing was changed", changes)
		return nil
	}
	if err := c.Confirm("copy " + changes); err != nil {
		return err
	}
	err = kafkaconn.WithClient(ctx, c.App, func(ctx context.Context, client *kafka.Client) error {
		// The quotas go first, because a copied DENY could keep the caller from setting them.
		if len(plan.Quotas) > 0 {
			if err := client.SetClientQuotas(ctx, plan.Quotas...); err != nil {
				return err
			}
		}
		if len(plan.Add) == 0 {
			return nil
		}
		return client.CreateACLs(ctx, plan.Add) // one request, so that no ALLOW is stored without a DENY
	})
	if err == nil {
		c.Infof("copied %s", changes)
	}
	return err
}

func (c *aclCopy) readSource(ctx context.Context, settings *apitypes.MirrorSettings) (*kafka.Access, error) {
	s := settings.ApplyTo(mirrorsource.Source{})
	to, err := connector.New(s, connector.Options{Dialer: &net.Dialer{}, Clock: &c.Clock})
	if err != nil {
		return nil, cli.UsageErrorf("%w", err)
	}
	if exposure := s.Exposure(); exposure != "" && !settings.AllowPlaintextPassword {
		return nil, cli.UsageErrorf("%s, or allow that with --allow-plaintext-password", exposure)
	}
	kc, err := kgo.NewClient(append(to.ClientOptions(), kgo.SeedBrokers(s.Addrs...), kgo.ClientID("felixctl"),
		kgo.DisableClientMetrics(), kgo.RequestRetries(2))...)
	if err != nil {
		return nil, cli.UsageErrorf("%w", err)
	}
	defer kc.Close()
	ctx, cancel := c.WithKafkaTimeout(ctx)
	defer cancel()
	if err := to.Retry(ctx, func() error { return kc.Ping(ctx) }); err != nil {
		return nil, cli.UnreachableErrorf("connect to the source: %s", to.Explain(s.String(), err))
	}
	client, access := kafka.New(kc), &kafka.Access{}
	failed := func(err error, remedy string) (*kafka.Access, error) {
		return nil, cli.WithMessage(cli.ExitStatusOf(err), err, fmt.Sprintf("on the source: %v; %s", err, remedy))
	}
	if !c.skipACLs {
		access.ACLs, err = client.ACLs(ctx)
		if errors.Is(err, kerr.SecurityDisabled) {
			c.readNames(ctx, client, access)
			for _, warning := range slices.Concat(c.warnings, kafka.PlanAccessCopy(access, &kafka.Access{}).Warnings) {
				c.Warnf("%s", warning)
			}
			return failed(err, "if it has no ACLs, pass --skip-acls, and allow its clients here with felixctl acl add")
		} else if err != nil {
			return failed(err, "its user needs Describe on the cluster")
		}
		if access.MatchesHostBlocks, err = client.MatchesHostBlocks(ctx); err != nil {
			return failed(err, "try again")
		}
		c.readNames(ctx, client, access)
	}
	if !c.skipQuotas {
		if access.Quotas, err = client.ClientQuotas(ctx); err != nil {
			return failed(err, "its user needs DescribeConfigs on the cluster, or pass --skip-quotas")
		}
	}
	return access, nil
}

// readNames adds the source's users and topics to access. A failure is only a warning, because the copy does not need
// them, and a hosted service may keep its users elsewhere.
func (c *aclCopy) readNames(ctx context.Context, client *kafka.Client, access *kafka.Access) {
	const unknown = "the source did not list its %s (%v): check for any that have no ACL, because access is denied here"
	topics, err := client.Admin.ListTopics(ctx)
	if err != nil {
		c.warnings = append(c.warnings, fmt.Sprintf(unknown, "topics", err))
	}
	access.Topics = topics.Names()
	if access.Users, err = client.Users(ctx); err != nil {
		c.warnings = append(c.warnings, fmt.Sprintf(unknown, "users", err))
	}
}

func (c *aclCopy) readTarget(ctx context.Context, client *kafka.Client) (access *kafka.Access, err error) {
	access = &kafka.Access{}
	if !c.skipACLs {
		if access.ACLs, err = client.ACLs(ctx); err != nil {
			return nil, err
		}
		if access.Users, err = client.Users(ctx); err != nil {
			return nil, err
		}
		// A DENY for everyone may hide the configs. Rules for subjects are then not copied, which allows less.
		configs, err := kafkaconn.BrokerConfigs(ctx, client)
		if err != nil {
			c.warnings = append(c.warnings,
				fmt.Sprintf("it is unknown how this cluster names the users of certificates (%v)", err))
		}
		access.NamesSubjects = configs.Get("ssl.principal.mapping.rules").Value == "DEFAULT"
	}
	if !c.skipQuotas {
		if access.Quotas, err = client.ClientQuotas(ctx); err != nil {
			return nil, fmt.Errorf("%w; to copy only the ACLs, pass --skip-quotas", err)
		}
	}
	return access, nil
}

// boundAdministrators describes each DENY among acls that binds an administrator. Kafka exempts its super users.
func (c *aclCopy) boundAdministrators(ctx context.Context, acls []kafka.ACL) (warnings []string) {
	bound := map[string]string{kafka.AllUsers: "binds administrators too"} // by principal
	for _, acl := range acls {
		if acl.Permission != kafka.Deny {
			continue
		}
		if _, known := bound[acl.Principal]; !known {
			bound[acl.Principal] = c.describeAdministrator(ctx, strings.TrimPrefix(acl.Principal, kafka.UserPrefix))
		}
		if text := bound[acl.Principal]; text != "" {
			warnings = append(warnings, fmt.Sprintf("%v %s", acl, text))
		}
	}
	return warnings
}

// describeAdministrator returns the end of a warning about a DENY for the named user, or "" if that is no
// administrator.
func (c *aclCopy) describeAdministrator(ctx context.Context, name string) string {
	switch found, known := c.findAdministrators(ctx, []string{name}); {
	case !known:
		return "binds that user even if it is an administrator"
	case len(found) > 0:
		return "binds an administrator"
	}
	return ""
}

// namesakeAdministrators warns about the administrators among names, which are users of both clusters.
func (c *aclCopy) namesakeAdministrators(ctx context.Context, names []string) (warnings []string) {
	const remedy = "keep its password, and give the clients of the source's user another name"
	found, known := c.findAdministrators(ctx, names)
	for _, name := range found {
		warnings = append(warnings, fmt.Sprintf("the source's user %s has the name of an administrator here: %s",
			name, remedy))
	}
	if !known && len(names) > 0 {
		warnings = append(warnings,
			"the roles of the users that exist here could not be read; if one is an administrator, "+remedy)
	}
	return warnings
}

// findAdministrators returns the named users that manage the tenant. known is false if any could not be checked.
func (c *aclCopy) findAdministrators(ctx context.Context, names []string) (found []string, known bool) {
	if c.Control == nil {
		return nil, false
	}
	control, err := c.Control.NewControlClient()
	if err != nil {
		return nil, false
	}
	defer control.Close()
	manages := func(permission string) bool { return strings.HasPrefix(permission, auth.TenantManage.String()+":") }
	known = true
	for _, name := range names {
		var user apitypes.UserDetails
		switch err := control.Do(ctx, http.MethodGet, control.TenantPath("users", name), nil, &user); {
		case err != nil && cli.ExitStatusOf(err) == cli.ExitUnreachable:
			return found, false // do not wait again for each user
		case err != nil && cli.ExitStatusOf(err) != cli.ExitNotFound:
			known = false
		case slices.ContainsFunc(user.Permissions, manages):
			found = append(found, name)
		}
	}
	return found, known
}

func (c *aclCopy) printPlan(plan *kafka.AccessCopy) error {
	if c.WantsJSON() {
		return c.PrintResult(plan, nil, nil)
	}
	reasons := func(list []kafka.Skipped) (rows [][]string) {
		for _, s := range list {
			rows = append(rows, []string{s.Item, s.Reason})
		}
		return rows
	}
	printed := false
	for _, section := range []struct {
		title  string
		header []string
		rows   [][]string
	}{
		{"ACLs to add:", aclHeader, aclRows(plan.Add)},
		{"Client quotas to set:", quotaHeader, quotaRows(plan.Quotas)},
		{"ACLs that only this cluster has, and that stay:", aclHeader, aclRows(plan.TargetOnly)},
		{"Not copied, because they have no meaning here:", []string{"ITEM", "REASON"}, reasons(plan.Skipped)},
		{"DENY rules that cannot be copied:", []string{"RULE", "REASON"}, reasons(plan.Blockers)},
	} {
		if len(section.rows) == 0 {
			continue
		}
		err := cmp.Or(c.PrintSeparator(printed), c.PrintDone(nil, "%s", section.title),
			c.PrintTable(section.header, section.rows))
		if err != nil {
			return err
		}
		printed = true
	}
	if err := c.PrintSeparator(printed); err != nil {
		return err
	}
	if plan.Existing > 0 {
		c.Infof("this cluster already has %d of the source's ACLs", plan.Existing)
	}
	if len(plan.HavePassword) > 0 {
		c.Infof("these users exist here, and get the access of their namesakes on the source: %s",
			strings.Join(plan.HavePassword, ", "))
	}
	if len(plan.NeedPassword) > 0 {
		c.Infof("these users need a password (felixctl user set-password), unless they use OAuth or a certificate: %s",
			strings.Join(plan.NeedPassword, ", "))
	}
	for _, warning := range plan.Warnings {
		c.Warnf("%s", warning)
	}
	return nil
}
