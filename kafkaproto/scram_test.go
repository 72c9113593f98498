package kafkaproto

import (
	"crypto/pbkdf2"
	"crypto/sha256"
	"fmt"
	"net/netip"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/xdg-go/scram"

	"github.com/felixlog/felix/auth/access"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/network/memnet"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

type (
	upsertion = kmsg.AlterUserSCRAMCredentialsRequestUpsertion
	deletion  = kmsg.AlterUserSCRAMCredentialsRequestDeletion
)

// The mechanisms of KIP-554.
const (
	sha256Mechanism int8 = 1
	sha512Mechanism int8 = 2
)

// newUpsertion returns a valid credential whose password is unknown.
func newUpsertion(user string, mechanism int8) upsertion {
	return upsertion{
		Name: user, Mechanism: mechanism, Iterations: 4096, Salt: []byte("salt"),
		SaltedPassword: make([]byte, metadata.Mechanism(mechanism).KeyBytes()),
	}
}

// passwordUpsertion returns a SCRAM-SHA-256 credential for a password.
func passwordUpsertion(t *testing.T, user, password string) upsertion {
	t.Helper()
	u := newUpsertion(user, sha256Mechanism)
	var err error
	u.SaltedPassword, err = pbkdf2.Key(sha256.New, password, u.Salt, int(u.Iterations), sha256.Size)
	testutil.Must(t, err)
	return u
}

// alterUsers returns the error code for each user.
func alterUsers(c *client, deletions []deletion, upsertions ...upsertion) map[string]int16 {
	c.t.Helper()
	req := &kmsg.AlterUserSCRAMCredentialsRequest{Deletions: deletions, Upsertions: upsertions}
	codes := map[string]int16{}
	for _, r := range c.roundTrip(req).(*kmsg.AlterUserSCRAMCredentialsResponse).Results {
		if _, repeated := codes[r.User]; repeated {
			c.t.Errorf("%q has several results", r.User)
		}
		codes[r.User] = r.ErrorCode
	}
	return codes
}

// wantUserCode checks that codes has the Kafka error code of want for user.
func wantUserCode(t *testing.T, codes map[string]int16, user string, want errcode.Kind) {
	t.Helper()
	if got, found := codes[user]; !found || got != want.Kafka() {
		t.Errorf("got %v, want %d (%v) for %q", codes, want.Kafka(), want, user)
	}
}

// wantUsers describes the named users, or all users. want has one item per result, separated by commas. An item is the
// user, followed by its error code or by "MECHANISM/ITERATIONS" for each credential.
func wantUsers(t *testing.T, c *client, want string, names ...string) {
	t.Helper()
	req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
	for _, name := range names {
		req.Users = append(req.Users, kmsg.DescribeUserSCRAMCredentialsRequestUser{Name: name})
	}
	resp := c.roundTrip(req).(*kmsg.DescribeUserSCRAMCredentialsResponse)
	wantCode(t, "describe", resp.ErrorCode, errcode.OK)
	var items []string
	for _, r := range resp.Results {
		item := r.User
		if r.ErrorCode != 0 {
			item += fmt.Sprint(" error ", r.ErrorCode)
		}
		for _, info := range r.CredentialInfos {
			item += fmt.Sprintf(" %d/%d", info.Mechanism, info.Iterations)
		}
		items = append(items, item)
	}
	if got := strings.Join(items, ", "); got != want {
		t.Errorf("describe %q: got %q, want %q", names, got, want)
	}
}

func TestDescribingUsersRequiresPermission(t *testing.T) {
	for rule, want := range map[string]errcode.Kind{
		"tenant.manage" + onTenant:           errcode.OK,
		"rbac.view" + onTenant:               errcode.OK,
		"node.view cluster:*":                errcode.OK,
		"kafka.describe" + onCluster:         errcode.OK,
		"kafka.describe_configs" + onCluster: errcode.UnauthorizedCluster,
		"kafka.all kafka-topic:default/*":    errcode.UnauthorizedCluster,
	} {
		memnet.Run(t, rule, func(t *testing.T) {
			h := newUserHarness(t, nil)
			wantUserCode(t, alterUsers(h.connectAs("admin"), nil, newUpsertion("a", sha256Mechanism)), "a", errcode.OK)
			req := kmsg.NewPtrDescribeUserSCRAMCredentialsRequest()
			resp := h.connectAs("app", rule).roundTrip(req).(*kmsg.DescribeUserSCRAMCredentialsResponse)
			if resp.ErrorCode != want.Kafka() || (len(resp.Results) > 0) != (want == errcode.OK) {
				t.Errorf("got %+v, want %v", resp, want)
			}
		})
	}
}

// As in Kafka, a user without credentials does not exist (91), and a repeated name gets one DUPLICATE_RESOURCE (92).
func TestDescribeUsers(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		h := newUserHarness(t, nil)
		admin, slow := h.connectAs("admin"), newUpsertion("both", sha512Mechanism)
		slow.Iterations = 8192
		alterUsers(admin, nil, newUpsertion("both", sha256Mechanism), slow, newUpsertion("one", sha512Mechanism))
		h.propose(metadata.CreateUser{User: metadata.User{Tenant: "default", Name: "none"}})
		h.propose(metadata.CreateTenant{Name: "other"})
		h.propose(metadata.CreateUser{User: metadata.User{
			Tenant: "other", Name: "foreign", Credentials: h.b.Image().User("default", "one").Credentials,
		}})

		wantUsers(t, admin, "both 1/4096 2/8192, one 2/4096")
		wantUsers(t, admin, "one 2/4096", "one")
		wantUsers(t, admin, "none error 91, missing error 91, foreign error 91", "none", "missing", "foreign")
		wantUsers(t, admin, "both error 92, one 2/4096", "both", "one", "both")
	})
}

