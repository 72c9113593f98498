package ctl

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/auth"
)

// policyRow says that a subject may do an action to an object.
type policyRow struct {
	Subject string `json:"subject"`
	Object  string `json:"object"`
	Action  string `json:"action"`
}

// groupingRow says that a user has what a role's policies allow.
type groupingRow struct {
	User string `json:"user"`
	Role string `json:"role"`
}

func (a *app) rbacCommand() *cobra.Command {
	return parentCommand("rbac", "Manage role-based access control", nil,
		parentCommand("policy", "Manage policies, which allow a subject to perform an action on an object", []string{"policies"}, a.policyList(), a.policyAdd(), a.policyRemove()),
		parentCommand("grouping", "Manage role assignments", []string{"groupings"}, a.groupingList(), a.groupingAdd(), a.groupingRemove()),
	)
}

func policiesPath(c *controlClient) string  { return c.tenantPath("rbac", "policies") }
func groupingsPath(c *controlClient) string { return c.tenantPath("rbac", "groupings") }

// @ returns the URL query name=value, or nil if value is empty.
func filterQuery(name, value string) url.Values {
	if value == "" {
		return nil
	}
	return url.Values{name: {value}}
}

// @ validates the SUBJECT OBJECT ACTION arguments locally, using the server's rules.
func parsePolicy(args []string) (policyRow, error) {
	p := policyRow{args[0], args[1], args[2]}
	if p.Subject == "" {
		return p, usageErrorf("the subject is empty: specify a principal (p:NAME), a role (role:NAME) or a group")
	}
	if _, err := auth.ParsePermission(p.Action + ":" + p.Object); err != nil {
		return p, usageErrorf("%w%s", err, actionsHint(p.Action))
	}
	return p, nil
}

// @ returns an error message suffix that lists the valid RBAC actions, or "" if action is valid.
func actionsHint(action string) string {
	if _, err := auth.ParseAction(action); err == nil {
		return ""
	}
	return ": valid actions are " + strings.Join(actionNames(), ", ")
}

// @ returns the names of all RBAC actions.
func actionNames() []string {
	var out []string
	for a := auth.StreamPublish; a.String() != ""; a++ {
		out = append(out, a.String())
	}
	return out
}

func (a *app) policyList() *cobra.Command {
	var subject string
	list := &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List the policies you can view", Args: noArgs,
		Example: "  felixctl rbac policy ls --subject role:reader",
	}
	list.Flags().StringVar(&subject, "subject", "", "list only policies for this subject")
	list.RunE = a.withControl(func(ctx context.Context, c *controlClient, _ []string) error {
		l := a.newListWriter("SUBJECT", "OBJECT", "ACTION")
		for p, err := range listItems[policyRow](ctx, c, policiesPath(c), filterQuery("subject", subject)) {
			if err != nil {
				return err
			}
			if err := l.add(p, p.Subject, p.Object, p.Action); err != nil {
				return err
			}
		}
		return l.finish()
	})
	return list
}

func (a *app) policyAdd() *cobra.Command {
	return &cobra.Command{
		Use: "add SUBJECT OBJECT ACTION", Short: "Add a policy", Args: exactArgs(3),
		Long: `Allow SUBJECT to perform ACTION on OBJECT.

SUBJECT is a principal, a role (role:NAME by convention) or a group. OBJECT has a form such as tenant:T,
namespace:T/NS, stream:T/NS/NAME or cache:T/NS/NAME, where * matches any name. ACTION must apply to that
kind of object. The policy is validated before it is sent. Valid actions are:
` + strings.Join(actionNames(), ", ") + ".",
		Example:           "  felixctl rbac policy add role:reader 'stream:default/default/*' stream.subscribe",
		ValidArgsFunction: completeAction,
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := parsePolicy(args)
			if err != nil {
				return err
			}
			return a.withControl(func(ctx context.Context, c *controlClient, _ []string) error {
				return a.addRule(ctx, c, policiesPath(c), p, "granted %s permission %s on %s", p.Subject, p.Action, p.Object)
			})(cmd, args)
		},
	}
}

