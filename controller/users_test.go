package controller

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

const (
	scram256 = metadata.ScramSHA256
	scram512 = metadata.ScramSHA512
)

// hashOf returns a credential for a secret of one letter. Its ID is the secret followed by ".256" or ".512".
func hashOf(secret string, m metadata.Mechanism) metadata.Credential {
	key := bytes.Repeat([]byte(secret), m.KeyBytes())
	return metadata.Credential{
		ID: secret + "." + strings.TrimPrefix(m.String(), "SCRAM-SHA-"), Mechanism: m, Salt: []byte("salt"),
		Iterations: metadata.MinIterations, StoredKey: key, ServerKey: key,
	}
}

// hashesOf returns the credentials for a secret with both mechanisms.
func hashesOf(secret string) []metadata.Credential {
	return []metadata.Credential{hashOf(secret, scram256), hashOf(secret, scram512)}
}

func newUser(name string, credentials ...metadata.Credential) metadata.CreateUser {
	return metadata.CreateUser{User: metadata.User{Tenant: "default", Name: name, Credentials: credentials}}
}

// newUserFleet returns a cluster in which the user alice has the secret "a".
func newUserFleet(t *testing.T) testFleet {
	f := newTestFleet(t, 0, "")
	f.run(errcode.OK, newUser("alice", hashesOf("a")...))
	return f
}

func (f testFleet) alice() *metadata.User { return f.image.User("default", "alice") }

func forAlice(c metadata.AlterCredentials) metadata.AlterCredentials {
	c.Tenant, c.Name = "default", "alice"
	return c
}

// expectCredentials checks the sorted IDs of alice's credentials.
func (f testFleet) expectCredentials(want string) {
	f.t.Helper()
	list := convert(f.alice().Credentials, func(c metadata.Credential) string { return c.ID })
	slices.Sort(list)
	if got := strings.Join(list, " "); got != want {
		f.t.Errorf("credentials %q, want %q", got, want)
	}
}

func TestUserIsCreatedWithItsRules(t *testing.T) {
	f, create := newTestFleet(t, 0, ""), newUser("alice", hashesOf("a")...)
	create.Roles = []string{"role:r"}
	create.Policies = []metadata.Policy{{Tenant: "other", Subject: "user:bob", Action: "rbac.view", Object: "tenant:default"}}
	f.run(errcode.OK, create)
	f.expectCredentials("a.256 a.512")
	policy := metadata.Policy{Tenant: "default", Subject: "user:alice", Action: "rbac.view", Object: "tenant:default"}
	if !f.image.HasPolicy(policy) || f.image.PolicyCount() != 1 {
		t.Error("the policy was not stored for the new user alone")
	}
	if !f.image.HasGrouping(metadata.Grouping{Tenant: "default", User: "user:alice", Role: "role:r"}) {
		t.Error("the role was not assigned")
	}
}

func TestUserIsNotCreatedIfAnyPartIsInvalid(t *testing.T) {
	f := newTestFleet(t, 0, "")
	for text, change := range map[string]func(*metadata.CreateUser){
		"user name is empty": func(c *metadata.CreateUser) { c.User.Name = "" },
		"does not belong":    func(c *metadata.CreateUser) { c.Policies[0].Object = "tenant:other" },
		"role is empty":      func(c *metadata.CreateUser) { c.Roles[0] = "" },
	} {
		create := newUser("alice")
		create.FirstAdmin, create.Roles = true, []string{"role:r", "role:s"}
		create.Policies = []metadata.Policy{
			{Action: "rbac.view", Object: "tenant:default"}, {Action: "tenant.manage", Object: "tenant:default"},
		}
		change(&create)
		f.reject(errcode.InvalidRequest, text, create)
	}
}

func TestUserIsReplacedOnlyOnRequest(t *testing.T) {
	f, create := newUserFleet(t), newUser("alice", hashesOf("b")...)
	epoch := f.alice().SessionEpoch
	f.reject(errcode.TopicExists, "already exists", create)
	create.Replace = true
	f.run(errcode.OK, create)
	f.expectCredentials("b.256 b.512")
	if f.alice().KeepsSession(epoch, "a.256") {
		t.Error("a connection with the replaced secret stays open")
	}
}

