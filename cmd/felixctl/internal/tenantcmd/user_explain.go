package tenantcmd

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/ids"
)

func (a *app) userExplainCommand() *cobra.Command {
	var host string
	cmd := &cobra.Command{
		Use: "explain NAME [GRANT]", Short: "Explain why a user may or may not do something", Args: cli.OneToNArgs(2),
		Long: "Show the rule that allows or denies each permission, or the command that grants it. The exit status is 4 " +
			"if any\nis not allowed. NAME may also be a subject such as role:reader, or the result of felixctl issuer " +
			"principal.\nFor a prefix, the prefix followed by \"x\" is checked as an example.\n\n" +
			presetHelp + "\n\n" + grantHelp,
		Example: "  felixctl user explain shop --consumer orders --group packers\n" +
			"  felixctl user explain shop kafka.delete:topic/orders --host 10.0.0.7",
	}
	presets := addPresetFlags(cmd)
	cmd.Flags().StringVar(&host, "host", "", "IP address of the user's client (default: yours)")
	cmd.RunE = a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		permissions, err := a.requiredGrants(c.Tenant, presets, args[1:])
		if err != nil {
			return err
		}
		subject := args[0]
		if !strings.Contains(subject, ":") && !auth.IsPrincipal(subject) {
			subject = "user:" + subject
		}
		if name, isUser := strings.CutPrefix(subject, "user:"); isUser {
			// This is only a hint. A client certificate needs no stored user, and the caller may not see users.
			err := c.Do(ctx, http.MethodGet, c.TenantPath("users", name), nil, nil)
			if cli.ExitStatusOf(err) == cli.ExitNotFound {
				a.Warnf("user %s does not exist", name)
			}
		}
		var results []apitypes.Explanation
		var rows [][]string
		var denied error
		for _, p := range permissions {
			e, err := explain(ctx, c, subject, host, p)
			if err != nil {
				return err
			}
			if e.Note != "" && len(results) == 0 {
				a.Warnf("%s", cli.EscapeUnprintable(e.Note))
			}
			decision := "allowed"
			if acl, exists := kafkaEquivalent(p); exists && !e.Allowed && e.Rule == nil {
				if byACL, err := explain(ctx, c, subject, host, acl); err != nil {
					return err
				} else if byACL.Allowed {
					e, decision = byACL, "allowed for Kafka clients only"
				}
			}
			if !e.Allowed {
				decision, denied = "denied", cli.RejectedErrorf("%s is denied %s", subject, p)
			}
			results, rows = append(results, e), append(rows, []string{e.Permission, decision, reasonFor(&e, p)})
		}
		if err := a.PrintResult(results, []string{"PERMISSION", "DECISION", "REASON"}, rows); err != nil {
			return err
		}
		return denied
	})
	return cmd
}

func explain(
	ctx context.Context, c *cli.ControlClient, subject, host string, p auth.Permission,
) (e apitypes.Explanation, _ error) {
	query := url.Values{"subject": {subject}, "permission": {exampleOf(p).String()}}
	if host != "" {
		query.Set("host", host)
	}
	if err := c.Do(ctx, http.MethodGet, c.TenantPath("rbac", "explain")+"?"+query.Encode(), nil, &e); err != nil {
		return e, cli.WithOp("explain "+p.String(), err)
	}
	return e, nil
}

// kafkaEquivalent returns what a Kafka client needs instead of p, if p is for reading or writing a stream.
func kafkaEquivalent(p auth.Permission) (_ auth.Permission, exists bool) {
	op, exists := map[auth.Action]auth.Action{
		auth.StreamPublish: auth.KafkaWrite, auth.StreamSubscribe: auth.KafkaRead,
	}[p.Action]
	o := exampleOf(p).Object
	topic := ids.TopicName(o.Namespace, o.Name)
	acl := auth.Permission{Action: op, Object: auth.Object{Kind: auth.KafkaTopicObject, Tenant: o.Tenant, Leaf: topic}}
	return acl, exists && o.Kind == auth.StreamObject && topic != ""
}

// exampleOf replaces the wildcards of p, because a decision concerns one resource.
func exampleOf(p auth.Permission) auth.Permission {
	o := &p.Object
	for _, name := range []*string{&o.Namespace, &o.Name, &o.Leaf} {
		if *name == auth.Any && !o.IsKafka() {
			*name = "x"
		}
	}
	if o.Prefix {
		o.Leaf, o.Prefix = o.Leaf+"x", false
	}
	return p
}

// reasonFor names the deciding rule of e, and for a denial the command that changes the decision.
func reasonFor(e *apitypes.Explanation, want auth.Permission) string {
	switch r := e.Rule; {
	case r != nil && e.Allowed:
		return fmt.Sprintf("%s has %s on %s", r.Subject, r.Action, r.Object)
	case r != nil:
		return "a rule denies it; to remove the rule: felixctl rbac policy rm " + quoteArgs(r.Subject, r.Object, r.Action)
	case e.Allowed:
		return "several rules together allow it"
	case e.Note == auth.OnlyACLsNote && !want.Object.IsKafka(): // the server would reject the policy below
		return "no ACL allows it; to add one: felixctl acl add"
	default:
		return "no rule allows it; to add one: felixctl rbac policy add " +
			quoteArgs(e.Subject, want.Object.String(), want.Action.String())
	}
}

// quoteArgs joins arguments for a POSIX shell.
func quoteArgs(args ...string) string {
	for i, arg := range args {
		if strings.Trim(strings.ToLower(arg), "abcdefghijklmnopqrstuvwxyz0123456789:/._-") != "" {
			args[i] = "'" + strings.ReplaceAll(arg, "'", `'\''`) + "'"
		}
	}
	return strings.Join(args, " ")
}
