package api

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/internal/testutil"
	"github.com/felixlog/felix/metadata"
)

func TestTokenRestrictedToResourcesAllowsNothingElse(t *testing.T) {
	r := newFixture(t)
	token := r.userToken(200, r.createUser("app"), `{"audience":"felix-controlplane","resources":["stream:acme/ns/a"]}`)
	r.expect(201, "POST", nsPath+"/streams", token, `{"stream":"a"}`)
	r.expect(403, "POST", nsPath+"/streams", token, `{"stream":"b"}`)
}

// ACLs for all users are not listed in a token, and apply only to an unrestricted one.
func TestUserWithOnlySharedACLsGetsOnlyAnUnrestrictedToken(t *testing.T) {
	r := newFixture(t)
	r.setSecret("app", "x")
	r.userToken(403, "x", "")
	r.putPolicy(auth.AllUsers, "kafka.read", "kafka-topic:acme/t")
	r.userToken(200, "x", "")
	r.userToken(403, "x", `{"requested":["stream.publish"]}`)
}

// The list of a restricted token decides what it allows. That of an unrestricted one is only informational.
func TestOnlyAnUnrestrictedTokenShortensItsPermissions(t *testing.T) {
	r := newFixture(t)
	var all []string // more than maxListedPermissionBytes
	for i := range 24 {
		all = append(all, fmt.Sprintf("stream.publish:stream:acme/ns/%0200d", i))
	}
	body, err := json.Marshal(apitypes.CreateUserRequest{Name: "app", Permissions: all})
	testutil.Must(t, err)
	secret := r.expect(201, "POST", usersPath, r.rbacAdminToken(acme), string(body)).field("secret")
	listed := func(request string) []string {
		claims, err := auth.ParseUnverified(r.userToken(200, secret, request))
		testutil.Must(t, err)
		return slices.Sorted(slices.Values(claims.Permissions))
	}
	if got := listed(`{"requested":["stream.publish"]}`); !slices.Equal(got, all) {
		t.Errorf("a restricted token lists %d permissions, want all %d", len(got), len(all))
	}
	if got, want := listed(""), maxListedPermissionBytes/len(all[0]); len(got) != want {
		t.Errorf("an unrestricted token lists %d permissions in %d bytes, want %d",
			len(got), len(strings.Join(got, "")), want)
	}
}

// createUserOfBareTenant creates the user app and returns its secret. Its first exchange must store a signing key.
func (r *fixture) createUserOfBareTenant() string {
	r.t.Helper()
	return r.expect(201, "POST", "/v1/tenants/bare/users", r.operatorToken(),
		`{"name":"app","permissions":["tenant.manage:tenant:bare"]}`).field("secret")
}

// interruptedController is a Controller that calls meanwhile after it has activated a signing key.
type interruptedController struct {
	Controller
	meanwhile func()
}

func (c interruptedController) Propose(ctx context.Context, cmd metadata.Command) (metadata.Result, error) {
	if _, ok := cmd.(metadata.ActivateSigningKey); ok {
		defer c.meanwhile()
	}
	return c.Controller.Propose(ctx, cmd)
}

func TestExchangeNeverSignsWithTheKeyOfARecreatedTenant(t *testing.T) {
	r := newFixture(t)
	secret := r.createUserOfBareTenant()
	r.s.opts.Controller = interruptedController{r.c, func() { r.recreateTenant(bare) }}
	if res := r.exchange(bare, "app", secret, ""); res.status != 401 {
		t.Errorf("got %s, want 401", res)
	}
}