// Otherwise a restart would bring back a deleted administrator, with the secret from the configuration.
func TestFirstAdminIsCreatedOnlyOnce(t *testing.T) {
	f := newUserFleet(t) // an ordinary user does not count
	admin := newUser("admin", hashesOf("a")...)
	admin.FirstAdmin = true
	f.run(errcode.OK, admin)
	f.run(errcode.OK, metadata.DeleteUser{Tenant: "default", Name: "admin"})
	if res := f.applyNext(admin); res.Err != nil || !res.Unchanged || f.image.User("default", "admin") != nil {
		t.Errorf("the second time: %+v", res)
	}
	admin.Replace = true
	for _, create := range []metadata.CreateUser{admin, newUser("bob")} {
		if f.run(errcode.OK, create); f.image.User("default", create.User.Name) == nil {
			t.Errorf("%s was not created", create.User.Name)
		}
	}
}

func TestUserNames(t *testing.T) {
	f, longest := newTestFleet(t, 0, ""), strings.Repeat("n", metadata.MaxUserNameLength)
	for _, name := range []string{"", ".", "..", "a/b", `a\b`, "a:b", "*", "a\n", "\xff", longest + "n"} {
		f.reject(errcode.InvalidRequest, "user name", newUser(name))
	}
	for _, name := range []string{"...", "a.b@example.com", "CN=a b", longest} {
		f.run(errcode.OK, newUser(name))
	}
}

func TestCredentialValidation(t *testing.T) {
	type credential = metadata.Credential
	for name, c := range map[string]struct {
		change func(*credential)
		want   string // part of the error, or empty if the credential is valid
	}{
		"unknown mechanism":   {func(c *credential) { c.Mechanism, c.StoredKey, c.ServerKey = 3, nil, nil }, "malformed"},
		"short stored key":    {func(c *credential) { c.StoredKey = c.StoredKey[1:] }, "malformed"},
		"short server key":    {func(c *credential) { c.ServerKey = c.ServerKey[1:] }, "malformed"},
		"no ID":               {func(c *credential) { c.ID = "" }, "malformed"},
		"longest ID":          {func(c *credential) { c.ID = strings.Repeat("i", maxKeyIDLength) }, ""},
		"long ID":             {func(c *credential) { c.ID = strings.Repeat("i", maxKeyIDLength+1) }, "malformed"},
		"no salt":             {func(c *credential) { c.Salt = nil }, "salt"},
		"longest salt":        {func(c *credential) { c.Salt = make([]byte, metadata.MaxSaltLength) }, ""},
		"long salt":           {func(c *credential) { c.Salt = make([]byte, metadata.MaxSaltLength+1) }, "salt"},
		"too few iterations":  {func(c *credential) { c.Iterations = 4095 }, "iteration"},
		"fewest iterations":   {func(c *credential) { c.Iterations = 4096 }, ""},
		"most iterations":     {func(c *credential) { c.Iterations = 16384 }, ""},
		"too many iterations": {func(c *credential) { c.Iterations = 16385 }, "iteration"},
	} {
		t.Run(name, func(t *testing.T) {
			f, hash := newUserFleet(t), hashOf("b", scram256)
			c.change(&hash)
			set := forAlice(metadata.AlterCredentials{Set: []credential{hash}})
			for _, cmd := range []metadata.Command{newUser("bob", hash), set} {
				if c.want == "" {
					f.run(errcode.OK, cmd)
				} else {
					f.reject(errcode.InvalidRequest, c.want, cmd)
				}
			}
		})
	}
}

func TestAlteringCredentialsCreatesAUserOnlyOnRequest(t *testing.T) {
	f, set := newTestFleet(t, 0, ""), forAlice(metadata.AlterCredentials{Set: hashesOf("a")})
	f.reject(errcode.ResourceNotFound, "does not exist", set)
	set.Create = true
	f.run(errcode.OK, set)
	f.expectCredentials("a.256 a.512")
}