func completeAction(_ *cobra.Command, given []string, _ string) ([]string, cobra.ShellCompDirective) {
	if len(given) == 2 {
		return actionNames(), cobra.ShellCompDirectiveNoFileComp
	}
	return nil, cobra.ShellCompDirectiveNoFileComp
}

// @ creates a policy or role assignment and prints the formatted success message.
func (a *app) addRule(ctx context.Context, c *controlClient, path string, rule any, format string, args ...any) error {
	status, err := c.doWithStatus(ctx, http.MethodPost, path, rule, nil)
	if err != nil {
		return withOp("add the rule", err)
	}
	if status == http.StatusOK {
		format += " (already present)"
	}
	return a.printDone(rule, format, args...)
}

// @ deletes a policy or role assignment after asking for confirmation.
func (a *app) removeRule(ctx context.Context, c *controlClient, path string, rule any, description string) error {
	if err := a.confirm("remove " + description); err != nil {
		return err
	}
	if err := c.do(ctx, http.MethodDelete, path, rule, nil); err != nil {
		return withOp("remove "+description, err)
	}
	return a.printDone(rule, "removed %s", description)
}

func (a *app) policyRemove() *cobra.Command {
	return &cobra.Command{
		Use: "rm SUBJECT OBJECT ACTION", Aliases: []string{"remove"}, Short: "Remove a policy", Args: exactArgs(3), ValidArgsFunction: completeAction,
		Example: "  felixctl rbac policy rm role:reader 'stream:default/default/*' stream.subscribe --yes",
		RunE: func(cmd *cobra.Command, args []string) error {
			p, err := parsePolicy(args)
			if err != nil {
				return err
			}
			return a.withControl(func(ctx context.Context, c *controlClient, _ []string) error {
				return a.removeRule(ctx, c, policiesPath(c), p, "the policy granting "+p.Subject+" may "+p.Action+" on "+p.Object)
			})(cmd, args)
		},
	}
}

func (a *app) groupingList() *cobra.Command {
	var role string
	list := &cobra.Command{
		Use: "ls", Aliases: []string{"list"}, Short: "List role assignments", Args: noArgs, Example: "  felixctl rbac grouping ls --role role:reader",
	}
	list.Flags().StringVar(&role, "role", "", "list only assignments of this role")
	list.RunE = a.withControl(func(ctx context.Context, c *controlClient, _ []string) error {
		l := a.newListWriter("USER", "ROLE")
		for g, err := range listItems[groupingRow](ctx, c, groupingsPath(c), filterQuery("role", role)) {
			if err != nil {
				return err
			}
			if err := l.add(g, g.User, g.Role); err != nil {
				return err
			}
		}
		return l.finish()
	})
	return list
}

func (a *app) groupingAdd() *cobra.Command {
	return &cobra.Command{
		Use: "add USER ROLE", Short: "Assign a role to a user", Args: exactArgs(2), Example: "  felixctl rbac grouping add p:alice role:reader",
		RunE: a.withControl(func(ctx context.Context, c *controlClient, args []string) error {
			return a.addRule(ctx, c, groupingsPath(c), groupingRow{args[0], args[1]}, "assigned %s to %s", args[0], args[1])
		}),
	}
}

func (a *app) groupingRemove() *cobra.Command {
	return &cobra.Command{
		Use: "rm USER ROLE", Aliases: []string{"remove"}, Short: "Remove a role from a user", Args: exactArgs(2),
		Example: "  felixctl rbac grouping rm p:alice role:reader --yes",
		RunE: a.withControl(func(ctx context.Context, c *controlClient, args []string) error {
			return a.removeRule(ctx, c, groupingsPath(c), groupingRow{args[0], args[1]}, args[1]+" from "+args[0])
		}),
	}
}
