package tenantcmd

import (
	"context"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

func (a *app) rbacCommand() *cobra.Command {
	return cli.ParentCommand("rbac", "Manage role-based access control", nil,
		cli.ParentCommand("policy", "Manage policies, which allow a subject to perform an action on an object",
			[]string{"policies"}, a.policyListCommand(), a.policyAddCommand(), a.policyRemoveCommand()),
		cli.ParentCommand("grouping", "Manage role assignments", []string{"groupings"}, a.groupingListCommand(),
			a.groupingAddCommand(), a.groupingRemoveCommand()),
	)
}

func policiesPath(c *cli.ControlClient) string  { return c.TenantPath("rbac", "policies") }
func groupingsPath(c *cli.ControlClient) string { return c.TenantPath("rbac", "groupings") }

// parsePolicy validates the SUBJECT OBJECT ACTION arguments locally, using the server's rules.
func parsePolicy(args []string) (apitypes.Policy, error) {
	p := apitypes.Policy{Subject: args[0], Object: args[1], Action: args[2]}
	if p.Subject == "" {
		return p, cli.UsageErrorf("the subject is empty: specify a principal (user:NAME), a role (role:NAME) or a group")
	}
	if _, err := auth.ParseRule(p.Action, p.Object); err != nil {
		return p, cli.UsageErrorf("%w%s", err, cli.ActionsHint(p.Action))
	}
	return p, nil
}

func isDeny(p apitypes.Policy) bool { return strings.HasPrefix(p.Action, "deny ") }

func describeDeny(p apitypes.Policy) string {
	return "the policy denying " + p.Subject + " " + strings.TrimPrefix(p.Action, "deny ") + " on " + p.Object
}

func (a *app) policyListCommand() *cobra.Command {
	var subject string
	list := &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the policies you can view", Args: cli.NoArgs,
		Example: "  felixctl rbac policy ls --subject role:reader",
	}
	list.Flags().StringVar(&subject, "subject", "", "list only policies for this subject")
	list.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
		header := []string{"SUBJECT", "OBJECT", "ACTION"}
		return cli.PrintList(a.App, header,
			cli.ListItems[apitypes.Policy](ctx, c, policiesPath(c), cli.FilterQuery("subject", subject)),
			func(p *apitypes.Policy) []string {
				return []string{p.Subject, p.Object, p.Action}
			})
	})
	return list
}

func (a *app) policyAddCommand() *cobra.Command {
	return &cobra.Command{
		Use: "add SUBJECT OBJECT ACTION", Short: "Add a policy", Args: cli.ExactArgs(3),
		Long: `Allow SUBJECT to perform ACTION on OBJECT.

SUBJECT is a principal, a role (role:NAME by convention) or a group. OBJECT has a form such as tenant:T,
namespace:T/NS, stream:T/NS/NAME or cache:T/NS/NAME, where * matches any name. ACTION must apply to that
kind of object. The policy is validated before it is sent. Valid actions are:
` + strings.Join(cli.ActionNames(), ", ") + `.

A policy on kafka-topic:T/NAME, kafka-group:T/NAME, kafka-txn:T/ID or kafka-cluster:T/kafka-cluster is a Kafka ACL.
Its ACTION has the form "[deny ]kafka.OPERATION[ from HOST]", and its SUBJECT can be user:* for all users.`,
		Example:           "  felixctl rbac policy add role:reader 'stream:default/default/*' stream.subscribe",
		ValidArgsFunction: completeAction,
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := parsePolicy(args)
			if err != nil {
				return err
			}
			return a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
				if isDeny(p) {
					return a.addRule(ctx, c, policiesPath(c), p, "added %s", describeDeny(p))
				}
				return a.addRule(ctx, c, policiesPath(c), p, "granted %s permission %s on %s", p.Subject, p.Action,
					p.Object)
			})(cmd, args)
		},
	}
}

func completeAction(_ *cobra.Command, given []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(given) == 2 {
		return cli.ActionNames(), cobra.ShellCompDirectiveNoFileComp
	}
	return nil, cobra.ShellCompDirectiveNoFileComp
}

// addRule creates a policy or role assignment and prints the formatted success message.
func (a *app) addRule(
	ctx context.Context, c *cli.ControlClient, path string, rule any, format string, args ...any,
) error {
	status, err := c.DoWithStatus(ctx, http.MethodPost, path, rule, nil)
	if err != nil {
		return cli.WithOp("add the rule", err)
	}
	if status == http.StatusOK {
		format += " (already present)"
	}
	return a.PrintDone(rule, format, args...)
}

// removeRule deletes a policy or role assignment after asking for confirmation.
func (a *app) removeRule(ctx context.Context, c *cli.ControlClient, path string, rule any, description string) error {
	if err := a.Confirm("remove " + description); err != nil {
		return err
	}
	if err := c.Do(ctx, http.MethodDelete, path, rule, nil); err != nil {
		return cli.WithOp("remove "+description, err)
	}
	return a.PrintDone(rule, "removed %s", description)
}

func (a *app) policyRemoveCommand() *cobra.Command {
	return &cobra.Command{
		Use: "rm SUBJECT OBJECT ACTION", Aliases: []string{"remove"}, Short: "Remove a policy", Args: cli.ExactArgs(3),
		ValidArgsFunction: completeAction,
		Example:           "  felixctl rbac policy rm role:reader 'stream:default/default/*' stream.subscribe --yes",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := parsePolicy(args)
			if err != nil {
				return err
			}
			return a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
				if isDeny(p) {
					return a.removeRule(ctx, c, policiesPath(c), p, describeDeny(p))
				}
				return a.removeRule(ctx, c, policiesPath(c), p,
					"the policy granting "+p.Subject+" permission "+p.Action+" on "+p.Object)
			})(cmd, args)
		},
	}
}

func (a *app) groupingListCommand() *cobra.Command {
	var role string
	list := &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List role assignments", Args: cli.NoArgs,
		Example: "  felixctl rbac grouping ls --role role:reader",
	}
	list.Flags().StringVar(&role, "role", "", "list only assignments of this role")
	list.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, _ []string) error {
		header := []string{"USER", "ROLE"}
		return cli.PrintList(a.App, header,
			cli.ListItems[apitypes.Grouping](ctx, c, groupingsPath(c), cli.FilterQuery("role", role)),
			func(g *apitypes.Grouping) []string {
				return []string{g.User, g.Role}
			})
	})
	return list
}

func (a *app) groupingAddCommand() *cobra.Command {
	return &cobra.Command{
		Use: "add USER ROLE", Short: "Assign a role to a user", Args: cli.ExactArgs(2),
		Example: "  felixctl rbac grouping add p:alice role:reader",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			return a.addRule(ctx, c, groupingsPath(c), apitypes.Grouping{User: args[0], Role: args[1]},
				"assigned %s to %s", args[1], args[0])
		}),
	}
}

func (a *app) groupingRemoveCommand() *cobra.Command {
	return &cobra.Command{
		Use: "rm USER ROLE", Aliases: []string{"remove"}, Short: "Remove a role from a user", Args: cli.ExactArgs(2),
		Example: "  felixctl rbac grouping rm p:alice role:reader --yes",
		RunE: a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
			return a.removeRule(ctx, c, groupingsPath(c), apitypes.Grouping{User: args[0], Role: args[1]},
				args[1]+" from "+args[0])
		}),
	}
}