// Whoever sets a user's password gains that user's permissions.
func TestAlteringUsersRequiresPermission(t *testing.T) {
	const (
		ok, denied = errcode.OK, errcode.UnauthorizedCluster
		readACL    = "kafka.read kafka-topic:default/pay"
	)
	for _, tc := range []struct {
		name           string
		caller, target string // the only rule of each
		want           errcode.Kind
	}{
		{"tenant.manage", "tenant.manage" + onTenant, readACL, ok},
		{"tenant.manage for an operator", "tenant.manage" + onTenant, "node.manage cluster:*", denied},
		{"Alter on the cluster", "kafka.alter" + onCluster, readACL, ok},
		{"Alter on the cluster for an administrator", "kafka.alter" + onCluster, "tenant.manage" + onTenant, denied},
		{"Describe on the cluster", "kafka.describe" + onCluster, readACL, denied},
	} {
		memnet.Run(t, tc.name, func(t *testing.T) {
			h := newUserHarness(t, nil)
			admin, c := h.connectAs("admin"), h.connectAs("app", tc.caller)
			alterUsers(admin, nil, newUpsertion("target", sha256Mechanism))
			h.grant("target", tc.target)
			codes := alterUsers(c, []deletion{{Name: "target", Mechanism: sha256Mechanism}},
				newUpsertion("target", sha512Mechanism))
			wantUserCode(t, codes, "target", tc.want)
			wantUsers(t, admin, map[errcode.Kind]string{ok: "target 2/4096", denied: "target 1/4096"}[tc.want])
		})
	}
}

func TestAnonymousClientCannotAlterUsers(t *testing.T) {
	h := newBrokerHarness(t, nil)
	wantUserCode(t, alterUsers(h.client, nil, newUpsertion("a", sha256Mechanism)), "a", errcode.UnauthorizedCluster)
	wantUsers(t, h.client, "")
}

// A broker-only node chooses the tenant of the command that it forwards.
func TestUsersOfAnotherTenantCannotBeAltered(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		h := newUserHarness(t, nil)
		h.grant("app", "kafka.alter"+onCluster)
		id, err := h.srv.opts.Verifier.VerifyPlain(t.Context(), netip.Addr{}, "app", "secret")
		testutil.Must(t, err)
		for tenant, want := range map[string]errcode.Kind{"default": errcode.OK, "other": errcode.UnauthorizedCluster} {
			err := id.authorizeUser(h.b.Image(), &metadata.AlterCredentials{Tenant: tenant, Name: "a"})
			if errcode.Of(err) != want {
				t.Errorf("tenant %s: got %v, want %v", tenant, err, want)
			}
		}
	})
}

