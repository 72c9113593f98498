package tenantcmd

import (
	"cmp"
	"context"
	"encoding/csv"
	"net/netip"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/kafka"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/cmd/felixctl/internal/kafkaconn"
	"github.com/felixlog/felix/internal/units"
)

func (a *app) aclCommand() *cobra.Command {
	return cli.ParentCommand("acl", "List, add and remove Kafka ACLs, or copy them from another cluster", []string{"acls"},
		a.aclListCommand(), a.aclAddCommand(), a.aclRemoveCommand(), a.aclCopyCommand())
}

// Pattern types that only select ACLs (KIP-290).
const patternAny, patternMatch = "any", "match"

// aclFlags holds the flags of kafka-acls.sh and rpk. They describe either new ACLs or a filter.
type aclFlags struct {
	principals, allowPrincipals, denyPrincipals []string
	allowHosts, denyHosts                       []string
	topics, groups, transactionalIDs            []string
	cluster                                     bool
	operations                                  []string
	patternType                                 string
	producer, consumer, idempotent              bool
}

func (f *aclFlags) register(cmd *cobra.Command, isFilter bool, defaultPattern string) {
	// As in rpk, commas separate values, except within double quotes.
	list := func(values *[]string, name, usage string) {
		cmd.Flags().Func(name, usage+" (repeatable)", func(text string) error {
			parts, err := csv.NewReader(strings.NewReader(text)).Read()
			switch {
			case text == "" || slices.Contains(parts, ""):
				return cli.ErrEmptyFlag
			case strings.HasSuffix(name, "principal") && kafka.IsCertificateSubject(strings.TrimPrefix(text, kafka.UserPrefix)):
				parts = []string{text}
			case err != nil:
				return err
			}
			*values = append(*values, parts...)
			return nil
		})
	}
	list(&f.allowPrincipals, "allow-principal", "`principal` of an ALLOW, as User:NAME or NAME; User:* is everyone")
	list(&f.denyPrincipals, "deny-principal", "`principal` of a DENY")
	list(&f.allowHosts, "allow-host", "IP `address` or CIDR block of an ALLOW, instead of all hosts")
	list(&f.denyHosts, "deny-host", "IP `address` or CIDR block of a DENY, instead of all hosts")
	list(&f.topics, "topic", "topic `name`, or *")
	list(&f.groups, "group", "group `name`, or *")
	list(&f.transactionalIDs, "transactional-id", "transactional `ID`, or *")
	list(&f.operations, "operation", "`operation`, such as read, write, describe or all")
	flags := cmd.Flags()
	flags.BoolVar(&f.cluster, "cluster", false, "the cluster resource")
	flags.BoolVar(&f.producer, "producer", false, "the operations of a producer on its topics and transactional IDs")
	flags.BoolVar(&f.consumer, "consumer", false, "the operations of a consumer on its topics and groups")
	flags.BoolVar(&f.idempotent, "idempotent", false, "with --producer, also idempotent_write on the cluster")
	patternTypes := []string{kafka.Literal, kafka.Prefixed}
	if isFilter {
		list(&f.principals, "principal", "`principal` of an ALLOW or a DENY")
		patternTypes = append(patternTypes, patternMatch, patternAny)
	}
	flags.StringVar(&f.patternType, "resource-pattern-type", defaultPattern,
		"`type` of the names: "+strings.Join(patternTypes, ", "))
	cli.CompleteFlag(cmd, "resource-pattern-type", patternTypes...)
	cli.CompleteFlag(cmd, "operation", kafka.Operations()...)
	cmd.PreRunE = func(*cobra.Command, []string) error { return f.normalize(patternTypes) }
}

