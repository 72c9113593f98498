package kafkaproto

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"

	"go.uber.org/zap"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/audit"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/ids"
	"github.com/felixlog/felix/metadata"
)

var errForwardedCredential = errcode.New(errcode.UnauthorizedCluster,
	"the controller rejected this connection's credential: reconnect if its token has expired or its password was set, "+
		"and check that the controllers have the Kafka authentication settings of this broker")

// ForwardedChanges runs on a controller. It authenticates, authorizes and audits the metadata changes that a node with
// a broker-only certificate forwards for its clients. See docs/design/rpc.md.
type ForwardedChanges struct {
	Clients        *access.Forwarded
	AnonymousAdmin bool // an anonymous client manages the cluster

	AutoCreateNamespaces bool
	Audit                *audit.Log
}

// Apply implements controller.Authorizer.
func (f *ForwardedChanges) Apply(
	ctx context.Context, from ids.NodeID, claimed metadata.Guarded, commit func(metadata.Command) (metadata.Result, error),
) (res metadata.Result, err error) {
	addr, _ := netip.ParseAddr(claimed.Credential.Address) // only the broker knows it
	actor := audit.Actor{Protocol: "kafka", Address: addr, Tenant: claimed.Tenant, Via: string(from)}
	cmd, image := claimed.Command, f.Clients.Authenticator.Image()
	client, err := f.Clients.Authenticate(ctx, addr, claimed.Tenant, &claimed.Credential)
	id, err := identityOf(client, err)
	id.Caller.ManagesCluster = client.Anonymous && f.AnonymousAdmin
	if err == nil {
		id.resolve(addr)
	}
	if err == nil && (id.Caller.Tenant != claimed.Tenant || id.Caller.Incarnation != claimed.Incarnation) {
		err = access.ErrBadCredentials
	}
	if errors.Is(err, access.ErrUnconfirmed) {
		return metadata.Result{Err: err}, nil
	}
	if err != nil {
		f.Audit.AuthenticationFailed(actor, auth.DetailOf(err))
		return metadata.Result{Err: errForwardedCredential}, nil
	}
	actor.Principal = id.source().Principal
	switch isAccess, denial := f.authorizeAccess(image, &id, cmd); {
	case !isAccess:
		res, err = broker.Replay(ctx, image, &id.Caller, cmd, f.AutoCreateNamespaces, commit)
	case denial != nil:
		res.Err = denial
	default:
		res, err = broker.ReplayAccess(&id.Caller, cmd, commit)
	}
	f.audit(actor, cmd, res, err)
	return res, err
}

// authorizeAccess reports whether cmd is one of those that call.changeAccess proposes, and if so authorizes it.
func (f *ForwardedChanges) authorizeAccess(m *metadata.Image, id *Identity, cmd metadata.Command) (bool, error) {
	switch c := cmd.(type) {
	case metadata.AlterCredentials:
		return true, id.authorizeUser(m, &c)
	case metadata.ChangeACLs: // the state machine rejects other policies
		isForeign := func(p metadata.Policy) bool { return p.Tenant != id.Caller.Tenant }
		if slices.ContainsFunc(slices.Concat(c.Remove, c.Add), isForeign) {
			return true, errNotAnACL
		}
		return true, id.authorizeACLs(auth.RBACPolicyManage)
	default:
		return false, nil
	}
}

var errNotAnACL = errcode.New(errcode.UnauthorizedCluster, "a broker can change only the ACLs of its client's tenant")

// audit records a denial of any item, and a change that was or may have been applied.
func (f *ForwardedChanges) audit(actor audit.Actor, cmd metadata.Command, res metadata.Result, err error) {
	outcomes := []error{cmp.Or(err, res.Err)}
	if outcomes[0] == nil && len(res.Items) > 0 {
		outcomes = outcomes[:0]
		for _, item := range res.Items {
			outcomes = append(outcomes, item.Err)
		}
	}
	operation, object := reflect.TypeOf(cmd).Name(), describeCommand(cmd)
	if slices.ContainsFunc(outcomes, func(err error) bool { return isDenial(errcode.Of(err).Kafka()) }) {
		f.Audit.Denied(actor, operation, object)
	}
	mayApply := func(err error) bool { return err == nil || errcode.Of(err) == errcode.QuorumTimeout }
	if slices.ContainsFunc(outcomes, mayApply) {
		f.Audit.Changed(actor, operation, object, zap.Error(cmp.Or(outcomes...)))
	}
}

// describeCommand returns the text of cmd for the audit log.
func describeCommand(cmd metadata.Command) string {
	if c, ok := cmd.(metadata.AlterCredentials); ok {
		return fmt.Sprintf("%s%s: set %d, delete %v", metadata.UserPrefix, c.Name, len(c.Set)+len(c.Add), c.Delete)
	}
	text, _ := json.Marshal(cmd) // commands hold only plain data
	return string(text)
}
