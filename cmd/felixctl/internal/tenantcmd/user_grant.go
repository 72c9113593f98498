package tenantcmd

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strings"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

const grantHelp = `A grant has the form ACTION[,ACTION...]:OBJECT. In an object, * matches any name.

  stream.publish, stream.subscribe, stream.manage   TOPIC or NAMESPACE/TOPIC
  cache.read, cache.write, cache.manage             [NAMESPACE/]CACHE
  cache.read, cache.write                           NAMESPACE/CACHE/KEY or NAMESPACE/CACHE/PREFIX*
  group.consume, group.manage                       NAMESPACE/TOPIC/GROUP, a queue group
  kafka.read, kafka.write, kafka.all, ...           topic/NAME, group/NAME, txn/ID (or a PREFIX*), or cluster
  schema.read, schema.write, schema.manage          SUBJECT or PREFIX*
  ns.manage                                         NAMESPACE
  node.view, node.manage                            cluster:*

Every action also accepts the full objects of "felixctl rbac policy add".`

// parseGrants converts the syntax in grantHelp to permissions.
func (a *app) parseGrants(tenant string, grants []string) (list []auth.Permission, _ error) {
	for _, grant := range grants {
		actions, object, ok := strings.Cut(grant, ":")
		if !ok {
			return nil, cli.UsageErrorf("grant %q must have the form ACTION:OBJECT, such as stream.publish:orders", grant)
		}
		for action := range strings.SplitSeq(actions, ",") {
			qualified := qualifyObject(tenant, a.Namespace, action, object)
			if strings.HasPrefix(qualified, "stream:") && !strings.ContainsAny(object, ":/") {
				name, err := cli.ParseStream(a.Namespace, object)
				if err != nil {
					return nil, err
				}
				qualified = "stream:" + tenant + "/" + name.Namespace + "/" + name.Stream
			}
			p, err := auth.ParsePermission(action + ":" + qualified)
			if err != nil {
				return nil, cli.UsageErrorf("grant %q: %w%s", grant, err, cli.ActionsHint(action))
			}
			if qualified != object && strings.HasPrefix(action, "group.") && strings.HasPrefix(qualified, "stream:") {
				a.Warnf("%q names a topic; to name a group, write %s:NAMESPACE/TOPIC/GROUP", object, action)
			}
			list = append(list, p)
		}
	}
	return list, nil
}

// requiredGrants is like parseGrants, but adds the presets and requires at least one permission.
func (a *app) requiredGrants(tenant string, p *presets, grants []string) ([]auth.Permission, error) {
	if grants = append(p.grants(), grants...); len(grants) == 0 {
		return nil, cli.UsageErrorf("specify a GRANT, or a flag such as --producer")
	}
	return a.parseGrants(tenant, grants)
}

// qualifyObject adds the kind, tenant and namespace that a short object omits.
func qualifyObject(tenant, namespace, action, object string) string {
	kind, _, _ := strings.Cut(action, ".")
	segments := strings.Split(object, "/")
	switch {
	case kind == "schema" && !strings.HasPrefix(object, "subject:"): // a subject may contain colons and slashes
		return "subject:" + tenant + "/" + object
	case strings.Contains(segments[0], ":"):
		return object
	case kind == "kafka" && object == "cluster":
		return "kafka-cluster:" + tenant + "/" + auth.KafkaClusterName
	case kind == "kafka" && len(segments) > 1:
		return "kafka-" + segments[0] + ":" + tenant + "/" + strings.Join(segments[1:], "/")
	case kind == "kafka":
		return "kafka-topic:" + tenant + "/" + object
	case kind == "ns":
		return "namespace:" + tenant + "/" + object
	case len(segments) == 1:
		object = cmp.Or(namespace, "default") + "/" + object
	}
	if kind == "group" && len(segments) < 3 {
		kind = "stream"
	}
	return kind + ":" + tenant + "/" + object
}

func (a *app) userGrantCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "grant NAME [GRANT]", Short: "Give a user a permission", Args: cli.OneToNArgs(2),
		Long:    "Give a user a permission.\n\n" + presetHelp + "\n\n" + grantHelp,
		Example: "  felixctl user grant shop cache.read,cache.write:sessions\n  felixctl user grant shop --group packers",
	}
	cmd.RunE = a.changeGrants(http.MethodPost, "granted", addPresetFlags(cmd))
	return cmd
}

func (a *app) userRevokeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "revoke NAME [GRANT]", Short: "Remove a permission from a user, including its open connections",
		Args: cli.OneToNArgs(2), Example: "  felixctl user revoke shop cache.write:sessions",
	}
	cmd.RunE = a.changeGrants(http.MethodDelete, "revoked", addPresetFlags(cmd))
	return cmd
}

// GrantResult is the outcome of granting or revoking one permission.
type GrantResult struct {
	Permission string `json:"permission"`
	Error      string `json:"error,omitempty"`
}

func (a *app) changeGrants(method, verb string, presets *presets) func(*cobra.Command, []string) error {
	return a.WithControl(func(ctx context.Context, c *cli.ControlClient, args []string) error {
		permissions, err := a.requiredGrants(c.Tenant, presets, args[1:])
		if err != nil {
			return err
		}
		// Detect a misspelled name. A caller that manages only access rules cannot look up users.
		err = c.Do(ctx, http.MethodGet, c.TenantPath("users", args[0]), nil, nil)
		if e, ok := errors.AsType[*cli.APIError](err); err != nil && (!ok || e.Status != http.StatusForbidden) {
			return cli.LookupError("user", args[0], err)
		}
		var out cli.Results[GrantResult]
		for _, p := range permissions {
			policy := apitypes.Policy{Subject: "user:" + args[0], Action: p.Action.String(), Object: p.Object.String()}
			err := cli.WithOp(p.String(), c.Do(ctx, method, policiesPath(c), policy, nil))
			out.Add(GrantResult{Permission: p.String(), Error: cli.ErrorText(err)}, verb, err, p.String())
		}
		return out.Print(a.App, "PERMISSION")
	})
}