// normalize validates the flags, and converts them to the spelling of kafka.ACL.
func (f *aclFlags) normalize(patternTypes []string) error {
	if f.patternType = strings.ToLower(f.patternType); !slices.Contains(patternTypes, f.patternType) {
		return cli.UsageErrorf("--resource-pattern-type must be one of %s", strings.Join(patternTypes, ", "))
	}
	for _, principals := range [][]string{f.principals, f.allowPrincipals, f.denyPrincipals} {
		for i, p := range principals {
			if !strings.Contains(p, ":") {
				principals[i] = kafka.UserPrefix + p
			}
		}
	}
	known, plain := kafka.Operations(), strings.NewReplacer("_", "", "-", "").Replace
	for i, given := range f.operations {
		k := slices.IndexFunc(known, func(op string) bool { return strings.EqualFold(plain(op), plain(given)) })
		if k < 0 {
			return cli.UsageErrorf("--operation %q is not one of %s", given, strings.Join(known, ", "))
		}
		f.operations[i] = known[k]
	}
	switch {
	case (f.producer || f.consumer) && len(f.operations) > 0:
		return cli.UsageErrorf("--producer and --consumer choose the operations: omit --operation")
	case (f.producer || f.consumer) && len(f.topics) == 0:
		return cli.UsageErrorf("--producer and --consumer require --topic")
	case f.consumer && len(f.groups) == 0:
		return cli.UsageErrorf("--consumer requires --group")
	case f.idempotent && !f.producer:
		return cli.UsageErrorf("--idempotent requires --producer")
	}
	for _, t := range f.targets() {
		if (f.producer || f.consumer) && len(t.operations) == 0 { // as a filter, it would select every operation
			return cli.UsageErrorf("the given role has no operation on the %s: omit that flag", t.resourceType)
		}
	}
	return nil
}

// aclTarget is the resources of one type that the flags name, and the operations on them.
type aclTarget struct {
	resourceType      string
	names, operations []string
}

// targets returns the resources that the flags name. As in kafka-acls.sh, --producer and --consumer choose the
// operations.
func (f *aclFlags) targets() (list []aclTarget) {
	add := func(resourceType string, names, ofProducer, ofConsumer []string) {
		t := aclTarget{resourceType, names, slices.Clone(f.operations)}
		if f.producer {
			t.operations = append(t.operations, ofProducer...)
		}
		if f.consumer {
			t.operations = append(t.operations, ofConsumer...)
		}
		if len(names) > 0 {
			list = append(list, t)
		}
	}
	add(kafka.TopicResource, f.topics, []string{"write", "describe", "create"}, []string{"read", "describe"})
	add(kafka.GroupResource, f.groups, nil, []string{"read"})
	add(kafka.TransactionResource, f.transactionalIDs, []string{"write", "describe"}, nil)
	if f.idempotent {
		add(kafka.ClusterResource, []string{kafka.ClusterName}, []string{"idempotent_write"}, nil)
	} else if f.cluster {
		add(kafka.ClusterResource, []string{kafka.ClusterName}, nil, nil)
	}
	return list
}

// checkNew rejects flags that describe no ACL, or one that would match no client or resource.
func (f *aclFlags) checkNew() error {
	switch {
	case len(f.allowPrincipals)+len(f.denyPrincipals) == 0:
		return cli.UsageErrorf("specify --allow-principal or --deny-principal")
	case len(f.allowHosts) > 0 && len(f.allowPrincipals) == 0, len(f.denyHosts) > 0 && len(f.denyPrincipals) == 0:
		return cli.UsageErrorf("--allow-host requires --allow-principal, and --deny-host requires --deny-principal")
	case len(f.targets()) == 0:
		return cli.UsageErrorf("specify --topic, --group, --transactional-id or --cluster")
	}
	for _, p := range slices.Concat(f.allowPrincipals, f.denyPrincipals) {
		kind, name, _ := strings.Cut(p, ":")
		if name == "" || kind != "User" && kind != "Subject" {
			return cli.UsageErrorf("the principal %q matches no client: write User:NAME", p)
		}
		if kind == "User" && !kafka.IsUserName(name) {
			return cli.UsageErrorf(`the principal %q matches no client, because a user's name has none of / \ : *`, p)
		}
	}
	for _, host := range slices.Concat(f.allowHosts, f.denyHosts) {
		_, addrErr := netip.ParseAddr(host)
		if _, blockErr := netip.ParsePrefix(host); host != kafka.Wildcard && addrErr != nil && blockErr != nil {
			return cli.UsageErrorf("the host %q matches no client: give an IP address or a CIDR block", host)
		}
	}
	for _, t := range f.targets() {
		if len(t.operations) == 0 {
			return cli.UsageErrorf("no operation on the %s: specify --operation, --producer or --consumer", t.resourceType)
		}
		for _, name := range t.names {
			if t.resourceType == kafka.TopicResource && strings.Contains(name, "/") {
				return cli.UsageErrorf("%q matches no topic: write NAME, or NAMESPACE.NAME outside the default namespace", name)
			}
			isWildcard := name == kafka.Wildcard && f.patternType == kafka.Literal
			if strings.HasSuffix(name, kafka.Wildcard) && !isWildcard {
				return cli.UsageErrorf("the * in %q is not a wildcard: for a prefix, omit it and pass "+
					"--resource-pattern-type prefixed; for all names, give * as a literal name", name)
			}
		}
	}
	return nil
}