// Each case starts with the secret "a", and a connection that has authenticated with it by SCRAM-SHA-256.
func TestAlterCredentials(t *testing.T) {
	type alter = metadata.AlterCredentials
	set := func(secret string, m metadata.Mechanism) alter {
		return alter{Set: []metadata.Credential{hashOf(secret, m)}}
	}
	remove := func(m ...metadata.Mechanism) alter { return alter{Delete: m} }
	rotate := alter{Add: hashesOf("b")}
	for name, c := range map[string]struct {
		steps     []alter
		want      string
		connected bool
	}{
		"set both":              {[]alter{{Set: hashesOf("b")}}, "b.256 b.512", true},
		"set one":               {[]alter{set("b", scram256)}, "b.256", true},
		"set one and the other": {[]alter{set("b", scram256), set("c", scram512)}, "b.256 c.512", true},
		"set during a rotation": {[]alter{rotate, set("c", scram512)}, "c.512", true},
		"delete its mechanism":  {[]alter{remove(scram256)}, "a.512", false},
		"delete the other":      {[]alter{remove(scram512)}, "a.256", true},
		"delete, then set":      {[]alter{remove(scram512), set("b", scram256)}, "b.256", true},
		"set, then delete":      {[]alter{{Set: hashesOf("b")}, remove(scram512)}, "b.256", false},
		"delete all, then set":  {[]alter{remove(scram256, scram512), set("b", scram256)}, "b.256", false},
		"start a rotation":      {[]alter{rotate}, "a.256 a.512 b.256 b.512", true},
		"finish a rotation":     {[]alter{rotate, {RetireOld: true}}, "b.256 b.512", false},
		"cancel a rotation":     {[]alter{rotate, {DiscardNew: true}}, "a.256 a.512", true},
		"finish no rotation":    {[]alter{{RetireOld: true}}, "a.256 a.512", true},
		"set, then cancel":      {[]alter{{Set: hashesOf("b")}, {DiscardNew: true}}, "b.256 b.512", false},
	} {
		t.Run(name, func(t *testing.T) {
			f := newUserFleet(t)
			epoch := f.alice().SessionEpoch
			for _, step := range c.steps {
				f.run(errcode.OK, forAlice(step))
			}
			f.expectCredentials(c.want)
			if got := f.alice().KeepsSession(epoch, "a.256"); got != c.connected {
				t.Errorf("the connection stays open: %t, want %t", got, c.connected)
			}
		})
	}
}

func TestSettingAPasswordKeepsTheConnectionsOfAnEarlierOne(t *testing.T) {
	f := newUserFleet(t)
	f.run(errcode.OK, forAlice(metadata.AlterCredentials{Set: hashesOf("b")}))
	epoch := f.alice().SessionEpoch
	f.run(errcode.OK, forAlice(metadata.AlterCredentials{Set: hashesOf("c")}))
	if !f.alice().KeepsSession(epoch, "b.256") {
		t.Error("the connection is closed")
	}
}

func TestDeletingAMissingCredentialChangesNothing(t *testing.T) {
	f := newUserFleet(t)
	f.run(errcode.OK, forAlice(metadata.AlterCredentials{Delete: []metadata.Mechanism{scram512}}))
	f.reject(errcode.ResourceNotFound, "no SCRAM-SHA-512 credential",
		forAlice(metadata.AlterCredentials{Delete: []metadata.Mechanism{scram256, scram512}}))
}

func TestRecreatedUserKeepsNoConnections(t *testing.T) {
	for name, create := range map[string]func(secret string) []metadata.Command{
		"with a secret": func(secret string) []metadata.Command {
			return []metadata.Command{newUser("alice", hashesOf(secret)...)}
		},
		"by setting a secret": func(secret string) []metadata.Command {
			return []metadata.Command{forAlice(metadata.AlterCredentials{Create: true, Set: hashesOf(secret)})}
		},
		"without a secret at first": func(secret string) []metadata.Command {
			return []metadata.Command{newUser("alice"), forAlice(metadata.AlterCredentials{Set: hashesOf(secret)})}
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newTestFleet(t, 0, "")
			for _, cmd := range create("a") {
				f.run(errcode.OK, cmd)
			}
			epoch := f.alice().SessionEpoch
			f.run(errcode.OK, metadata.DeleteUser{Tenant: "default", Name: "alice"})
			for _, cmd := range create("b") {
				f.run(errcode.OK, cmd)
			}
			if f.alice().KeepsSession(epoch, "a.256") {
				t.Error("a connection of the deleted user stays open")
			}
		})
	}
}

