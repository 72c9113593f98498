package kafkaproto

import (
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/felixlog/felix/auth"
	"github.com/felixlog/felix/broker"
	"github.com/felixlog/felix/internal/errcode"
	"github.com/felixlog/felix/metadata"
)

var defaultNames = topicNamer{defaultNamespace: "default"}

func topicACL(name string, pattern kmsg.ACLResourcePatternType, op kmsg.ACLOperation) *kmsg.CreateACLsRequestCreation {
	return &kmsg.CreateACLsRequestCreation{
		ResourceType: kmsg.ACLResourceTypeTopic, ResourceName: name, ResourcePatternType: pattern,
		Principal: "User:a", Host: "*", Operation: op, PermissionType: kmsg.ACLPermissionTypeAllow,
	}
}

// callerWithACL returns a caller that has only the given ACL, and checks that the ACL is listed as it was created.
func callerWithACL(t *testing.T, a *kmsg.CreateACLsRequestCreation) *Caller {
	t.Helper()
	p, err := policyOf("t", a)
	if err != nil {
		t.Fatal(err)
	}
	want := acl{aclResource{a.ResourceType, a.ResourceName, a.ResourcePatternType}, a.Principal, a.Operation, &p}
	if got, _ := defaultNames.aclOf(&p); got != want {
		t.Errorf("listed as %+v, want %+v", got, want)
	}
	list, _ := auth.ParsePermissions([]string{p.Action + ":" + p.Object})
	acls := &aclPermissions{auth.NewGrants("t", list), defaultNames}
	return &Caller{Tenant: "t", Permissions: permissionSet{}, ACLs: acls}
}

func TestACLPatternsMatchKafkaNames(t *testing.T) {
	names := []string{"pay", "pay.", "pay.eu", "pay.eu.1", "payroll", "payroll.x", "pa", "default.pay", "x.pay"}
	for _, name := range names {
		exact := callerWithACL(t, topicACL(name, literal, kmsg.ACLOperationRead))
		prefix := callerWithACL(t, topicACL(name, prefixed, kmsg.ACLOperationRead))
		for _, topic := range names {
			namespace, stream, _ := defaultNames.split(topic)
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
			c.Allowed(broker.StreamManage, "n", "s") || c.Allowed(broker.TenantManage, "", "") {
			t.Errorf("%s allows %b, want only %b", op, got, want)
		}
	}
}

func TestInexactACLsAreRejected(t *testing.T) {
	type creation = kmsg.CreateACLsRequestCreation
	for name, change := range map[string]func(*creation){
		"deny":         func(a *creation) { a.PermissionType = kmsg.ACLPermissionTypeDeny },
		"host":         func(a *creation) { a.Host = "10.0.0.1" },
		"all users":    func(a *creation) { a.Principal = "User:*" },
		"cluster":      func(a *creation) { a.ResourceType = kmsg.ACLResourceTypeCluster },
		"group write":  func(a *creation) { a.ResourceType = kmsg.ACLResourceTypeGroup },
		"literal star": func(a *creation) { a.ResourceName = "pay*" },
		"empty prefix": func(a *creation) { a.ResourceName, a.ResourcePatternType = "", prefixed },
		"match":        func(a *creation) { a.ResourcePatternType = kmsg.ACLResourcePatternTypeMatch },
	} {
		a := topicACL("pay", literal, kmsg.ACLOperationWrite)
		change(a)
		if p, err := policyOf("t", a); errcode.Of(err) != errcode.InvalidRequest {
			t.Errorf("%s: got %+v, %v", name, p, err)
		}
	}
}

func TestStreamPoliciesAreListedAsACLs(t *testing.T) {
	var got []string
	for _, object := range []string{"*/*", "default/*", "default/a", "n/*", "n/a"} {
		if a, ok := defaultNames.aclOf(&metadata.Policy{Action: "stream.publish", Object: "stream:t/" + object}); ok {
			got = append(got, a.pattern.String()+" "+a.name)
		}
	}
	if want := []string{"LITERAL *", "LITERAL a", "PREFIXED n.", "LITERAL n.a"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
