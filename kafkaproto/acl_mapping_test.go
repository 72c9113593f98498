package kafkaproto

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
)

func topicACL(name string, pattern kmsg.ACLResourcePatternType, op kmsg.ACLOperation) *kmsg.CreateACLsRequestCreation {
	return &kmsg.CreateACLsRequestCreation{
		ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: name, ResourcePatternType: pattern,
		Principal: "User:a", Host: "*", Operation: op, PermissionType: kmsg.ACLPermissionTypeAllow,
	}
}

// callerWithACL returns a caller that has only the given ACL.
func callerWithACL(t *testing.T, a *kmsg.CreateACLsRequestCreation) *Caller {
	t.Helper()
	p, err := policyOf("t", a)
	if err != nil {
		t.Fatal(err)
	}
	list, _ := auth.ParsePermissions([]string{p.Action + ":" + p.Object})
	return broker.KafkaCallerOf(&auth.Identity{Tenant: "t", Grants: auth.NewGrants("t", list)})
}

func TestACLPatternsMatchKafkaNames(t *testing.T) {
	names := []string{"pay", "pay.", "pay.eu", "pay.eu.1", "payroll", "payroll.x", "pa", "default.pay", "x.pay"}
	for _, name := range names {
		exact := callerWithACL(t, topicACL(name, literal, kmsg.ACLOperationRead))
		prefix := callerWithACL(t, topicACL(name, prefixed, kmsg.ACLOperationRead))
		for _, topic := range names {
			namespace, stream, _ := splitTopicName(topic)
			if exact.Allowed(broker.StreamSubscribe, namespace, stream) != (topic == name) ||
				prefix.Allowed(broker.StreamSubscribe, namespace, stream) != strings.HasPrefix(topic, name) {
				t.Errorf("ACL on %q: wrong decision for %q", name, topic)
			}
		}
		if prefix.Allowed(broker.StreamSubscribe, "default", "pay.eu") ||
			prefix.Allowed(broker.StreamSubscribe, "pay.eu", "1") {
			t.Errorf("ACL on %q applies to a stream without a Kafka name", name)
		}
	}
}

func TestACLOperationsImplyOnlyWhatTheyDoInKafka(t *testing.T) {
	for op, want := range map[kmsg.ACLOperation]int32{
		kmsg.ACLOperationRead: opRead | opDescribe, kmsg.ACLOperationWrite: opWrite | opDescribe,
		kmsg.ACLOperationDelete: opDelete | opDescribe, kmsg.ACLOperationAlter: opAlter | opDescribe,
		kmsg.ACLOperationCreate: opCreate, kmsg.ACLOperationDescribe: opDescribe,
		kmsg.ACLOperationDescribeConfigs: opDescribeConfigs, kmsg.ACLOperationAlterConfigs: opAlterConfigs | opDescribeConfigs,
		kmsg.ACLOperationAll: topicOperations(&Caller{Tenant: "t"}, "n", "s"),
	} {
		c := callerWithACL(t, topicACL("*", literal, op))
		if got := topicOperations(c, "n", "s"); got != want || groupOperations(c, "g") != 0 ||
			c.AllowedCluster(broker.ClusterDescribe) {
			t.Errorf("%s allows %b, want only %b", op, got, want)
		}
	}
}

func TestMalformedACLsAreRejected(t *testing.T) {
	type creation = kmsg.CreateACLsRequestCreation
	for name, change := range map[string]func(*creation){
		"any permission":     func(a *creation) { a.PermissionType = kmsg.ACLPermissionTypeAny },
		"any operation":      func(a *creation) { a.Operation = kmsg.ACLOperationAny },
		"any resource":       func(a *creation) { a.ResourceType = kmsg.ACLResourceTypeAny },
		"negative resource":  func(a *creation) { a.ResourceType = -1 },
		"unknown resource":   func(a *creation) { a.ResourceType = kmsg.ACLResourceTypeUser + 1 },
		"negative operation": func(a *creation) { a.Operation = -1 },
		"unknown operation":  func(a *creation) { a.Operation = operationTwoPhaseCommit + 1 },
		"empty host":         func(a *creation) { a.Host = "" },
		"bad block":          func(a *creation) { a.Host = "10.0.0.0/33" },
		"no principal type":  func(a *creation) { a.Principal = "alice" },
		"cluster name":       func(a *creation) { a.ResourceType = kmsg.ACLResourceTypeCluster },
		"empty prefix":       func(a *creation) { a.ResourceName, a.ResourcePatternType = "", prefixed },
		"match":              func(a *creation) { a.ResourcePatternType = kmsg.ACLResourcePatternTypeMatch },
	} {
		a := topicACL("pay", literal, kmsg.ACLOperationWrite)
		change(a)
		if p, err := policyOf("t", a); errcode.Of(err) != errcode.InvalidRequest {
			t.Errorf("%s: got %+v, %v", name, p, err)
		}
	}
}