// An invalid change fails all changes to its user, and none to other users.
func TestInvalidCredentialChangesAreRejected(t *testing.T) {
	const unacceptable, unsupported = errcode.UnacceptableCredential, errcode.UnsupportedSASLMechanism
	valid := newUpsertion("a", sha512Mechanism)
	with := func(change func(*upsertion)) []upsertion {
		u := valid
		change(&u)
		return []upsertion{u}
	}
	remove := func(user string, mechanism int8) []deletion { return []deletion{{Name: user, Mechanism: mechanism}} }
	for _, tc := range []struct {
		name, user string
		deletions  []deletion
		upsertions []upsertion
		want       errcode.Kind
	}{
		{"empty name", "", nil, with(func(u *upsertion) { u.Name = "" }), unacceptable},
		{"deletion with an empty name", "", remove("", sha256Mechanism), nil, unacceptable},
		{"name of all users", "*", nil, with(func(u *upsertion) { u.Name = "*" }), unacceptable},
		{"unknown mechanism", "a", nil, with(func(u *upsertion) { u.Mechanism = 3 }), unsupported},
		{"deletion of an unknown mechanism", "a", remove("a", 0), []upsertion{valid}, unsupported},
		{"too few iterations", "a", nil, with(func(u *upsertion) { u.Iterations = 4095 }), unacceptable},
		{"empty salted password", "a", nil, with(func(u *upsertion) { u.SaltedPassword = nil }), unacceptable},
		{"set twice", "a", nil, []upsertion{valid, valid}, errcode.DuplicateResource},
		{"deleted and set", "a", remove("a", sha512Mechanism), []upsertion{valid}, errcode.DuplicateResource},
		{"deletion of a missing credential", "a", remove("a", sha512Mechanism), nil, errcode.ResourceNotFound},
	} {
		memnet.Run(t, tc.name, func(t *testing.T) {
			admin := newUserHarness(t, nil).connectAs("admin")
			alterUsers(admin, nil, newUpsertion("a", sha256Mechanism))
			codes := alterUsers(admin, tc.deletions, append(tc.upsertions, newUpsertion("b", sha512Mechanism))...)
			wantUserCode(t, codes, tc.user, tc.want)
			wantUserCode(t, codes, "b", errcode.OK)
			wantUsers(t, admin, "a 1/4096, b 2/4096")
		})
	}
}

func TestCredentialChangesAreAudited(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		h := newUserHarness(t, nil)
		admin := h.connectAs("admin")
		alterUsers(admin, nil, newUpsertion("a", sha256Mechanism))
		alterUsers(admin, []deletion{{Name: "a", Mechanism: sha256Mechanism}}, newUpsertion("a", sha512Mechanism))
		alterUsers(h.connectAs("app"), nil, newUpsertion("a", sha256Mechanism))
		h.audit.want(t,
			"administrative change: user:admin AlterUserScramCredentials user:a, set SCRAM-SHA-256",
			"administrative change: user:admin AlterUserScramCredentials user:a, delete SCRAM-SHA-256, set SCRAM-SHA-512",
			"permission denied: user:app AlterUserScramCredentials user:a")
	})
}

func TestPasswordThatWasSetAuthenticatesItsUser(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		h := newUserHarness(t, func(o *Options) { o.SCRAM = realVerifiers(o) })
		wantUserCode(t, alterUsers(h.connectAs("admin"), nil, passwordUpsertion(t, "a", "right")), "a", errcode.OK)
		for password, want := range map[string]errcode.Kind{"right": errcode.OK, "wrong": errcode.AuthenticationFailed} {
			user, err := scram.SHA256.NewClient("a", password, "")
			testutil.Must(t, err)
			c, conversation := h.dial(), user.NewConversation()
			handshake(c, 1, "SCRAM-SHA-256")
			first, err := conversation.Step("")
			testutil.Must(t, err)
			final, err := conversation.Step(string(authenticate(c, 2, first).SASLAuthBytes))
			testutil.Must(t, err)
			wantCode(t, password, authenticate(c, 2, final).ErrorCode, want)
		}
	})
}

// A start-up script may set the password that the container's variables already define. Nothing is stored.
func TestConfiguredUserAcceptsOnlyItsOwnPassword(t *testing.T) {
	memnet.Test(t, func(t *testing.T) {
		h := newUserHarness(t, func(o *Options) {
			o.Access.UseKafkaRules(access.KafkaRules{Tenant: "default", Passwords: map[string]string{"a": "configured"}})
		})
		admin, same := h.connectAs("admin"), passwordUpsertion(t, "a", "configured")
		wantUserCode(t, alterUsers(admin, nil, same), "a", errcode.OK)
		wantUserCode(t, alterUsers(admin, nil, newUpsertion("a", sha256Mechanism)), "a", errcode.InvalidRequest)
		// Otherwise every user could test guesses of the password.
		wantUserCode(t, alterUsers(h.connectAs("app"), nil, same), "a", errcode.UnauthorizedCluster)
		if u := h.b.Image().User("default", "a"); u != nil {
			t.Errorf("stored %+v", u)
		}
	})
}