// newACLs returns every combination of the flags.
func (f *aclFlags) newACLs() (list []kafka.ACL) {
	var clients []kafka.ACL
	addClients := func(permission string, principals, hosts []string) {
		if len(hosts) == 0 {
			hosts = []string{kafka.Wildcard}
		}
		for _, principal := range principals {
			for _, host := range hosts {
				clients = append(clients, kafka.ACL{Permission: permission, Principal: principal, Host: host})
			}
		}
	}
	addClients(kafka.Allow, f.allowPrincipals, f.allowHosts)
	addClients(kafka.Deny, f.denyPrincipals, f.denyHosts)
	for _, t := range f.targets() {
		for _, name := range t.names {
			for _, operation := range t.operations {
				for _, acl := range clients {
					acl.ResourceType, acl.ResourceName, acl.Operation = t.resourceType, name, operation
					acl.PatternType = f.patternTypeOf(t.resourceType)
					list = append(list, acl)
				}
			}
		}
	}
	return kafka.SortACLs(list)
}

func (f *aclFlags) patternTypeOf(resourceType string) string {
	if resourceType == kafka.ClusterResource && f.patternType == kafka.Prefixed {
		return kafka.Literal // the cluster has only one name
	}
	return f.patternType
}

// selects reports whether the flags, as a filter, select acl. A flag that was not given selects everything.
func (f *aclFlags) selects(acl kafka.ACL) bool {
	has := func(given []string, value string) bool { return len(given) == 0 || slices.Contains(given, value) }
	principals, hosts, opposite := f.allowPrincipals, f.allowHosts, len(f.denyPrincipals)+len(f.denyHosts)
	if acl.Permission == kafka.Deny {
		principals, hosts, opposite = f.denyPrincipals, f.denyHosts, len(f.allowPrincipals)+len(f.allowHosts)
	}
	onlyOpposite := opposite > 0 && len(principals)+len(hosts) == 0
	if onlyOpposite || !has(f.principals, acl.Principal) || !has(principals, acl.Principal) || !has(hosts, acl.Host) {
		return false
	}
	targets := f.targets()
	if len(targets) == 0 {
		return has(f.operations, acl.Operation)
	}
	return slices.ContainsFunc(targets, func(t aclTarget) bool {
		return t.resourceType == acl.ResourceType && has(t.operations, acl.Operation) &&
			slices.ContainsFunc(t.names, func(name string) bool { return f.selectsName(acl, name) })
	})
}

func (f *aclFlags) selectsName(acl kafka.ACL, name string) bool {
	patternType := f.patternTypeOf(acl.ResourceType)
	switch {
	case patternType != patternMatch:
		return acl.ResourceName == name && (patternType == patternAny || patternType == acl.PatternType)
	case acl.PatternType == kafka.Prefixed:
		return strings.HasPrefix(name, acl.ResourceName)
	}
	return acl.ResourceName == name || acl.ResourceName == kafka.Wildcard
}

// selected returns the ACLs that the flags select.
func (f *aclFlags) selected(ctx context.Context, c *kafka.Client, cmd *cobra.Command) ([]kafka.ACL, error) {
	onlyType := cmd.Flags().Changed("resource-pattern-type") &&
		(f.patternType == kafka.Literal || f.patternType == kafka.Prefixed)
	list, err := c.ACLs(ctx)
	return slices.DeleteFunc(list, func(acl kafka.ACL) bool {
		return !f.selects(acl) || onlyType && acl.PatternType != f.patternTypeOf(acl.ResourceType)
	}), err
}

