package kafkaproto

import (
	"cmp"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"time"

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
	Authenticator *Authenticator
	Anonymous     *Caller               // nil rejects anonymous clients
	ClientCAs     func() *x509.CertPool // nil rejects client certificates; must not return nil

	AutoCreateNamespaces bool
	Audit                *audit.Log
	Now                  func() time.Time
}

// Apply implements controller.Authorizer.
func (f *ForwardedChanges) Apply(
	ctx context.Context, from ids.NodeID, claimed metadata.Guarded, commit func(metadata.Command) (metadata.Result, error),
) (res metadata.Result, err error) {
	addr, _ := netip.ParseAddr(claimed.Credential.Address) // only the broker knows it
	actor := audit.Actor{Protocol: "kafka", Address: addr, Tenant: claimed.Tenant, Via: string(from)}
	cmd, image := claimed.Command, f.Authenticator.Image()
	id, err := f.authenticate(ctx, addr, claimed.Tenant, &claimed.Credential)
	if err == nil {
		id.resolve(addr)
	}
	if err == nil && (id.Caller.Tenant != claimed.Tenant || id.Caller.Incarnation != claimed.Incarnation) {
		err = access.ErrBadCredentials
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

// authenticate relies on nothing that a broker can derive from its metadata and its configuration for other clients.
func (f *ForwardedChanges) authenticate(
	ctx context.Context, from netip.Addr, tenant string, c *metadata.ClientCredential,
) (id Identity, err error) {
	v := f.Authenticator
	switch {
	case c.Token != "":
		return v.VerifyToken(ctx, tenant, c.Token)
	case c.ClientKey != "":
		id.Source, err = v.Users.VerifyClientKey(access.Attempt{Tenant: tenant, User: c.User, From: from}, c.ClientKey)
		return id, err
	case c.StaticPassword != "":
		return v.verifyStatic(ctx, from, tenant, c.StaticPassword)
	case c.Certificates != "":
		return f.verifyChain([]byte(c.Certificates))
	}
	return v.anonymous(f.Anonymous, tenant)
}

// anonymous returns the identity of a tenant's anonymous clients, if allowed is their caller.
func (v *Authenticator) anonymous(allowed *Caller, tenant string) (id Identity, _ error) {
	t := v.Image().Tenant(tenant)
	if allowed == nil || allowed.Tenant != tenant || t == nil {
		return id, errcode.New(errcode.AuthenticationFailed, "this node does not allow anonymous clients")
	}
	id.Caller = *allowed
	id.Caller.Incarnation = t.Incarnation
	return id, nil
}

// verifyChain repeats the checks of a TLS handshake, except that the client holds the private key.
func (f *ForwardedChanges) verifyChain(der []byte) (Identity, error) {
	chain, err := x509.ParseCertificates(der)
	if err != nil || f.ClientCAs == nil {
		return Identity{}, cmp.Or(err, errors.New("this controller has no kafka.client_ca"))
	}
	opts := x509.VerifyOptions{
		Roots: f.ClientCAs(), Intermediates: x509.NewCertPool(), CurrentTime: f.Now(),
		KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth},
	}
	for _, cert := range chain[1:] {
		opts.Intermediates.AddCert(cert)
	}
	if _, err := chain[0].Verify(opts); err != nil {
		return Identity{}, err
	}
	return f.Authenticator.VerifyCertificate(chain[0])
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