// Each principal has its own subject, so an ACL for another type of principal never applies to a user or a role.
func TestACLPrincipalsMapToDistinctSubjects(t *testing.T) {
	for principal, subject := range map[string]string{
		"User:billing":                    "user:billing",
		"User:*":                          "user:*",
		"Subject:role:readers":            "role:readers",
		"Group:staff":                     "kafka-principal:Group:staff",
		"role:readers":                    "kafka-principal:role:readers",
		"user:billing":                    "kafka-principal:user:billing",
		"Subject:":                        "kafka-principal:Subject:",
		"Subject:user:billing":            "kafka-principal:Subject:user:billing",
		"Subject:kafka-principal:Group:a": "kafka-principal:Subject:kafka-principal:Group:a",
	} {
		if got := subjectOf(principal); got != subject {
			t.Errorf("%s is stored as %s, want %s", principal, got, subject)
		}
		if got := principalOf(subject); got != principal {
			t.Errorf("%s is listed as %s, want %s", subject, got, principal)
		}
	}
}

func TestEveryKindOfACLIsStoredExactly(t *testing.T) {
	names := []string{"pay", "*", "pay*", `*"pay"`, "a b/c:d", "\x00\xff", strings.Repeat("n", 600)}
	principals := []string{"User:*", "User:ANONYMOUS", "User:CN=a b,O=c:d", "Group:a", "Subject:role:r", "Subject:user:a"}
	hosts := []string{"*", "10.0.0.1", "0:0:0:0:0:0:0:1", "10.0.0.0/8", "a from b"}
	for i := range 6 * 14 * 7 * 5 {
		a := kmsg.CreateACLsRequestCreation{
			ResourceType: kmsg.ACLResourceType(2 + i%6), Operation: kmsg.ACLOperation(2 + i/6%14),
			ResourceName: names[i/84%7], Host: hosts[i%5], Principal: principals[i/7%6],
			ResourcePatternType: literal + kmsg.ACLResourcePatternType(i/11%2), PermissionType: kmsg.ACLPermissionType(2 + i/13%2),
		}
		if a.ResourceType == kmsg.ACLResourceTypeCluster {
			a.ResourceName = auth.KafkaClusterName
		}
		if err := checkRoundTrip(t, &a); err != nil {
			t.Fatalf("%+v: %v", a, err)
		}
	}
}

func FuzzACLRoundTrip(f *testing.F) {
	f.Add("pay*", "User:a", "::1", int8(2), int8(3), int8(3), int8(2))
	f.Fuzz(func(t *testing.T, name, principal, host string, kind, pattern, op, permission int8) {
		_ = checkRoundTrip(t, &kmsg.CreateACLsRequestCreation{ // an invalid ACL only must not panic
			ResourceType: kmsg.ACLResourceType(kind), ResourceName: name, Principal: principal, Host: host,
			ResourcePatternType: kmsg.ACLResourcePatternType(pattern), Operation: kmsg.ACLOperation(op),
			PermissionType: kmsg.ACLPermissionType(permission),
		})
	})
}

// checkRoundTrip returns an error if a is rejected, and fails the test if it is listed differently.
func checkRoundTrip(t *testing.T, a *kmsg.CreateACLsRequestCreation) error {
	t.Helper()
	p, err := policyOf("t", a)
	want := acl{
		aclResource{a.ResourceType, a.ResourceName, a.ResourcePatternType},
		a.Principal, a.Host, a.Operation, a.PermissionType, &p,
	}
	if got, _ := aclOf(&p); err == nil && got != want {
		t.Fatalf("listed as %+v, want %+v", got, want)
	}
	return err
}
