package access

import (
	"crypto/hmac"
	"crypto/rand"
	"fmt"
	"iter"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/xdg-go/scram"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

// Authorizer is the way in which a Kafka broker is configured to authorize requests.
type Authorizer uint8

const (
	// DenyByDefault applies the stored access rules, as Felix always does outside the development container.
	DenyByDefault Authorizer = iota
	// AllowEveryone is an authorizer with allow.everyone.if.no.acl.found: a resource is open until it has an ACL.
	AllowEveryone
	// NoAuthorizer lets every user do everything.
	NoAuthorizer
)

// AnonymousUser is Kafka's name for a client of a PLAINTEXT listener.
const AnonymousUser = "ANONYMOUS"

// KafkaRules holds the users and the authorizer that Kafka's variables give the development container. They are never
// stored, so they cannot outlive those variables. See docs/guides/docker.md.
type KafkaRules struct {
	Tenant     string            // the only tenant to which the rules apply
	Passwords  map[string]string // by user name
	SuperUsers []string          // user names, to which no denial applies
	Authorizer Authorizer
}

// configuredUser is a user of KafkaRules.
type configuredUser struct {
	password string
	secretID string // random, so that the user's tokens end with the process
	hashed   [len(metadata.Mechanisms)]atomic.Pointer[metadata.Credential]
}

// UseKafkaRules adds rules to the stored users and access rules. Call it before any other method.
func (a *Authority) UseKafkaRules(rules KafkaRules) {
	a.kafka, a.configured = rules, map[string]*configuredUser{}
	for name, password := range rules.Passwords {
		a.configured[name] = &configuredUser{password: password, secretID: rand.Text()}
	}
}

// User is like m.User, but a user of KafkaRules takes the place of a stored one.
func (a *Authority) User(m *metadata.Image, tenant, name string) *metadata.User {
	configured := a.configured[name]
	if configured == nil || tenant != a.kafka.Tenant {
		return m.User(tenant, name)
	}
	u := metadata.User{Tenant: tenant, Name: name}
	for i, mechanism := range metadata.Mechanisms {
		// The hash must have the salt that a SCRAM exchange announces, which depends on the metadata.
		factors, c := KeyFactors(m, tenant, name, mechanism), configured.hashed[i].Load()
		if c == nil || string(c.Salt) != factors.Salt || c.Iterations != factors.Iters {
			hashed, err := hashSecret(mechanism, factors, configured.password, a.now())
			if err != nil {
				continue // the password is then rejected
			}
			hashed.ID = fmt.Sprintf("%s.%d", configured.secretID, mechanism)
			c = &hashed
			configured.hashed[i].Store(c)
		}
		u.Credentials = append(u.Credentials, *c)
	}
	return &u
}

// UsersAfter is like m.UsersAfter, but includes the users of KafkaRules.
func (a *Authority) UsersAfter(m *metadata.Image, tenant, after string) iter.Seq[*metadata.User] {
	if tenant != a.kafka.Tenant {
		return m.UsersAfter(tenant, after)
	}
	users := slices.Collect(m.UsersAfter(tenant, after))
	users = slices.DeleteFunc(users, func(u *metadata.User) bool { return a.configured[u.Name] != nil })
	for name := range a.configured {
		if name > after {
			users = append(users, a.User(m, tenant, name))
		}
	}
	slices.SortFunc(users, func(x, y *metadata.User) int { return strings.Compare(x.Name, y.Name) })
	return slices.Values(users)
}

// RepeatsPassword reports whether c only sets the password that KafkaRules already gives the user. Start-up scripts do
// that for SCRAM. Storing it would keep the user valid after its variable is removed.
func (a *Authority) RepeatsPassword(c *metadata.AlterCredentials) bool {
	configured := a.configured[c.Name]
	if configured == nil || c.Tenant != a.kafka.Tenant || len(c.Delete) > 0 {
		return false
	}
	for _, given := range c.Set {
		factors := scram.KeyFactors{Salt: string(given.Salt), Iters: min(given.Iterations, metadata.MaxIterations)}
		own, err := hashSecret(given.Mechanism, factors, configured.password, a.now())
		if err != nil || !hmac.Equal(own.StoredKey, given.StoredKey) {
			return false
		}
	}
	return true
}

func (a *Authority) userOf(m *metadata.Image, id *auth.Identity) *metadata.User {
	return a.User(m, id.Tenant, strings.TrimPrefix(id.Principal, metadata.UserPrefix))
}

// isSuperUser reports whether the rules let id do everything.
func (r *KafkaRules) isSuperUser(id *auth.Identity) bool {
	name, isUser := strings.CutPrefix(id.Principal, metadata.UserPrefix)
	switch {
	case r.Tenant == "", id.Tenant != r.Tenant:
		return false
	case !isUser:
		return id.Principal == auth.DeveloperPrincipal // a DENY for all users must not lock felixctl out
	default:
		return r.Authorizer == NoAuthorizer || slices.Contains(r.SuperUsers, name)
	}
}

func (r *KafkaRules) allowsEveryone(tenant string) bool {
	return tenant == r.Tenant && r.Authorizer == AllowEveryone
}

func superUserPermissions(tenant string) []auth.Permission {
	cluster := auth.Object{Kind: auth.KafkaClusterObject, Tenant: tenant, Leaf: auth.KafkaClusterName}
	return slices.Concat(auth.TenantAdminPermissions(tenant), auth.ClusterAdminPermissions(),
		[]auth.Permission{{Action: auth.KafkaAll, Object: cluster}})
}

// CheckAuthorizer returns a SecurityDisabled error if the tenant has no authorizer.
func (a *Authority) CheckAuthorizer(tenant string) error {
	if tenant == a.kafka.Tenant && a.kafka.Authorizer == NoAuthorizer {
		return errcode.New(errcode.SecurityDisabled, "this container has no authorizer, so every user may do everything: "+
			"set KAFKA_AUTHORIZER_CLASS_NAME=org.apache.kafka.metadata.authorizer.StandardAuthorizer")
	}
	return nil
}

// checkNewRule returns an error if a new rule on an object would have no effect. The object is empty for a role.
func (a *Authority) checkNewRule(tenant, object string) error {
	if o, _ := auth.ParseObject(object); a.kafka.allowsEveryone(tenant) && !o.IsKafka() {
		return errcode.New(errcode.InvalidRequest, auth.OnlyACLsNote)
	}
	return a.CheckAuthorizer(tenant)
}

// CheckChange returns an error if KafkaRules would keep cmd from having its effect.
func (a *Authority) CheckChange(cmd metadata.Command) error {
	switch c := cmd.(type) {
	case metadata.PutPolicy:
		return a.checkNewRule(c.Policy.Tenant, c.Policy.Object)
	case metadata.CreateUser:
		if err := a.checkNotConfigured(c.User.Tenant, c.User.Name); err != nil {
			return err
		}
		for _, p := range c.Policies {
			if err := a.checkNewRule(c.User.Tenant, p.Object); err != nil {
				return err
			}
		}
		if len(c.Roles) > 0 {
			return a.checkNewRule(c.User.Tenant, "")
		}
	case metadata.DeleteUser:
		return a.checkNotConfigured(c.Tenant, c.Name)
	case metadata.AlterCredentials:
		return a.checkNotConfigured(c.Tenant, c.Name)
	}
	return nil
}

func (a *Authority) checkNotConfigured(tenant, name string) error {
	if tenant == a.kafka.Tenant && a.configured[name] != nil {
		return errcode.Newf(errcode.InvalidRequest, "the container's variables define the user %s: change them instead", name)
	}
	return nil
}
