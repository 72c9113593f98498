package raw_test

import (
	"context"
	"crypto/pbkdf2"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/compat/harness"
)

var _ = register(
	Case{
		ID: "acls.filters", What: "ACLs on *, pay and prefix pa; describe pay as LITERAL, PREFIXED, ANY and MATCH",
		Want: "[pay] [] [pay] [* pa pay]",
	},
	Case{
		ID: "acls.operations", What: "authorized operations of a topic with ACLs for READ, ALTER_CONFIGS and CREATE",
		Want: "[READ CREATE DESCRIBE DESCRIBE_CONFIGS ALTER_CONFIGS]",
	},
	Case{ID: "acls.unauthorized", What: "CreateAcls by an ordinary user", Want: "CLUSTER_AUTHORIZATION_FAILED (31)"},
	Case{ID: "acls.deny", What: "CreateAcls with an ALLOW and a DENY", Want: "0; 0"},
	Case{
		ID: "scram.alter", What: "add a credential with 100 iterations; no user name; an unknown mechanism",
		Want: "UNACCEPTABLE_CREDENTIAL (93); UNACCEPTABLE_CREDENTIAL (93); UNSUPPORTED_SASL_MECHANISM (33)",
	},
	Case{
		ID: "scram.unknown", What: "delete a credential of an unknown user; describe a user twice",
		Want: "RESOURCE_NOT_FOUND (91); DUPLICATE_RESOURCE (92)",
	},
	Case{
		ID: "scram.challenge", What: "the first SCRAM message for an unknown user",
		Want: "0", WantKafka: "SASL_AUTHENTICATION_FAILED (58)", Why: "Felix fails at the proof, to hide which users exist",
	},
	Case{
		ID: "sasl-failure.oauthbearer", What: "OAUTHBEARER with an invalid token, then the acknowledgement",
		Want: `0 {"status":"invalid_token"}; SASL_AUTHENTICATION_FAILED (58)`,
	},
)

func TestSecuredServer(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), setupTimeout)
	defer cancel()
	s, err := harness.StartSecured(ctx, server.Kind(), t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = s.Kill() }()
	addr := s.Addrs["SASL_PLAINTEXT"]
	admin := dialAddr(t, addr)
	admin.authenticate("admin", harness.SecuredPassword)
	checkSCRAMAdmin(t, admin)
	app := dialAddr(t, addr)
	app.authenticate("app", harness.SecuredPassword)
	checkACLs(t, admin, app)

	step := func(c *client, message string) *kmsg.SASLAuthenticateResponse {
		return do[*kmsg.SASLAuthenticateResponse](c, authenticateRequest(message))
	}
	c := dialAddr(t, addr)
	c.handshake(1, "SCRAM-SHA-256")
	expect(t, "scram.challenge", codeName(step(c, "n,,n=nobody,r=abc").ErrorCode))
	c = dialAddr(t, addr)
	c.handshake(1, "OAUTHBEARER")
	resp := step(c, "n,,\x01auth=Bearer a.b.c\x01\x01")
	expect(t, "sasl-failure.oauthbearer",
		fmt.Sprintf("%s %s; %s", codeName(resp.ErrorCode), resp.SASLAuthBytes, codeName(step(c, "\x01").ErrorCode)))
}

// setPassword gives a user harness.SecuredPassword, and returns the error code.
func (c *client) setPassword(user string, mechanism int8, iterations int32) string {
	salted, _ := pbkdf2.Key(sha256.New, harness.SecuredPassword, []byte("salt"), int(iterations), sha256.Size)
	req := &kmsg.AlterUserSCRAMCredentialsRequest{Upsertions: []kmsg.AlterUserSCRAMCredentialsRequestUpsertion{
		{Name: user, Mechanism: mechanism, Iterations: iterations, Salt: []byte("salt"), SaltedPassword: salted},
	}}
	return codeName(do[*kmsg.AlterUserSCRAMCredentialsResponse](c, req).Results[0].ErrorCode)
}