// Tokens refer to a credential's ID, so they survive a tool that applies the same password again.
func TestSettingAnIdenticalCredentialKeepsItsID(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*metadata.Credential)
		want   string
	}{
		"identical":  {func(*metadata.Credential) {}, "a.256 a.512"},
		"stored key": {func(c *metadata.Credential) { c.StoredKey = make([]byte, 32) }, "new"},
		"server key": {func(c *metadata.Credential) { c.ServerKey = make([]byte, 32) }, "new"},
		"salt":       {func(c *metadata.Credential) { c.Salt = []byte("pepper") }, "new"},
		"iterations": {func(c *metadata.Credential) { c.Iterations++ }, "new"},
	} {
		t.Run(name, func(t *testing.T) {
			f, hash := newUserFleet(t), hashOf("a", scram256)
			hash.ID = "new"
			c.change(&hash)
			f.run(errcode.OK, forAlice(metadata.AlterCredentials{Set: []metadata.Credential{hash}}))
			f.expectCredentials(c.want)
		})
	}
}

// A SCRAM server sends the salt and the iteration count before it knows which secret the client has.
func TestRotationRequiresTheSameSaltAndIterations(t *testing.T) {
	f := newUserFleet(t)
	salted, iterated := hashesOf("b"), hashesOf("b")
	salted[1].Salt = []byte("pepper")
	iterated[1].Iterations++
	f.reject(errcode.TopicExists, "changed concurrently", forAlice(metadata.AlterCredentials{Add: salted}))
	f.reject(errcode.TopicExists, "changed concurrently", forAlice(metadata.AlterCredentials{Add: iterated}))
	f.run(errcode.OK, forAlice(metadata.AlterCredentials{Add: hashesOf("b")}))
}

func TestOnlyOneRotationAtATime(t *testing.T) {
	f := newUserFleet(t)
	f.run(errcode.OK, forAlice(metadata.AlterCredentials{Add: hashesOf("b")}))
	f.reject(errcode.PolicyViolation, "already has two secrets", forAlice(metadata.AlterCredentials{Add: hashesOf("c")}))
}

func TestDeletedUserLosesItsRulesExceptDenials(t *testing.T) {
	f := newTestFleet(t, 0, "")
	for _, name := range []string{"alice", "bob"} {
		create := newUser(name)
		create.Roles = []string{"role:r"}
		create.Policies = []metadata.Policy{acl("", "kafka.read", "open"), acl("", "deny kafka.read", "secret")}
		f.run(errcode.OK, create)
	}
	remove := metadata.DeleteUser{Tenant: "default", Name: "alice"}
	f.run(errcode.OK, remove)
	f.reject(errcode.ResourceNotFound, "does not exist", remove)
	f.expectPolicies(acl("user:alice", "deny kafka.read", "secret"),
		acl("user:bob", "kafka.read", "open"), acl("user:bob", "deny kafka.read", "secret"))
	bobsRole := metadata.Grouping{Tenant: "default", User: "user:bob", Role: "role:r"}
	if f.image.GroupingCount() != 1 || !f.image.HasGrouping(bobsRole) {
		t.Errorf("%d role assignments are left, want only bob's", f.image.GroupingCount())
	}
}

func TestFormatOfAUsersIncarnation(t *testing.T) {
	want := fullSnapshot()
	want.MetadataVersion, want.Users[0].Incarnation = 4, "incarnation"
	image, err := DecodeSnapshot(testutil.Fixture(t, "snapshot-v4-user", EncodeSnapshot(imageOfDelta(t, want))), nil)
	testutil.Must(t, err)
	if got := newDelta(nil, image).Users[0]; !proto.Equal(got, want.Users[0]) {
		t.Errorf("got  %v\nwant %v", got, want.Users[0])
	}
}