var aclHeader = []string{"PRINCIPAL", "PERMISSION", "OPERATION", "RESOURCE", "NAME", "PATTERN", "HOST"}

func aclRows(list []kafka.ACL) [][]string {
	rows := make([][]string, len(list))
	for i, a := range list {
		rows[i] = []string{a.Principal, a.Permission, a.Operation, a.ResourceType, a.ResourceName, a.PatternType, a.Host}
	}
	return rows
}

func (a *app) aclListCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List ACLs", Args: cli.NoArgs,
		Long: "List all ACLs of the tenant, or those that the flags select. For all that apply to a name, including " +
			"prefixes\nand *, pass --resource-pattern-type match.",
		Example: "  felixctl acl ls --principal billing\n  felixctl acl ls --topic invoices --resource-pattern-type match",
	}
	var f aclFlags
	f.register(cmd, true, patternAny)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		return kafkaconn.WithClient(cmd.Context(), a.App, func(ctx context.Context, c *kafka.Client) error {
			list, err := f.selected(ctx, c, cmd)
			if err != nil {
				return err
			}
			defer a.Infof("Users can also have access through grants and roles, which are not ACLs: " +
				"see felixctl user ls, felixctl user show NAME and felixctl rbac policy ls.")
			return a.PrintResult(list, aclHeader, aclRows(list))
		})
	}
	return cmd
}

func (a *app) aclAddCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "add", Aliases: []string{"create"}, Short: "Add ACLs", Args: cli.NoArgs,
		Long: "Add an ACL for every combination of the principals, hosts, resources and operations, or none if one is\n" +
			"invalid. A DENY overrides every permission, also those of administrators.",
		Example: "  felixctl acl add --allow-principal User:billing --producer --consumer --topic invoices --group " +
			"billing\n  felixctl acl add --deny-principal intern --operation read --topic pay. --resource-pattern-type prefixed",
	}
	var f aclFlags
	f.register(cmd, false, kafka.Literal)
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if err := f.checkNew(); err != nil {
			return err
		}
		list := f.newACLs()
		err := kafkaconn.WithClient(cmd.Context(), a.App, func(ctx context.Context, c *kafka.Client) error {
			return c.CreateACLs(ctx, list)
		})
		if err != nil {
			return err
		}
		return a.PrintResult(list, aclHeader, aclRows(list))
	}
	return cmd
}

func (a *app) aclRemoveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "rm", Aliases: []string{"remove", "delete"}, Short: "Remove ACLs", Args: cli.NoArgs,
		Long: "List the ACLs that the flags select, ask, and remove them. The flags that added ACLs also select them.",
		Example: "  felixctl acl rm --allow-principal User:billing --operation write --topic invoices\n" +
			"  felixctl acl rm --principal intern --dry-run",
	}
	var f aclFlags
	f.register(cmd, true, kafka.Literal)
	dryRun := cmd.Flags().Bool("dry-run", false, "only list what would be removed")
	cli.AliasFlags(cmd, map[string]string{"dry": "dry-run", "force": "yes", "no-confirm": "yes"})
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if len(f.principals)+len(f.allowPrincipals)+len(f.denyPrincipals)+len(f.targets()) == 0 {
			return cli.UsageErrorf("specify a principal or a resource")
		}
		var list []kafka.ACL
		err := kafkaconn.WithClient(cmd.Context(), a.App, func(ctx context.Context, c *kafka.Client) (err error) {
			list, err = f.selected(ctx, c, cmd)
			return err
		})
		if err != nil || len(list) == 0 {
			return cmp.Or(err, cli.NotFoundErrorf("no ACL matches: see felixctl acl ls"))
		}
		if err := a.PrintResult(list, aclHeader, aclRows(list)); err != nil || *dryRun {
			return err
		}
		if err := a.Confirm("remove " + units.CountNoun(len(list), "ACL")); err != nil {
			return err
		}
		err = kafkaconn.WithClient(cmd.Context(), a.App, func(ctx context.Context, c *kafka.Client) error {
			return c.DeleteACLs(ctx, list)
		})
		if err == nil {
			a.Infof("removed %s", units.CountNoun(len(list), "ACL"))
		}
		return err
	}
	return cmd
}