// checkSCRAMAdmin also creates the user app.
func checkSCRAMAdmin(t *testing.T, admin *client) {
	t.Helper()
	type request = kmsg.AlterUserSCRAMCredentialsRequest
	alter := func(req *request) string {
		return codeName(do[*kmsg.AlterUserSCRAMCredentialsResponse](admin, req).Results[0].ErrorCode)
	}
	set := admin.setPassword
	expect(t, "scram.alter", set("app", 1, 100)+"; "+set("", 1, 4096)+"; "+set("app", 7, 4096))
	if got := set("app", 1, 4096); got != "0" {
		t.Fatal(got)
	}
	twice := do[*kmsg.DescribeUserSCRAMCredentialsResponse](admin, &kmsg.DescribeUserSCRAMCredentialsRequest{
		Users: []kmsg.DescribeUserSCRAMCredentialsRequestUser{{Name: "app"}, {Name: "app"}},
	})
	deletion := &request{Deletions: []kmsg.AlterUserSCRAMCredentialsRequestDeletion{{Name: "nobody", Mechanism: 1}}}
	expect(t, "scram.unknown", alter(deletion)+"; "+codeName(twice.Results[0].ErrorCode))
}

func allowApp(topic string, pattern kmsg.ACLResourcePatternType, op kmsg.ACLOperation) kmsg.CreateACLsRequestCreation {
	return kmsg.CreateACLsRequestCreation{
		ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: topic, ResourcePatternType: pattern,
		Principal: "User:app", Host: "*", Operation: op, PermissionType: kmsg.ACLPermissionTypeAllow,
	}
}

func (c *client) createACLs(list ...kmsg.CreateACLsRequestCreation) string {
	var codes []string
	for _, r := range do[*kmsg.CreateACLsResponse](c, &kmsg.CreateACLsRequest{Version: 3, Creations: list}).Results {
		codes = append(codes, codeName(r.ErrorCode))
	}
	return strings.Join(codes, "; ")
}

func checkACLs(t *testing.T, admin, app *client) {
	t.Helper()
	const literal, prefixed = kmsg.ACLResourcePatternTypeLiteral, kmsg.ACLResourcePatternTypePrefixed
	describe := func(pattern kmsg.ACLResourcePatternType) (names []string) {
		for _, r := range do[*kmsg.DescribeACLsResponse](admin, &kmsg.DescribeACLsRequest{
			Version: 3, ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: new("pay"), ResourcePatternType: pattern,
			Operation: kmsg.ACLOperationAny, PermissionType: kmsg.ACLPermissionTypeAny,
		}).Resources {
			names = append(names, r.ResourceName)
		}
		slices.Sort(names)
		return names
	}
	admin.createTopic("pay", 1)
	read := allowApp("pay", literal, kmsg.ACLOperationRead)
	admin.createACLs(read, allowApp("pa", prefixed, kmsg.ACLOperationAlterConfigs),
		allowApp("*", literal, kmsg.ACLOperationCreate))
	await(t, "the ACLs", func() bool { return len(describe(kmsg.ACLResourcePatternTypeMatch)) == 3 })
	expect(t, "acls.filters", fmt.Sprint(describe(literal), describe(prefixed), describe(kmsg.ACLResourcePatternTypeAny),
		describe(kmsg.ACLResourcePatternTypeMatch)))

	req := metadataRequest(12, "pay")
	req.IncludeTopicAuthorizedOperations = true
	bits := do[*kmsg.MetadataResponse](app, req).Topics[0].AuthorizedOperations
	var operations []kmsg.ACLOperation
	for op := range kmsg.ACLOperation(16) {
		if bits&(1<<op) != 0 {
			operations = append(operations, op)
		}
	}
	expect(t, "acls.operations", fmt.Sprint(operations))
	expect(t, "acls.unauthorized", app.createACLs(read))
	deny := read
	deny.PermissionType = kmsg.ACLPermissionTypeDeny
	expect(t, "acls.deny", admin.createACLs(read, deny))
}
